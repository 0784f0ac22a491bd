//! Calls that are converted to another API.

use ClientApi::{Anthropic as Messages, Openai as Chat};
use base::base64;
use proptest::prelude::*;
use wire::catalog::traits::{CharacterSet, Keyword as _};

use super::*;
use crate::canon::{ChatEvent, PartStart};
use crate::fit::names::NameRule;

#[test]
fn claude_gets_only_the_sampling_fields_that_it_accepts() {
    let asked = json!({"temperature": 0.7, "top_p": 0.9});
    for (model, temperature, top_p, lost) in [
        ("claude-3-7-sonnet-20250219", json!(0.7), json!(0.9), &[][..]),
        ("claude-sonnet-4-5@20250929", json!(0.7), Value::Null, &["top_p"]),
        ("eu.anthropic.claude-opus-4-8", Value::Null, Value::Null, &["temperature", "top_p"]),
    ] {
        let direct = convert(Chat, &asked, Dialect::Anthropic, model);
        assert_eq!((&direct.body["temperature"], &direct.body["top_p"]), (&temperature, &top_p), "{model}");
        let bedrock = convert(Chat, &asked, Dialect::Bedrock, model);
        let config = &bedrock.body["inferenceConfig"];
        assert_eq!((&config["temperature"], &config["topP"]), (&temperature, &top_p), "{model}");
        assert!(direct.lost == lost && bedrock.lost == lost, "{direct:?} {bedrock:?}");
    }
}

#[test]
fn numbers_are_clamped_to_the_targets_range() {
    let sent = convert(Chat, &json!({"temperature": 1.5}), Dialect::Bedrock, "amazon.nova-pro-v1:0");
    assert_eq!((&sent.body["inferenceConfig"]["temperature"], sent.lost.len()), (&json!(1), 1));
    let sent = convert(Chat, &json!({"top_p": 1, "presence_penalty": -1}), Dialect::Cohere, "command-a");
    assert_eq!((&sent.body["p"], &sent.body["presence_penalty"]), (&json!(0.99), &json!(0)));
    assert_eq!(
        convert(Messages, &json!({"max_tokens": 1}), Dialect::Responses, "m").body["max_output_tokens"],
        16
    );
}

#[test]
fn sampling_is_dropped_only_while_the_model_reasons() {
    let temperature = |effort: Value| {
        let asked = json!({"temperature": 0.2, "reasoning_effort": effort});
        convert(Chat, &asked, Dialect::Responses, "gpt-5.2").body["temperature"].as_f64()
    };
    assert_eq!([Value::Null, json!("none"), json!("low")].map(temperature), [Some(0.2), Some(0.2), None]);
}

#[test]
fn an_effort_is_carried_or_becomes_the_nearest_accepted() {
    for (model, asked, expected) in [
        ("gpt-5.6", "none", Some("none")),
        ("gpt-5.6", "xhigh", Some("xhigh")),
        ("gpt-5.6", "max", Some("max")),
        ("gpt-5.2", "max", Some("xhigh")),
        ("gpt-5.2", "minimal", Some("low")),
        ("gpt-5-mini", "none", Some("minimal")),
        ("o3", "xhigh", Some("high")),
        ("gpt-4.1", "high", None),
        ("unknown", "none", Some("none")),
    ] {
        let sent = convert(Chat, &json!({"reasoning_effort": asked}), Dialect::Responses, model);
        assert_eq!(sent.body["reasoning"]["effort"].as_str(), expected, "{model} {asked}");
        assert_eq!(sent.lost.is_empty(), expected == Some(asked), "{model} {asked}");
    }
    let disabled = json!({"thinking": {"type": "disabled"}});
    assert_eq!(convert(Messages, &disabled, Dialect::Openai, "gpt-5.6").body["reasoning_effort"], "none");
    assert_eq!(convert(Messages, &disabled, Dialect::Openai, "unknown").body.get("reasoning_effort"), None);
}

#[test]
fn gemini_reasons_as_little_as_it_can_when_reasoning_is_disabled() {
    for (model, expected) in [
        ("gemini-2.0-flash", Value::Null),
        ("models/gemini-2.5-flash", json!({"thinkingBudget": 0})),
        ("gemini-2.5-pro", json!({"thinkingBudget": 128})),
        ("gemini-3-flash-preview", json!({"thinkingLevel": "MINIMAL"})),
        ("gemini-3-pro-preview", json!({"thinkingLevel": "LOW"})),
        ("gemini-3.7-flash", json!({"thinkingLevel": "LOW"})),
    ] {
        let sent = convert(Chat, &json!({"reasoning_effort": "none"}), Dialect::Gemini, model);
        assert_eq!(sent.body["generationConfig"]["thinkingConfig"], expected, "{model}");
    }
    let sent = convert(Chat, &json!({"reasoning_effort": "medium"}), Dialect::Gemini, "gemini-3-pro-preview");
    assert_eq!(sent.body["generationConfig"]["thinkingConfig"]["thinkingLevel"], "HIGH");
}

#[test]
fn claude_thinks_by_the_same_rules_at_anthropic_and_at_bedrock() {
    let adaptive = json!({"thinking": {"type": "adaptive"}, "output_config": {"effort": "high"}});
    let budget = |tokens: u64| json!({"thinking": {"type": "enabled", "budget_tokens": tokens}});
    let least = json!({"thinking": {"type": "adaptive"}, "output_config": {"effort": "low"}});
    for (model, asked, expected) in [
        ("eu.anthropic.claude-opus-4-7", &adaptive, &adaptive),
        ("claude-haiku-4-5", &adaptive, &budget(8_999)),
        ("claude-opus-4-6", &budget(2_048), &budget(2_048)),
        ("claude-opus-4-8", &budget(2_048), &json!({"thinking": {"type": "adaptive"}})),
        ("claude-fable-5", &json!({"thinking": {"type": "disabled"}}), &least),
    ] {
        assert_eq!(
            &convert(Messages, asked, Dialect::Bedrock, model).body["additionalModelRequestFields"],
            expected
        );
        let direct = convert(Messages, asked, Dialect::Anthropic, model).body;
        assert!(["thinking", "output_config"].iter().all(|name| direct[name] == expected[name]), "{direct}");
    }
}

#[test]
fn a_long_user_id_becomes_a_hash() {
    let user = |id: &str, model| {
        convert(Messages, &json!({"metadata": {"user_id": id}}), Dialect::Openai, model).body["user"].clone()
    };
    let [one, other] = ["a", "b"].map(|last| user(&format!("{}{last}", "u".repeat(178)), "m"));
    assert!(one != other && one.as_str().unwrap().len() <= 64, "{one} {other}");
    assert_eq!([user("short", "m"), user("short", "mistral::m")], [json!("short"), Value::Null]);
}

#[test]
fn a_tool_has_one_short_name_everywhere_and_gets_its_own_back() {
    let mut asked = tool_loop(&long_name(), &[]);
    asked["tool_choice"] = json!({"type": "function", "function": {"name": long_name()}});
    let sent = convert(Chat, &asked, Dialect::Responses, "m");
    let short = sent.body["tools"][0]["name"].as_str().unwrap();
    assert!(short.len() == 64 && short.contains("look_up_a_word"), "{short}");
    assert_eq!([&sent.body["tool_choice"]["name"], &sent.body["input"][1]["name"]], [short; 2]);
    let opened = |name: &str| {
        let opening = PartStart::ToolCall { id: "c".to_owned(), name: name.to_owned(), signature: None };
        ChatEvent::Open { choice: 0, part: 0, opening }
    };
    let mut event = opened(short);
    sent.names.restore_event(&mut event);
    assert_eq!(event, opened(&long_name()));
    asked["tools"].as_array_mut().unwrap().push(json!({"type": "function", "function": {"name": short}}));
    assert_eq!(try_convert(Chat, &asked, Dialect::Responses, "m").unwrap_err().param, "tools");
}

#[test]
fn mistral_gets_its_ids_and_its_order_of_roles() {
    let asked = tool_loop("f", &[json!({"role": "system", "content": "note"})]);
    let body = convert(Chat, &asked, Dialect::Openai, "mistral-large-2411").body;
    assert_eq!(roles(&body), ["user", "assistant", "tool", "assistant", "user"]);
    let id = body["messages"][1]["tool_calls"][0]["id"].as_str().unwrap();
    assert!(id.len() == 9 && id.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{id}");
    assert_eq!(body["messages"][2]["tool_call_id"], id);
}

#[test]
fn a_later_system_message_keeps_its_place_and_the_earlier_turns() {
    let mut more = vec![json!({"role": "system", "content": "900 tokens left"})];
    let first = convert(Chat, &tool_loop("f", &more), Dialect::Openai, "Qwen/Qwen3.6-27B");
    assert_eq!(first.body["messages"][3], json!({"role": "user", "content": "900 tokens left"}));
    assert_eq!(first.lost, ["messages[].role"]);
    more.extend([json!({"role": "assistant", "content": "so"}), json!({"role": "system", "content": "800"})]);
    let second = convert(Chat, &tool_loop("f", &more), Dialect::Openai, "Qwen/Qwen3.6-27B").body;
    assert!(second["messages"].as_array().unwrap().starts_with(first.body["messages"].as_array().unwrap()));
    assert_eq!(roles(&convert(Chat, &tool_loop("f", &more), Dialect::Openai, "gpt-4.1").body)[3], "system");
}

#[test]
fn a_system_message_does_not_separate_a_call_from_its_result() {
    let mut asked = tool_loop("f", &[]);
    asked["messages"].as_array_mut().unwrap().insert(2, json!({"role": "system", "content": "note"}));
    assert_eq!(
        roles(&convert(Chat, &asked, Dialect::Openai, "m").body),
        ["user", "assistant", "tool", "user"]
    );
}

#[test]
fn bedrock_gets_a_conversation_in_the_shape_that_it_requires() {
    let said = |turns: &[(&str, &str)]| {
        let messages: Vec<_> =
            turns.iter().map(|(role, text)| json!({"role": role, "content": text})).collect();
        try_convert(Chat, &json!({"messages": messages}), Dialect::Bedrock, "anthropic.claude-opus-4-7")
    };
    assert_eq!(said(&[("user", "")]).unwrap_err().param, "messages");
    let sent = said(&[("assistant", "a"), ("user", " "), ("assistant", "b")]).unwrap();
    assert_eq!(roles(&sent.body), ["user", "assistant", "user"]);
}

#[test]
fn bedrock_gets_earlier_tool_calls_as_text_when_no_tool_may_be_called() {
    for (name, value) in [("tools", Value::Null), ("tool_choice", json!("none"))] {
        let mut asked = tool_loop("lookup", &[json!({"role": "user", "content": "Sum it up."})]);
        asked[name] = value;
        let text = convert(Chat, &asked, Dialect::Bedrock, "m").body.to_string();
        assert!(text.contains("lookup") && text.contains("kumquat") && !text.contains("\"tool"), "{text}");
    }
}

#[test]
fn a_forced_tool_call_is_rejected_by_name_where_the_model_has_none() {
    let mut asked = tool_loop("f", &[]);
    asked["tool_choice"] = json!("required");
    assert_eq!(
        try_convert(Chat, &asked, Dialect::Anthropic, "claude-opus-5-5").unwrap_err().param,
        "tool_choice"
    );
}

#[test]
fn the_bytes_of_an_image_decide_its_type() {
    let image = |url: &str| json!({"messages": [{"role": "user", "content": [{"type": "image_url", "image_url": {"url": url}}]}]});
    let webp = |bytes: &[u8]| image(&format!("data:image/webp;base64,{}", base64::encode(bytes)));
    let sent = convert(Chat, &webp(b"GIF89a"), Dialect::Anthropic, "m");
    assert_eq!(sent.body["messages"][0]["content"][0]["source"]["media_type"], "image/gif");
    for (bytes, dialect, named) in
        [(&b"GIF89a"[..], Dialect::Gemini, "image/gif"), (b"BM..", Dialect::Anthropic, "image/bmp")]
    {
        let error = try_convert(Chat, &webp(bytes), dialect, "m").unwrap_err();
        assert!(error.param.contains("image_url") && error.message.contains(named), "{error}");
    }
    let sent = convert(Chat, &image("https://pictures.example/a.PNG?size=2.5"), Dialect::Gemini, "m");
    assert_eq!(sent.body["contents"][0]["parts"][0]["fileData"]["mimeType"], "image/png");
}

#[test]
fn a_tools_image_becomes_a_note_for_a_model_without_vision() {
    let image = json!({"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "iVBORw0KGgo="}});
    let asked = |content: Value| {
        let called = json!({"type": "tool_use", "id": "t", "name": "f", "input": {}});
        json!({"messages": [{"role": "assistant", "content": [called]}, {"role": "user", "content": [content]}]})
    };
    let result = json!({"type": "tool_result", "tool_use_id": "t", "content": [image]});
    let body = convert(Messages, &asked(result), Dialect::Openai, "deepseek-v4-pro").body;
    assert!(body["messages"][1]["content"].as_str().unwrap().starts_with("[image omitted"), "{body}");
    assert!(try_convert(Messages, &asked(image), Dialect::Openai, "deepseek-v4-pro").is_err());
}

proptest! {
    #[test]
    fn a_replacement_is_accepted_and_restored(
        name in ".{0,90}", max in 8_u32..80, characters in prop::sample::select(CharacterSet::ALL),
    ) {
        let traits = ModelTraits {
            max_tool_name_length: Some(max),
            tool_name_characters: Some(characters),
            ..ModelTraits::default()
        };
        let rule = NameRule::for_names(&traits).unwrap();
        let mut names = ReplacedNames::default();
        let mut losses = Chat.losses();
        for replacement in [names.name(&name, rule, &mut losses).unwrap(), names.id(&name, rule, &mut losses).unwrap()] {
            prop_assert!(rule.accepts(&replacement), "{replacement}");
            let quoted = json!(replacement).to_string();
            let restored = names.restore_json(&json!([replacement, quoted]).to_string().into());
            prop_assert_eq!(serde_json::from_slice::<Value>(&restored).unwrap(), json!([name, quoted]));
        }
    }
}
