//! Converts between streaming and non-streaming responses, for servers that ignore `stream` or mislabel their output.
//!
//! Only these responses are rebuilt; all others pass through unchanged.

use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, SseSplitter, read_event};
use serde_json::{Map, Value, json};

/// String fields that arrive in fragments. Any other string is repeated, not continued.
const INCREMENTAL_FIELDS: [&str; 7] =
    ["arguments", "content", "data", "reasoning", "reasoning_content", "refusal", "transcript"];

/// Whether a body is an event stream, regardless of its label. Only the start is examined, so JSON that mentions events
/// is not mistaken for one.
pub fn is_stream(body: &[u8]) -> bool {
    let body = body.trim_ascii_start();
    [&b"data:"[..], b"event:", b"id:", b"retry:", b":"].iter().any(|start| body.starts_with(start))
}

/// Merges a stream of chat chunks into one response; `None` if the stream is empty, incomplete or holds an error.
pub fn stream_to_response(stream: &[u8]) -> Option<Bytes> {
    let mut payloads = Vec::new();
    let mut splitter = SseSplitter::new(stream.len());
    let collect = |event: &[u8]| {
        if let SseData::One(payload) = read_event(event).data {
            payloads.push(payload.to_vec());
        }
        EventAction::Drop
    };
    splitter.push(&[stream, b"\n\n"].concat().into(), collect, drop).ok()?;
    let is_end = |payload: &&Vec<u8>| payload.trim_ascii() == b"[DONE]";
    let ended = payloads.iter().any(|payload| is_end(&payload));
    let mut merged = Value::Null;
    for payload in payloads.iter().filter(|payload| !is_end(payload)) {
        let chunk: Value = serde_json::from_slice(payload).ok()?;
        if chunk.get("error").is_some_and(|error| !error.is_null()) {
            return None;
        }
        merge("", &mut merged, chunk);
    }
    let members = merged.as_object_mut()?;
    members.insert("object".to_owned(), "chat.completion".into());
    let choices = members.get_mut("choices")?.as_array_mut()?;
    if !ended && !choices.iter().any(|choice| choice.get("finish_reason").is_some_and(Value::is_string)) {
        return None;
    }
    choices.iter_mut().for_each(delta_to_message);
    serde_json::to_vec(&merged).ok().map(Bytes::from)
}

/// Converts a response to a stream of chat chunks, with usage only if `with_usage`; `None` if the body is invalid.
pub fn response_to_stream(body: &[u8], with_usage: bool) -> Option<Bytes> {
    let mut chunk: Value = serde_json::from_slice(body).ok()?;
    let members = chunk.as_object_mut()?;
    members.insert("object".to_owned(), "chat.completion.chunk".into());
    let usage = members.shift_remove("usage").filter(|usage| with_usage && usage.is_object());
    members.get_mut("choices")?.as_array_mut()?.iter_mut().for_each(message_to_delta);
    let mut stream = format!("data: {chunk}\n\n");
    if let (Some(usage), Some(members)) = (usage, chunk.as_object_mut()) {
        members.insert("choices".to_owned(), json!([]));
        members.insert("usage".to_owned(), usage);
        stream.push_str(&format!("data: {chunk}\n\n"));
    }
    stream.push_str("data: [DONE]\n\n");
    Some(stream.into())
}

/// Merges a later chunk into the earlier ones. Arrays are extended, and elements with an `index` are merged by it.
fn merge(key: &str, into: &mut Value, from: Value) {
    match (into, from) {
        (_value, Value::Null) => {}
        (Value::String(existing), Value::String(more)) if INCREMENTAL_FIELDS.contains(&key) => {
            existing.push_str(&more);
        }
        (Value::String(existing), Value::String(more)) if more.is_empty() && !existing.is_empty() => {}
        (Value::Object(existing), Value::Object(more)) => {
            for (key, value) in more {
                merge(&key, existing.entry(key.as_str()).or_insert(Value::Null), value);
            }
        }
        (Value::Array(existing), Value::Array(more)) => {
            more.into_iter().for_each(|member| add(existing, member));
        }
        (slot, Value::Array(more)) => {
            let mut members = Vec::new();
            more.into_iter().for_each(|member| add(&mut members, member));
            *slot = Value::Array(members);
        }
        (slot, value) => *slot = value,
    }
}

fn add(members: &mut Vec<Value>, member: Value) {
    let number = member.get("index").and_then(Value::as_u64);
    let known = |one: &&mut Value| number.is_some() && one.get("index").and_then(Value::as_u64) == number;
    match members.iter_mut().find(known) {
        Some(known) => merge("", known, member),
        None => members.push(member),
    }
}

fn delta_to_message(choice: &mut Value) {
    let Some(choice) = choice.as_object_mut() else { return };
    let mut message = choice.shift_remove("delta").unwrap_or_else(|| Value::Object(Map::new()));
    if let Some(message) = message.as_object_mut() {
        message.entry("role").or_insert_with(|| "assistant".into());
        message.entry("content").or_insert(Value::Null);
        for call in tool_calls(message) {
            call.shift_remove("index");
        }
    }
    choice.insert("message".to_owned(), message);
}

fn message_to_delta(choice: &mut Value) {
    let Some(choice) = choice.as_object_mut() else { return };
    let mut delta = choice.shift_remove("message").unwrap_or_else(|| Value::Object(Map::new()));
    if let Some(delta) = delta.as_object_mut() {
        for (index, call) in tool_calls(delta).enumerate() {
            call.insert("index".to_owned(), index.into());
        }
    }
    choice.insert("delta".to_owned(), delta);
}

fn tool_calls(message: &mut Map<String, Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    let calls = message.get_mut("tool_calls").and_then(Value::as_array_mut);
    calls.into_iter().flatten().filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openai::{ChatChunkMeter, check_chat};

    fn read(body: &[u8]) -> Value {
        serde_json::from_slice(body).unwrap()
    }

    /// Cases B029, B081 and B083: the deltas of every choice are merged in order.
    #[test]
    fn a_stream_becomes_one_answer() {
        let stream = br#"data: {"id":"c","object":"chat.completion.chunk","choices":[{"index":1,"delta":{"role":"assistant","content":"B"}},{"index":0,"delta":{"content":"A"},"logprobs":{"content":[{"token":"A"}]}}]}

data: {"id":"c","choices":[{"index":0,"delta":{"content":"a"},"logprobs":{"content":[{"token":"a"}]},"finish_reason":"stop"}]}

data: {"id":"c","choices":[{"index":1,"delta":{"tool_calls":[{"index":0,"id":"t","function":{"name":"f","arguments":"{\"q\":"}}]}}]}

data: {"choices":[{"index":1,"delta":{"tool_calls":[{"index":0,"id":"","function":{"arguments":"1}"}}]},"finish_reason":"tool_calls"}]}

data: {"choices":[],"usage":{"prompt_tokens":9,"completion_tokens":2}}

data: [DONE]"#;
        let merged = read(&stream_to_response(stream).unwrap());
        assert_eq!(merged["object"], "chat.completion");
        let of = |index: u64| {
            let choices = merged["choices"].as_array().unwrap();
            choices.iter().find(|choice| choice["index"] == index).unwrap()
        };
        assert_eq!(of(0)["message"]["content"], "Aa");
        assert_eq!(of(0)["logprobs"]["content"], json!([{"token": "A"}, {"token": "a"}]));
        assert_eq!(of(0)["finish_reason"], "stop");
        let call = json!([{"id": "t", "function": {"name": "f", "arguments": "{\"q\":1}"}}]);
        assert_eq!((&of(1)["message"]["content"], &of(1)["message"]["tool_calls"]), (&json!("B"), &call));
        assert!(check_chat(merged.to_string().as_bytes()).unwrap().is_some());
    }

    #[test]
    fn an_answer_becomes_a_stream() {
        let merged = br#"{"id":"c","object":"chat.completion","choices":[{"index":0,"finish_reason":"stop","message":{"role":"assistant","content":"hi","tool_calls":[{"id":"t"}]}}],"usage":{"prompt_tokens":9,"completion_tokens":2}}"#;
        for with_usage in [true, false] {
            let stream = response_to_stream(merged, with_usage).unwrap();
            let mut meter = ChatChunkMeter::new(false);
            let mut splitter = SseSplitter::new(1 << 20);
            splitter.push(&stream, |event| meter.inspect(event), drop).unwrap();
            assert!(meter.done() && meter.is_complete() && meter.fault().is_none());
            assert_eq!(meter.usage().is_some(), with_usage);
            let back = read(&stream_to_response(&stream).unwrap());
            assert_eq!(back["choices"], read(merged)["choices"]);
        }
    }

    #[test]
    fn the_start_alone_tells_a_stream() {
        assert!(is_stream(b"\ndata: {}") && is_stream(b": hi\n\n") && is_stream(b"event: x\n"));
        assert!(!is_stream(br#"{"content":"data: x"}"#) && !is_stream(b"<html>") && !is_stream(b""));
        assert_eq!(stream_to_response(b"data: {\"error\":{\"message\":\"x\"}}\n\n"), None);
        assert_eq!(stream_to_response(b": nothing\n\n"), None);
        assert_eq!(stream_to_response(b"data: {\"choices\":[{\"delta\":{\"content\":\"cut\"}}]}\n\n"), None);
        assert_eq!(response_to_stream(b"{}", true), None);
    }
}
