//! Resumption of event streams with `Last-Event-ID`. A server may close a stream at any time after an event with an id,
//! and expects to be polled for the rest (revision 2025-11-25, "Sending Messages to the Server").

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use json::framing::sse::{self, EventAction, SseSplitter};

use super::MAX_MESSAGE_BYTES;
use super::headers::LAST_EVENT_HEADER;
use super::jsonrpc::{Message, MessageKind};
use super::transport::{self, Body, HttpMethod, UpstreamRequest};

/// A longer event id is ignored.
const MAX_EVENT_ID_BYTES: usize = 1024;

/// The range to which a server's `retry` is limited, in milliseconds.
const MIN_RETRY_MS: u64 = 50;
const MAX_RETRY_MS: u64 = 60_000;

/// The last event id of a stream, and the pause that its server wants before a reconnection.
#[derive(Debug, Default)]
pub(super) struct StreamPosition {
    pub(super) last_id: Option<String>,
    pub(super) retry: Option<Duration>,
}

impl StreamPosition {
    /// Returns whether the event has an id.
    pub(super) fn observe(&mut self, event: &[u8]) -> bool {
        let field = |name: &[u8]| str::from_utf8(sse::last_field(event, name)?).ok();
        if let Some(ms) = field(b"retry").and_then(|digits| digits.parse::<u64>().ok()) {
            self.retry = Some(Duration::from_millis(ms.clamp(MIN_RETRY_MS, MAX_RETRY_MS)));
        }
        let id = field(b"id").filter(|id| {
            (1..=MAX_EVENT_ID_BYTES).contains(&id.len()) && id.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        });
        if let Some(id) = id {
            self.last_id = Some(id.to_owned());
        }
        id.is_some()
    }

    /// The GET that continues the response to `request`; `None` if no event had an id.
    pub(super) fn resume(&self, request: UpstreamRequest) -> Option<UpstreamRequest> {
        let mut request = UpstreamRequest { method: HttpMethod::Get, body: Body::default(), ..request };
        request.add_header(LAST_EVENT_HEADER, self.last_id.clone()?);
        Some(request)
    }
}

/// Finds the answer to a request of the gateway's own in a stream, which its server may close early or never.
pub struct AnswerScanner {
    splitter: SseSplitter,
    position: StreamPosition,
}

impl AnswerScanner {
    /// Reads the next bytes, and returns the result or error once it is complete. It is empty if an event is too large.
    pub fn push(&mut self, read: &Bytes) -> Option<Bytes> {
        let position = &mut self.position;
        let mut answer = None;
        let inspect = |event: &[u8]| {
            position.observe(event);
            answer = transport::event_payload(event)
                .filter(|payload| is_answer(payload))
                .map(|payload| Bytes::copy_from_slice(&payload));
            if answer.is_some() { EventAction::Stop } else { EventAction::Drop }
        };
        if self.splitter.push(read, inspect, drop).is_err() { Some(Bytes::new()) } else { answer }
    }

    /// The request for the rest of a stream that has ended, and the pause before it.
    pub fn resumption(&mut self, request: &UpstreamRequest) -> Option<(UpstreamRequest, Duration)> {
        self.splitter = SseSplitter::new(MAX_MESSAGE_BYTES);
        Some((
            self.position.resume(request.clone())?,
            self.position.retry.unwrap_or(Duration::from_millis(MIN_RETRY_MS)),
        ))
    }
}

impl Default for AnswerScanner {
    fn default() -> Self {
        Self { splitter: SseSplitter::new(MAX_MESSAGE_BYTES), position: StreamPosition::default() }
    }
}

impl fmt::Debug for AnswerScanner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnswerScanner").finish_non_exhaustive()
    }
}

fn is_answer(payload: &[u8]) -> bool {
    Message::from_server(payload)
        .is_some_and(|message| matches!(message.kind, MessageKind::Result { .. } | MessageKind::Error { .. }))
}
