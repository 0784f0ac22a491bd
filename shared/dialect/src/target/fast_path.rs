//! Fast path for metering. Most events only append text to an open part, so their bytes are counted without building
//! a tree of their JSON.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::UpstreamApi;
use crate::canon::{ChatEvent, UsageTracker};
use crate::gemini;

/// Totals of the events counted since the last fully parsed one.
#[derive(Debug, Default)]
pub(super) struct TextFastPath {
    /// The latest usage report, unparsed. Gemini's API has one in every event.
    report: String,
    /// Bytes written up to that report, and after it.
    written: [u64; 2],
}

/// An Anthropic event that appends to a content block.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BlockDelta<'a> {
    r#type: &'a str,
    #[serde(rename = "index")]
    _index: IgnoredAny,
    #[serde(borrow)]
    delta: Text<'a>,
}

/// The text that an Anthropic delta or a Gemini part appends.
#[derive(Deserialize)]
struct Text<'a> {
    #[serde(borrow, alias = "thinking", alias = "partial_json")]
    text: Cow<'a, str>,
}

/// A Gemini stream event with exactly one candidate; any other fails to parse.
#[derive(Deserialize)]
struct Response<'a> {
    #[serde(borrow)]
    candidates: [Candidate<'a>; 1],
    #[serde(rename = "usageMetadata", alias = "usage_metadata")]
    usage: Option<IgnoredAny>,
    error: Option<IgnoredAny>,
}

/// The only candidate of a Gemini event, with the fields that show whether it does more than append text.
#[derive(Deserialize)]
struct Candidate<'a> {
    #[serde(default)]
    index: u32,
    #[serde(borrow)]
    content: Content<'a>,
    #[serde(rename = "finishReason", alias = "finish_reason")]
    reason: Option<IgnoredAny>,
    #[serde(rename = "groundingMetadata", alias = "grounding_metadata", alias = "urlContextMetadata")]
    grounding: Option<IgnoredAny>,
}

/// A Gemini candidate's `content` with exactly one text part.
#[derive(Deserialize)]
struct Content<'a> {
    #[serde(borrow)]
    parts: [Text<'a>; 1],
}

impl TextFastPath {
    /// Counts the event if it only appends text, and returns whether it did. `candidates` has a bit for each of Gemini's
    /// that has started.
    pub(super) fn try_count(&mut self, api: UpstreamApi, candidates: u128, payload: &[u8]) -> bool {
        let Some((Text { text }, report)) =
            str::from_utf8(payload).ok().and_then(|payload| parse_text_event(api, candidates, payload))
        else {
            return false;
        };
        let [before, after] = &mut self.written;
        *after = after.saturating_add(text.len() as u64);
        if let Some(report) = report.filter(|report| *report != self.report) {
            report.clone_into(&mut self.report);
            *before = before.saturating_add(std::mem::take(after));
        }
        true
    }

    /// Returns `tracker` updated with the counted events.
    pub(super) fn apply_to(&self, mut tracker: UsageTracker) -> UsageTracker {
        let [before, after] = self.written;
        tracker.add_bytes(before);
        if let Some(usage) = self.report.parse().ok().as_ref().and_then(gemini::usage::read) {
            tracker.add(&ChatEvent::Usage(usage));
        }
        tracker.add_bytes(after);
        tracker
    }
}

fn usage_report(event: &[u8]) -> Option<&str> {
    json::member(event, "usageMetadata").or_else(|| json::member(event, "usage_metadata"))
}

fn parse_text_event(api: UpstreamApi, started: u128, payload: &str) -> Option<(Text<'_>, Option<&str>)> {
    match api {
        UpstreamApi::Openai | UpstreamApi::Responses => None,
        UpstreamApi::Anthropic => {
            let BlockDelta { r#type, delta, .. } = serde_json::from_str(payload).ok()?;
            (r#type == "content_block_delta").then_some((delta, None))
        }
        UpstreamApi::Gemini => {
            let Response { candidates: [Candidate { index, content, reason, grounding }], usage, error } =
                serde_json::from_str(payload).ok()?;
            let [text] = content.parts;
            (error.is_none()
                && reason.is_none()
                && grounding.is_none()
                && started.checked_shr(index)? & 1 == 1)
                .then(|| (text, usage.and_then(|IgnoredAny| usage_report(payload.as_bytes()))))
        }
    }
}
