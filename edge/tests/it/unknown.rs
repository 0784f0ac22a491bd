//! A property of passthrough: valid traffic with unknown events, blocks, fields and enum values arrives unchanged, leaves
//! its upstream healthy, and costs the same.
//!
//! In the samples, an element `"*"` stands for any number of unknown ones, and a string that starts with `?` is the value
//! of an open enum. Every object may gain a field.

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use crate::caller::Transport;
use crate::stage::{EVENTS, JSON, PRICE, TwoEdgeSetup};

/// Cases per API, of which half stream.
const CASES: usize = 48;

#[tokio::test]
async fn chat_completions_pass_with_unknown_parts() {
    let content = json!(["*", {"type": "text", "text": "hi"}, "*"]);
    let request = json!({"model": "m", "max_tokens": 20, "verbosity": "?low", "reasoning_effort": "?low",
        "messages": [{"role": "?user", "content": content}], "tools": [{"type": "function", "function": {"name": "f"}}, "*"]});
    let usage =
        json!({"prompt_tokens": 10, "completion_tokens": 2, "prompt_tokens_details": {}, "new_units": 1});
    let message = json!({"role": "?assistant", "content": "a", "annotations": ["*"]});
    let response = json!({"choices": [{"message": message, "finish_reason": "?stop"}], "service_tier": "?default", "usage": usage});
    let events = json!(["*", {"choices": [{"delta": message}]}, "*", {"choices": [{"delta": {}, "finish_reason": "?stop"}]},
        "*", {"choices": [], "usage": usage}, "*"]);
    Box::pin(check("openai", ["/v1/chat/completions"; 2], &request, [response, events])).await;
}

#[tokio::test]
async fn messages_pass_with_unknown_parts() {
    let content = json!(["*", {"type": "text", "text": "hi"}, "*"]);
    let request = json!({"model": "m", "max_tokens": 20, "thinking": {"type": "?adaptive"}, "tool_choice": {"type": "?auto"},
        "messages": [{"role": "?user", "content": content}], "tools": [{"name": "f", "input_schema": {"type": "object"}}, "*"]});
    let usage = json!({"input_tokens": 10, "output_tokens": 2, "service_tier": "?standard", "server_tool_use": {}, "new_units": 1});
    let response = json!({"type": "message", "content": content, "stop_reason": "?end_turn", "usage": usage});
    let events = json!(["*", {"type": "message_start", "message": {"content": ["*"], "usage": usage}},
        "*", {"type": "content_block_start", "index": 0, "content_block": {"type": "?text", "text": ""}},
        "*", {"type": "content_block_delta", "index": 0, "delta": {"type": "?text_delta", "text": "a"}},
        "*", {"type": "content_block_stop", "index": 0},
        "*", {"type": "message_delta", "delta": {"stop_reason": "?end_turn"}, "usage": {"output_tokens": 2}},
        "*", {"type": "message_stop"}]);
    Box::pin(check("anthropic", ["/v1/messages"; 2], &request, [response, events])).await;
}

#[tokio::test]
async fn gemini_passes_with_unknown_parts() {
    let content = json!({"role": "?user", "parts": ["*", {"text": "hi"}, "*"]});
    let request = json!({"contents": [content], "generationConfig": {"maxOutputTokens": 20, "responseModalities": ["?TEXT"]},
        "tools": [{"functionDeclarations": [{"name": "f"}]}, "*"], "toolConfig": {"functionCallingConfig": {"mode": "?AUTO"}}});
    let usage = json!({"promptTokenCount": 10, "candidatesTokenCount": 2, "new_units": 1,
        "promptTokensDetails": [{"modality": "?TEXT", "tokenCount": 10}]});
    let response =
        json!({"candidates": [{"content": content, "finishReason": "?STOP"}], "usageMetadata": usage});
    let events = json!(["*", {"candidates": [{"content": content}]}, "*", response, "*"]);
    let paths = ["/v1beta/models/m:generateContent", "/v1beta/models/m:streamGenerateContent?alt=sse"];
    Box::pin(check("gemini", paths, &request, [response, events])).await;
}

#[tokio::test]
async fn responses_pass_with_unknown_parts() {
    let request = json!({"model": "m", "max_output_tokens": 20, "store": false, "reasoning": {"effort": "?low"},
        "input": ["*", {"role": "?user", "content": ["*", {"type": "input_text", "text": "hi"}]}, "*"]});
    let usage = json!({"input_tokens": 10, "output_tokens": 2, "input_tokens_details": {}, "new_units": 1});
    let item = json!({"type": "?message", "content": [{"type": "?output_text", "text": "a"}, "*"]});
    let response = json!({"status": "?completed", "output": ["*", item, "*"], "usage": usage});
    let events = json!(["*", {"type": "response.created", "response": {"status": "?in_progress"}},
        "*", {"type": "response.output_item.added", "output_index": 0, "item": item},
        "*", {"type": "?response.output_text.delta", "output_index": 0, "delta": "a"},
        "*", {"type": "response.output_item.done", "output_index": 0, "item": item},
        "*", {"type": "response.completed", "response": response}]);
    Box::pin(check("responses", ["/v1/responses"; 2], &request, [response, events])).await;
}

/// Sends variants of `request` through a peer. `paths` and `answers` are those of a whole response and of a stream.
async fn check(dialect: &str, paths: [&str; 2], request: &Value, answers: [Value; 2]) {
    let model =
        format!("{PRICE}, dialect: {dialect}, output_cap: 50, context: 100000, serving: {{probe: false}}");
    let stage = Box::pin(TwoEdgeSetup::start(&model)).await;
    stage.use_newest_level();
    let mut runner = TestRunner::default();
    for case in 0..CASES {
        let mut request = extend(request, &mut runner);
        let answer = extend(&answers[case % 2], &mut runner);
        let mut kind = JSON;
        let mut text = answer.to_string();
        if let Value::Array(events) = answer {
            (kind, text) = (
                EVENTS,
                events.iter().map(|event| format!("data: {event}\n\n")).collect::<Vec<_>>().concat(),
            );
            request["stream"] = true.into();
            if dialect == "openai" {
                request["stream_options"] = json!({"include_usage": true});
                text.push_str("data: [DONE]\n\n");
            }
        }
        let mut asking = Box::pin(stage.send(stage.post(paths[case % 2], request.to_string())));
        let (sent, body) = tokio::select! {
            biased;
            asked = stage.next_request() => asked.answer(kind),
            refused = &mut asking => panic!("{request} was refused: {refused:?}"),
        };
        body.write(text.clone());
        drop(body);
        let sent: Value = serde_json::from_slice(sent.body()).unwrap();
        if dialect != "gemini" {
            request["cache_salt"] = sent["cache_salt"].as_str().unwrap().into();
        }
        assert_eq!(sent, request);
        assert_eq!(asking.await.text(), text);
        let receipt = stage.receipt(case + 1).await;
        assert_eq!(
            (receipt.cost.0, receipt.estimated, receipt.attempts, receipt.code),
            (30, false, 1, None),
            "{text}"
        );
    }
    let caller = stage.here.caller();
    let metrics = caller.over(Transport::Plain1, caller.get("/metrics")).await.text();
    let counted =
        format!("portolan_usage_unknown_counters_total{{model=\"m\",counter=\"new_units\"}} {CASES}");
    assert!(metrics.contains(&counted), "{metrics}");
}

/// Returns `sample` with random unknown parts.
fn extend(sample: &Value, runner: &mut TestRunner) -> Value {
    match sample {
        Value::String(text) if text.starts_with('?') && draw(runner, 3) == 0 => "novel".into(),
        Value::String(text) => text.trim_start_matches('?').into(),
        Value::Array(items) => {
            let mut extended = Vec::new();
            for item in items {
                if item != "*" {
                    extended.push(extend(item, runner));
                    continue;
                }
                for _ in 0..draw(runner, 3) {
                    // An unknown type may give a known name another meaning.
                    let name = ["novel", "index", "delta", "name", "content", "usage"][draw(runner, 6)];
                    let value = unknown_value(runner);
                    extended.push(json!({"type": "novel", name: value}));
                }
            }
            extended.into()
        }
        Value::Object(members) => {
            let mut extended: serde_json::Map<String, Value> =
                members.iter().map(|(name, value)| (name.clone(), extend(value, runner))).collect();
            if draw(runner, 2) == 0 {
                extended.insert("novel".to_owned(), unknown_value(runner));
            }
            extended.into()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => sample.clone(),
    }
}

fn unknown_value(runner: &mut TestRunner) -> Value {
    let nested = json!({"type": "error", "error": "none", "index": -1, "stop_reason": "a"});
    json!([true, -1, 2.5, "ü\n\"", [], [[1], "a"], {}, nested])[draw(runner, 8)].take()
}

fn draw(runner: &mut TestRunner, below: usize) -> usize {
    (0..below).new_tree(runner).unwrap().current()
}
