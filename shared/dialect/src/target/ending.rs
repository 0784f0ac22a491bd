//! Decides from a stream's last events alone whether the response finished.

use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, SseSplitter, read_event};
use serde::Deserialize;

use super::meter::DONE;
use super::{UpstreamApi, UpstreamStreamMeter};

/// A stream event, reduced to the fields that show whether the response finished.
#[derive(Deserialize)]
struct Payload<'a> {
    #[serde(borrow, default)]
    r#type: Option<&'a str>,
    #[serde(borrow, default)]
    delta: Option<Delta<'a>>,
}

/// An Anthropic event's `delta`, reduced to its stop reason.
#[derive(Deserialize)]
struct Delta<'a> {
    #[serde(borrow, default)]
    stop_reason: Option<&'a str>,
}

impl UpstreamApi {
    /// Whether these complete events, the last received of a stream, show that the response finished.
    pub fn has_stop_reason(self, events: &Bytes) -> bool {
        let mut meter = UpstreamStreamMeter::new(self, false);
        let mut ended = false;
        let inspect = |event: &[u8]| match self {
            // Most of Anthropic's events cannot be read without the preceding ones.
            Self::Anthropic => {
                ended |= is_anthropic_stop(event);
                EventAction::Drop
            }
            Self::Responses => {
                ended |= crate::openai::responses::target::events::is_final_event(event);
                EventAction::Drop
            }
            // The node that metered the whole stream forwards the end marker only after a choice.
            Self::Openai if is_end_marker(event) || crate::openai::typed::is_final_event(event) => {
                ended = true;
                EventAction::Drop
            }
            Self::Openai | Self::Gemini => meter.inspect(event),
        };
        SseSplitter::new(usize::MAX).push(events, inspect, drop).is_ok() && (ended || meter.is_complete())
    }
}

fn is_end_marker(event: &[u8]) -> bool {
    matches!(read_event(event).data, SseData::One(payload) if payload.trim_ascii() == DONE)
}

fn is_anthropic_stop(event: &[u8]) -> bool {
    let SseData::One(payload) = read_event(event).data else { return false };
    let Ok(Payload { r#type, delta }) = serde_json::from_slice(payload) else { return false };
    let reason = delta.and_then(|delta| delta.stop_reason).is_some_and(|reason| !reason.is_empty());
    match r#type {
        Some("message_stop") => true,
        Some("message_delta") => reason,
        Some(_) | None => false,
    }
}
