//! Reads non-streaming responses from upstreams and writes them for clients.

use std::collections::BTreeMap;

use json::tree::{self, Json, Object, members, object};

use super::chunk::{self, GeminiChunk, PartUpdate, ToolCallIdGenerator, is_error};
use super::error::upstream_error;
use super::{finish, logprobs, media, parts, usage};
use crate::canon::{ChatChoice, ChatResponse, ContentPart, ReportedUsage, StopReason, ToolCall};
use crate::openai::BadResponseError;

/// Values to use in the client's response when the upstream omits them.
#[derive(Clone, Copy, Debug)]
pub struct GeminiResponseDefaults<'a> {
    /// The response id.
    pub id: &'a str,
    /// The model name that the client requested.
    pub model: &'a str,
}

/// Parses an upstream response. A blocked prompt yields an empty response stopped by the content filter.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn read_response(body: &[u8]) -> Result<ChatResponse, BadResponseError> {
    let payload = tree::parse(body).map_err(|_not_json| BadResponseError::Malformed)?;
    if is_error(&payload) {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    let chunk = chunk::read(payload).map_err(|_other_shape| BadResponseError::Malformed)?;
    let empty = |choice: &ChatChoice| choice.parts.is_empty() && choice.stop.is_none();
    let answer = chunk_to_response(chunk);
    if answer.choices.iter().all(empty) { Err(BadResponseError::Empty) } else { Ok(answer) }
}

fn chunk_to_response(chunk: GeminiChunk) -> ChatResponse {
    let GeminiChunk { id, model, usage, web_searches, candidates } = chunk;
    let usage = usage.map(|usage| ReportedUsage { web_searches, ..usage });
    let mut choices: BTreeMap<u32, ChatChoice> = BTreeMap::new();
    for candidate in candidates {
        let ids = ToolCallIdGenerator::new(&id, candidate.index);
        let parts = parts(candidate.steps, ids);
        let called = parts.iter().any(|part| matches!(part, ContentPart::ToolCall(_)));
        let stop = chunk::stop(candidate.reason.as_deref(), called);
        choices.insert(candidate.index, ChatChoice { parts, stop, logprobs: candidate.logprobs });
    }
    let choices = choices.into_values().collect();
    ChatResponse { id, model, created: None, choices, usage, service_tier: None }
}

fn parts(steps: Vec<PartUpdate>, mut ids: ToolCallIdGenerator) -> Vec<ContentPart> {
    let mut parts = Vec::new();
    for step in steps {
        match (step, parts.last_mut()) {
            (PartUpdate::Text(more), Some(ContentPart::Text { text, .. })) => text.push_str(&more),
            (PartUpdate::Text(text), _) => parts.push(ContentPart::text(text)),
            (PartUpdate::Reasoning(more), Some(ContentPart::Reasoning { text, signature: None })) => {
                text.push_str(&more);
            }
            (PartUpdate::Reasoning(text), _) => parts.push(ContentPart::Reasoning { text, signature: None }),
            (
                PartUpdate::ReasoningSignature(thought_signature),
                Some(ContentPart::Reasoning { signature: signature @ None, .. }),
            ) => {
                *signature = Some(thought_signature);
            }
            (
                PartUpdate::ReasoningSignature(thought_signature)
                | PartUpdate::StandaloneSignature(thought_signature),
                _,
            ) => {
                parts
                    .push(ContentPart::Reasoning { text: String::new(), signature: Some(thought_signature) });
            }
            (PartUpdate::FunctionCall(call), _) if ids.is_repeated(&call) => {}
            (PartUpdate::FunctionCall(call), _) => parts.push(ContentPart::ToolCall(ToolCall {
                id: ids.next_id(call.id),
                name: call.name,
                arguments: call.arguments,
                signature: call.signature,
                cache: false,
            })),
            (PartUpdate::Media(media), _) => parts.push(ContentPart::Media(media)),
        }
    }
    parts
}

/// Writes a non-streaming response for a client.
pub fn write_response(answer: &ChatResponse, stamp: &GeminiResponseDefaults<'_>) -> Vec<u8> {
    let ChatResponse { id, model, created: _, choices, usage, service_tier: _ } = answer;
    let candidates = (0_u32..).zip(choices).map(|(index, choice)| candidate(index, choice));
    let candidates = candidates.collect();
    let id = if id.is_empty() { stamp.id } else { id };
    let model = if model.is_empty() { stamp.model } else { model };
    response_object(candidates, usage.as_ref(), id, model).to_bytes()
}

/// Builds a response object from candidates.
pub(super) fn response_object<'a>(
    candidates: Vec<Json<'a>>,
    used: Option<&ReportedUsage>,
    id: &'a str,
    model: &'a str,
) -> Json<'a> {
    let mut fields = Object::new();
    fields.insert("candidates", candidates.into());
    fields.extend(used.map(|used| ("usageMetadata", usage::write(used))));
    fields.insert("modelVersion", model.into());
    fields.insert("responseId", id.into());
    Json::Object(fields)
}

fn candidate(index: u32, choice: &ChatChoice) -> Json<'_> {
    let ChatChoice { parts, stop, logprobs } = choice;
    let (parts, malformed) = written_parts(parts);
    let mut fields = content(index, parts);
    add_finish(&mut fields, stop.as_ref(), malformed);
    let logprobs = logprobs.as_ref().and_then(logprobs::write);
    fields.extend(logprobs.map(|logprobs| ("logprobsResult", logprobs)));
    Json::Object(fields)
}

/// Builds a candidate. Clients read the first part unconditionally, so there is always at least one.
pub(super) fn content(index: u32, mut parts: Vec<Json<'_>>) -> Object<'_> {
    if parts.is_empty() {
        parts.push(parts::text(""));
    }
    members! {"content": object!{"parts": Json::Array(parts), "role": "model"}, "index": index}
}

/// Adds the finish reason. `malformed` holds the arguments of a tool call that could not be written.
pub(super) fn add_finish<'a>(
    fields: &mut Object<'a>,
    stop: Option<&'a StopReason>,
    malformed: Option<&'a str>,
) {
    let (reason, detail) = match (stop, malformed) {
        (None, _) => return,
        (Some(_), Some(arguments)) => (finish::MALFORMED_CALL, Some(arguments)),
        (Some(stop), None) => finish::write(stop),
    };
    fields.insert("finishReason", reason.into());
    fields.extend(detail.map(|detail| ("finishMessage", detail)));
}

/// Returns the written parts, and the arguments of any tool call that are not a JSON object.
fn written_parts(parts: &[ContentPart]) -> (Vec<Json<'_>>, Option<&str>) {
    let mut written_parts = Vec::new();
    let mut malformed = None;
    for part in parts {
        match part {
            ContentPart::Text { text, cache: _ } | ContentPart::Refusal { text } => {
                written_parts.push(parts::text(text));
            }
            ContentPart::Reasoning { text, signature } => {
                parts::add_reasoning(&mut written_parts, text, signature.as_deref());
            }
            ContentPart::ToolCall(ToolCall { id, name, arguments, signature, cache: _ }) => {
                match parts::call(Some(id), name, arguments) {
                    Some(call) => written_parts.push(parts::with_signature(call, signature.as_deref())),
                    None => malformed = Some(arguments.as_str()),
                }
            }
            ContentPart::Media(media) => written_parts.extend(media::write_output(media).map(Json::from)),
            // Encrypted reasoning is only readable by another provider, and models never produce tool results.
            ContentPart::EncryptedReasoning { .. } | ContentPart::ToolResult(_) => {}
        }
    }
    (written_parts, malformed)
}
