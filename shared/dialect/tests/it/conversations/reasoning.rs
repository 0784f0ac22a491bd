//! Reasoning and its signatures across turns.

use dialect::canon::{Media, MediaKind, MediaSource, ResponseAssembler, response_to_events};
use dialect::{ClientFormat, StreamTranslator};

use super::*;

/// Each target with the name of its family.
fn families() -> [(&'static str, Target); 5] {
    [
        ("claude", Target::claude()),
        ("claude", Target::bedrock()),
        ("gemini", Target::gemini()),
        ("gpt", Target::gpt()),
        ("deepseek", Target::deepseek()),
    ]
}

#[test]
fn reasoning_returns_to_its_family_and_to_no_other_through_every_client_api() {
    for client in ClientApi::ALL {
        for (issuer, first) in families() {
            let mut agent = Agent::new(client);
            agent.run(&first, 1);
            for (family, next) in families() {
                let sent = next.receive(client, &agent.body).text;
                let case = format!("{client:?}, {issuer} then {:?}: {sent}", next.dialect);
                assert_eq!(sent.contains("SECRET1"), family == issuer, "{case}");
                assert!(!["by:", "cG9ydG9sYW46", "of-call"].iter().any(|tag| sent.contains(tag)), "{case}");
                assert!(family == issuer || !sent.contains("thought 1"), "{case}");
            }
        }
    }
}

#[test]
fn claude_gets_its_thinking_block_back_unchanged_and_first() {
    for client in ClientApi::ALL {
        let mut agent = Agent::new(client);
        agent.run(&Target::bedrock(), 1);
        let content = Target::claude().receive(client, &agent.body).json["messages"][1]["content"].take();
        assert_eq!(
            content[0],
            json!({"type": "thinking", "thinking": "thought 1", "signature": "SECRET1"}),
            "{client:?}"
        );
        assert_eq!(content[1]["id"], "call_1");
    }
}

#[test]
fn after_a_failover_a_target_gets_the_placeholder_that_it_requires() {
    for client in ClientApi::ALL {
        let mut agent = Agent::new(client);
        agent.run(&Target::claude(), 1);
        let parts = Target::gemini().receive(client, &agent.body).json["contents"][1]["parts"].take();
        assert_eq!(parts[0]["thoughtSignature"], "skip_thought_signature_validator", "{client:?}");
        let messages = Target::deepseek().receive(client, &agent.body).json["messages"].take();
        assert_eq!(messages[2]["reasoning_content"], " ", "{client:?}");
        assert_eq!(
            (&messages[2]["tool_calls"][0]["id"], &messages[3]["tool_call_id"]),
            (&json!("call_1"), &json!("call_1"))
        );
    }
}

#[test]
fn claude_gets_no_thinking_budget_in_the_tool_loop_of_another_model() {
    for target in [Target::claude(), Target::bedrock()].map(|target| target.with("reasoning=off,budget")) {
        for (first, thinks) in [(Target::gemini(), false), (Target::claude(), true)] {
            let mut agent = Agent::new(ClientApi::Anthropic);
            agent.body["thinking"] = json!({"type": "enabled", "budget_tokens": 2_000});
            agent.run(&first, 1);
            let sent = target.receive(ClientApi::Anthropic, &agent.body);
            assert_eq!(sent.text.contains("budget_tokens"), thinks, "{}", sent.text);
        }
    }
}

#[test]
fn claude_keeps_thinking_in_its_own_loop_whose_later_steps_have_no_thinking_block() {
    for target in [Target::claude(), Target::bedrock()].map(|target| target.with("reasoning=off,budget")) {
        let mut agent = Agent::new(ClientApi::Anthropic);
        agent.body["thinking"] = json!({"type": "enabled", "budget_tokens": 2_000});
        agent.run(&target, 1);
        agent.history().extend([
            json!({"role": "assistant", "content": [{"type": "tool_use", "id": "toolu_2", "name": "read", "input": {}}]}),
            json!({"role": "user", "content": [{"type": "tool_result", "tool_use_id": "toolu_2", "content": "x"}]}),
        ]);
        assert!(target.receive(ClientApi::Anthropic, &agent.body).text.contains("budget_tokens"));
    }
}

#[test]
fn a_passthrough_call_loses_only_the_bytes_that_its_target_would_reject() {
    let body = |thinking: &str, edit: &str, block: &str, id: &str| {
        format!(
            r#"{{ "model": "m", {thinking}"new_field": 1.50, "context_management": {{"edits": [{edit}]}}, "messages": [
              {{"role": "user", "content": [{{"type": "text", "text": "go", "cache_control": {{"type": "ephemeral", "ttl": "1h"}}}}]}},
              {{"role": "assistant", "content": [{block}{{"type": "tool_use", "id": "{id}", "name": "f", "input": {{"n": 1e400}}}}]}},
              {{"role": "user", "content": [{{"type": "tool_result", "tool_use_id": "{id}"}}]}} ] }}"#
        )
    };
    let given = body(
        r#""thinking": {"type": "enabled", "budget_tokens": 2000}, "#,
        r#"{"type": "clear_thinking_20251015"}"#,
        r#"{"type": "thinking", "thinking": "", "signature": "of-call:c2ln"}, {"type": "text", "text": "\n"}, "#,
        "f:0",
    );
    let target = Target::claude();
    let mut losses = ClientApi::Anthropic.losses();
    let sent =
        dialect::history::patch(&given.into(), target.history(ClientApi::Anthropic), &mut losses).into_body();
    assert_eq!(str::from_utf8(&sent).unwrap(), body("", "", "", "esc-f-3a0"));
    assert_eq!(losses.listed().len(), 2);
}

#[test]
fn a_passthrough_call_with_the_targets_own_history_is_not_copied() {
    for (client, target) in [
        (ClientApi::Anthropic, Target::claude()),
        (ClientApi::Gemini, Target::gemini()),
        (ClientApi::Openai, Target::deepseek()),
    ] {
        let mut agent = Agent::new(client);
        (1..4).for_each(|step| agent.run(&target, step));
        let body = Bytes::from(agent.body.to_string());
        assert_eq!(
            dialect::history::patch(&body.clone().into(), target.history(client), &mut client.losses())
                .body()
                .as_ptr(),
            body.as_ptr()
        );
    }
}

#[test]
fn signatures_that_earlier_releases_handed_out_are_still_read() {
    let mut agent = Agent::new(ClientApi::Responses);
    agent.history().extend([
        json!({"type": "reasoning", "summary": [{"type": "summary_text", "text": "hm"}], "encrypted_content": "signed:CLAUDE"}),
        json!({"type": "reasoning", "summary": [], "encrypted_content": "sealed:REDACTED"}),
        json!({"type": "reasoning", "summary": [], "encrypted_content": "of-call:GEMINI"}),
        json!({"type": "function_call", "call_id": "c", "name": "read", "arguments": "{}"}),
        json!({"type": "function_call_output", "call_id": "c", "output": "x"}),
    ]);
    for (target, expected) in
        [(Target::claude(), [true, true, false]), (Target::gemini(), [false, false, true])]
    {
        let sent = target.receive(ClientApi::Responses, &agent.body).text;
        assert_eq!(["CLAUDE", "REDACTED", "GEMINI"].map(|word| sent.contains(word)), expected, "{sent}");
    }
}

#[test]
fn a_bundle_survives_reencoding_and_a_damaged_one_is_ignored() {
    let mut answer = Target::claude().step(1);
    answer.choices[0].parts[0] =
        ContentPart::Reasoning { text: "???>>>???".into(), signature: Some("SECRET1".into()) };
    let mut content = Target::claude().deliver(ClientApi::Gemini, answer)["candidates"][0]["content"].take();
    let given = content["parts"][1]["thoughtSignature"].as_str().unwrap().to_owned();
    assert!(given.contains(['+', '/']));
    for (signature, returns) in
        [(given.replace('+', "-").replace('/', "_"), true), (given[..40].to_owned(), false)]
    {
        content["parts"][1]["thoughtSignature"] = signature.into();
        let mut agent = Agent::new(ClientApi::Gemini);
        agent.history().push(content.clone());
        assert_eq!(
            Target::claude().receive(ClientApi::Gemini, &agent.body).text.contains("SECRET1"),
            returns
        );
    }
}

#[test]
fn a_tool_call_id_stays_short_if_the_model_says_so_or_the_reasoning_is_too_long() {
    let mut long = Target::claude().step(1);
    long.choices[0].parts[0] =
        ContentPart::Reasoning { text: "x".repeat(50_000), signature: Some("s".into()) };
    for (target, answer) in [
        (Target::claude().with("reasoning_in_tool_ids=false"), Target::claude().step(1)),
        (Target::claude(), long),
    ] {
        let message = target.deliver(ClientApi::Openai, answer)["choices"][0]["message"].take();
        assert_eq!(message["tool_calls"][0]["id"], "call_1");
        assert!(message["reasoning_details"][0]["signature"].as_str().unwrap().starts_with("by:anthropic:"));
    }
}

#[test]
fn a_stream_is_tagged_like_the_whole_response() {
    let source = MediaSource::Bytes(Bytes::from_static(b"png"));
    let media_type = Some("image/png".into());
    let picture =
        Media { kind: MediaKind::Image, source, media_type, name: None, detail: None, cache: false };
    for client in ClientApi::ALL {
        for (_family, target) in families() {
            let mut whole = target.step(1);
            let last =
                [ContentPart::EncryptedReasoning { data: "x".into() }, ContentPart::Media(picture.clone())];
            whole.choices[0].parts.extend(last);
            let mut tagger = ResponseTagger::new(target.history(client));
            let mut streamed = ResponseAssembler::default();
            for event in response_to_events(&whole) {
                tagger.tag_event(event, |event| streamed.add(event.clone()).unwrap());
            }
            tagger.tag_response(&mut whole);
            assert_eq!(streamed.response(), whole, "{client:?} {:?}", target.dialect);
        }
    }
}

fn translate(api: UpstreamApi, target: &Target, client: ClientApi, events: &[Value]) -> String {
    let mut stream = StreamTranslator::new(
        api,
        ClientFormat { api: client, ..ClientFormat::default() },
        &stamp(),
        1 << 20,
    )
    .with_tagger(Some(ResponseTagger::new(target.history(client))));
    let mut out: Vec<u8> =
        events.iter().flat_map(|event| stream.push(&format!("data: {event}\n\n").into()).unwrap()).collect();
    out.extend(stream.finish().unwrap());
    String::from_utf8(out).unwrap()
}

#[test]
fn consecutive_reasoning_parts_of_a_stream_keep_their_own_signatures() {
    let detail = |index: u8, signature: &str| json!({"choices": [{"delta": {"reasoning_details": [{"type": "reasoning.text", "index": index, "signature": signature}]}}]});
    let events = [
        detail(0, "A"),
        detail(0, "B"),
        detail(1, "C"),
        json!({"choices": [{"delta": {}, "finish_reason": "stop"}]}),
    ];
    let out = translate(UpstreamApi::Openai, &Target::gpt(), ClientApi::Anthropic, &events);
    assert!(
        out.contains(r#""signature":"by:openai:AB""#) && out.contains(r#""signature":"by:openai:C""#),
        "{out}"
    );
}

#[test]
fn reasoning_that_a_chat_client_collected_in_fragments_is_joined() {
    let fragment = |name: &str, value: &str| json!({"type": "reasoning.text", "index": 0, name: value});
    let details =
        [fragment("text", "one "), fragment("text", "two"), fragment("signature", "by:anthropic:S")];
    let mut agent = Agent::new(ClientApi::Openai);
    agent.history().extend([
        json!({"role": "assistant", "content": "so", "reasoning_details": details}),
        json!({"role": "user", "content": "and?"}),
    ]);
    let block =
        Target::claude().receive(ClientApi::Openai, &agent.body).json["messages"][1]["content"][0].take();
    assert_eq!(block, json!({"type": "thinking", "thinking": "one two", "signature": "S"}));
    assert!(!Target::chat().receive(ClientApi::Openai, &agent.body).text.contains("reasoning_details"));
}

#[test]
fn a_function_call_that_gemini_repeats_is_reported_once() {
    let call = |id: &str| json!({"functionCall": {"id": id, "name": "pay", "args": {}}});
    let last = json!({"candidates": [{"content": {"parts": [call("a"), call("b"), call("a")]}, "finishReason": "STOP"}]});
    let events = [json!({"candidates": [{"content": {"parts": [call("a")]}}]}), last.clone()];
    assert_eq!(
        translate(UpstreamApi::Gemini, &Target::gemini(), ClientApi::Openai, &events).matches("pay").count(),
        2
    );
    assert_eq!(
        UpstreamApi::Gemini.read_response(last.to_string().as_bytes()).unwrap().choices[0].parts.len(),
        2
    );
}

#[test]
fn a_generated_picture_reaches_every_client_and_does_not_return_as_text() {
    let parts = json!([{"inlineData": {"mimeType": "image/png", "data": "iVBORw0KGgo="}}]);
    let event = json!({"candidates": [{"content": {"parts": parts}, "finishReason": "STOP"}]});
    let whole = UpstreamApi::Gemini.read_response(event.to_string().as_bytes()).unwrap();
    for client in ClientApi::ALL {
        let streamed =
            translate(UpstreamApi::Gemini, &Target::gemini(), client, std::slice::from_ref(&event));
        assert!(streamed.contains("iVBORw0KGgo="), "{client:?}");
        assert!(
            Target::gemini().deliver(client, whole.clone()).to_string().contains("iVBORw0KGgo="),
            "{client:?}"
        );
    }
    let mut agent = Agent::new(ClientApi::Anthropic);
    let content = Target::gemini().deliver(ClientApi::Anthropic, whole)["content"].take();
    agent.history().extend([
        json!({"role": "assistant", "content": content}),
        json!({"role": "user", "content": "again"}),
    ]);
    let sent = Target::gemini().receive(ClientApi::Anthropic, &agent.body);
    assert_eq!(sent.json["contents"][1]["parts"], json!([{"text": "[generated image]"}]));
    assert!(sent.reports("picture"));
}
