//! Reads responses as a client would, and checks that they have the form of their operation.

use dialect::kserve::InferDirection;
use edge_front::ingress::event_stream::is_event_stream;
use json::framing::sse;
use serde_json::Value;
use wire::catalog::Operation;

use super::caller::{Answer, ModelCaller};
use super::{Checked, Verdict, requests};
use crate::kserve;

impl Answer {
    /// The JSON body, or the JSON events of a stream.
    pub(super) fn documents(&self) -> Vec<Value> {
        let parse = |json: &[u8]| serde_json::from_slice(json).ok();
        if is_event_stream(&self.headers) {
            sse::payloads(&self.body).iter().filter_map(|payload| parse(payload)).collect()
        } else {
            parse(&self.body).into_iter().collect()
        }
    }

    /// The first choice of a chat or a completion, assembled if it was streamed.
    pub(super) fn completion(&self) -> Completion {
        let mut completion = Completion::default();
        for choice in self.documents().iter().filter_map(|document| document.pointer("/choices/0")) {
            let message = choice.get("message").or_else(|| choice.get("delta")).unwrap_or(choice);
            let text = message.get("content").or_else(|| message.get("text")).and_then(Value::as_str);
            completion.text.push_str(text.unwrap_or_default());
            completion.pieces += usize::from(text.is_some_and(|text| !text.is_empty()));
            completion
                .tool_calls
                .extend(message.get("tool_calls").and_then(Value::as_array).into_iter().flatten().cloned());
            if let Some(reason) = choice.get("finish_reason").and_then(Value::as_str) {
                completion.is_finished = true;
                completion.is_capped = reason == "length";
            }
        }
        completion
    }
}

/// The content of a response's first choice.
#[derive(Debug, Default)]
pub(super) struct Completion {
    pub(super) text: String,
    /// The events that carried text.
    pub(super) pieces: usize,
    pub(super) tool_calls: Vec<Value>,
    /// Whether a finish reason was given.
    pub(super) is_finished: bool,
    /// Whether the output cap ended it.
    pub(super) is_capped: bool,
}

impl Completion {
    /// Checks for text and a finish reason. A model that reasons may use up a small cap before any text.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        match self {
            Self { is_finished: false, .. } => Err("has no finish reason"),
            Self { pieces: 0, is_capped: false, .. } => Err("has no text"),
            _complete => Ok(()),
        }
    }
}

/// Checks the response to the operation's usual request.
pub(super) fn check(caller: &ModelCaller<'_>, answer: &Answer) -> Checked {
    let document = answer.documents().pop().unwrap_or_default();
    let list = |field: &str| document.get(field).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let expect = |is_met: bool, found: &str, missing: &str| {
        if is_met { Ok(found.to_owned()) } else { Err(missing.to_owned()) }
    };
    let found = match caller.operation {
        Operation::Chat | Operation::Completions => {
            answer.completion().check().map(|()| "a complete answer".to_owned()).map_err(str::to_owned)
        }
        Operation::Embeddings => vectors(list("data")),
        Operation::Moderations => {
            let is_judged = list("results")
                .first()
                .is_some_and(|result| result.get("flagged").is_some_and(Value::is_boolean));
            expect(is_judged, "a classification", "has no `results` with `flagged`")
        }
        Operation::Rerank => {
            let is_scored = |result: &Value| result.get("relevance_score").is_some_and(Value::is_number);
            let results = list("results");
            expect(
                !results.is_empty() && results.iter().all(is_scored),
                "a ranking",
                "has no `results` with scores",
            )
        }
        Operation::Images | Operation::ImageEdits => {
            let has = |image: &Value, field: &str| {
                image.get(field).and_then(Value::as_str).is_some_and(|text| !text.is_empty())
            };
            let has_image =
                list("data").first().is_some_and(|image| has(image, "b64_json") || has(image, "url"));
            expect(has_image, "an image", "has no image in `data`")
        }
        Operation::Transcriptions | Operation::Translations => {
            expect(document.get("text").is_some_and(Value::is_string), "a transcript", "has no `text`")
        }
        Operation::Speech
        | Operation::Realtime
        | Operation::Mcp
        | Operation::Passthrough
        | Operation::Extension => {
            // Silence is valid UTF-8, but an error in JSON or a proxy's page has no zero bytes.
            let is_text = str::from_utf8(&answer.body).is_ok_and(|text| !text.contains('\0'));
            let has_events = is_event_stream(&answer.headers) && document.is_object();
            expect(has_events || !is_text, "audio", "is not audio")
        }
        Operation::Infer if requests::is_mapped(caller) => {
            let outputs = document.get("outputs").and_then(Value::as_object);
            expect(outputs.is_some_and(|outputs| !outputs.is_empty()), "the mapped outputs", "has no output")
        }
        Operation::Infer => tensors(caller, answer),
    };
    let request = answer.receipt.request;
    let fix = "check the model's `dialect`, `operations` and `schema`, and the server's log";
    let found = found.map_err(|why| {
        Verdict::fail(format!("the response of upstream {} {why}", answer.upstream), fix).of(request)
    })?;
    Ok(Verdict::pass(format!("upstream {} returned {found}", answer.upstream)).of(request))
}

/// Checks the embeddings of two different texts.
fn vectors(data: &[Value]) -> Result<String, String> {
    let numbers = |item: &Value| {
        item.get("embedding")?.as_array()?.iter().map(Value::as_f64).collect::<Option<Vec<_>>>()
    };
    let vectors: Option<Vec<_>> = data.iter().map(numbers).collect();
    match vectors.as_deref() {
        Some([first, second]) if first.is_empty() || first.len() != second.len() => {
            Err(format!("has vectors of {} and {} dimensions", first.len(), second.len()))
        }
        Some([first, second]) if first == second => {
            Err("has the same vector for two different texts".to_owned())
        }
        Some([first, _second]) => Ok(format!("2 vectors of {} dimensions", first.len())),
        Some(others) => Err(format!("has {} vectors for 2 texts", others.len())),
        None => Err("has an embedding that is not a list of numbers".to_owned()),
    }
}

fn tensors(caller: &ModelCaller<'_>, answer: &Answer) -> Result<String, String> {
    let message = kserve::parse_response(&answer.headers, &answer.body);
    let message = message.map_err(|_unreadable| "is not a KServe V2 response".to_owned())?;
    let fits = message.check_against(InferDirection::Response, &caller.model.schema.outputs);
    fits.map_err(|error| format!("does not match `schema.outputs`: {error}"))?;
    match message.tensors.len() {
        0 => Err("has no tensor".to_owned()),
        count => Ok(format!("valid output tensors ({count})")),
    }
}
