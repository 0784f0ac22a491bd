//! What a call asks, read from its body; and the body with a few values replaced, every other byte as it came.

mod operations;

use std::borrow::Cow;
use std::ops::Range;

use base::Tokens;
use bytes::{Bytes, BytesMut};
use serde_json::value::RawValue;

use super::features::{self, DisabledFeatures, UsedFeatures};
use super::input_size::{self, InputSize};
use super::scan::{self, non_null, span};
use crate::extras::{OPENAI_FIELDS, PricedFields};
pub use operations::scan_call;

const CHAT_FIELDS: &[&str; 22] = &[
    "n_predict",
    "n_cmpl",
    "best_of",
    "model",
    "messages",
    "stream",
    "stream_options",
    "max_tokens",
    "max_completion_tokens",
    "n",
    "web_search_options",
    "prediction",
    features::FIELDS[0],
    features::FIELDS[1],
    features::FIELDS[2],
    features::FIELDS[3],
    features::FIELDS[4],
    features::FIELDS[5],
    features::FIELDS[6],
    features::FIELDS[7],
    features::FIELDS[8],
    features::FIELDS[9],
];

const EMBEDDINGS_FIELDS: &[&str; 2] = &["model", "input"];

/// A body that cannot be served. `message` says what is wrong and how to mend it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BadRequestError {
    /// The field at fault, when one is.
    pub param: Option<&'static str>,
    /// What is wrong and how to mend it, for the caller.
    pub message: String,
}

impl BadRequestError {
    pub(super) const fn body(message: String) -> Self {
        Self { param: None, message }
    }

    pub(super) fn field(param: &'static str, what: String) -> Self {
        Self { param: Some(param), message: format!("`{param}` {what}") }
    }
}

/// What a call asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScannedRequest {
    /// The model's name as the caller wrote it.
    pub model: String,
    /// Whether the answer shall be an event stream.
    pub stream: bool,
    /// Whether the caller asked for usage in the stream.
    pub include_usage: bool,
    /// The largest output cap that the caller gave, per choice.
    pub cap: Option<Tokens>,
    /// Answers asked for at once (`n`).
    pub choices: u32,
    /// Features it uses.
    pub uses: UsedFeatures,
    /// What bounds the input.
    pub facts: InputSize,
    /// Fields that affect its price.
    pub priced: PricedFields,
    spans: PatchSpans,
}

/// Where the values stand that a [`RequestPatch`] replaces; offsets into the body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PatchSpans {
    /// Just after the object's opening brace.
    start: usize,
    model: Range<usize>,
    usage: UsageOptionSpan,
    /// The values of `max_tokens` and `max_completion_tokens` to replace, and what they are where given.
    caps: Vec<(Range<usize>, Option<Tokens>)>,
    /// What features ask for.
    features: features::FeatureSpans,
}

/// Where a request for usage goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum UsageOptionSpan {
    /// There are no `stream_options` yet.
    #[default]
    Absent,
    /// In place of the whole value of `stream_options`.
    Options(Range<usize>),
    /// As a first member among others.
    FirstField(usize),
    /// In place of the value of `include_usage`.
    Value(Range<usize>),
}

/// What to replace in a body.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestPatch<'a> {
    /// The model's name at the upstream.
    pub model: Option<&'a str>,
    /// Ask for usage in the stream; nothing when the call does not stream.
    pub include_usage: bool,
    /// Lower every output cap to this; when there is none, put `max_tokens`, the name all compatible servers know.
    pub cap: Option<Tokens>,
    /// Features to leave out.
    pub off: DisabledFeatures,
}

/// Reads a body of `POST /v1/chat/completions`.
///
/// # Errors
/// [`BadRequestError`] when the body is not JSON or a field that we read has the wrong type.
pub fn scan_chat(body: &Bytes) -> Result<ScannedRequest, BadRequestError> {
    let ([n_predict, n_cmpl, best_of, fields @ ..], priced) =
        scan::object_and(body, CHAT_FIELDS, OPENAI_FIELDS)?;
    reject_synonyms(&[("n_predict", n_predict, "max_tokens"), ("n_cmpl", n_cmpl, "n")])?;
    let [
        model,
        messages,
        stream,
        options,
        max_tokens,
        max_completion,
        n,
        web,
        prediction,
        feature_fields @ ..,
    ] = fields;
    let mut spans = PatchSpans { start: first_brace(body), ..PatchSpans::default() };
    let name = model_name(body, model, &mut spans)?;
    let messages = non_null(messages).ok_or_else(|| missing_field("messages", "an array of messages"))?;
    let mut facts = input_size::measure_messages(body.len(), messages)?;
    let ([tools, ..], mut priced) = (feature_fields, PricedFields::from_openai(priced));
    priced.add_chat(tools, web, facts.long_cache);
    let (uses, feature_fields) = features::detect(body, feature_fields, n, &facts);
    facts.tools = uses.tools;
    spans.features = feature_fields;
    let extra =
        non_null(web).map(|_| "web_search_options").or_else(|| non_null(prediction).map(|_| "prediction"));
    facts.unbounded = facts.unbounded.or(extra);
    let include_usage = stream_options(body, options, &mut spans)?;
    let caps = [cap("max_tokens", max_tokens)?, cap("max_completion_tokens", max_completion)?];
    for (name, cap) in ["max_tokens", "max_completion_tokens"].into_iter().zip(caps) {
        priced.add_cap(name, cap, None);
    }
    spans.caps = cap_spans(body, [max_tokens, max_completion], caps);
    Ok(ScannedRequest {
        model: name,
        stream: flag("stream", stream)?,
        include_usage,
        cap: caps.into_iter().flatten().max(),
        choices: choices(n)?.max(read_best_of(best_of)?),
        uses,
        facts,
        priced,
        spans,
    })
}

/// Reads a body of `POST /v1/embeddings`.
///
/// # Errors
/// [`BadRequestError`] when the body is not JSON or a field that we read has the wrong type.
pub fn scan_embeddings(body: &Bytes) -> Result<ScannedRequest, BadRequestError> {
    let ([model, input], priced) = scan::object_and(body, EMBEDDINGS_FIELDS, OPENAI_FIELDS)?;
    let mut spans = PatchSpans { start: first_brace(body), ..PatchSpans::default() };
    let name = model_name(body, model, &mut spans)?;
    let input = non_empty(input).ok_or_else(|| missing_field("input", "a text or an array of texts"))?;
    if !matches!(input.get().as_bytes().first(), Some(b'"' | b'[')) {
        return Err(wrong_type("input", "a text, an array of texts or an array of token numbers", input));
    }
    Ok(ScannedRequest {
        model: name,
        stream: false,
        include_usage: false,
        cap: None,
        choices: 1,
        uses: UsedFeatures::default(),
        facts: InputSize { bytes: body.len(), ..InputSize::default() },
        priced: PricedFields::from_openai(priced),
        spans,
    })
}

impl ScannedRequest {
    /// The body with `patch` made; all other bytes are as they came. `body` is the one that was scanned.
    #[must_use]
    pub fn patch(&self, body: &Bytes, patch: &RequestPatch<'_>) -> Bytes {
        let mut edits: Vec<(Range<usize>, Cow<'static, str>)> = Vec::new();
        let mut insert = String::new();
        if let Some(model) = patch.model.filter(|model| *model != self.model) {
            edits.push((self.spans.model.clone(), json_string(model).into()));
        }
        if patch.include_usage && self.stream && !self.include_usage {
            edits.extend(self.request_usage(&mut insert));
        }
        if let Some(Tokens(cap)) = patch.cap {
            let larger = self.spans.caps.iter().filter(|(_, given)| given.is_none_or(|given| given.0 > cap));
            edits.extend(larger.map(|(span, _)| (span.clone(), cap.to_string().into())));
            if self.spans.caps.is_empty() {
                insert.push_str(&format!("\"max_tokens\":{cap},"));
            }
        }
        edits.extend(self.spans.features.edits(body, patch.off));
        if !insert.is_empty() {
            edits.push((self.spans.start..self.spans.start, insert.into()));
        }
        edits.sort_by_key(|(span, _text)| (span.start, span.end));
        apply_edits(body, &edits)
    }

    fn request_usage(&self, insert: &mut String) -> Option<(Range<usize>, Cow<'static, str>)> {
        match &self.spans.usage {
            UsageOptionSpan::Absent => {
                insert.push_str("\"stream_options\":{\"include_usage\":true},");
                None
            }
            UsageOptionSpan::Options(whole) => Some((whole.clone(), "{\"include_usage\":true}".into())),
            UsageOptionSpan::FirstField(at) => Some((*at..*at, "\"include_usage\":true,".into())),
            UsageOptionSpan::Value(value) => Some((value.clone(), "true".into())),
        }
    }
}

pub(crate) fn apply_edits(body: &Bytes, edits: &[(Range<usize>, Cow<'static, str>)]) -> Bytes {
    if edits.is_empty() {
        return body.clone();
    }
    let grown: usize = edits.iter().map(|(_span, text)| text.len()).sum();
    let mut out = BytesMut::with_capacity(body.len() + grown);
    let mut at = 0;
    for (span, text) in edits {
        out.extend_from_slice(body.get(at..span.start).unwrap_or_default());
        out.extend_from_slice(text.as_bytes());
        at = span.end;
    }
    out.extend_from_slice(body.get(at..).unwrap_or_default());
    out.freeze()
}

/// Refuses fields that some servers obey in place of the one that bounds a call.
fn reject_synonyms(fields: &[(&'static str, Option<&RawValue>, &str)]) -> Result<(), BadRequestError> {
    let found = fields.iter().find(|(_name, value, _instead)| non_null(*value).is_some());
    found.map_or(Ok(()), |(name, _value, instead)| {
        Err(BadRequestError::field(name, format!("is not taken here; send `{instead}`")))
    })
}

/// An empty list would get an empty answer, which looks like a failure of the server.
fn non_empty(value: Option<&RawValue>) -> Option<&RawValue> {
    non_null(value).filter(|raw| !super::response::is_empty_list(raw))
}

fn first_brace(body: &[u8]) -> usize {
    memchr::memchr(b'{', body).map_or(0, |at| at + 1)
}

fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn model_name(
    body: &[u8],
    model: Option<&RawValue>,
    spans: &mut PatchSpans,
) -> Result<String, BadRequestError> {
    let raw =
        non_null(model).ok_or_else(|| missing_field("model", "a model's name; GET /v1/models lists them"))?;
    spans.model = span(body, raw);
    serde_json::from_str(raw.get()).map_err(|_not_a_text| {
        if raw.get().starts_with('"') {
            BadRequestError::field(
                "model",
                "is no valid Unicode; send the model's name as GET /v1/models lists it".to_owned(),
            )
        } else {
            wrong_type("model", "a text", raw)
        }
    })
}

fn flag(param: &'static str, value: Option<&RawValue>) -> Result<bool, BadRequestError> {
    let Some(raw) = non_null(value) else { return Ok(false) };
    match raw.get() {
        "false" => Ok(false),
        "true" => Ok(true),
        _other => Err(wrong_type(param, "true or false, without quotes", raw)),
    }
}

/// Whether the caller asked for usage. Options that are null or have no members are replaced whole, so that no comma
/// has to match.
fn stream_options(
    body: &[u8],
    value: Option<&RawValue>,
    spans: &mut PatchSpans,
) -> Result<bool, BadRequestError> {
    let Some(raw) = value else { return Ok(false) };
    let whole = span(body, raw);
    let Some(raw) = non_null(value) else {
        spans.usage = UsageOptionSpan::Options(whole);
        return Ok(false);
    };
    if !raw.get().starts_with('{') {
        return Err(wrong_type("stream_options", "an object such as {\"include_usage\": true}", raw));
    }
    let [include] = scan::fields(raw.get(), &["include_usage"])?
        .map_err(|error| BadRequestError::field("stream_options", format!("cannot be read: {error}")))?;
    let inside = raw.get().get(1..raw.get().len() - 1).unwrap_or_default();
    spans.usage = match include {
        Some(value) => UsageOptionSpan::Value(span(body, value)),
        None if inside.trim().is_empty() => UsageOptionSpan::Options(whole),
        None => UsageOptionSpan::FirstField(whole.start + 1),
    };
    flag("stream_options.include_usage", include)
}

/// Those of the two caps that the caller gave; a null is replaced only where there is no other.
fn cap_spans(
    body: &[u8],
    both: [Option<&RawValue>; 2],
    caps: [Option<Tokens>; 2],
) -> Vec<(Range<usize>, Option<Tokens>)> {
    let spans = both.into_iter().zip(caps).filter_map(|(raw, cap)| Some((span(body, raw?), cap)));
    let (numbers, mut nulls): (Vec<_>, Vec<_>) = spans.partition(|(_, cap)| cap.is_some());
    if numbers.is_empty() {
        nulls.truncate(1);
        return nulls;
    }
    numbers
}

fn cap(param: &'static str, value: Option<&RawValue>) -> Result<Option<Tokens>, BadRequestError> {
    let Some(raw) = non_null(value) else { return Ok(None) };
    match serde_json::from_str::<u64>(raw.get()) {
        Ok(tokens) => Ok(Some(Tokens(tokens))),
        Err(_wrong_type) => Err(wrong_type(param, "a whole number of tokens, without quotes", raw)),
    }
}

/// `best_of`: answers that are written and billed, of which the best are told. Some servers take it in chats, too.
fn read_best_of(best_of: Option<&RawValue>) -> Result<u32, BadRequestError> {
    choices(best_of)
        .map_err(|_of_n| BadRequestError::field("best_of", "must be a whole number from 1".to_owned()))
}

fn choices(value: Option<&RawValue>) -> Result<u32, BadRequestError> {
    let Some(raw) = non_null(value) else { return Ok(1) };
    match serde_json::from_str::<u32>(raw.get()) {
        Ok(n) if n > 0 => Ok(n),
        Ok(_) | Err(_) => Err(wrong_type("n", "a whole number from 1", raw)),
    }
}

fn missing_field(param: &'static str, wanted: &str) -> BadRequestError {
    BadRequestError::field(param, format!("is missing; send {wanted}"))
}

/// Names the kind of what was sent, never its content: content does not belong in logs.
pub(super) fn wrong_type(param: &'static str, wanted: &str, raw: &RawValue) -> BadRequestError {
    let got = match raw.get().as_bytes().first() {
        Some(b'"') => "a text",
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "true or false",
        _number => "a number",
    };
    BadRequestError::field(param, format!("must be {wanted}; this is {got}"))
}

#[cfg(test)]
mod tests;
