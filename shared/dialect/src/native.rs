//! A call of Anthropic's or Gemini's API for a target of the same: where its model and its cap stand, so that these are replaced
//! and every other byte passes.

use std::ops::Range;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::json;
use serde_json::value::RawValue;

use crate::extras::{ANTHROPIC_FIELDS, GEMINI_FIELDS, PricedFields, may_request_one_hour_cache};
use crate::openai::request::apply_edits;
use crate::openai::scan::{non_null, object, object_and, span};
use crate::{ClientApi, UrlParams};

/// What routes and bounds such a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassthroughRequest {
    model: String,
    stream: bool,
    cap: Option<u64>,
    choice_count: u32,
    /// Where the model stands, and what its API puts before a name.
    model_at: Option<(Range<usize>, &'static str)>,
    /// Where a cap goes, and what is to be written before and after it.
    cap_at: (Range<usize>, &'static str, &'static str),
    priced: PricedFields,
}

/// The part of a request that its canonical form lacks. Only that part is searched for priced fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnconvertedPart {
    /// It was read without loss.
    Nothing,
    /// Some fields were dropped; cache lifetimes are among such fields.
    Fields,
    /// It has no canonical form, which is so for every request with server tools.
    All,
}

impl PassthroughRequest {
    /// `None` when these fields are not plain to see, so that a server might read others than we do.
    #[must_use]
    pub fn scan(
        api: ClientApi,
        url_params: UrlParams<'_>,
        body: &[u8],
        unconverted: UnconvertedPart,
    ) -> Option<Self> {
        match api {
            ClientApi::Anthropic => anthropic(body, unconverted),
            ClientApi::Gemini => gemini(url_params, body, unconverted),
            ClientApi::Openai | ClientApi::Responses => None,
        }
    }

    /// The fields that affect its price.
    #[must_use]
    pub const fn priced(&self) -> &PricedFields {
        &self.priced
    }

    /// The body that was scanned, for `model` and with no larger cap than `cap`.
    #[must_use]
    pub fn patch(&self, body: &Bytes, model: &str, cap: Option<u64>) -> Bytes {
        let (at, before, after) = &self.cap_at;
        let cap = cap
            .filter(|cap| self.cap.is_none_or(|given| given > *cap))
            .map(|cap| (at.clone(), format!("{before}{cap}{after}").into()));
        let model = self
            .model_at
            .clone()
            .map(|(at, before)| (at, json!(format!("{before}{model}")).to_string().into()));
        let mut edits: Vec<_> = cap.into_iter().chain(model).collect();
        edits.sort_by_key(|(at, _text)| at.start);
        apply_edits(body, &edits)
    }

    /// A chat completion that stands for a call which none can carry: as it, but of content that nothing bounds.
    #[must_use]
    pub fn placeholder_request(&self) -> Bytes {
        let messages = json!([{"role": "user", "content": [{"type": "unread"}]}]);
        json!({"model": self.model, "stream": self.stream, "max_tokens": self.cap, "n": self.choice_count, "messages": messages}).to_string().into()
    }
}

fn anthropic(body: &[u8], unconverted: UnconvertedPart) -> Option<PassthroughRequest> {
    let ([model, stream, cap, messages], priced) =
        object_and(body, &["model", "stream", "max_tokens", "messages"], ANTHROPIC_FIELDS).ok()?;
    non_null(messages)?;
    let long_cache = unconverted != UnconvertedPart::Nothing && may_request_one_hour_cache(body);
    Some(PassthroughRequest {
        priced: PricedFields::from_anthropic(priced, unconverted == UnconvertedPart::All, long_cache),
        model: value(model)?,
        stream: value::<Option<bool>>(stream)?.unwrap_or(false),
        cap: Some(value(cap)?),
        choice_count: 1,
        model_at: Some((span(body, model?), "")),
        cap_at: (span(body, cap?), "", ""),
    })
}

fn gemini(
    url_params: UrlParams<'_>,
    body: &[u8],
    unconverted: UnconvertedPart,
) -> Option<PassthroughRequest> {
    let ([model, contents, config @ ..], priced) =
        object_and(body, &["model", "contents", "generationConfig", "generation_config"], GEMINI_FIELDS)
            .ok()?;
    non_null(contents)?;
    let config = either_spelling(config)?;
    let text = non_null(config).map_or("{}", RawValue::get);
    let [cap, snake_cap, count @ ..] = object(
        text.as_bytes(),
        &["maxOutputTokens", "max_output_tokens", "candidateCount", "candidate_count"],
    )
    .ok()?;
    let (cap, after) = (either_spelling([cap, snake_cap])?, |brace: usize| brace + 1..brace + 1);
    let cap_at = match (config, cap) {
        (_, Some(cap)) => (span(body, cap), "", ""),
        (Some(config), None) if text.contains('"') => {
            (after(span(body, config).start), "\"maxOutputTokens\":", ",")
        }
        (Some(empty), None) => (span(body, empty), "{\"maxOutputTokens\":", "}"),
        (None, None) => {
            (after(memchr::memchr(b'{', body)?), "\"generationConfig\":{\"maxOutputTokens\":", "},")
        }
    };
    Some(PassthroughRequest {
        model: url_params.model.strip_prefix("models/").unwrap_or(url_params.model).to_owned(),
        stream: url_params.stream,
        // To a reader of protocol buffers, 0 may be no cap at all.
        cap: value::<Option<std::num::NonZeroU64>>(cap)?.map(u64::from),
        choice_count: value::<Option<u32>>(either_spelling(count)?)?.unwrap_or(1).max(1),
        model_at: model.map(|model| (span(body, model), "models/")),
        cap_at,
        priced: PricedFields::from_gemini(priced, unconverted == UnconvertedPart::All),
    })
}

/// A field under one of its two spellings; `None` when it has both.
fn either_spelling(spellings: [Option<&RawValue>; 2]) -> Option<Option<&RawValue>> {
    let [one, other] = spellings;
    one.and(other).is_none().then(|| one.or(other))
}

/// What is absent reads as null.
fn value<T: DeserializeOwned>(raw: Option<&RawValue>) -> Option<T> {
    serde_json::from_str(raw.map_or("null", RawValue::get)).ok()
}
