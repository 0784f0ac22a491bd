//! Incrementally splits server-sent events (WHATWG HTML §9.2).
//!
//! An event ends at a blank line; lines end in CR LF, LF or CR. Events that lie entirely within one read are passed on
//! as zero-copy slices, and adjacent ones as a single slice. Text is not decoded, so a character is never split.

use std::mem;
use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use memchr::memchr2;
use memchr::memmem::Finder;

/// The action to take on an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventAction {
    /// Forward it unchanged.
    Keep,
    /// Discard it.
    Drop,
    /// Forward these bytes instead.
    Replace(Bytes),
    /// Discard it and everything after it.
    Stop,
}

/// An event exceeds the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an event exceeds {limit} bytes")]
pub struct EventTooLongError {
    /// The limit in bytes.
    pub limit: usize,
}

/// Splits an SSE stream into events.
#[derive(Debug)]
pub struct SseSplitter {
    /// The start of an incomplete event.
    carry: BytesMut,
    state: LineState,
    limit: usize,
}

/// Position of the next byte within its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineState {
    /// At the start of a line.
    LineStart,
    /// At the start of a line after a CR. An LF here is part of the same line ending.
    AfterCr,
    /// Within a line.
    InLine,
}

impl SseSplitter {
    /// Creates a splitter; `limit` is the maximum event size in bytes.
    pub fn new(limit: usize) -> Self {
        Self { carry: BytesMut::new(), state: LineState::LineStart, limit }
    }

    /// Consumes `read`, calls `inspect` on each event that ends in it, and passes the forwarded bytes to `out`, with
    /// adjacent events in one piece.
    ///
    /// # Errors
    /// [`EventTooLongError`]. Earlier events have already been passed on.
    pub fn push(
        &mut self,
        read: &Bytes,
        mut inspect: impl FnMut(&[u8]) -> EventAction,
        mut out: impl FnMut(Bytes),
    ) -> Result<(), EventTooLongError> {
        // `read[run..start]` holds kept events not yet emitted; `read[start..]` begins the current event.
        let mut run = 0;
        let mut start = 0;
        while let Some(end) = self.event_end(read, start) {
            let action = if self.carry.is_empty() {
                inspect(read.get(start..end).unwrap_or_default())
            } else {
                self.carry.extend_from_slice(read.get(start..end).unwrap_or_default());
                let event = mem::take(&mut self.carry).freeze();
                run = end;
                match inspect(&event) {
                    EventAction::Keep => EventAction::Replace(event),
                    other => other,
                }
            };
            if action != EventAction::Keep {
                emit(read, run, start, &mut out);
                run = end;
            }
            start = end;
            match action {
                EventAction::Keep | EventAction::Drop => {}
                EventAction::Replace(event) => out(event),
                EventAction::Stop => return Ok(()),
            }
        }
        emit(read, run, start, &mut out);
        self.carry.extend_from_slice(read.get(start..).unwrap_or_default());
        if self.carry.len() > self.limit { Err(EventTooLongError { limit: self.limit }) } else { Ok(()) }
    }

    /// Returns the incomplete event left at the end of the stream.
    pub fn into_remainder(self) -> Bytes {
        self.carry.freeze()
    }

    /// Returns the end offset of the event that continues at `from`, if it ends in `read`.
    fn event_end(&mut self, read: &[u8], from: usize) -> Option<usize> {
        let mut at = from;
        loop {
            let rest = read.get(at..).unwrap_or_default();
            let Some(length) = memchr2(b'\n', b'\r', rest) else {
                if !rest.is_empty() {
                    self.state = LineState::InLine;
                }
                return None;
            };
            let place = if length > 0 { LineState::InLine } else { self.state };
            let cr = rest.get(length) == Some(&b'\r');
            at += length + 1;
            match (place, cr) {
                (LineState::AfterCr, false) => self.state = LineState::LineStart,
                (LineState::InLine, _) => {
                    self.state = if cr { LineState::AfterCr } else { LineState::LineStart }
                }
                (LineState::LineStart | LineState::AfterCr, _) => {
                    let pair = cr && read.get(at) == Some(&b'\n');
                    at += usize::from(pair);
                    self.state = if cr && !pair { LineState::AfterCr } else { LineState::LineStart };
                    return Some(at);
                }
            }
        }
    }
}

fn emit(read: &Bytes, from: usize, to: usize, out: &mut impl FnMut(Bytes)) {
    if from < to {
        out(read.slice(from..to));
    }
}

/// An event's fields, as slices of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SseEvent<'a> {
    /// The value of the last `event` field.
    pub kind: Option<&'a [u8]>,
    /// The values of the `data` fields.
    pub data: SseData<'a>,
}

/// The values of an event's `data` fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SseData<'a> {
    /// No such field: a comment, or a bare `event`.
    Absent,
    /// A single field.
    One(&'a [u8]),
    /// Several fields, which form the payload when joined by LF.
    Many(Vec<&'a [u8]>),
}

impl<'a> SseData<'a> {
    /// Each field's value, in order.
    pub fn lines(self) -> Vec<&'a [u8]> {
        match self {
            Self::Absent => Vec::new(),
            Self::One(line) => vec![line],
            Self::Many(lines) => lines,
        }
    }
}

/// Reads an event.
pub fn read_event(event: &[u8]) -> SseEvent<'_> {
    let mut found = SseEvent { kind: None, data: SseData::Absent };
    for line in lines_of(event) {
        if let Some(value) = value_of(line, b"data") {
            found.data = match found.data {
                SseData::Absent => SseData::One(value),
                SseData::One(first) => SseData::Many(vec![first, value]),
                SseData::Many(mut values) => {
                    values.push(value);
                    SseData::Many(values)
                }
            };
        } else if let Some(value) = value_of(line, b"event") {
            found.kind = Some(value);
        }
    }
    found
}

/// The values of all `data` fields of `events`, in order.
pub fn data_lines(events: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines_of(events).filter_map(|line| value_of(line, b"data"))
}

/// The value of an event's last field `name`.
pub fn last_field<'a>(event: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    lines_of(event).filter_map(|line| value_of(line, name)).last()
}

fn lines_of(events: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = events.trim_prefix(b"\xEF\xBB\xBF");
    std::iter::from_fn(move || {
        rest.first()?;
        let (line, after) = rest.split_at(memchr2(b'\n', b'\r', rest).unwrap_or(rest.len()));
        rest = after.get(1..).unwrap_or_default();
        Some(line)
    })
}

/// Returns the value of `line` if it is the field `name`, without one leading space.
fn value_of<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let rest = line.strip_prefix(name)?;
    match rest.split_first() {
        None => Some(rest),
        Some((b':', value)) => Some(value.trim_prefix(b" ")),
        Some(_longer_name) => None,
    }
}

/// Whether `bytes` end where an event ends.
pub fn ends_event(bytes: &[u8]) -> bool {
    [&b"\n\n"[..], b"\r\n\r\n", b"\r\r", b"\n\r\n"].iter().any(|end| bytes.ends_with(end))
}

/// Whether one of these events has an `id` field.
pub fn has_id(events: &[u8]) -> bool {
    static ID: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\nid:"));
    events.starts_with(b"id:") || ID.find(events).is_some()
}

/// Returns a comment without its blank line, and anything else unchanged. Once a stream has had an event with an id,
/// OpenAI's Python client reads each blank line as an event, and fails on one without data.
pub fn comment_after_id(event: &Bytes) -> Bytes {
    if event.starts_with(b":") { [event.trim_ascii_end(), b"\n"].concat().into() } else { event.clone() }
}

/// Returns the payloads of complete events.
pub fn payloads(events: &Bytes) -> Vec<Vec<u8>> {
    split_events(events)
        .iter()
        .map(|event| read_event(event).data.lines().join(&b'\n'))
        .filter(|payload| !payload.is_empty())
        .collect()
}

/// Splits complete events into one buffer each.
pub fn split_events(events: &Bytes) -> Vec<Bytes> {
    let mut splitter = SseSplitter::new(0);
    let mut start = 0;
    let mut all = Vec::new();
    while let Some(end) = splitter.event_end(events, start) {
        all.push(events.slice(mem::replace(&mut start, end)..end));
    }
    all
}

#[cfg(test)]
mod tests;
