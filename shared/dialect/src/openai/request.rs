//! Scans a request body for the fields that the gateway needs, and patches a few values while preserving every other
//! byte.

mod operations;

use std::borrow::Cow;
use std::ops::Range;

use base::Tokens;
use bytes::Bytes;
use json::index::Value;
use json::{Edits, IndexedJson, quoted};

use super::features::{self, DisabledFeatures, UsedFeatures};
use super::input_size::{self, InputSize};
use super::scan::{self, non_null};
use crate::priced_fields::{OPENAI_FIELDS, PricedFields};
pub use operations::scan_call;

const CHAT_FIELDS: &[&str; 23] = &[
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
    features::FIELDS[10],
];

const EMBEDDINGS_FIELDS: &[&str; 3] = &["model", "input", "messages"];

/// A request body is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BadRequestError {
    /// The offending field, if any.
    pub param: Option<&'static str>,
    /// The problem and how to fix it, for the client.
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

/// The fields of a request that routing, limits and billing need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScannedRequest {
    /// The model name as the client wrote it.
    pub model: String,
    /// Whether a streaming response is requested.
    pub stream: bool,
    /// Whether the client asked for usage in the stream.
    pub include_usage: bool,
    /// The largest output cap that the client gave, per choice.
    pub cap: Option<Tokens>,
    /// Number of choices requested (`n`).
    pub choices: u32,
    /// The features that the request uses.
    pub uses: UsedFeatures,
    /// Measurements that bound the input tokens.
    pub facts: InputSize,
    /// Fields that affect the price.
    pub priced: PricedFields,
    spans: PatchSpans,
}

/// Byte ranges in the body of the values that a [`RequestPatch`] replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PatchSpans {
    /// Just after the object's opening brace.
    start: usize,
    model: Range<usize>,
    usage: UsageOptionSpan,
    /// The spans of `max_tokens` and `max_completion_tokens`, with their values if not null.
    caps: Vec<(Range<usize>, Option<Tokens>)>,
    /// The spans of the fields that enable optional features.
    features: features::FeatureSpans,
}

/// The position at which `include_usage` is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum UsageOptionSpan {
    /// There are no `stream_options` yet.
    #[default]
    Absent,
    /// In place of the whole value of `stream_options`.
    Options(Range<usize>),
    /// As the first field of a non-empty `stream_options`.
    FirstField(usize),
    /// In place of the value of `include_usage`.
    Value(Range<usize>),
}

/// The changes to make to a request body.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestPatch<'a> {
    /// The model's name at the upstream.
    pub model: Option<&'a str>,
    /// Requests usage in the stream. Has no effect on a non-streaming call.
    pub include_usage: bool,
    /// Lowers every output cap to this. If there is none, adds `max_tokens`, which all compatible servers support.
    pub cap: Option<Tokens>,
    /// Features to leave out.
    pub off: DisabledFeatures,
}

/// Reads a body of `POST /v1/chat/completions`.
///
/// # Errors
/// [`BadRequestError`] if the body is not JSON, or a scanned field is missing or has the wrong type.
pub fn scan_chat(json: &IndexedJson) -> Result<ScannedRequest, BadRequestError> {
    let body = json.body();
    let ([n_predict, n_cmpl, best_of, fields @ ..], priced) =
        scan::object_and(json, CHAT_FIELDS, OPENAI_FIELDS)?;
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
    let name = model_name(model, &mut spans)?;
    let messages = non_null(messages).ok_or_else(|| missing_field("messages", "an array of messages"))?;
    let mut facts = input_size::measure_messages(body.len(), messages)?;
    let ([tools, ..], mut priced) = (feature_fields, PricedFields::from_openai(priced));
    facts.structured_bytes += feature_fields.iter().flatten().map(|field| field.span().len()).sum::<usize>();
    priced.add_chat(tools, web, facts.long_cache);
    let (mut uses, feature_fields) = features::detect(feature_fields, n, &facts);
    facts.tools = uses.tools;
    uses.search = non_null(web).is_some();
    spans.features = feature_fields;
    let extra =
        non_null(web).map(|_| "web_search_options").or_else(|| non_null(prediction).map(|_| "prediction"));
    facts.unbounded = facts.unbounded.or(extra);
    let include_usage = stream_options(options, &mut spans)?;
    let caps = [cap("max_tokens", max_tokens)?, cap("max_completion_tokens", max_completion)?];
    for (name, cap) in ["max_tokens", "max_completion_tokens"].into_iter().zip(caps) {
        priced.add_cap(name, cap, None);
    }
    spans.caps = cap_spans([max_tokens, max_completion], caps);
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
/// [`BadRequestError`] if the body is not JSON, or a scanned field is missing or has the wrong type.
pub fn scan_embeddings(json: &IndexedJson) -> Result<ScannedRequest, BadRequestError> {
    let body = json.body();
    let ([model, input, messages], priced) = scan::object_and(json, EMBEDDINGS_FIELDS, OPENAI_FIELDS)?;
    let mut spans = PatchSpans { start: first_brace(body), ..PatchSpans::default() };
    let name = model_name(model, &mut spans)?;
    // vLLM takes images to embed as a conversation.
    let messages = non_empty(messages);
    let input = non_empty(input)
        .or(messages)
        .ok_or_else(|| missing_field("input", "a string or an array of strings"))?;
    if !matches!(input.bytes().first(), Some(b'"' | b'[')) {
        return Err(wrong_type("input", "a string, an array of strings or an array of token ids", input));
    }
    Ok(ScannedRequest {
        model: name,
        stream: false,
        include_usage: false,
        cap: None,
        choices: 1,
        uses: UsedFeatures::default(),
        facts: match messages {
            Some(_) => super::extension::measure(json),
            None => InputSize { bytes: body.len(), ..InputSize::default() },
        },
        priced: PricedFields::from_openai(priced),
        spans,
    })
}

impl ScannedRequest {
    /// The settings of a request of another API, whose streams always report usage. The result cannot patch a body.
    pub fn of_settings(model: &str, stream: bool, cap: Option<u64>, choices: u32) -> Self {
        let model = model.to_owned();
        let cap = cap.map(Tokens);
        let choices = choices.max(1);
        Self { model, stream, include_usage: stream, cap, choices, ..Self::default() }
    }

    /// Applies `patch` to `body`, which must be the scanned body. All other bytes are preserved.
    pub fn patch(&self, body: &Bytes, patch: &RequestPatch<'_>) -> Bytes {
        let mut edits = Edits::default();
        self.add_patch(body, patch, &mut edits);
        edits.apply_or_clone(body)
    }

    /// Adds the edits of [`Self::patch`].
    pub fn add_patch(&self, body: &[u8], patch: &RequestPatch<'_>, edits: &mut Edits) {
        let mut insert = String::new();
        if let Some(model) = patch.model.filter(|model| *model != self.model) {
            edits.splice(self.spans.model.clone(), quoted(model));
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
            edits.splice(self.spans.start..self.spans.start, insert);
        }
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

/// Rejects fields that some servers obey instead of the one used to bound the call.
fn reject_synonyms(fields: &[(&'static str, Option<Value<'_>>, &str)]) -> Result<(), BadRequestError> {
    let found = fields.iter().find(|(_name, value, _instead)| non_null(*value).is_some());
    found.map_or(Ok(()), |(name, _value, instead)| {
        Err(BadRequestError::field(name, format!("is not supported; send `{instead}`")))
    })
}

/// Treats an empty array as missing. It would get an empty response, which looks like a server failure.
fn non_empty(value: Option<Value<'_>>) -> Option<Value<'_>> {
    non_null(value).filter(|given| !given.is_array() || given.elements().next().is_some())
}

fn first_brace(body: &[u8]) -> usize {
    memchr::memchr(b'{', body).map_or(0, |at| at + 1)
}

fn model_name(model: Option<Value<'_>>, spans: &mut PatchSpans) -> Result<String, BadRequestError> {
    let given =
        non_null(model).ok_or_else(|| missing_field("model", "a model's name; GET /v1/models lists them"))?;
    spans.model = given.span();
    serde_json::from_str(given.raw()).map_err(|_not_a_text| {
        if given.is_string() {
            BadRequestError::field(
                "model",
                "is not valid Unicode; send the model's name as GET /v1/models lists it".to_owned(),
            )
        } else {
            wrong_type("model", "a string", given)
        }
    })
}

fn flag(param: &'static str, value: Option<Value<'_>>) -> Result<bool, BadRequestError> {
    let Some(given) = non_null(value) else { return Ok(false) };
    match given.raw() {
        "false" => Ok(false),
        "true" => Ok(true),
        _other => Err(wrong_type(param, "true or false, without quotes", given)),
    }
}

/// Returns whether the client asked for usage. Null or empty options are replaced entirely, to avoid handling commas.
fn stream_options(value: Option<Value<'_>>, spans: &mut PatchSpans) -> Result<bool, BadRequestError> {
    let Some(given) = value else { return Ok(false) };
    let whole = given.span();
    let Some(given) = non_null(value) else {
        spans.usage = UsageOptionSpan::Options(whole);
        return Ok(false);
    };
    if !given.is_object() {
        return Err(wrong_type("stream_options", "an object such as {\"include_usage\": true}", given));
    }
    if given.has_invalid_key() {
        let error = scan::syntax_error(given.raw());
        return Err(BadRequestError::field("stream_options", format!("cannot be read: {error}")));
    }
    let ([include], []) = scan::fields(given, &["include_usage"], &[])?;
    spans.usage = match include {
        Some(value) => UsageOptionSpan::Value(value.span()),
        None if given.pairs().next().is_none() => UsageOptionSpan::Options(whole),
        None => UsageOptionSpan::FirstField(whole.start + 1),
    };
    flag("stream_options.include_usage", include)
}

/// Returns the spans of the caps that the client gave. A null cap is replaced only if there is no numeric one.
fn cap_spans(both: [Option<Value<'_>>; 2], caps: [Option<Tokens>; 2]) -> Vec<(Range<usize>, Option<Tokens>)> {
    let spans = both.into_iter().zip(caps).filter_map(|(given, cap)| Some((given?.span(), cap)));
    let (numbers, mut nulls): (Vec<_>, Vec<_>) = spans.partition(|(_, cap)| cap.is_some());
    if numbers.is_empty() {
        nulls.truncate(1);
        return nulls;
    }
    numbers
}

fn cap(param: &'static str, value: Option<Value<'_>>) -> Result<Option<Tokens>, BadRequestError> {
    let Some(given) = non_null(value) else { return Ok(None) };
    match serde_json::from_str::<u64>(given.raw()) {
        Ok(tokens) => Ok(Some(Tokens(tokens))),
        Err(_wrong_type) => Err(wrong_type(param, "a whole number of tokens, without quotes", given)),
    }
}

/// Reads `best_of`: the number of choices generated and billed, of which the best are returned. Some servers accept it
/// for chat too.
fn read_best_of(best_of: Option<Value<'_>>) -> Result<u32, BadRequestError> {
    choices(best_of)
        .map_err(|_of_n| BadRequestError::field("best_of", "must be a positive integer".to_owned()))
}

fn choices(value: Option<Value<'_>>) -> Result<u32, BadRequestError> {
    let Some(given) = non_null(value) else { return Ok(1) };
    match serde_json::from_str::<u32>(given.raw()) {
        Ok(n) if n > 0 => Ok(n),
        Ok(_) | Err(_) => Err(wrong_type("n", "a positive integer", given)),
    }
}

fn missing_field(param: &'static str, wanted: &str) -> BadRequestError {
    BadRequestError::field(param, format!("is missing; send {wanted}"))
}

/// Builds a type error. It names the JSON type but never the content, which must stay out of logs.
pub(super) fn wrong_type(param: &'static str, wanted: &str, given: Value<'_>) -> BadRequestError {
    let got = match given.bytes().first() {
        Some(b'"') => "a string",
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "true or false",
        _number => "a number",
    };
    BadRequestError::field(param, format!("must be {wanted}; this is {got}"))
}

#[cfg(test)]
mod tests;
