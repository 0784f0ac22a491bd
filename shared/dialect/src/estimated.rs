//! Handles responses without reported usage: extracts their text for counting, and writes the estimated usage into
//! them.
//!
//! Everything here works on bytes in the client's API. Only the usage field changes; it gets `"estimated": true`.

use std::ops::Range;
use std::sync::LazyLock;

use base::Usage;
use bytes::Bytes;
use json::tree::{self, Json};
use json::{Cursor, RawObject};
use memchr::memmem::Finder;
use serde_json::{Value, json};

use crate::{ClientApi, UpstreamApi};

/// Top-level fields that hold the model's output, in any API.
const OUTPUT_ROOTS: [&str; 5] = ["choices", "content", "candidates", "output", "text"];

/// Fields whose string value the model generated.
const TEXT_FIELDS: [&str; 8] =
    ["content", "text", "reasoning_content", "reasoning", "thinking", "refusal", "arguments", "name"];

const DONE: &[u8] = b"data: [DONE]";

static INPUT_COUNTS: LazyLock<[Finder<'static>; 3]> =
    LazyLock::new(|| ["\"prompt_tokens\"", "\"input_tokens\"", "\"promptTokenCount\""].map(Finder::new));

/// Passes each generated text of a non-streaming response to `take`. Returns false if the body has no output field.
pub fn for_each_response_text(body: &[u8], mut take: impl FnMut(&str)) -> bool {
    let Some(members) = RawObject::parse(body) else { return false };
    let mut found = false;
    for root in OUTPUT_ROOTS {
        let Some(value) = members.original(root).and_then(|raw| tree::parse(raw).ok()) else { continue };
        texts(root, &value, &mut take);
        found = true;
    }
    found
}

fn texts(name: &str, value: &Json<'_>, take: &mut impl FnMut(&str)) {
    match value {
        Json::String(text) if TEXT_FIELDS.contains(&name) => take(text),
        // Tool arguments in Anthropic's and Gemini's APIs.
        Json::Object(_) if matches!(name, "input" | "args") => take(&value.to_text()),
        Json::Object(members) if name != "logprobs" => {
            // Some servers send the same reasoning under both names.
            let repeated = members.get("reasoning_content").and_then(Json::as_str).is_some();
            let members = members.0.iter().filter(|(name, _value)| !repeated || name != "reasoning");
            members.for_each(|(name, value)| texts(name, value, take));
        }
        Json::Array(items) => items.iter().for_each(|item| texts(name, item, take)),
        Json::Null
        | Json::Bool(_)
        | Json::Number(_)
        | Json::String(_)
        | Json::Object(_)
        | Json::Written(_) => {}
    }
}

/// Whether `events` of an upstream's stream report a nonzero input count. Quotes inside JSON strings are escaped, so
/// generated text cannot match.
pub fn reports_usage(target: UpstreamApi, events: &[u8]) -> bool {
    let [openai, anthropic, gemini] = &*INPUT_COUNTS;
    let finder = match target {
        UpstreamApi::Openai => openai,
        UpstreamApi::Anthropic | UpstreamApi::Responses => anthropic,
        UpstreamApi::Gemini => gemini,
    };
    finder.find_iter(events).any(|at| {
        let rest = events.get(at + finder.needle().len()..).unwrap_or_default().trim_ascii_start();
        matches!(rest.strip_prefix(b":").map(<[u8]>::trim_ascii_start), Some([b'1'..=b'9', ..]))
    })
}

/// Whether `events` contain the event that carries a stream's final usage or, in OpenAI's API, follows it.
pub fn has_closing_event(api: ClientApi, events: &[u8]) -> bool {
    static MARKERS: LazyLock<[Finder<'static>; 4]> = LazyLock::new(|| {
        ["\"message_delta\"", "\"finishReason\"", "\"response.completed\"", "\"response.incomplete\""]
            .map(Finder::new)
    });
    let [anthropic, gemini, completed, incomplete] = &*MARKERS;
    let has = |marker: &Finder<'_>| marker.find(events).is_some();
    match api {
        ClientApi::Openai => find_done(events).is_some(),
        ClientApi::Anthropic => has(anthropic),
        ClientApi::Gemini => has(gemini),
        ClientApi::Responses => has(completed) || has(incomplete),
    }
}

/// Returns a non-streaming response with `usage` set; `None` if the body is not a JSON object.
pub fn response_with_usage(api: ClientApi, body: &[u8], usage: &Usage) -> Option<Bytes> {
    let name = if api == ClientApi::Gemini { "usageMetadata" } else { "usage" };
    with_field(body, name, usage_object(api, usage).to_string().as_bytes()).map(Bytes::from)
}

/// As [`response_with_usage`] in OpenAI's API, for a `usage` that the upstream reported. It is not marked as an estimate.
pub fn chat_response_with_reported_usage(body: &[u8], usage: &Usage) -> Option<Bytes> {
    let mut object = usage_object(ClientApi::Openai, usage);
    object.as_object_mut()?.shift_remove("estimated");
    with_field(body, "usage", object.to_string().as_bytes()).map(Bytes::from)
}

/// The closing `events` of a stream with `usage`; `None` when they have no place for it. `earlier` are the events before
/// them, from which a new chunk takes the stream's id.
pub fn events_with_usage(api: ClientApi, earlier: &[u8], events: &[u8], usage: &Usage) -> Option<Bytes> {
    let patched = object_spans(events).into_iter().rev().find_map(|span| {
        let patched = event_with_usage(api, events.get(span.clone())?, usage)?;
        splice(events, span, &patched)
    });
    patched
        .or_else(|| with_usage_chunk(earlier, events, usage).filter(|_| api == ClientApi::Openai))
        .map(Bytes::from)
}

/// The payload with `usage`, if it is the kind of event that carries usage.
fn event_with_usage(api: ClientApi, payload: &[u8], usage: &Usage) -> Option<Bytes> {
    let members = RawObject::parse(payload)?;
    match api {
        ClientApi::Openai if members.get("usage")?.starts_with(b"{") => {
            response_with_usage(api, payload, usage)
        }
        ClientApi::Anthropic if members.get("type")? == b"\"message_delta\"" => {
            response_with_usage(api, payload, usage)
        }
        ClientApi::Gemini => response_with_usage(api, payload, usage),
        ClientApi::Responses => {
            let response = response_with_usage(api, members.get("response")?, usage)?;
            with_field(payload, "response", &response).map(Bytes::from)
        }
        ClientApi::Openai | ClientApi::Anthropic => None,
    }
}

/// OpenAI's events with a usage chunk before `[DONE]`. Some SDKs reject a chunk whose id differs from the stream's.
fn with_usage_chunk(earlier: &[u8], events: &[u8], usage: &Usage) -> Option<Vec<u8>> {
    let at = find_done(events)?;
    let last = |events: &[u8]| serde_json::from_slice::<Value>(events.get(object_spans(events).pop()?)?).ok();
    let last = last(events).or_else(|| last(earlier)).unwrap_or_default();
    let copied = ["id", "object", "created", "model"].map(|name| Some((name, last.get(name)?.clone())));
    let own = [("choices", json!([])), ("usage", usage_object(ClientApi::Openai, usage))];
    let chunk: Value = copied.into_iter().flatten().chain(own).collect();
    splice(events, at..at, format!("data: {chunk}\n\n").as_bytes())
}

/// The offset of the `[DONE]` event that ends `events`.
fn find_done(events: &[u8]) -> Option<usize> {
    let events = events.trim_ascii_end();
    events.strip_suffix(DONE).or_else(|| events.strip_suffix(b"data:[DONE]")).map(<[u8]>::len)
}

fn usage_object(api: ClientApi, usage: &Usage) -> Value {
    let input = usage.input.0;
    let output = usage.output.0;
    let total = input.saturating_add(output);
    match api {
        ClientApi::Openai => {
            json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": total, "estimated": true})
        }
        ClientApi::Anthropic => json!({"input_tokens": input, "output_tokens": output, "estimated": true}),
        ClientApi::Gemini => json!({
            "promptTokenCount": input, "candidatesTokenCount": output, "totalTokenCount": total, "estimated": true,
        }),
        ClientApi::Responses => json!({
            "input_tokens": input, "input_tokens_details": {"cached_tokens": 0},
            "output_tokens": output, "output_tokens_details": {"reasoning_tokens": 0},
            "total_tokens": total, "estimated": true,
        }),
    }
}

/// The spans of the top-level JSON objects in server-sent events, or in part of a JSON array.
fn object_spans(events: &[u8]) -> Vec<Range<usize>> {
    let mut spans = Vec::new();
    let mut at = 0;
    while let Some(offset) = events.get(at..).and_then(|rest| memchr::memchr(b'{', rest)) {
        let start = at + offset;
        let rest = events.get(start..).unwrap_or_default();
        let Some(object) = Cursor::new(rest).skip_value() else { break };
        at = start + object.end;
        spans.push(start..at);
    }
    spans
}

/// Returns the JSON object with the field `name` set to `value` and all other bytes unchanged.
fn with_field(object: &[u8], name: &str, value: &[u8]) -> Option<Vec<u8>> {
    let members = RawObject::parse(object)?;
    if let Some(old) = members.original(name) {
        let start = old.as_ptr().addr().checked_sub(object.as_ptr().addr())?;
        return splice(object, start..start + old.len(), value);
    }
    let end = memchr::memrchr(b'}', object)?;
    let comma = if members.is_empty() { "" } else { "," };
    splice(object, end..end, &[format!("{comma}\"{name}\":").as_bytes(), value].concat())
}

fn splice(bytes: &[u8], span: Range<usize>, new: &[u8]) -> Option<Vec<u8>> {
    Some([bytes.get(..span.start)?, new, bytes.get(span.end..)?].concat())
}

#[cfg(test)]
mod tests {
    use base::Tokens;

    use super::*;

    fn usage() -> Usage {
        Usage::of_text(Tokens(8), Tokens(2))
    }

    #[test]
    fn only_generated_text_is_counted_in_each_api() {
        for (body, expected) in [
            (
                r#"{"model":"m","choices":[{"message":{"role":"assistant","content":"a","reasoning":"b","reasoning_content":"b"},"logprobs":{"content":[{"text":"no"}]}}]}"#,
                "ab",
            ),
            (r#"{"content":[{"type":"text","text":"a"},{"input":{"q":1},"name":"f"}]}"#, r#"a{"q":1}f"#),
            (r#"{"candidates":[{"content":{"role":"model","parts":[{"text":"a"}]}}]}"#, "a"),
            (r#"{"tools":[{"name":"no"}],"output":[{"content":[{"text":"a"}]}]}"#, "a"),
        ] {
            let mut text = String::new();
            assert!(for_each_response_text(body.as_bytes(), |more| text.push_str(more)));
            assert_eq!(text, expected);
        }
        assert!(!for_each_response_text(br#"{"data":[{"b64_json":"AAAA"}]}"#, |text| panic!("{text}")));
    }

    #[test]
    fn usage_is_added_or_replaced_and_other_bytes_stay() {
        let told = r#"{"input_tokens":8,"output_tokens":2,"estimated":true}"#;
        for (body, expected) in [
            (r#"{"z": 1.50 }"#, format!(r#"{{"z": 1.50 ,"usage":{told}}}"#)),
            (r#"{"usage": null, "a":1}"#, format!(r#"{{"usage": {told}, "a":1}}"#)),
        ] {
            assert_eq!(
                response_with_usage(ClientApi::Anthropic, body.as_bytes(), &usage()).unwrap(),
                expected
            );
        }
        assert_eq!(response_with_usage(ClientApi::Openai, b"plain text", &usage()), None);
    }

    #[test]
    fn a_usage_chunk_with_the_streams_id_precedes_done() {
        let earlier = b"data: {\"id\":\"c1\",\"choices\":[{\"delta\":{\"content\":\"{\"}}]}\n\n";
        let events = events_with_usage(ClientApi::Openai, earlier, b"data: [DONE]\n\n", &usage()).unwrap();
        let usage = r#"{"prompt_tokens":8,"completion_tokens":2,"total_tokens":10,"estimated":true}"#;
        assert_eq!(
            events,
            format!("data: {{\"id\":\"c1\",\"choices\":[],\"usage\":{usage}}}\n\ndata: [DONE]\n\n")
        );
    }

    #[test]
    fn the_last_element_of_a_gemini_array_gets_the_usage() {
        let events = b",\r\n{\"candidates\":[{\"finishReason\":\"STOP\"}]}]";
        assert!(has_closing_event(ClientApi::Gemini, events));
        let patched = events_with_usage(ClientApi::Gemini, b"", events, &usage()).unwrap();
        let array: Value = serde_json::from_slice(&[b"[{}", &patched[..]].concat()).unwrap();
        assert_eq!(array[1]["usageMetadata"]["totalTokenCount"], 10);
    }

    #[test]
    fn a_count_inside_text_or_of_zero_is_no_report() {
        assert!(reports_usage(UpstreamApi::Openai, br#"{"usage":{"prompt_tokens" : 7}}"#));
        assert!(!reports_usage(UpstreamApi::Openai, br#"{"usage":{"prompt_tokens":0}}"#));
        assert!(!reports_usage(UpstreamApi::Openai, br#"{"content":"\"prompt_tokens\":7"}"#));
    }
}
