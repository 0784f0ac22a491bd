//! Parses one `GenerateContentResponse`, which is either a complete response or a stream chunk. Sharing the parser
//! keeps both consistent.

use std::collections::BTreeSet;

use json::tree::Json;
use serde_json::Value;

use super::{finish, logprobs, media, names, usage};
use crate::canon::{ConversionError, Media, ObjectReader, ReportedUsage, StopReason, not_an_object};
use crate::usage::ToolTally;

/// Maximum number of choices tracked per response.
const MAX_CHOICES: u32 = 128;

/// A parsed `GenerateContentResponse`.
#[derive(Debug)]
pub(super) struct GeminiChunk {
    pub(super) id: String,
    pub(super) model: String,
    pub(super) usage: Option<ReportedUsage>,
    /// Search queries that ground its candidates.
    pub(super) web_searches: Option<u64>,
    pub(super) candidates: Vec<GeminiCandidate>,
}

/// A parsed candidate.
#[derive(Debug)]
pub(super) struct GeminiCandidate {
    pub(super) index: u32,
    pub(super) steps: Vec<PartUpdate>,
    /// The raw `finishReason`.
    pub(super) reason: Option<String>,
    /// Log probabilities in OpenAI's format.
    pub(super) logprobs: Option<Value>,
}

/// The effect of one Gemini part on the response.
#[derive(Debug)]
pub(super) enum PartUpdate {
    /// Starts or continues text.
    Text(String),
    /// Starts or continues reasoning.
    Reasoning(String),
    /// Signs the open reasoning part.
    ReasoningSignature(String),
    /// Signs everything so far, whether or not it is reasoning.
    StandaloneSignature(String),
    /// A tool is called.
    FunctionCall(FunctionCall),
    /// Generated media.
    Media(Media),
}

/// A tool call.
#[derive(Debug)]
pub(super) struct FunctionCall {
    pub(super) id: Option<String>,
    pub(super) name: String,
    pub(super) arguments: String,
    pub(super) signature: Option<String>,
}

/// Whether a payload is an error instead of a response.
pub(super) fn is_error(payload: &Json<'_>) -> bool {
    payload.items().first().unwrap_or(payload).has("error")
}

/// Reads a response.
pub(super) fn read(payload: Json<'_>) -> Result<GeminiChunk, ConversionError> {
    let mut body = names::open("", payload)?;
    let mut candidates = Vec::new();
    let mut searches = 0;
    for (position, mut item) in (0_u64..).zip(names::objects(&mut body, "candidates")?) {
        searches += item.take_json("groundingMetadata").as_ref().map_or(0, ToolTally::queries);
        candidates.push(candidate(item, position)?);
    }
    if candidates.is_empty() && is_prompt_blocked(&mut body)? {
        let reason = Some("SAFETY".to_owned());
        candidates.push(GeminiCandidate { index: 0, steps: Vec::new(), reason, logprobs: None });
    }
    Ok(GeminiChunk {
        id: body.string("responseId")?.unwrap_or_default(),
        model: body.string("modelVersion")?.unwrap_or_default(),
        usage: body.take("usageMetadata").as_ref().and_then(usage::read),
        web_searches: (searches > 0).then_some(searches),
        candidates,
    })
}

/// Whether the prompt was blocked, in which case there are no candidates.
fn is_prompt_blocked(body: &mut ObjectReader<'_>) -> Result<bool, ConversionError> {
    let Some(mut feedback) = names::object(body, "promptFeedback")? else { return Ok(false) };
    let reason = feedback.string("blockReason")?.unwrap_or_default();
    Ok(!matches!(reason.as_str(), "" | "BLOCK_REASON_UNSPECIFIED" | "BLOCKED_REASON_UNSPECIFIED"))
}

/// Protobuf JSON omits zeros, so the first candidate has no index.
fn candidate(mut item: ObjectReader<'_>, position: u64) -> Result<GeminiCandidate, ConversionError> {
    let index = u32::try_from(item.count("index")?.unwrap_or(position)).ok();
    let index = index.filter(|index| *index < MAX_CHOICES);
    let index = index.ok_or_else(|| ConversionError::new(item.path("index"), "is out of range"))?;
    let mut steps = Vec::new();
    if let Some(mut content) = names::object(&mut item, "content")? {
        for mut part in names::objects(&mut content, "parts")? {
            read_part(&mut part, &mut steps)?;
        }
    }
    let reason = item.string("finishReason")?.filter(|reason| finish::read(reason, false).is_some());
    let logprobs = item.take("logprobsResult").as_ref().and_then(logprobs::read);
    Ok(GeminiCandidate { index, steps, reason, logprobs })
}

/// Parts of Google's server tools are skipped, since other APIs cannot request them.
fn read_part(part: &mut ObjectReader<'_>, steps: &mut Vec<PartUpdate>) -> Result<(), ConversionError> {
    let thought = part.flag("thought")?.unwrap_or(false);
    let signature = part.string("thoughtSignature")?.filter(|signature| !signature.is_empty());
    if let Some(call) = names::object(part, "functionCall")? {
        steps.push(PartUpdate::FunctionCall(read_call(call, signature)?));
        return Ok(());
    }
    if let Some(text) = part.string("text")?.filter(|text| !text.is_empty()) {
        steps.push(if thought { PartUpdate::Reasoning(text) } else { PartUpdate::Text(text) });
    } else if let Some(mut data) = names::object(part, "inlineData")? {
        steps.push(PartUpdate::Media(media::inline(&mut data)?));
    }
    steps.extend(signature.map(if thought {
        PartUpdate::ReasoningSignature
    } else {
        PartUpdate::StandaloneSignature
    }));
    Ok(())
}

fn read_call(mut call: ObjectReader<'_>, signature: Option<String>) -> Result<FunctionCall, ConversionError> {
    let id = call.string("id")?.filter(|id| !id.is_empty());
    let name = call.require_string("name")?;
    Ok(FunctionCall { id, name, arguments: arguments(&mut call)?, signature })
}

/// Returns the `args` of a tool call as JSON text.
pub(super) fn arguments(call: &mut ObjectReader<'_>) -> Result<String, ConversionError> {
    match call.take_json("args") {
        Some(args) if args.is_object() => Ok(args.to_text()),
        Some(other) => Err(not_an_object(call.field_path("args"), &other)),
        None => Ok("{}".to_owned()),
    }
}

/// Generates ids for the tool calls of one choice that have none. Ids differ between responses, so they are unique in a
/// conversation, and use only characters that every API accepts.
#[derive(Clone, Debug)]
pub(super) struct ToolCallIdGenerator {
    prefix: String,
    next: u32,
    /// The id and tool name of each call that came with an id.
    seen: BTreeSet<(String, String)>,
}

impl ToolCallIdGenerator {
    /// Maximum characters taken from the response id; OpenAI allows 40 in total.
    const MAX_PREFIX_CHARS: usize = 24;
    /// Limits on the calls that are remembered, and on the id and name of each.
    const MAX_SEEN_CALLS: usize = 1_024;
    const MAX_SEEN_BYTES: usize = 1_024;

    pub(super) fn new(response_id: &str, choice: u32) -> Self {
        let plain = response_id
            .chars()
            .filter(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_'));
        let mut prefix = "call_".to_owned();
        prefix.extend(plain.take(Self::MAX_PREFIX_CHARS));
        if prefix.len() > "call_".len() {
            prefix.push('_');
        }
        if choice > 0 {
            prefix.push_str(&format!("{choice}_"));
        }
        Self { prefix, next: 0, seen: BTreeSet::new() }
    }

    /// Whether the response already had this call. Gemini sometimes repeats a call in its last event, and a client
    /// would run the tool twice.
    pub(super) fn is_repeated(&mut self, call: &FunctionCall) -> bool {
        let Some(id) = &call.id else { return false };
        let key = (id.clone(), call.name.clone());
        let is_repeated = self.seen.contains(&key);
        if self.seen.len() < Self::MAX_SEEN_CALLS && id.len() + call.name.len() <= Self::MAX_SEEN_BYTES {
            self.seen.insert(key);
        }
        is_repeated
    }

    pub(super) fn next_id(&mut self, given: Option<String>) -> String {
        let number = self.next;
        self.next = number.saturating_add(1);
        given.unwrap_or_else(|| format!("{}{number}", self.prefix))
    }
}

/// Maps a choice's finish reason.
pub(super) fn stop(reason: Option<&str>, called: bool) -> Option<StopReason> {
    reason.and_then(|reason| finish::read(reason, called))
}
