//! Regression cases from bugs seen in real gateways, and property tests.

mod properties;
mod requests;
mod streaming;

use json::framing::sse::{EventAction, SseData, SseSplitter, read_event};
use serde_json::Value;

use super::*;
use crate::canon::{ChatCall, ChatEvent, ConversionError, LossReport, ResponseAssembler};
use crate::openai::StreamReadError;

const STAMP: OpenaiResponseDefaults<'_> = OpenaiResponseDefaults { id: "chatcmpl-1", created: 7, model: "m" };

fn read(body: &Value) -> Result<ChatCall, ConversionError> {
    read_call(body.to_string().as_bytes(), &mut LossReport::new(field_path))
}

fn written(call: &ChatCall) -> Value {
    let body = write_call(call, CapField::MaxTokens, &mut LossReport::new(field_path)).unwrap();
    serde_json::from_slice(&body).unwrap()
}

/// The events of a stream that arrives in `pieces`.
fn events_of<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<ChatEvent>, StreamReadError> {
    let mut reader = OpenaiStreamReader::default();
    let mut events = Vec::new();
    let mut splitter = SseSplitter::new(1 << 20);
    let mut fault = None;
    for piece in pieces {
        let read = |event: &[u8]| {
            let event = read_event(event);
            if let (SseData::One(data), None) = (event.data, &fault) {
                fault = reader.read(event.kind, data, &mut events).err();
            }
            EventAction::Drop
        };
        assert_eq!(splitter.push(&piece.to_vec().into(), read, drop), Ok(()));
    }
    if let Some(fault) = fault {
        return Err(fault);
    }
    reader.close(&mut events)?;
    Ok(events)
}

fn sse(chunks: &[Value]) -> Vec<u8> {
    let mut stream: Vec<u8> =
        chunks.iter().flat_map(|chunk| format!("data: {chunk}\n\n").into_bytes()).collect();
    stream.extend_from_slice(b"data: [DONE]\n\n");
    stream
}

fn events(chunks: &[Value]) -> Vec<ChatEvent> {
    events_of([&sse(chunks)[..]]).unwrap()
}

fn gathered(events: Vec<ChatEvent>) -> crate::canon::ChatResponse {
    let mut gather = ResponseAssembler::default();
    for event in events {
        gather.add(event).unwrap();
    }
    assert!(gather.is_complete());
    gather.response()
}

/// Returns the parsed payloads that a client receives for these events.
fn told(events: &[ChatEvent], include_usage: bool) -> Vec<Value> {
    let mut writer = OpenaiStreamWriter::new(&STAMP, include_usage);
    let mut out = Vec::new();
    for event in events {
        writer.write(event, &mut out);
    }
    let text = String::from_utf8(out).unwrap();
    let payloads = text.split_terminator("\n\n").map(|event| event.trim_prefix("data: "));
    payloads
        .filter(|payload| *payload != "[DONE]" && !payload.starts_with(':'))
        .map(|payload| serde_json::from_str(payload).unwrap())
        .collect()
}
