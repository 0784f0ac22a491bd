//! Tests of prefills, of joined streams in every client API, and of their usage.

use base::{Tokens, Usage};
use json::framing::{MAX_EVENT, sse};
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::catalog::policy::PrefillStyle;
use wire::catalog::policy::PrefillStyle::{Anthropic, LlamaCpp, Vllm};

use super::StreamShape::{Chat, Completions, Messages};
use super::*;
use crate::{ClientApi, ClientFormat, ResponseDefaults, StreamTranslator, UpstreamApi};

fn events(payloads: impl IntoIterator<Item = Value>) -> Bytes {
    let event = |payload: Value| match payload.get("type").and_then(Value::as_str) {
        Some(kind) => format!("event: {kind}\ndata: {payload}\n\n"),
        None if payload.is_null() => "data: [DONE]\n\n".to_owned(),
        None => format!("data: {payload}\n\n"),
    };
    payloads.into_iter().map(event).collect::<String>().into()
}

fn payloads(events: &Bytes) -> Vec<Value> {
    sse::payloads(events).iter().filter_map(|payload| serde_json::from_slice(payload).ok()).collect()
}

/// An upstream's segment that reads `input` tokens and writes one token per delta.
fn segment(shape: StreamShape, id: &str, input: u64, deltas: &[&str], ends: bool) -> Bytes {
    let output = deltas.len();
    let chunk = |choice: Value| json!({"id": id, "created": input, "model": id, "choices": [choice]});
    let delta = |text: &&str| match shape {
        Chat => chunk(json!({"index": 0, "delta": {"content": text}})),
        Completions => chunk(json!({"index": 0, "text": text})),
        Messages => {
            json!({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": text}})
        }
    };
    let (start, end) = if shape == Messages {
        let message = json!({"id": id, "model": id, "content": [], "usage": {"input_tokens": input, "output_tokens": 1}});
        let usage = json!({"input_tokens": input, "output_tokens": output});
        let start = vec![
            json!({"type": "message_start", "message": message}),
            json!({"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}}),
        ];
        let end = vec![
            json!({"type": "content_block_stop", "index": 0}),
            json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": usage}),
            json!({"type": "message_stop"}),
        ];
        (start, end)
    } else {
        let role = (shape == Chat).then(|| chunk(json!({"index": 0, "delta": {"role": "assistant"}})));
        let usage =
            json!({"id": id, "choices": [], "usage": {"prompt_tokens": input, "completion_tokens": output}});
        (
            Vec::from_iter(role),
            vec![chunk(json!({"index": 0, "delta": {}, "finish_reason": "stop"})), usage, Value::Null],
        )
    };
    events(start.into_iter().chain(deltas.iter().map(delta)).chain(end.into_iter().filter(|_end| ends)))
}

/// The stream of two segments after a prompt of 10 tokens, and the text of its prefill.
fn joined(shape: StreamShape, style: PrefillStyle, first: &[&str], second: &[&str]) -> (Bytes, String) {
    let mut splicer = StreamSplicer::new(shape, style, 1_000);
    let start = segment(shape, "first", 10, first, false);
    assert_eq!(splicer.pass(start.clone()), start);
    assert_eq!(splicer.obstacle(), None);
    let sent = Tokens(splicer.deltas());
    let prefill = splicer.prefill(sent).text;
    splicer.begin_segment(CarriedUsage {
        usage: Usage::of_text(splicer.prompt().map_or(Tokens(99), |usage| usage.input), sent),
        is_prompt_reported: splicer.prompt().is_some(),
        text_bytes: splicer.text_bytes(),
        ..CarriedUsage::default()
    });
    let rest = sse::split_events(&segment(shape, "second", 10 + sent.0, second, true));
    let rest: Vec<_> = rest.into_iter().map(|event| splicer.pass(event)).collect();
    assert!(!splicer.is_unfinished());
    ([start, rest.concat().into()].concat().into(), prefill)
}

fn text(shape: StreamShape, stream: &Bytes) -> String {
    let api = if shape == Messages { UpstreamApi::Anthropic } else { UpstreamApi::Openai };
    let mut text = String::new();
    api.for_each_output_text(stream, |more| text.push_str(more));
    text
}

#[test]
fn a_joined_stream_has_one_start_one_id_and_one_usage_in_every_client_api() {
    for (shape, style, upstream) in
        [(Chat, Vllm, UpstreamApi::Openai), (Messages, Anthropic, UpstreamApi::Anthropic)]
    {
        let (stream, _prefill) = joined(shape, style, &["One", " two"], &[" three", " four", "."]);
        let whole = segment(shape, "first", 10, &["One", " two", " three", " four", "."], true);
        let id = "id".to_owned();
        assert_eq!(payloads(&stream).len(), payloads(&whole).len());
        assert!(!String::from_utf8_lossy(&stream).contains("second"));
        let stamp = ResponseDefaults {
            id,
            created: 1,
            model: "m".to_owned(),
            echo: crate::openai::responses::EchoedSettings::default(),
        };
        for api in ClientApi::ALL {
            let form = ClientFormat { api, include_usage: true, ..ClientFormat::default() };
            let translate = |events: &Bytes| {
                let mut translator = StreamTranslator::new(upstream, form, &stamp, MAX_EVENT);
                let all = [translator.push(events).unwrap(), translator.finish().unwrap()].concat();
                let all = String::from_utf8(all).unwrap();
                (
                    payloads(&all.clone().into()).len(),
                    all.matches("\"first\"").count(),
                    all.contains(":10") && all.contains(":5"),
                )
            };
            assert_eq!(translate(&stream), translate(&whole), "{shape:?} to {api:?}");
        }
        let usage =
            payloads(&stream).into_iter().rev().find_map(|event| event.get("usage").cloned()).unwrap();
        let names = if shape == Chat {
            ["prompt_tokens", "completion_tokens"]
        } else {
            ["input_tokens", "output_tokens"]
        };
        assert_eq!(names.map(|name| usage[name].as_u64()), [Some(10), Some(5)]);
    }
}

#[test]
fn text_at_the_seam_is_neither_repeated_nor_lost() {
    for (shape, style, first, second, prefill, expected) in [
        (Chat, LlamaCpp, &["a", " b"][..], &["a b c", " d"][..], "a b", "a b c d"),
        (Chat, LlamaCpp, &[" a", " b", "\n"], &["a b\n", "c"], " a b", " a b\nc"),
        (Chat, LlamaCpp, &["ha", "ha"], &["ha", "ha", "ha"], "haha", "hahahahaha"),
        (Chat, LlamaCpp, &["ha"], &["ha"], "ha", "haha"),
        (Chat, Vllm, &["a", " b"], &["a b", " c"], "a b", "a ba b c"),
        (Completions, LlamaCpp, &["a", "\n", "\n"], &["\n", "\n", "\n", "b"], "a", "a\n\n\nb"),
        (Messages, Anthropic, &["é\u{a0}"], &["\u{a0}b c"], "é", "é\u{a0}b c"),
        (Messages, Anthropic, &["a "], &["b", " c"], "a", "a b c"),
        (Messages, Anthropic, &["\n"], &["\na"], "", "\na"),
        (Messages, Anthropic, &["a"], &[], "a", "a"),
    ] {
        let (stream, sent) = joined(shape, style, first, second);
        assert_eq!((sent.as_str(), text(shape, &stream).as_str()), (prefill, expected));
    }
}

#[test]
fn a_tool_call_after_the_seam_closes_the_open_block_and_takes_the_next_index() {
    let mut splicer = StreamSplicer::new(Messages, Anthropic, 100);
    splicer.pass(segment(Messages, "first", 10, &["a"], false));
    splicer.begin_segment(CarriedUsage::default());
    let block = json!({"type": "tool_use", "id": "t", "name": "f", "input": {}});
    let rest =
        splicer.pass(events([json!({"type": "content_block_start", "index": 0, "content_block": block})]));
    let start = json!({"type": "content_block_start", "index": 1, "content_block": block});
    assert_eq!(payloads(&rest), [json!({"type": "content_block_stop", "index": 0}), start]);
    assert_eq!(splicer.obstacle(), Some(Obstacle::ToolCall));
}

#[test]
fn only_unfinished_plain_text_can_be_continued() {
    for (choice, expected) in [
        (json!({"delta": {"content": "a", "tool_calls": [], "refusal": null}}), None),
        (json!({"delta": {"tool_calls": [{"index": 0}]}}), Some(Obstacle::ToolCall)),
        (json!({"delta": {"reasoning_content": "hm"}}), Some(Obstacle::Reasoning)),
        (json!({"delta": {"content": "<think>"}}), Some(Obstacle::Reasoning)),
        (json!({"delta": {"audio": {"data": "AA"}}}), Some(Obstacle::NotText)),
        (json!({"delta": {}, "finish_reason": "stop"}), Some(Obstacle::NotText)),
        (json!({"index": 1, "delta": {"content": "a"}}), Some(Obstacle::Choices)),
        (json!({"delta": {"content": "eleven byte"}}), Some(Obstacle::TextTooLong)),
    ] {
        let mut splicer = StreamSplicer::new(Chat, Vllm, 10);
        splicer.pass(events([json!({"choices": [choice]})]));
        assert_eq!(splicer.obstacle(), expected, "{choice}");
    }
}

fn applied(shape: StreamShape, style: PrefillStyle, request: &Value) -> Result<Value, Obstacle> {
    let prefill = Prefill { shape, style, text: " so \"far\"".to_owned(), tokens: Tokens(3) };
    let body = prefill.apply(request.to_string().as_bytes(), Tokens(0));
    body.map(|body| serde_json::from_slice(&body).unwrap())
}

#[test]
fn each_upstream_gets_the_prefill_in_its_own_form_with_a_lower_cap() {
    let said = |role: &str, text: &str| json!({"role": role, "content": text});
    let user = said("user", "Hi");
    let own = said("assistant", "Well");
    let new = said("assistant", " so \"far\"");
    let chat = |messages: Value| json!({"messages": messages, "max_completion_tokens": 7, "continue_final_message": true, "add_generation_prompt": false});
    let asked = |messages: Value| json!({"messages": messages, "max_completion_tokens": 10});
    let merged = said("assistant", "Well so \"far\"");
    assert_eq!(applied(Chat, Vllm, &asked(json!([user]))), Ok(chat(json!([user, new]))));
    assert_eq!(applied(Chat, Vllm, &asked(json!([user, own]))), Ok(chat(json!([user, own, new]))));
    assert_eq!(applied(Chat, LlamaCpp, &asked(json!([user, own]))), Ok(chat(json!([user, merged]))));
    let blocks = |text: &str| json!({"role": "assistant", "content": [{"type": "text", "text": text}]});
    assert_eq!(
        applied(Messages, Anthropic, &json!({"messages": [user, blocks("Well")], "max_tokens": 4})),
        Ok(json!({"messages": [user, blocks("Well so \"far\"")], "max_tokens": 1}))
    );
    assert_eq!(
        applied(Completions, Vllm, &json!({"prompt": ["Well"]})),
        Ok(json!({"prompt": "Well so \"far\"", "max_tokens": 13}))
    );
}

#[test]
fn a_request_that_a_prefill_would_change_is_refused() {
    for (name, value, expected) in [
        ("response_format", json!({"type": "text"}), None),
        ("tool_choice", json!("auto"), None),
        ("thinking", json!({"type": "disabled"}), None),
        ("response_format", json!({"type": "json_object"}), Some(Obstacle::Constrained)),
        ("output_config", json!({"format": {"type": "json_schema"}}), Some(Obstacle::Constrained)),
        ("grammar", json!("root ::= \"a\""), Some(Obstacle::Constrained)),
        ("tool_choice", json!({"type": "any"}), Some(Obstacle::Constrained)),
        ("thinking", json!({"type": "adaptive"}), Some(Obstacle::Reasoning)),
        ("n", json!(2), Some(Obstacle::Choices)),
        ("echo", json!(true), Some(Obstacle::Request)),
        ("prompt", json!([1, 2]), Some(Obstacle::Request)),
        ("max_tokens", json!(3), Some(Obstacle::OutputCap)),
    ] {
        let mut request = json!({"prompt": "a"});
        request[name] = value;
        assert_eq!(applied(Completions, LlamaCpp, &request).err(), expected, "{request}");
    }
}

#[test]
fn the_mark_goes_into_the_first_object() {
    let marked = mark(b"event: e\ndata: {\"a\":{}}\n\n", 2).unwrap();
    assert_eq!(marked, "event: e\ndata: {\"portolan_continuation\":2,\"a\":{}}\n\n");
    assert_eq!(mark(b"data: [DONE]\n\n", 1), None);
}

proptest! {
    /// However wrong the count of the earlier output is, the bill stays within the hold's bounds and within the tokens
    /// that the last upstream read and wrote.
    #[test]
    fn no_token_is_billed_twice(
        (prompt, resent, counted) in (50..500_u64, 1..50_u64, 1..50_u64), last in 0..50_u64, is_reported: bool,
    ) {
        let cap = counted + last;
        let carried = CarriedUsage {
            usage: Usage::of_text(Tokens(if is_reported { prompt } else { 7 }), Tokens(counted)),
            is_prompt_reported: is_reported,
            text_bytes: resent * 4,
            max_input: Some(Tokens(prompt + 5)),
            max_output: Some(Tokens(cap)),
        };
        let read = Tokens(prompt + resent);
        let total = carried.with_report(Usage { cached_input: read, ..Usage::of_text(read, Tokens(last)) });
        prop_assert!(total.input.0 + total.output.0 <= prompt + resent + last);
        prop_assert!(total.input.0 <= prompt + 5 && total.output.0 <= cap && total.cached_input <= total.input);
        if counted == resent || (is_reported && resent <= counted) {
            prop_assert_eq!((total.input.0, total.output.0), (prompt, resent + last));
        }
    }
}

#[test]
fn continued_requests_have_their_frozen_outputs() {
    let sample = r#"{"model":"m", "max_tokens":90,"n":1,"echo":false,"prompt":["a"],"top_p":0.50,"messages":[{"role":
        "user","content":"go"} , {"role":"assistant","content":"So"}],"continue_final_message":true}"#;
    let mut outputs = fuzzing::frozen::FrozenOutputs::default();
    for (name, shape) in [("chat", Chat), ("completions", Completions), ("messages", Messages)] {
        let prefill = Prefill { shape, style: Vllm, text: " \"far\"".into(), tokens: Tokens(3) };
        outputs.record(name, sample, |body| format!("{:?}", prefill.apply(body, Tokens(1))));
    }
    outputs.assert_matches(include_str!("../../tests/golden/prefill.txt"));
}
