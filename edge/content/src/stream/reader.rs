//! Splits a client's stream into events and keep-alives, in either framing.

use std::mem;

use bytes::Bytes;
use dialect::ClientFormat;
use dialect::gemini::ResponseFraming;
use json::framing::MAX_EVENT;
use json::framing::array::{JsonArrayError, JsonArraySplitter};
use json::framing::sse::{EventAction, SseSplitter};

use crate::error::{ContentError, Result};

const ANTHROPIC_PINGS: [&[u8]; 2] =
    [b"event: ping\ndata: {\"type\": \"ping\"}", b"event: ping\ndata: {\"type\":\"ping\"}"];

#[derive(Clone, Copy)]
pub(crate) enum Frame<'a> {
    /// A server-sent event, or an element of the array.
    Event(&'a [u8]),
    /// Blank lines, a comment or a ping. It may overtake events.
    KeepAlive(&'a [u8]),
    /// The end of the stream, which may be reported more than once.
    End,
}

pub(crate) enum FrameReader {
    Sse {
        splitter: SseSplitter,
        /// The bytes of an incomplete event.
        buffered: usize,
    },
    Array(JsonArraySplitter),
}

impl FrameReader {
    pub(crate) fn new(format: ClientFormat) -> Self {
        match format.framing {
            ResponseFraming::Sse => Self::Sse { splitter: SseSplitter::new(MAX_EVENT), buffered: 0 },
            ResponseFraming::Array => Self::Array(JsonArraySplitter::new(MAX_EVENT)),
        }
    }

    /// Passes the frames that end in `bytes` to `take`, until it fails.
    pub(crate) fn push(
        &mut self,
        bytes: &Bytes,
        mut take: impl FnMut(Frame<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut result = Ok(());
        match self {
            // In a stream with event ids, a comment has no blank line after it.
            Self::Sse { buffered: 0, .. } if bytes.ends_with(b"\n") && is_comment(bytes) => {
                take(Frame::KeepAlive(bytes))
            }
            Self::Sse { splitter, buffered } => {
                *buffered += bytes.len();
                let inspect = |event: &[u8]| {
                    *buffered = buffered.saturating_sub(event.len());
                    result = take(classify(event));
                    if result.is_ok() { EventAction::Drop } else { EventAction::Stop }
                };
                let split = splitter.push(bytes, inspect, drop);
                result.and_then(|()| split.map_err(|error| ContentError::TooLarge { limit: error.limit }))
            }
            Self::Array(splitter) => {
                let split = splitter
                    .push(bytes, |element| result = result.and_then(|()| take(Frame::Event(element))));
                result?;
                // The array has ended even if the same read has invalid bytes after it.
                if splitter.close().is_ok() {
                    take(Frame::End)?;
                } else if bytes.iter().all(|byte| *byte == b'\n') {
                    take(Frame::KeepAlive(bytes))?;
                }
                split.map_err(array_error)
            }
        }
    }

    /// Passes on a last event that lacks its blank line, and then the end.
    pub(crate) fn finish(&mut self, mut take: impl FnMut(Frame<'_>) -> Result<()>) -> Result<()> {
        match self {
            Self::Sse { splitter, .. } => {
                let rest = mem::replace(splitter, SseSplitter::new(MAX_EVENT)).into_remainder();
                if !rest.is_empty() {
                    take(classify(&[rest.trim_ascii_end(), b"\n\n"].concat()))?;
                }
            }
            Self::Array(splitter) => splitter.close().map_err(array_error)?,
        }
        take(Frame::End)
    }
}

/// Whether each line of an event without data is a comment or another field of SSE.
pub(super) fn has_only_sse_fields(event: &[u8]) -> bool {
    let starts: [&[u8]; 4] = [b":", b"event:", b"id:", b"retry:"];
    let mut lines = event.trim_prefix(b"\xEF\xBB\xBF").split(|byte| matches!(byte, b'\n' | b'\r'));
    lines.all(|line| line.is_empty() || starts.iter().any(|start| line.starts_with(start)))
}

fn classify(event: &[u8]) -> Frame<'_> {
    let trimmed = event.trim_ascii();
    let is_keep_alive = trimmed.is_empty() || is_comment(trimmed) || ANTHROPIC_PINGS.contains(&trimmed);
    if is_keep_alive { Frame::KeepAlive(event) } else { Frame::Event(event) }
}

fn is_comment(bytes: &[u8]) -> bool {
    bytes.starts_with(b":") && memchr::memchr2(b'\n', b'\r', bytes.trim_ascii_end()).is_none()
}

const fn array_error(error: JsonArrayError) -> ContentError {
    match error {
        JsonArrayError::TooLong { limit } => ContentError::TooLarge { limit },
        JsonArrayError::NotArray | JsonArrayError::Unfinished => {
            ContentError::Uninspectable("the stream is not a complete JSON array")
        }
    }
}
