//! Streamed responses that egress does not parse: audio, gRPC messages, realtime sessions and the events of MCP
//! servers. One chunk is buffered at a time.

use std::task::{Context, Poll, ready};

use base::{Code, Usage};
use bytes::Bytes;
use dialect::StreamTranscoder;
use dialect::openai::StreamReadError;
use upstream::{HealthSignal, UpstreamFault, classify_fault};

use crate::call::events;
use crate::call::mcp::EventMasker;
use crate::call::source::BodySource;
use crate::transport::websocket::Uplink;

/// Reads a response body, and transcodes it if the upstream's API needs an adapter.
#[derive(Debug)]
pub(crate) struct BodyReader {
    pub(crate) source: Box<BodySource>,
    pub(crate) transcoder: Option<Box<StreamTranscoder>>,
    ended: bool,
}

/// A response body ended prematurely.
#[derive(Debug)]
pub(crate) enum BodyReadError {
    Transport(UpstreamFault),
    Content(StreamReadError),
}

/// A streamed response without server-sent events, in progress or ended.
#[derive(Debug)]
pub(crate) struct OpaqueStream {
    /// The first chunk, read to validate the response and not yet yielded.
    first: Option<Bytes>,
    reader: Option<BodyReader>,
    pub(crate) ended: Option<Result<(), Code>>,
    pub(crate) usage: Option<Usage>,
    pub(crate) uplink: Option<Uplink>,
    pub(crate) masker: Option<Box<EventMasker>>,
}

impl BodyReader {
    pub(crate) const fn new(source: Box<BodySource>, transcoder: Option<Box<StreamTranscoder>>) -> Self {
        Self { source, transcoder, ended: false }
    }

    /// Polls the next chunk. Returns `None` once the response is complete.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyReadError>> {
        let Some(transcoder) = &mut self.transcoder else {
            return self.source.poll(cx).map_err(BodyReadError::Transport);
        };
        while !self.ended && transcoder.fault().is_none() {
            let read = ready!(self.source.poll(cx));
            self.ended = !matches!(read, Ok(Some(_)));
            let piece = match read {
                Ok(Some(read)) => transcoder.push(&read),
                Err(fault) if !transcoder.is_complete() => {
                    return Poll::Ready(Err(BodyReadError::Transport(fault)));
                }
                end => transcoder.close(end.is_ok()),
            };
            if transcoder.is_complete() {
                self.source.on_finish_reason();
            }
            if !piece.is_empty() {
                return Poll::Ready(Ok(Some(piece)));
            }
        }
        let fault =
            || BodyReadError::Content(transcoder.fault().cloned().unwrap_or(StreamReadError::Truncated));
        Poll::Ready(if transcoder.is_complete() { Ok(None) } else { Err(fault()) })
    }
}

impl OpaqueStream {
    pub(crate) fn new(
        mut reader: BodyReader,
        first: Option<Bytes>,
        usage: Option<Usage>,
        uplink: Option<Uplink>,
    ) -> Self {
        let now = reader.source.now();
        reader.source.permit.record_response(now);
        Self { first, reader: Some(reader), ended: None, usage, uplink, masker: None }
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let (None, Some(reader)) = (&self.first, &mut self.reader) else {
            return Poll::Ready(self.first.take());
        };
        let read = match &mut self.masker {
            Some(masker) => masker.poll(reader, cx),
            None => reader.poll(cx),
        };
        let failed = match ready!(read) {
            Ok(Some(piece)) => return Poll::Ready(Some(piece)),
            Ok(None) => None,
            Err(BodyReadError::Transport(fault)) => Some(classify_fault(fault)),
            Err(BodyReadError::Content(fault)) => {
                Some(events::classify_stream_error(&fault, &reader.source.permit.instance().spec))
            }
        };
        reader.source.permit.set_health(failed.map_or(HealthSignal::Good, |verdict| verdict.health));
        if let Some(reader) = self.reader.take().filter(|_reading| failed.is_none()) {
            reader.source.finish();
        }
        self.ended = Some(failed.map_or(Ok(()), |verdict| Err(verdict.code)));
        Poll::Ready(None)
    }
}
