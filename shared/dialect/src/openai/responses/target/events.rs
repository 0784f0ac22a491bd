//! An upstream's responses and streams in their own format: reading, inspection, and conversion between the two.

use std::borrow::Cow;

use bytes::Bytes;
use json::framing::sse::{data_lines, payloads, read_event};
use json::tree::{self, Json};
use serde::Deserialize;
use serde_json::{Value, json};

use super::read::{self, ResponsesStreamReader};
use crate::adapter::embedded_error;
use crate::adapter::values::{self, items, text};
use crate::canon::{ChatEvent, ChatResponse, EventBuilder, ResponseAssembler};
use crate::openai::responses::response::merge_objects;
use crate::openai::responses::writer::sequence::EventSequencer;
use crate::openai::{BadResponseError, StreamReadError};

/// A stream event, reduced to its type and the text that it appends.
#[derive(Deserialize)]
struct EventHead<'a> {
    #[serde(borrow)]
    r#type: Cow<'a, str>,
    #[serde(borrow, default)]
    delta: Cow<'a, str>,
}

/// Reads the events of one Responses stream as canonical events.
#[derive(Debug, Default)]
pub struct ResponsesEventReader {
    reader: ResponsesStreamReader,
    builder: EventBuilder,
    model: String,
    started: bool,
}

impl ResponsesEventReader {
    /// Reads one event's payload. The response starts with its first output item, not with `response.created`.
    pub(crate) fn read(
        &mut self,
        kind: Option<&[u8]>,
        data: &[u8],
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), StreamReadError> {
        if self.builder.is_ended() || matches!(data.trim_ascii(), b"" | b"[DONE]") {
            return Ok(());
        }
        let event = tree::parse(data).map_err(|_not_json| StreamReadError::Malformed)?;
        if kind == Some(b"error") {
            let error = embedded_error(&merge_objects(event.into(), json!({"object": "error"})));
            return Err(StreamReadError::Error(error.unwrap_or_default()));
        }
        let read = self.reader.read(&event, &mut self.builder);
        if !self.started {
            if let Some(model) = event.pointer("/response/model").and_then(Json::as_str) {
                model.clone_into(&mut self.model);
            }
            self.started = read.is_ok() && (event.get("item").is_some() || !self.builder.events.is_empty());
            let start = || ChatEvent::Start { id: String::new(), model: self.model.clone(), created: None };
            events.extend(self.started.then(start));
        }
        events.append(&mut self.builder.events);
        read
    }

    /// Whether the final event was received.
    pub(crate) const fn is_complete(&self) -> bool {
        self.builder.is_ended()
    }
}

/// Parses a non-streaming response.
pub(crate) fn read_body(body: &[u8]) -> Result<ChatResponse, BadResponseError> {
    let response = values::parse(body)?;
    let mut builder = EventBuilder::default();
    read::read_response(&response, &mut builder)?;
    let mut assembler = ResponseAssembler::default();
    for event in builder.events {
        assembler.add(event).map_err(|_out_of_order| BadResponseError::Malformed)?;
    }
    Ok(ChatResponse { model: text(&response, "/model").to_owned(), ..assembler.response() })
}

/// Whether a complete event ends a response that did not fail.
pub(crate) fn is_final_event(event: &[u8]) -> bool {
    serde_json::from_slice::<EventHead<'_>>(&read_event(event).data.lines().join(&b'\n'))
        .is_ok_and(|head| matches!(&*head.r#type, "response.completed" | "response.incomplete"))
}

/// Passes each generated text in complete `events` to `take`. Audio is not text.
pub(crate) fn for_each_output_text(events: &[u8], mut take: impl FnMut(&str)) {
    for line in data_lines(events) {
        if let Ok(EventHead { r#type, delta }) = serde_json::from_slice(line)
            && !delta.is_empty()
            && r#type != "response.audio.delta"
        {
            take(&delta);
        }
    }
}

/// Returns the response object of a whole stream. If the last event does not repeat the output, the finished items are
/// filled in.
pub(crate) fn stream_to_response(stream: &[u8]) -> Result<Bytes, BadResponseError> {
    let mut done = Vec::new();
    for payload in payloads(&[stream, b"\n\n"].concat().into()) {
        let mut event = values::parse(&payload)?;
        match text(&event, "/type") {
            "response.output_item.done" => done.extend(event.get_mut("item").map(Value::take)),
            "response.completed" | "response.incomplete" | "response.failed" => {
                let mut response = event.get_mut("response").ok_or(BadResponseError::Malformed)?.take();
                if items(&response, "/output").is_empty() {
                    response = merge_objects(response, json!({"output": done}));
                }
                return Ok(response.to_string().into());
            }
            _other => embedded_error(&event).map_or(Ok(()), |error| Err(BadResponseError::Error(error)))?,
        }
    }
    Err(BadResponseError::Malformed)
}

/// Writes a valid response as a stream, with its items unchanged.
pub(crate) fn response_to_stream(body: &[u8]) -> Option<Bytes> {
    let response = values::parse(body).ok()?;
    let mut sequence = EventSequencer::default();
    let mut out = Vec::new();
    let begun =
        merge_objects(response.clone(), json!({"status": "in_progress", "output": [], "usage": null}));
    sequence.event("response.created", json!({"response": begun}), &mut out);
    for (index, item) in items(&response, "/output").iter().enumerate() {
        write_item(index, item, &mut |kind, payload| sequence.event(kind, payload, &mut out));
    }
    let kind = format!("response.{}", text(&response, "/status"));
    sequence.event(&kind, json!({"response": response}), &mut out);
    Some(out.into())
}

fn write_item(index: usize, item: &Value, write: &mut impl FnMut(&str, Value)) {
    let emptied = match text(item, "/type") {
        "message" => json!({"content": []}),
        "function_call" => json!({"arguments": ""}),
        _other => json!({}),
    };
    write(
        "response.output_item.added",
        json!({"output_index": index, "item": merge_objects(item.clone(), emptied)}),
    );
    let at = |more| merge_objects(json!({"item_id": item.get("id"), "output_index": index}), more);
    if text(item, "/type") == "function_call" {
        let arguments = text(item, "/arguments");
        write("response.function_call_arguments.delta", at(json!({"delta": arguments})));
        write("response.function_call_arguments.done", at(json!({"arguments": arguments})));
    }
    let content = if text(item, "/type") == "message" { items(item, "/content") } else { &[] };
    for (number, part) in content.iter().enumerate() {
        let (name, field) =
            if text(part, "/type") == "refusal" { ("refusal", "refusal") } else { ("output_text", "text") };
        let at = |more| merge_objects(at(json!({"content_index": number})), more);
        let empty = merge_objects(part.clone(), json!({field: ""}));
        write("response.content_part.added", at(json!({"part": empty})));
        write(&format!("response.{name}.delta"), at(json!({"delta": part.get(field), "logprobs": []})));
        write(&format!("response.{name}.done"), at(json!({field: part.get(field), "logprobs": []})));
        write("response.content_part.done", at(json!({"part": part})));
    }
    write("response.output_item.done", json!({"output_index": index, "item": item}));
}
