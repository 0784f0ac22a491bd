//! Passes an Anthropic, Gemini or Responses call through to an upstream of the same API. Locates the model and the
//! output cap so that they can be replaced while every other byte is preserved.

use std::ops::Range;

use bytes::Bytes;
use json::index::Value;
use json::{Edits, IndexedJson, quoted};
use serde::de::DeserializeOwned;

use crate::canon::{ConversionError, LossReport};
use crate::openai::ScannedRequest;
use crate::openai::responses::passthrough;
use crate::openai::scan::{self, non_null, object_and};
use crate::priced_fields::{ANTHROPIC_FIELDS, GEMINI_FIELDS, OPENAI_FIELDS, PricedFields, ResponsesFields};
use crate::{ClientApi, UrlParams};

/// The fields that route and bound a passthrough call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassthroughRequest {
    model: String,
    stream: bool,
    cap: Option<u64>,
    choice_count: u32,
    /// The span of the model name, and the API's prefix for names.
    model_at: Option<(Range<usize>, &'static str)>,
    /// The span for the output cap, and the text to write before and after it.
    cap_at: (Range<usize>, &'static str, &'static str),
    priced: PricedFields,
    /// Whether the history holds something that the upstream must not receive.
    needs_cleaning: bool,
    refusal: Option<ConversionError>,
}

/// The fields that are read from a request of the Responses API. Those after `input` may refer to stored state.
const RESPONSES_FIELDS: &[&str; 12] = &[
    "model",
    "stream",
    "max_output_tokens",
    "tools",
    "max_tool_calls",
    "context_management",
    "prompt_cache_options",
    "input",
    "previous_response_id",
    "conversation",
    "prompt",
    "background",
];

impl PassthroughRequest {
    /// Scans a request. Returns `None` if the fields are ambiguous, so that a server might read different values than
    /// the gateway.
    pub fn scan(api: ClientApi, url_params: UrlParams<'_>, json: &IndexedJson) -> Option<Self> {
        match api {
            ClientApi::Anthropic => anthropic(json),
            ClientApi::Gemini => gemini(url_params, json),
            ClientApi::Responses => responses(json),
            ClientApi::Openai => None,
        }
    }

    /// Whether the request asks for a stream.
    pub const fn is_stream(&self) -> bool {
        self.stream
    }

    /// The reason why no upstream may receive the request, if there is one.
    pub const fn refusal(&self) -> Option<&ConversionError> {
        self.refusal.as_ref()
    }

    /// Returns `body` without what the gateway wrote into its history for other models.
    pub fn clean(&self, body: IndexedJson, losses: &mut LossReport) -> IndexedJson {
        if self.needs_cleaning { passthrough::clean(&body, losses) } else { body }
    }

    /// Returns the fields that affect the price.
    pub const fn priced(&self) -> &PricedFields {
        &self.priced
    }

    /// Returns the scanned `body` with `model` substituted and the output cap lowered to at most `cap`.
    pub fn patch(&self, body: &Bytes, model: &str, cap: Option<u64>) -> Bytes {
        let mut edits = Edits::default();
        self.add_patch(body, model, cap, &mut edits);
        edits.apply_or_clone(body)
    }

    /// Adds the edits of [`Self::patch`].
    pub fn add_patch(&self, body: &[u8], model: &str, cap: Option<u64>, edits: &mut Edits) {
        let (at, before, after) = &self.cap_at;
        let cap = cap
            .filter(|cap| self.cap.is_none_or(|given| given > *cap))
            .map(|cap| (at.clone(), format!("{before}{cap}{after}")));
        let model = self.model_at.clone().map(|(at, before)| (at, quoted(&format!("{before}{model}"))));
        for (at, text) in cap.into_iter().chain(model) {
            if body.get(at.clone()) != Some(text.as_bytes()) {
                edits.splice(at, text);
            }
        }
    }

    /// The model, the streaming mode, the output cap and the number of choices.
    pub fn settings(&self) -> ScannedRequest {
        ScannedRequest::of_settings(&self.model, self.stream, self.cap, self.choice_count)
    }
}

fn anthropic(json: &IndexedJson) -> Option<PassthroughRequest> {
    let ([model, stream, cap, messages], priced) =
        object_and(json, &["model", "stream", "max_tokens", "messages"], ANTHROPIC_FIELDS).ok()?;
    non_null(messages)?;
    let long_cache = json.values_of("ttl").any(|ttl| ttl.is("1h"));
    let with_tools = messages.filter(|_messages| json.has_key(&["definition"]));
    Some(PassthroughRequest {
        priced: PricedFields::from_anthropic(priced, with_tools, long_cache),
        model: value(model)?,
        stream: value::<Option<bool>>(stream)?.unwrap_or(false),
        cap: Some(value(cap)?),
        choice_count: 1,
        model_at: Some((model?.span(), "")),
        cap_at: (cap?.span(), "", ""),
        needs_cleaning: false,
        refusal: None,
    })
}

fn responses(json: &IndexedJson) -> Option<PassthroughRequest> {
    let (fields, shared) = object_and(json, RESPONSES_FIELDS, OPENAI_FIELDS).ok()?;
    let [
        model,
        stream,
        cap,
        tools,
        max_tool_calls,
        context_management,
        prompt_cache_options,
        input,
        stored @ ..,
    ] = fields;
    let is_set = |name: &str| {
        let found = RESPONSES_FIELDS.iter().zip(fields).find(|(field, _value)| **field == name);
        found.and_then(|(_field, value)| non_null(value)).is_some_and(|value| value.raw() != "false")
    };
    let [previous, conversation, prompt, _background] = stored.map(non_null);
    let stored = previous.or(conversation).or(prompt);
    non_null(input).or(stored)?;
    let items = passthrough::inspect(input);
    let mut priced = PricedFields::from_openai(shared);
    let stored_input = stored.is_some() || items.has_stored_items;
    priced.add_responses(ResponsesFields {
        tools,
        max_tool_calls,
        context_management,
        prompt_cache_options,
        stored_input,
    });
    let model_at = model?.span();
    Some(PassthroughRequest {
        model: value(model)?,
        stream: value::<Option<bool>>(stream)?.unwrap_or(false),
        cap: value::<Option<std::num::NonZeroU64>>(cap)?.map(u64::from),
        choice_count: 1,
        // A cap that is added can change from turn to turn, so it goes last and leaves the prefix unchanged.
        cap_at: match cap {
            Some(cap) => (cap.span(), "", ""),
            None => (memchr::memrchr(b'}', json.body()).map(|end| end..end)?, ",\"max_output_tokens\":", ""),
        },
        model_at: Some((model_at, "")),
        priced,
        needs_cleaning: items.needs_cleaning,
        refusal: passthrough::refusal(is_set),
    })
}

fn gemini(url_params: UrlParams<'_>, json: &IndexedJson) -> Option<PassthroughRequest> {
    let ([model, contents, config @ ..], priced) =
        object_and(json, &["model", "contents", "generationConfig", "generation_config"], GEMINI_FIELDS)
            .ok()?;
    non_null(contents)?;
    let config = either_spelling(config)?;
    let settings = config.unwrap_or(Value::ABSENT);
    if !(settings.is_null() || settings.is_object()) || settings.has_invalid_key() {
        return None;
    }
    let (caps, count) = scan::fields(
        settings,
        &["maxOutputTokens", "max_output_tokens"],
        &["candidateCount", "candidate_count"],
    )
    .ok()?;
    let cap = either_spelling(caps)?;
    let after = |brace: usize| brace + 1..brace + 1;
    let cap_at = match (config, cap) {
        (_, Some(cap)) => (cap.span(), "", ""),
        (Some(config), None) if config.pairs().next().is_some() => {
            (after(config.span().start), "\"maxOutputTokens\":", ",")
        }
        (Some(empty), None) => (empty.span(), "{\"maxOutputTokens\":", "}"),
        (None, None) => {
            (after(memchr::memchr(b'{', json.body())?), "\"generationConfig\":{\"maxOutputTokens\":", "},")
        }
    };
    Some(PassthroughRequest {
        model: url_params.model.strip_prefix("models/").unwrap_or(url_params.model).to_owned(),
        stream: url_params.stream,
        // A protobuf reader may treat 0 as no cap.
        cap: value::<Option<std::num::NonZeroU64>>(cap)?.map(u64::from),
        choice_count: value::<Option<u32>>(either_spelling(count)?)?.unwrap_or(1).max(1),
        model_at: model.map(|model| (model.span(), "models/")),
        cap_at,
        priced: PricedFields::from_gemini(priced),
        needs_cleaning: false,
        refusal: None,
    })
}

/// Returns a field given under one of its two spellings; `None` if both are present.
fn either_spelling(spellings: [Option<Value<'_>>; 2]) -> Option<Option<Value<'_>>> {
    let [one, other] = spellings;
    one.and(other).is_none().then(|| one.or(other))
}

/// Parses a value, treating an absent one as null.
fn value<T: DeserializeOwned>(raw: Option<Value<'_>>) -> Option<T> {
    serde_json::from_str(raw.map_or("null", Value::raw)).ok()
}
