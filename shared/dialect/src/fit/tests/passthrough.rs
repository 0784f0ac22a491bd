//! Requests in the target's own API.

use ClientApi::{Anthropic as Messages, Gemini, Openai as Chat, Responses};
use proptest::prelude::*;

use super::*;

fn try_fit(
    client: ClientApi,
    body: &str,
    model: &str,
) -> Result<(PassthroughFit, Vec<String>), ConversionError> {
    let dialect = match client {
        Chat => Dialect::Openai,
        Messages => Dialect::Anthropic,
        Gemini => Dialect::Gemini,
        Responses => Dialect::Responses,
    };
    let mut losses = client.losses();
    let fitted = fit_passthrough(
        &body.to_owned().into(),
        FitTarget { client, dialect, traits: &traits(model) },
        &mut losses,
    )?;
    Ok((fitted, paths(&losses)))
}

fn edited(client: ClientApi, fields: &Value, model: &str) -> Sent {
    let (PassthroughFit::Edited(body, names), lost) =
        try_fit(client, &request(client, fields).to_string(), model).unwrap()
    else {
        panic!("{fields} is not edited for {model}");
    };
    Sent { body: serde_json::from_slice(&body).unwrap(), lost, names }
}

#[test]
fn a_request_that_the_model_accepts_is_not_touched() {
    let thinking = |config: Value| json!({"generationConfig": {"topK": 64, "thinkingConfig": config}});
    for (client, fields, model) in [
        (Chat, tool_loop(&long_name(), &[json!({"role": "system", "content": "x"})]), "unknown"),
        (
            Chat,
            json!({"temperature": 2, "stop": "x", "user": "u", "reasoning_effort": null}),
            "openai::gpt-4.1",
        ),
        (
            Messages,
            json!({"temperature": 1, "thinking": {"type": "enabled", "budget_tokens": 2_000}}),
            "claude-opus-4-6",
        ),
        (
            Messages,
            json!({"thinking": {"type": "adaptive"}, "output_config": {"effort": "xhigh"}}),
            "claude-opus-4-8",
        ),
        (Gemini, thinking(json!({"thinkingBudget": 0})), "gemini-2.5-flash"),
        (Gemini, thinking(json!({"thinkingBudget": -1})), "gemini-2.5-pro"),
        (Gemini, thinking(json!({"thinkingLevel": "HIGH"})), "gemini-3-pro-preview"),
        (Responses, json!({"reasoning": {"effort": "max"}}), "openai::gpt-5.6"),
    ] {
        let fitted = try_fit(client, &request(client, &fields).to_string(), model);
        assert_eq!(fitted, Ok((PassthroughFit::Unchanged, vec![])), "{fields} {model}");
    }
}

#[test]
fn every_other_byte_is_kept() {
    let body =
        r#" { "x": {"temperature": 1.50, "s": "\"}\\"}, "temperature" : 0.7, "messages": [], "top_k": 5 } "#;
    let expected = r#" { "x": {"temperature": 1.50, "s": "\"}\\"},  "messages": [] } "#;
    let (fitted, lost) = try_fit(Messages, body, "claude-opus-4-8").unwrap();
    assert_eq!(fitted, PassthroughFit::Edited(expected.into(), ReplacedNames::default()));
    assert_eq!(lost, ["temperature", "top_k"]);
}

#[test]
fn a_chat_completion_is_fitted_as_a_converted_call_would_be() {
    let mut asked = tool_loop(&long_name(), &[json!({"role": "system", "content": "note"})]);
    let converted = convert(Chat, &asked, Dialect::Openai, "mistral::devstral").body;
    (asked["user"], asked["unknown"]) = (json!("u"), json!(1));
    let sent = edited(Chat, &asked, "mistral::devstral");
    assert_eq!((&sent.body["tools"], roles(&sent.body)), (&converted["tools"], roles(&converted)));
    assert_eq!(sent.body["messages"][1]["tool_calls"], converted["messages"][1]["tool_calls"]);
    assert_eq!(sent.body["messages"][2], converted["messages"][2]);
    assert_eq!((sent.body.get("user"), &sent.body["unknown"]), (None, &json!(1)));
    let restored = sent.names.restore_json(&sent.body["messages"][1].to_string().into());
    assert_eq!(restored, asked["messages"][1].to_string());
}

#[test]
fn thinking_is_sent_in_the_form_that_each_claude_accepts() {
    let adaptive =
        json!({"thinking": {"type": "adaptive", "display": "omitted"}, "output_config": {"effort": "low"}});
    let body = edited(Messages, &adaptive, "claude-haiku-4-5").body;
    assert_eq!(body["thinking"], json!({"type": "enabled", "budget_tokens": 4_096, "display": "omitted"}));
    assert_eq!(body["output_config"], json!({}));
    let mut clearing = adaptive;
    clearing["context_management"] =
        json!({"edits": [{"type": "clear_thinking_20251015"}, {"type": "other"}]});
    let body = edited(Messages, &clearing, "claude-3-5-haiku-20241022").body;
    assert_eq!(
        (body.get("thinking"), &body["context_management"]["edits"]),
        (None, &json!([{"type": "other"}]))
    );
    let budget = json!({"thinking": {"type": "enabled", "budget_tokens": 2_000}});
    assert_eq!(edited(Messages, &budget, "claude-opus-4-8").body["thinking"], json!({"type": "adaptive"}));
    let disabled = json!({"thinking": {"type": "disabled"}});
    assert_eq!(edited(Messages, &disabled, "claude-fable-5").body.get("thinking"), None);
}

#[test]
fn reasoning_settings_are_fitted_in_the_other_apis() {
    for (asked, model, expected) in [
        (json!({"thinkingLevel": "MINIMAL"}), "gemini-3.7-flash", json!({"thinkingLevel": "LOW"})),
        (json!({"thinking_level": "high"}), "gemini-2.5-flash", json!({"thinkingBudget": 24_576})),
        (json!({"thinkingBudget": 0}), "gemini-2.5-pro", json!({"thinkingBudget": 128})),
        (json!({"thinkingBudget": 512}), "gemini-2.0-flash", Value::Null),
    ] {
        let body = edited(Gemini, &json!({"generationConfig": {"thinkingConfig": asked}}), model).body;
        assert_eq!(body["generationConfig"]["thinkingConfig"], expected, "{model}");
    }
    let asked = json!({"reasoning": {"effort": "max", "summary": "auto"}, "temperature": 0});
    let sent = edited(Responses, &asked, "gpt-5.2");
    assert_eq!((&sent.body["reasoning"]["effort"], sent.body.get("temperature")), (&json!("xhigh"), None));
    let sent = edited(Responses, &asked, "gpt-4.1");
    assert_eq!((sent.body.get("reasoning"), sent.lost), (None, vec!["reasoning.effort".to_owned()]));
}

#[test]
fn roles_are_fitted_or_left_to_a_conversion() {
    let messages = |roles: &[&str]| json!({"messages": roles.iter().map(|role| json!({"role": role, "content": "x"})).collect::<Vec<_>>()});
    let sent = edited(Messages, &messages(&["user", "system", "assistant"]), "claude-opus-4-7");
    assert_eq!(roles(&sent.body), ["user", "user", "assistant", "user"]);
    let sent = edited(Chat, &messages(&["system", "user", "developer"]), "qwen3.6-27b");
    assert_eq!(roles(&sent.body), ["system", "user", "user"]);
    let repeated = messages(&["user", "user"]).to_string();
    assert_eq!(try_fit(Chat, &repeated, "gemma-3-27b-it").unwrap().0, PassthroughFit::NeedsConversion);
    let forced = json!({"tool_choice": {"type": "any"}}).to_string();
    assert_eq!(try_fit(Messages, &forced, "claude-opus-5-5").unwrap_err().param, "tool_choice");
}

proptest! {
    #[test]
    fn removing_any_fields_leaves_the_others(
        names in Just(vec!["temperature", "top_p", "top_k", "a", "b"]).prop_shuffle(),
        count in 0_usize..=5, text in ".*", pretty: bool,
    ) {
        let value = |name: &str| if name.len() == 1 { json!([{"top_p": text}, null]) } else { json!(1) };
        let mut body: serde_json::Map<_, _> = names[..count].iter().map(|name| (name.to_string(), value(name))).collect();
        let written = if pretty { serde_json::to_string_pretty(&body) } else { serde_json::to_string(&body) }.unwrap();
        let fitted = match try_fit(Messages, &written, "claude-opus-4-8").unwrap().0 {
            PassthroughFit::Edited(fitted, _names) => fitted,
            _unchanged => written.into(),
        };
        body.retain(|name, _value| name.len() == 1);
        prop_assert_eq!(serde_json::from_slice::<Value>(&fitted).unwrap(), Value::Object(body));
    }

    #[test]
    fn no_text_causes_a_panic(text in r#"([{}\[\]:," \\1]|"messages":|"role":|"tools":|"thinking":){0,30}"#) {
        for client in ClientApi::ALL {
            let _any = try_fit(client, &text, "mistral::devstral");
        }
    }
}
