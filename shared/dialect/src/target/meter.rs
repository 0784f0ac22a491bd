//! Meters an upstream's stream: classifies each event, records the usage and checks that the stream ends properly.

use base::Usage;
use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, read_event};

use super::UpstreamApi;
use super::repeats::SeenCalls;
use super::tracker::ResponseTracker;
use crate::openai::{self, StreamReadError, typed};

/// The final event of Anthropic's streams, added if a server omits it.
const MESSAGE_STOP: &[u8] = b"event: message_stop\ndata: {\"type\":\"message_stop\"}\n\n";

/// The end marker of chat completions, which some servers append to every stream.
pub(super) const DONE: &[u8] = b"[DONE]";

/// Meters one upstream stream.
#[derive(Debug)]
pub struct UpstreamStreamMeter(MeterKind);

/// The meter for each format of upstream stream.
#[derive(Debug)]
enum MeterKind {
    /// Most chat chunks are never parsed.
    Openai(openai::ChatChunkMeter),
    /// Anthropic, Gemini and Responses streams, which are parsed.
    Other(Box<ParsingMeter>),
    /// Streams of operations without choices.
    Typed(typed::TypedEventMeter),
}

/// Meters a stream whose events are parsed.
#[derive(Debug)]
struct ParsingMeter {
    tracker: ResponseTracker,
    calls: SeenCalls,
    fault: Option<StreamReadError>,
}

impl UpstreamStreamMeter {
    /// Creates a meter. Set `hide_usage` if the gateway requested usage and the client did not, in APIs where it is
    /// optional.
    pub fn new(target: UpstreamApi, hide_usage: bool) -> Self {
        Self(match target {
            UpstreamApi::Openai => MeterKind::Openai(openai::ChatChunkMeter::new(hide_usage)),
            UpstreamApi::Anthropic | UpstreamApi::Gemini | UpstreamApi::Responses => {
                MeterKind::Other(Box::new(ParsingMeter::new(target)))
            }
        })
    }

    /// Creates a meter for a transcription, speech or image stream. Each reported second of audio counts as
    /// `tokens_per_s` input tokens.
    pub fn typed(tokens_per_s: Option<u32>) -> Self {
        Self(MeterKind::Typed(typed::TypedEventMeter { tokens_per_s, ..typed::TypedEventMeter::default() }))
    }

    /// Returns the upstream's latest usage report. In APIs that report before the end, an incomplete response is
    /// charged one more token per byte written since.
    pub fn usage(&self) -> Option<Usage> {
        match &self.0 {
            MeterKind::Openai(meter) => meter.usage(),
            MeterKind::Typed(meter) => meter.usage,
            MeterKind::Other(read) => read.tracker.usage(),
        }
    }

    /// Bytes of text after the latest report, each of which [`Self::usage`] counts as a token.
    pub fn unreported_bytes(&self) -> u64 {
        match &self.0 {
            MeterKind::Openai(_) | MeterKind::Typed(_) => 0,
            MeterKind::Other(read) => read.tracker.unreported_bytes(),
        }
    }

    /// Whether the response has started. Comments, pings and chunks without a choice do not count.
    pub fn started(&self) -> bool {
        match &self.0 {
            MeterKind::Openai(meter) => meter.started(),
            MeterKind::Typed(meter) => meter.started,
            MeterKind::Other(read) => read.tracker.is_started,
        }
    }

    /// Whether the response is complete. Only a stop reason or the end marker proves that.
    pub fn is_complete(&self) -> bool {
        match &self.0 {
            MeterKind::Openai(meter) => meter.is_complete(),
            MeterKind::Typed(meter) => meter.done,
            MeterKind::Other(read) => read.tracker.is_complete,
        }
    }

    /// Whether the end marker was received.
    pub fn done(&self) -> bool {
        match &self.0 {
            MeterKind::Openai(meter) => meter.done(),
            MeterKind::Typed(meter) => meter.done,
            MeterKind::Other(read) => read.tracker.is_ended,
        }
    }

    /// Returns the error that stopped the stream.
    pub fn fault(&self) -> Option<&StreamReadError> {
        match &self.0 {
            MeterKind::Openai(meter) => meter.fault(),
            MeterKind::Typed(meter) => meter.fault.as_ref(),
            MeterKind::Other(read) => read.fault.as_ref(),
        }
    }

    /// Inspects one complete event and decides whether to forward it.
    pub fn inspect(&mut self, event: &[u8]) -> EventAction {
        match &mut self.0 {
            MeterKind::Openai(meter) => meter.inspect(event),
            MeterKind::Typed(meter) => meter.inspect(event),
            MeterKind::Other(read) => read.inspect(event),
        }
    }

    /// Inspects the bytes left at the end of the stream, since the last event may lack its blank line. Returns what the
    /// client still needs: that event, and the end marker if the upstream omitted it.
    pub fn close(&mut self, rest: &[u8]) -> Option<Bytes> {
        match &mut self.0 {
            MeterKind::Openai(meter) => meter.close(rest),
            MeterKind::Typed(meter) => meter.close(rest),
            MeterKind::Other(read) => read.close(rest),
        }
    }
}

impl ParsingMeter {
    fn new(target: UpstreamApi) -> Self {
        Self { tracker: ResponseTracker::new(target), calls: SeenCalls::default(), fault: None }
    }

    fn inspect(&mut self, event: &[u8]) -> EventAction {
        if self.tracker.is_ended {
            return EventAction::Drop;
        }
        let event = read_event(event);
        match event.data {
            // Google's clients treat a comment as a response.
            SseData::Absent if self.tracker.api == UpstreamApi::Gemini => EventAction::Drop,
            SseData::Absent => EventAction::Keep,
            SseData::One(payload) => self.take(event.kind, payload),
            SseData::Many(lines) => self.take(event.kind, &lines.join(&b'\n')),
        }
    }

    fn take(&mut self, kind: Option<&[u8]>, payload: &[u8]) -> EventAction {
        let payload = payload.trim_ascii();
        if payload.is_empty() || payload == DONE {
            return EventAction::Drop;
        }
        if let Err(fault) = self.tracker.read_event(kind, payload) {
            self.fault = Some(fault);
            return EventAction::Stop;
        }
        if self.tracker.api == UpstreamApi::Gemini
            && let Some(event) = self.calls.without_repeats(payload)
        {
            return EventAction::Replace(event);
        }
        EventAction::Keep
    }

    fn close(&mut self, rest: &[u8]) -> Option<Bytes> {
        let mut last = Vec::new();
        if !rest.trim_ascii().is_empty() {
            match self.inspect(rest) {
                EventAction::Keep => last.extend_from_slice(&[rest, b"\n\n"].concat()),
                EventAction::Replace(event) => last.extend_from_slice(&event),
                EventAction::Drop | EventAction::Stop => {}
            }
        }
        let unended =
            self.tracker.api == UpstreamApi::Anthropic && !self.tracker.is_ended && self.tracker.is_complete;
        if unended && self.fault.is_none() {
            self.tracker.is_ended = true;
            last.extend_from_slice(MESSAGE_STOP);
        }
        (!last.is_empty()).then(|| last.into())
    }
}
