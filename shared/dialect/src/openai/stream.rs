//! Meters an event stream of chat chunks: classifies each event, records the usage and checks that the stream ends
//! properly.
//!
//! Most chunks carry only text; they get three substring searches and are never parsed. Quotes inside JSON strings are
//! escaped, so `"usage"` with both quotes unescaped is a key or a whole value.

use std::ops::Range;
use std::sync::LazyLock;

use base::Usage;
use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, read_event};
use json::span;
use memchr::memmem::Finder;
use serde::de::IgnoredAny;

use super::error::{UpstreamError, upstream_error};
use super::fields::ResponseFields;
use super::response::{has_no_elements, usage, with_service_tier};
use crate::usage::UsageCounts;

static USAGE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"usage\""));
static ERROR: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"error\""));
static CHOICES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"choices\""));
static FINISH: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"finish_reason\""));

const DONE: &[u8] = b"[DONE]";
const DONE_EVENT: &[u8] = b"data: [DONE]\n\n";

/// An upstream's stream failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamReadError {
    /// The upstream sent an error as an event.
    Error(UpstreamError),
    /// An event is not JSON, the stream ended inside an event, or the end marker came before any choice.
    Malformed,
    /// The stream ended before the response was complete.
    Truncated,
}

/// Meters one stream of chat chunks.
#[derive(Debug)]
pub struct ChatChunkMeter {
    hide_usage: bool,
    usage: Option<Usage>,
    started: bool,
    finished: bool,
    done: bool,
    fault: Option<StreamReadError>,
}

impl ChatChunkMeter {
    /// Creates a meter. Set `hide_usage` if the gateway requested usage and the client did not.
    pub const fn new(hide_usage: bool) -> Self {
        Self { hide_usage, usage: None, started: false, finished: false, done: false, fault: None }
    }

    /// Returns the upstream's latest usage report.
    pub const fn usage(&self) -> Option<Usage> {
        self.usage
    }

    /// Whether a chunk with a choice was received.
    pub const fn started(&self) -> bool {
        self.started
    }

    /// Whether the response is complete. Only a finish reason or the end marker proves that.
    pub const fn is_complete(&self) -> bool {
        self.started && (self.finished || self.done)
    }

    /// Whether the end marker was received.
    pub const fn done(&self) -> bool {
        self.done
    }

    /// Returns the error that stopped the stream.
    pub const fn fault(&self) -> Option<&StreamReadError> {
        self.fault.as_ref()
    }

    /// Inspects one complete event and decides whether to forward it.
    pub fn inspect(&mut self, event: &[u8]) -> EventAction {
        if self.done {
            return EventAction::Drop;
        }
        let read = read_event(event);
        match read.data {
            SseData::Absent => EventAction::Keep,
            SseData::One(payload) => self.inspect_payload(payload, read.kind == Some(b"error")),
            SseData::Many(lines) => self.inspect_lines(&lines, read.kind == Some(b"error")),
        }
    }

    /// Inspects the bytes left at the end of the stream, since the last event may lack its blank line. Returns what the
    /// client still needs: that event, and the end marker if the upstream omitted it.
    pub fn close(&mut self, rest: &[u8]) -> Option<Bytes> {
        let mut last = Vec::new();
        if !rest.trim_ascii().is_empty() && !self.done {
            let is_valid = match read_event(rest).data {
                SseData::Absent => true,
                SseData::One(payload) => payload.trim_ascii() == DONE || is_json(payload),
                SseData::Many(lines) => is_json(&lines.join(&b'\n')),
            };
            match (is_valid, self.inspect(rest)) {
                (true, EventAction::Keep) => last.extend_from_slice(&[rest, b"\n\n"].concat()),
                (true, EventAction::Replace(event)) => last.extend_from_slice(&event),
                (true, EventAction::Drop | EventAction::Stop) => {}
                (false, _) => self.fault = Some(StreamReadError::Malformed),
            }
        }
        if self.finished && !self.done && self.fault.is_none() {
            self.done = true;
            last.extend_from_slice(DONE_EVENT);
        }
        (!last.is_empty()).then(|| last.into())
    }

    fn inspect_payload(&mut self, payload: &[u8], error: bool) -> EventAction {
        let payload = payload.trim_ascii();
        if payload.is_empty() {
            return EventAction::Drop;
        }
        self.started = self.started || has_choice(payload);
        if payload == DONE {
            if !self.started {
                return self.stop(StreamReadError::Malformed);
            }
            self.done = true;
            return EventAction::Keep;
        }
        if error || !payload.starts_with(b"{") || !payload.ends_with(b"}") {
            return self.stop(if error { parse_stream_error(payload) } else { StreamReadError::Malformed });
        }
        if ERROR.find(payload).is_some() || self.usage_matters(payload) {
            match ResponseFields::read(payload) {
                Some(chunk) => return self.inspect_chunk(&chunk, payload),
                None => return self.stop(StreamReadError::Malformed),
            }
        }
        self.finished = self.finished || finish_reason(payload);
        EventAction::Keep
    }

    /// Whether a `usage` field may hold a report, or must be hidden from the client. A null means that usage comes
    /// later.
    fn usage_matters(&self, payload: &[u8]) -> bool {
        values(&USAGE, payload).any(|value| self.hide_usage || value.starts_with(b"{"))
    }

    fn inspect_chunk(&mut self, chunk: &ResponseFields<'_>, payload: &[u8]) -> EventAction {
        if chunk.is_error() {
            self.usage = chunk.usage.and_then(usage).or(self.usage);
            return self.stop(parse_stream_error(payload));
        }
        self.finished = self.finished || finish_reason(payload);
        let read = chunk.usage.and_then(usage).or_else(|| self.finished.then(|| nested_usage(payload))?);
        self.usage = read.map(|usage| with_service_tier(usage, chunk.service_tier)).or(self.usage);
        let Some(reported) = chunk.usage else { return EventAction::Keep };
        let is_null = reported == "null";
        match chunk.choices {
            _any if is_null && !self.hide_usage => EventAction::Keep,
            _any if is_null => EventAction::Replace(without_usage(payload, span(payload, reported))),
            Some(choices) if !has_no_elements(choices) && self.hide_usage => {
                EventAction::Replace(without_usage(payload, span(payload, reported)))
            }
            Some(choices) if !has_no_elements(choices) => EventAction::Keep,
            // An event of an unknown kind.
            None if read.is_none() => EventAction::Keep,
            _none if self.hide_usage => EventAction::Drop,
            Some(_empty) => EventAction::Keep,
            None => EventAction::Replace(with_choices(payload)),
        }
    }

    /// Handles an event with several `data` lines, which normally form one payload. Some servers omit the blank line
    /// between events; if each line is a complete payload, they are forwarded as separate events.
    fn inspect_lines(&mut self, lines: &[&[u8]], error: bool) -> EventAction {
        let joined = lines.join(&b'\n');
        if is_json(&joined) {
            return self.inspect_payload(&joined, error);
        }
        if !lines.iter().all(|line| line.trim_ascii() == DONE || is_json(line)) {
            return self.stop(StreamReadError::Malformed);
        }
        let mut repaired = Vec::new();
        for line in lines {
            match self.inspect_payload(line, error) {
                EventAction::Keep => repaired.extend_from_slice(&[&b"data: "[..], line, b"\n\n"].concat()),
                EventAction::Replace(event) => repaired.extend_from_slice(&event),
                EventAction::Drop => {}
                EventAction::Stop => return EventAction::Stop,
            }
        }
        EventAction::Replace(repaired.into())
    }

    fn stop(&mut self, fault: StreamReadError) -> EventAction {
        self.fault = Some(fault);
        EventAction::Stop
    }
}

/// The usage in the last chunk of Groq or Moonshot, which have places of their own for it.
fn nested_usage(payload: &[u8]) -> Option<Usage> {
    values(&USAGE, payload).find(|value| value.starts_with(b"{"))?;
    let chunk = json::tree::parse(payload).ok()?;
    let nested =
        chunk.pointer("/x_groq/usage").or_else(|| chunk.get("choices")?.items().first()?.get("usage"))?;
    Some(UsageCounts::read(&nested.to_text()).usage()?.to_billable())
}

fn parse_stream_error(payload: &[u8]) -> StreamReadError {
    StreamReadError::Error(upstream_error(payload).unwrap_or_default())
}

fn is_json(payload: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(payload).is_ok()
}

fn has_choice(payload: &[u8]) -> bool {
    let mut lists = values(&CHOICES, payload).filter_map(|value| value.strip_prefix(b"["));
    lists.any(|list| list.trim_ascii_start().starts_with(b"{"))
}

/// Whether some choice has a non-empty finish reason.
fn finish_reason(payload: &[u8]) -> bool {
    values(&FINISH, payload).any(|value| value.starts_with(b"\"") && !value.starts_with(b"\"\""))
        && has_choice(payload)
}

/// Returns the bytes after each occurrence of the key that `finder` matches.
fn values<'a>(finder: &'a Finder<'_>, payload: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    // `find_iter` would copy the finder, which is larger than most chunks.
    let mut rest = payload;
    let after_keys = std::iter::from_fn(move || {
        rest = rest.get(finder.find(rest)? + finder.needle().len()..)?;
        Some(rest)
    });
    after_keys.filter_map(|rest| Some(rest.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start()))
}

/// Adds the empty `choices` that strict clients expect in a usage chunk.
fn with_choices(payload: &[u8]) -> Bytes {
    let members = payload.get(1..).unwrap_or_default();
    event(&[&b"{\"choices\":[],"[..], members].concat())
}

/// A payload as one event; each of its lines is a `data` field.
fn event(payload: &[u8]) -> Bytes {
    let mut event = Vec::with_capacity(payload.len() + 8);
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', payload).chain([payload.len()]) {
        let line = payload.get(std::mem::replace(&mut start, end + 1)..end).unwrap_or_default();
        event.extend_from_slice(b"data: ");
        event.extend_from_slice(line);
        event.push(b'\n');
    }
    event.push(b'\n');
    event.into()
}

/// Removes `usage`, whose value is at `value`, from the chunk. Every other byte is preserved.
fn without_usage(payload: &[u8], value: Range<usize>) -> Bytes {
    let before = payload.get(..value.start).unwrap_or_default().trim_ascii_end();
    let after = payload.get(value.end..).unwrap_or_default();
    let key = before.strip_suffix(b":").map(<[u8]>::trim_ascii_end);
    let parts = match key.and_then(|before| before.strip_suffix(USAGE.needle())) {
        Some(before) => match before.trim_ascii_end().strip_suffix(b",") {
            Some(others) => [others, &[], after],
            None => [before, &[], after.trim_ascii_start().strip_prefix(b",").unwrap_or(after)],
        },
        // The key contains escapes, so it is kept and its value becomes null.
        None => [before, b"null", after],
    };
    event(&parts.concat())
}

/// Whether these complete events end with `[DONE]`, the last event of a stream.
pub fn ends_with_done(events: &[u8]) -> bool {
    json::framing::sse::ends_event(events) && events.trim_ascii_end().ends_with(b"data: [DONE]")
}

#[cfg(test)]
mod tests;
