//! Meters transcription, speech and image streams, whose events have a `type`. A response is complete only after its
//! final event type, or after the end marker on servers that stream transcripts as chunks.

use base::Usage;
use bytes::Bytes;
use json::framing::sse::{EventAction, read_event};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{StreamReadError, results, upstream_error};

const FINAL_EVENT_TYPES: [&str; 4] =
    ["transcript.text.done", "speech.audio.done", "image_generation.completed", "image_edit.completed"];

/// Records the usage and the completion of a transcription, speech or image stream.
#[derive(Debug, Default)]
pub(crate) struct TypedEventMeter {
    pub(crate) tokens_per_s: Option<u32>,
    pub(crate) usage: Option<Usage>,
    pub(crate) started: bool,
    pub(crate) done: bool,
    pub(crate) fault: Option<StreamReadError>,
}

/// A transcription, speech or image event, reduced to the fields that metering reads.
#[derive(Deserialize)]
struct TypedEvent {
    #[serde(default)]
    r#type: String,
    error: Option<IgnoredAny>,
    usage: Option<IgnoredAny>,
}

impl TypedEventMeter {
    pub(crate) fn inspect(&mut self, event: &[u8]) -> EventAction {
        let payload = read_event(event).data.lines().join(&b'\n');
        if self.done || payload.is_empty() {
            return EventAction::Drop;
        }
        match serde_json::from_slice::<TypedEvent>(&payload) {
            Ok(TypedEvent { r#type, error: None, usage }) if r#type != "error" => {
                (self.started, self.done) = (true, FINAL_EVENT_TYPES.contains(&r#type.as_str()));
                let report = usage.and_then(|IgnoredAny| json::member(&payload, "usage"));
                self.usage = report.and_then(|raw| results::usage(raw, self.tokens_per_s)).or(self.usage);
            }
            Ok(_error) => {
                self.fault = Some(StreamReadError::Error(upstream_error(&payload).unwrap_or_default()));
            }
            Err(_no_json) if self.started && payload.trim_ascii() == b"[DONE]" => self.done = true,
            Err(_no_json) => self.fault = Some(StreamReadError::Malformed),
        }
        if self.fault.is_some() { EventAction::Stop } else { EventAction::Keep }
    }

    /// The last event may lack its blank line.
    pub(crate) fn close(&mut self, rest: &[u8]) -> Option<Bytes> {
        (self.inspect(rest) == EventAction::Keep).then(|| [rest, b"\n\n"].concat().into())
    }
}

/// Whether `event` is the final event of such a stream.
pub(crate) fn is_final_event(event: &[u8]) -> bool {
    let mut meter = TypedEventMeter::default();
    meter.inspect(event) == EventAction::Keep && meter.done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_read_beside_text_that_is_not_utf8() {
        let mut meter = TypedEventMeter::default();
        meter.inspect(b"data: {\"type\":\"transcript.text.done\",\"text\":\"caf\xC3\",\"usage\":{\"input_tokens\":9}}\n\n");
        assert_eq!(meter.usage.map(|usage| usage.input.0), Some(9));
    }
}
