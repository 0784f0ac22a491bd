//! Tests of the public interface. Streams are read back with the readers of `dialect`.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a helper's failure is the test's failure")]

mod bodies;
mod collector;
mod conversations;
mod escapes;
mod external;
mod frozen;
mod fuzz;
mod pdfs;
mod prompts;
mod properties;
mod reuse;
mod reversible;
mod samples;
mod streams;

use base::Code;
use bytes::Bytes;
use content::{BodyKind, ContentError, GateMode, StreamFilter, StreamGate};
use dialect::canon::{ChatResponse, ContentPart, ResponseAssembler};
use dialect::gemini::ResponseFraming;
use dialect::{ClientApi, ClientFormat, UpstreamApi, UpstreamStreamReader};
use guardrails::{Findings, RuleSet};
use json::framing::sse;
use serde_json::Value;
use wire::catalog::Operation;

const REQUEST: BodyKind = BodyKind::Request(Operation::Chat);
const RESPONSE: BodyKind = BodyKind::Response(Operation::Chat);
const MAIL: &str = "ada@example.com";

struct Filtered {
    output: String,
    result: Result<(), ContentError>,
    findings: Vec<Findings>,
}

/// Filters a stream as the edge does.
fn filter(format: ClientFormat, sets: &[RuleSet], reads: &[Bytes]) -> Filtered {
    let mut filter = StreamFilter::new(format, sets.to_vec());
    let mut out = Vec::new();
    let result =
        reads.iter().try_for_each(|read| filter.push(read, &mut out)).and_then(|()| filter.finish(&mut out));
    if result.is_err() {
        filter.fail(Code::GuardrailBlocked, "refused", &mut out);
    }
    Filtered {
        output: String::from_utf8_lossy(&out).into_owned(),
        result,
        findings: filter.scanner().findings().to_vec(),
    }
}

/// Passes a stream through a gate whose guard is `rewrite`.
fn gate(
    format: ClientFormat,
    mode: GateMode,
    reads: &[Bytes],
    mut rewrite: impl FnMut(&str) -> String,
) -> Result<String, ContentError> {
    let mut gate = StreamGate::new(format, mode, 1 << 20);
    let mut out = Vec::new();
    for read in reads.iter().map(Some).chain([None]) {
        match read {
            Some(read) => gate.push(read, &mut out)?,
            None => gate.finish()?,
        }
        if gate.is_due() {
            let changed: Vec<_> = gate.texts().iter().map(|text| rewrite(&text.text)).collect();
            gate.release(Some(&changed), &mut out)?;
        }
    }
    Ok(String::from_utf8_lossy(&out).into_owned())
}

const fn upstream(api: ClientApi) -> UpstreamApi {
    match api {
        ClientApi::Openai => UpstreamApi::Openai,
        ClientApi::Anthropic => UpstreamApi::Anthropic,
        ClientApi::Gemini => UpstreamApi::Gemini,
        ClientApi::Responses => UpstreamApi::Responses,
    }
}

/// The JSON of each event.
fn payloads(format: ClientFormat, stream: &str) -> Vec<Value> {
    if format.framing == ResponseFraming::Array {
        return serde_json::from_str(stream).unwrap();
    }
    let payloads = sse::payloads(&bytes(stream)).into_iter().filter(|data| data != b"[DONE]");
    payloads.map(|data| serde_json::from_slice(&data).unwrap()).collect()
}

/// Assembles a stream up to its end or its error.
fn assemble(format: ClientFormat, stream: &str) -> ChatResponse {
    let mut reader = UpstreamStreamReader::new(upstream(format.api));
    let mut events = Vec::new();
    let payloads = payloads(format, stream);
    let error = payloads.iter().position(|payload| payload["error"].is_object());
    for payload in &payloads[..error.unwrap_or(payloads.len())] {
        reader
            .read(payload["type"].as_str().map(str::as_bytes), payload.to_string().as_bytes(), &mut events)
            .unwrap();
    }
    if error.is_none() {
        reader.close(&mut events).unwrap();
    }
    let mut assembler = ResponseAssembler::default();
    events.into_iter().for_each(|event| assembler.add(event).unwrap());
    assembler.response()
}

/// The text or the arguments of each part.
fn part_texts(response: &ChatResponse) -> Vec<String> {
    let text = |part: &ContentPart| match part {
        ContentPart::Text { text, .. }
        | ContentPart::Reasoning { text, .. }
        | ContentPart::Refusal { text } => text.clone(),
        ContentPart::ToolCall(call) => json(&call.arguments).to_string(),
        _other => String::new(),
    };
    response
        .choices
        .iter()
        .flat_map(|choice| &choice.parts)
        .map(text)
        .filter(|text| !text.is_empty())
        .collect()
}

/// Checks that a Responses stream is numbered without gaps, and that its last event repeats its deltas.
fn check_responses_stream(format: ClientFormat, stream: &str) {
    if format.api != ClientApi::Responses {
        return;
    }
    for (number, payload) in payloads(format, stream).iter().enumerate() {
        assert_eq!(payload["sequence_number"], number, "{stream}");
        if payload["type"] == "response.completed" {
            let repeated =
                UpstreamApi::Responses.read_response(payload["response"].to_string().as_bytes()).unwrap();
            assert_eq!(part_texts(&repeated), part_texts(&assemble(format, stream)));
        }
    }
}

fn match_count(findings: &[Findings]) -> u64 {
    findings.iter().flat_map(Findings::iter).map(|finding| finding.count).sum()
}

fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

fn json(text: impl AsRef<[u8]>) -> Value {
    serde_json::from_slice(text.as_ref()).unwrap()
}

fn joined(events: &[Bytes]) -> String {
    String::from_utf8(events.concat()).unwrap()
}
