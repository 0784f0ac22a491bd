//! A call of Anthropic's or Gemini's API for a target of the same: where its model and its cap stand, so that these are replaced
//! and every other byte passes.

use std::ops::Range;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::json;
use serde_json::value::RawValue;

use crate::extras::{ANTHROPIC_FIELDS, GEMINI_FIELDS, PricedFields, asks_for_an_hour};
use crate::openai::ask::apply;
use crate::openai::scan::{given, object, object_and, span};
use crate::{Api, Place};

/// What routes and bounds such a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Native {
    model: String,
    stream: bool,
    cap: Option<u64>,
    answers: u32,
    /// Where the model stands, and what its API puts before a name.
    model_at: Option<(Range<usize>, &'static str)>,
    /// Where a cap goes, and what is to be written before and after it.
    cap_at: (Range<usize>, &'static str, &'static str),
    priced: PricedFields,
}

/// The part of a request that its canonical form lacks. Only that part is searched for priced fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unread {
    /// It was read without loss.
    Nothing,
    /// Some fields were dropped; cache lifetimes are among such fields.
    Fields,
    /// It has no canonical form, which is so for every request with server tools.
    All,
}

impl Native {
    /// `None` when these fields are not plain to see, so that a server might read others than we do.
    #[must_use]
    pub fn scan(api: Api, place: Place<'_>, body: &[u8], unread: Unread) -> Option<Self> {
        match api {
            Api::Anthropic => anthropic(body, unread),
            Api::Gemini => gemini(place, body, unread),
            Api::Openai | Api::Responses => None,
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
        apply(body, &edits)
    }

    /// A chat completion that stands for a call which none can carry: as it, but of content that nothing bounds.
    #[must_use]
    pub fn stand_in(&self) -> Bytes {
        let messages = json!([{"role": "user", "content": [{"type": "unread"}]}]);
        json!({"model": self.model, "stream": self.stream, "max_tokens": self.cap, "n": self.answers, "messages": messages}).to_string().into()
    }
}

fn anthropic(body: &[u8], unread: Unread) -> Option<Native> {
    let ([model, stream, cap, messages], priced) =
        object_and(body, &["model", "stream", "max_tokens", "messages"], ANTHROPIC_FIELDS).ok()?;
    given(messages)?;
    let long_cache = unread != Unread::Nothing && asks_for_an_hour(body);
    Some(Native {
        priced: PricedFields::of_anthropic(priced, unread == Unread::All, long_cache),
        model: value(model)?,
        stream: value::<Option<bool>>(stream)?.unwrap_or(false),
        cap: Some(value(cap)?),
        answers: 1,
        model_at: Some((span(body, model?), "")),
        cap_at: (span(body, cap?), "", ""),
    })
}

fn gemini(place: Place<'_>, body: &[u8], unread: Unread) -> Option<Native> {
    let ([model, contents, config @ ..], priced) =
        object_and(body, &["model", "contents", "generationConfig", "generation_config"], GEMINI_FIELDS)
            .ok()?;
    given(contents)?;
    let config = either(config)?;
    let text = given(config).map_or("{}", RawValue::get);
    let [cap, spelt_cap, count @ ..] = object(
        text.as_bytes(),
        &["maxOutputTokens", "max_output_tokens", "candidateCount", "candidate_count"],
    )
    .ok()?;
    let (cap, after) = (either([cap, spelt_cap])?, |brace: usize| brace + 1..brace + 1);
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
    Some(Native {
        model: place.model.strip_prefix("models/").unwrap_or(place.model).to_owned(),
        stream: place.stream,
        // To a reader of protocol buffers, 0 may be no cap at all.
        cap: value::<Option<std::num::NonZeroU64>>(cap)?.map(u64::from),
        answers: value::<Option<u32>>(either(count)?)?.unwrap_or(1).max(1),
        model_at: model.map(|model| (span(body, model), "models/")),
        cap_at,
        priced: PricedFields::of_gemini(priced, unread == Unread::All),
    })
}

/// A field under one of its two spellings; `None` when it has both.
fn either(spellings: [Option<&RawValue>; 2]) -> Option<Option<&RawValue>> {
    let [one, other] = spellings;
    one.and(other).is_none().then(|| one.or(other))
}

/// What is absent reads as null.
fn value<T: DeserializeOwned>(raw: Option<&RawValue>) -> Option<T> {
    serde_json::from_str(raw.map_or("null", RawValue::get)).ok()
}
