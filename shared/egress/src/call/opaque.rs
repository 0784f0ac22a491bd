//! An answer that flows and is no event stream: a recording, or the messages of gRPC or of a session. One piece is held at a time.

use std::task::{Context, Poll, ready};

use base::{Code, Usage};
use bytes::Bytes;
use dialect::Transcoder;
use dialect::openai::StreamFault;
use upstream::{Fault, Health, of_fault};

use crate::call::events;
use crate::call::source::Source;
use crate::transport::websocket::Uplink;

/// An answer's pieces, transcoded where its API is an adapted one.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) source: Source,
    pub(crate) transcoder: Option<Box<Transcoder>>,
    ended: bool,
}

/// Why there are no more.
#[derive(Debug)]
pub(crate) enum Broken {
    Transport(Fault),
    Content(StreamFault),
}

/// Such an answer under way or ended.
#[derive(Debug)]
pub(crate) struct Opaque {
    /// Read to know that it is an answer, and not handed on yet.
    first: Option<Bytes>,
    reading: Option<Reading>,
    pub(crate) ended: Option<Result<(), Code>>,
    pub(crate) usage: Option<Usage>,
    pub(crate) uplink: Option<Uplink>,
}

impl Reading {
    pub(crate) const fn new(source: Source, transcoder: Option<Box<Transcoder>>) -> Self {
        Self { source, transcoder, ended: false }
    }

    /// More bytes; `None` once the answer is whole.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Broken>> {
        let Some(transcoder) = &mut self.transcoder else {
            return self.source.poll(cx).map_err(Broken::Transport);
        };
        while !self.ended && transcoder.fault().is_none() {
            let read = ready!(self.source.poll(cx));
            self.ended = !matches!(read, Ok(Some(_)));
            let piece = match read {
                Ok(Some(read)) => transcoder.push(&read),
                Err(fault) if !transcoder.is_whole() => return Poll::Ready(Err(Broken::Transport(fault))),
                end => transcoder.close(end.is_ok()),
            };
            if transcoder.is_whole() {
                self.source.stopped();
            }
            if !piece.is_empty() {
                return Poll::Ready(Ok(Some(piece)));
            }
        }
        let fault = || Broken::Content(transcoder.fault().cloned().unwrap_or(StreamFault::Cut));
        Poll::Ready(if transcoder.is_whole() { Ok(None) } else { Err(fault()) })
    }
}

impl Opaque {
    pub(crate) fn new(
        mut reading: Reading,
        first: Option<Bytes>,
        usage: Option<Usage>,
        uplink: Option<Uplink>,
    ) -> Self {
        reading.source.lease.answered(reading.source.now());
        Self { first, reading: Some(reading), ended: None, usage, uplink }
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let (None, Some(reading)) = (&self.first, &mut self.reading) else {
            return Poll::Ready(self.first.take());
        };
        let failed = match ready!(reading.poll(cx)) {
            Ok(Some(piece)) => return Poll::Ready(Some(piece)),
            Ok(None) => None,
            Err(Broken::Transport(fault)) => Some(of_fault(fault)),
            Err(Broken::Content(fault)) => Some(events::judge(&fault)),
        };
        reading.source.lease.judge(failed.map_or(Health::Good, |verdict| verdict.health));
        if let Some(reading) = self.reading.take().filter(|_reading| failed.is_none()) {
            reading.source.finish();
        }
        self.ended = Some(failed.map_or(Ok(()), |verdict| Err(verdict.code)));
        Poll::Ready(None)
    }
}
