//! The editors of passthrough bodies and streams, on mutated input.

use bytes::Bytes;
use dialect::ClientApi;
use dialect::history::{PassthroughTagger, patch, separate_issuers, without_reasoning};
use json::shape::{self, ShapeCheck};
use serde_json::Value;

use super::Target;

pub(super) const CHAT: &str = r#"{"messages":[{"role":"user","content":"go"},{"role":"assistant","content":null,
"reasoning_content":"hm","tool_calls":[{"id":"a__cG9ydG9sYW46e30","type":"function","function":{"name":"f",
"arguments":""}}]},{"role":"tool","tool_call_id":"b","content":"x"},{"role":"assistant","content":""}]}"#;

pub(super) const MESSAGES: &str = r#"{"thinking":{"type":"enabled"},"messages":[{"role":"user","content":"go"},{"role":"assistant",
"content":[{"type":"thinking","thinking":"hm","signature":"s"},{"type":"text","text":""},{"type":"tool_use","id":"a:1",
"name":"f","input":{}}]},{"role":"user","content":[{"type":"tool_result","tool_use_id":"b","content":"x"}]}]}"#;

pub(super) const GEMINI: &str = r#"{"contents":[{"role":"user","parts":[{"inlineData":{"mimeType":"image/gif","data":"iVBORw0KGgo="}}]},
{"role":"model","parts":[{"text":""},{"functionCall":{"name":"f","args":{}},"thoughtSignature":"cG9ydG9sYW46e30="}]},
{"role":"user","parts":[{"functionResponse":{"name":"g","response":{}}}]}]}"#;

/// Whether an edge would accept the text as a request's JSON.
fn is_object(text: &[u8]) -> bool {
    serde_json::from_slice::<Value>(text).is_ok_and(|value| value.is_object())
        && shape::check(text, ShapeCheck::UniqueKeys).is_ok()
}

#[test]
fn edits_of_a_mutated_history_leave_json() {
    for (client, target, sample) in [
        (ClientApi::Openai, Target::deepseek(), CHAT),
        (ClientApi::Anthropic, Target::claude(), MESSAGES),
        (ClientApi::Gemini, Target::gemini(), GEMINI),
    ] {
        assert!(is_object(sample.as_bytes()));
        fuzzing::check(&[sample], |input| {
            let body = Bytes::copy_from_slice(input);
            let history = target.history(client);
            let edited = [
                Some(patch(&body.clone().into(), history, &mut client.losses()).into_body()),
                Some(separate_issuers(&body.clone().into(), history, true, &mut client.losses()).into_body()),
                without_reasoning(&body, history, &mut client.losses()),
            ];
            for text in edited.iter().flatten().filter(|text| **text != body) {
                assert!(serde_json::from_slice::<Value>(text).is_ok() || !is_object(input), "{text:?}");
            }
        });
    }
}

#[test]
fn tags_in_a_mutated_response_leave_json_and_its_events() {
    let samples = [
        r#"{"content":[{"type":"thinking","thinking":"hm","signature":"s"},{"type":"redacted_thinking","data":"d"}]}"#,
        "data: {\"type\":\"content_block_delta\",\"delta\":{\"type\":\"signature_delta\",\"signature\":\"s\"}}\n\n",
    ];
    let target = Target::claude().with("signature_family=other");
    fuzzing::check(&samples, |input| {
        let mut tagger = PassthroughTagger::new(target.history(ClientApi::Anthropic)).unwrap();
        let bytes = Bytes::copy_from_slice(input);
        let tagged = tagger.tag_body(&bytes);
        assert!(serde_json::from_slice::<Value>(&tagged).is_ok() || !is_object(input));
        let events = |stream: &Bytes| json::framing::sse::split_events(stream).len();
        assert_eq!(events(&tagger.tag_events(&bytes)), events(&bytes));
    });
}
