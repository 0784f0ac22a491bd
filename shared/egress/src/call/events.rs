//! Reads an upstream's server-sent event stream: yields complete events, extracts usage and filters out errors.
//! Events before the first content are held back, so that a failure until then can be retried elsewhere.

mod inspect;

use std::collections::VecDeque;
use std::mem;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::{Blame, Code, Mono, Usage};
use bytes::Bytes;
use dialect::openai::StreamReadError;
use dialect::{StreamTranscoder, UnknownCounters, UpstreamStreamMeter};
use json::framing::sse::SseSplitter;
use upstream::{FailureVerdict, HealthSignal, UpstreamFault, classify_fault, classify_status};
use wire::call::ServeAt;

use crate::Upstream;
use crate::call::source::BodySource;
use crate::credential::RequestAuth;
use inspect::EventInspector;

/// How long to wait for the end of the body after the end marker. After that the connection is not reused.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// An upstream event stream, in progress or ended.
#[derive(Debug)]
pub(crate) struct UpstreamEvents {
    /// `None` once the stream has ended.
    source: Option<BodySource>,
    /// Set if the upstream's API needs an adapter.
    transcoder: Option<Box<StreamTranscoder>>,
    splitter: SseSplitter,
    meter: UpstreamStreamMeter,
    inspector: EventInspector,
    /// Complete events not yet yielded: those of one read, and the preamble.
    pending: PendingEvents,
    failed: Option<FailureVerdict>,
    first_byte: Option<Mono>,
    /// The credential that an error event may quote.
    pub(super) auth: Option<RequestAuth>,
}

/// A queue whose first item is inline. A stream's memory has left the processor's caches by its next chunk, so each
/// separate allocation that a chunk touches costs a miss.
#[derive(Debug, Default)]
struct PendingEvents {
    first: Option<Bytes>,
    later: VecDeque<Bytes>,
}

impl PendingEvents {
    fn push(&mut self, events: Bytes) {
        match self.first {
            None => self.first = Some(events),
            Some(_) => self.later.push_back(events),
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        mem::replace(&mut self.first, self.later.pop_front())
    }
}

impl UpstreamEvents {
    pub(crate) fn new(
        mut source: BodySource,
        transcoder: Option<Box<StreamTranscoder>>,
        meter: UpstreamStreamMeter,
        max_event: usize,
    ) -> Self {
        source.report_content();
        let seeks_output = source.permit.watches_output();
        Self {
            source: Some(source),
            splitter: SseSplitter::new(max_event),
            transcoder,
            meter,
            inspector: EventInspector::new(seeks_output),
            pending: PendingEvents::default(),
            failed: None,
            first_byte: None,
            auth: None,
        }
    }

    /// Reads until the first content, and buffers the events before it.
    ///
    /// # Errors
    /// The verdict on a stream that failed before it started.
    pub(crate) fn poll_started(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FailureVerdict>> {
        loop {
            if let Some(verdict) = self.failed.take() {
                return Poll::Ready(Err(verdict));
            }
            if self.inspector.is_committed() {
                if let Some(source) = &mut self.source {
                    let now = source.now();
                    source.permit.record_response(now);
                }
                return Poll::Ready(Ok(()));
            }
            if self.source.is_none() {
                return Poll::Ready(Err(classify_fault(UpstreamFault::Empty)));
            }
            ready!(self.poll_read(cx));
        }
    }

    /// Polls the next complete events. Returns `None` at the end, whether the stream succeeded or failed.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        loop {
            if let Some(events) = self.pending.pop() {
                return Poll::Ready(Some(events));
            }
            if self.source.is_none() {
                return Poll::Ready(None);
            }
            ready!(self.poll_read(cx));
        }
    }

    /// Takes events that were already read, without polling the upstream.
    pub(crate) fn take_buffered(&mut self) -> Option<Bytes> {
        self.pending.pop()
    }

    /// When the first body bytes arrived.
    pub(crate) const fn first_byte(&self) -> Option<Mono> {
        self.first_byte
    }

    /// The usage reported so far.
    pub(crate) fn usage(&self) -> Option<Usage> {
        // The final report of a complete response may still be in transit.
        let unfinished = self.transcoder.as_ref().filter(|_transcoder| !self.is_complete());
        self.meter.usage().or_else(|| unfinished?.usage())
    }

    /// Bytes of text after the latest report, each of which [`Self::usage`] counts as a token.
    pub(crate) fn unreported_bytes(&self) -> u64 {
        match &self.transcoder {
            Some(transcoder) if self.meter.usage().is_none() => transcoder.unreported_bytes(),
            Some(_) | None => self.meter.unreported_bytes(),
        }
    }

    /// The counters in the upstream's own reports that no reader knows.
    pub(crate) fn unknown_counters(&self) -> &UnknownCounters {
        self.transcoder
            .as_deref()
            .map_or(&self.inspector.unknown_counters, StreamTranscoder::unknown_counters)
    }

    /// Whether the usage is final: the end marker arrived or the stream ended.
    pub(crate) fn is_final(&self) -> bool {
        self.source.is_none() || self.meter.done()
    }

    /// Whether the stream is open, and a provider sends it.
    pub(crate) fn is_at_provider(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.permit.instance().spec.at == ServeAt::Provider)
    }

    /// Whether the response finished without a failure.
    pub(crate) fn is_complete(&self) -> bool {
        self.meter.is_complete() && self.failed.is_none()
    }

    /// The stream's result, or `None` while it is open.
    pub(crate) fn ended(&self) -> Option<Result<(), Code>> {
        match self.failed {
            Some(verdict) => Some(Err(verdict.code)),
            None => self.source.is_none().then_some(Ok(())),
        }
    }

    /// The message of an error that the upstream sent as an event.
    pub(crate) fn error_message(&self) -> Option<&str> {
        match self.fault() {
            Some(StreamReadError::Error(error)) => Some(&error.message),
            Some(StreamReadError::Malformed | StreamReadError::Truncated) | None => None,
        }
    }

    /// That message without secrets, if the request is at fault. Any other may describe the operator's account.
    pub(crate) fn reason_for_client(&self) -> Option<Box<str>> {
        self.failed.filter(|verdict| verdict.code.blame() == Blame::Caller)?;
        let message = self.error_message().filter(|message| !message.is_empty())?.as_bytes();
        let masked = self.auth.as_ref().map(|auth| auth.mask_secrets(message));
        Some(super::redact_message(&String::from_utf8_lossy(masked.as_deref().unwrap_or(message))))
    }

    fn fault(&self) -> Option<&StreamReadError> {
        self.meter.fault().or_else(|| self.transcoder.as_ref()?.fault())
    }

    fn fault_verdict(&self) -> Option<FailureVerdict> {
        Some(classify_stream_error(self.fault()?, &self.source.as_ref()?.permit.instance().spec))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(source) = &mut self.source else { return Poll::Ready(()) };
        let read = ready!(source.poll(cx));
        self.first_byte = source.first_byte();
        match read {
            Ok(Some(read)) => {
                let chunks = self.transcoder.as_mut().map(|transcoder| transcoder.push(&read));
                self.process(&chunks.unwrap_or(read));
            }
            Ok(None) => self.close(true),
            // A transport error after the complete response is harmless.
            Err(_elapsed) if self.meter.is_complete() => self.close(false),
            Err(UpstreamFault::Cut | UpstreamFault::Aborted) if !self.inspector.is_committed() => {
                self.fail(classify_fault(UpstreamFault::Closed));
            }
            Err(fault) => self.fail(classify_fault(fault)),
        }
        Poll::Ready(())
    }

    fn process(&mut self, read: &Bytes) {
        let Self { source, splitter, meter, inspector, pending, .. } = self;
        let was_done = meter.done();
        let was_committed = inspector.is_committed();
        let seeks_content = !was_committed || source.as_ref().is_some_and(BodySource::awaits_content);
        inspector.seeks_content = seeks_content;
        // A slice that is held back would keep its whole read buffer alive.
        let keep = |events: Bytes| if was_committed { events } else { Bytes::copy_from_slice(&events) };
        let taken =
            splitter.push(read, |event| inspector.inspect(meter, event), |events| pending.push(keep(events)));
        if let Some(source) = source.as_mut().filter(|_| seeks_content && !inspector.seeks_content) {
            source.on_content();
        }
        if let Some(verdict) = self.fault_verdict() {
            self.fail(verdict);
        } else if taken.is_err() || self.inspector.is_broken {
            self.fail(classify_fault(UpstreamFault::Malformed));
        } else if self.meter.done() && !self.inspector.is_committed() {
            self.fail(classify_fault(UpstreamFault::Empty));
        } else if self.meter.done()
            && !was_done
            && let Some(source) = &mut self.source
        {
            source.set_idle_timeout(CLOSE_TIMEOUT);
        } else if self.meter.is_complete()
            && let Some(source) = &mut self.source
        {
            source.on_finish_reason();
        }
    }

    fn close(&mut self, is_clean: bool) {
        if let Some(last) = self.transcoder.as_mut().map(|transcoder| transcoder.close(is_clean)) {
            self.process(&last);
            if self.source.is_none() {
                return;
            }
        }
        let rest = mem::replace(&mut self.splitter, SseSplitter::new(0)).into_remainder();
        if let Some(last) = self.inspector.close(&mut self.meter, &rest) {
            self.pending.push(last);
        }
        if let Some(verdict) = self.fault_verdict() {
            return self.fail(verdict);
        }
        if self.inspector.is_broken {
            return self.fail(classify_fault(UpstreamFault::Malformed));
        }
        if !self.meter.is_complete() {
            return self.fail(classify_fault(if self.inspector.is_committed() {
                UpstreamFault::Cut
            } else {
                UpstreamFault::Empty
            }));
        }
        if let Some(mut source) = self.source.take() {
            source.permit.set_health(HealthSignal::Good);
            source.permit.set_output(!self.inspector.seeks_output, self.usage());
            source.permit.settle(self.usage());
            if is_clean {
                source.finish();
            }
        }
    }

    fn fail(&mut self, mut verdict: FailureVerdict) {
        if let Some(mut source) = self.source.take() {
            verdict = source.permit.record_error(verdict);
            source.permit.settle(self.usage());
        }
        self.failed = Some(verdict);
    }
}

/// Classifies a stream fault. An error event is treated like its HTTP status, or like 500 if it has none.
pub(crate) fn classify_stream_error(fault: &StreamReadError, upstream: &Upstream) -> FailureVerdict {
    match fault {
        StreamReadError::Malformed => classify_fault(UpstreamFault::Malformed),
        StreamReadError::Truncated => classify_fault(UpstreamFault::Cut),
        StreamReadError::Error(error) => {
            let status = error.status.unwrap_or(500);
            classify_status(status, error.meaning(status, &upstream.profile.errors, None), None)
                .unwrap_or_else(|| classify_fault(UpstreamFault::Malformed))
        }
    }
}
