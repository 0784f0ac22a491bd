//! A response body, from a local upstream or from another node.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base::{Code, Mono};
use bytes::Bytes;
use wire::call::{CallTail, Hop};
use wire::ledger::{Outcome, Usage};

use crate::call::background::AccountClient;
use crate::call::events::UpstreamEvents;
use crate::call::opaque::OpaqueStream;
use crate::call::{AttemptProgress, ResponseContent};
use crate::forward::ForwardedBody;
use crate::pool::EgressState;
use crate::spans::{AttemptOutcome, ServerSpan};
use crate::transport::websocket::Uplink;

/// How long after a client's disconnect a response that has its finish reason is read for its usage report.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a provider's stream has to reach its finish reason after a client's disconnect. The provider bills what it
/// has generated, and only its report shows hidden reasoning. A cancellation must reach it within a second.
const FINISH_TIMEOUT: Duration = Duration::from_millis(750);

/// The most reads that are awaited within [`FINISH_TIMEOUT`]. A response's closing events take up to four.
const MAX_AWAITED_READS: usize = 16;

/// Maximum bytes read from a stream whose client disconnected before the finish reason. The closing events of the
/// Responses API repeat the whole text.
const MAX_BUFFERED: usize = 4 << 20;

/// A response body. For an event stream, each item is one or more complete events. Dropping the body before its end
/// cancels the upstream request.
#[derive(Debug)]
pub struct UpstreamBody {
    kind: BodyOrigin,
    bytes: u64,
}

/// The source of an upstream response body: an upstream of this node, or another node.
#[derive(Debug)]
enum BodyOrigin {
    Local(Box<LocalBody>),
    Forwarded(Box<ForwardedBody>),
    /// A call's part of a batch's response, until it is read.
    Batched(Option<Bytes>, Box<CallTail>),
    /// The body was moved out by [`UpstreamBody::take`].
    Taken(Box<CallTail>),
}

/// A body from one of this node's upstreams.
#[derive(Debug)]
struct LocalBody {
    shared: Arc<EgressState>,
    status: u16,
    attempt: AttemptProgress,
    hops: Vec<Hop>,
    /// When the last byte arrived.
    ended: Option<Mono>,
    content: LocalContent,
    /// The span of a call that is relayed within the process.
    span: Option<Box<ServerSpan>>,
}

/// A local upstream's body: an event stream, an opaque stream, or buffered bytes with their usage.
#[derive(Debug)]
enum LocalContent {
    Events(Box<UpstreamEvents>),
    Opaque(Box<OpaqueStream>),
    Buffered(Option<Bytes>, Option<Usage>),
}

impl UpstreamBody {
    pub(crate) fn local(
        shared: &Arc<EgressState>,
        status: u16,
        content: ResponseContent,
        mut attempt: AttemptProgress,
        hops: Vec<Hop>,
    ) -> Self {
        let (content, ended) = match content {
            ResponseContent::Events(events) => (LocalContent::Events(events), None),
            ResponseContent::Opaque(opaque) => (LocalContent::Opaque(opaque), None),
            ResponseContent::Buffered(body, usage) => {
                attempt.trace.iter_mut().for_each(|trace| trace.read_response(&body));
                (LocalContent::Buffered(Some(body), usage), Some(shared.host.now()))
            }
        };
        let local =
            LocalBody { shared: Arc::clone(shared), status, attempt, hops, ended, content, span: None };
        Self { kind: BodyOrigin::Local(Box::new(local)), bytes: 0 }
    }

    pub(crate) fn forwarded(forwarded: ForwardedBody) -> Self {
        Self { kind: BodyOrigin::Forwarded(Box::new(forwarded)), bytes: 0 }
    }

    pub(crate) fn complete(body: Bytes, tail: CallTail) -> Self {
        Self { kind: BodyOrigin::Batched(Some(body), Box::new(tail)), bytes: 0 }
    }

    /// A body without items that has ended with `tail`.
    pub fn ended(tail: CallTail) -> Self {
        Self { kind: BodyOrigin::Taken(Box::new(tail)), bytes: 0 }
    }

    /// Returns the next item, or `None` at the end. [`Self::tail`] then reports whether the body was complete.
    pub async fn next(&mut self) -> Option<Bytes> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polling version of [`Self::next`].
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = match &mut self.kind {
            BodyOrigin::Local(local) => local.poll_next(cx),
            BodyOrigin::Forwarded(forwarded) => forwarded.poll_next(cx),
            BodyOrigin::Batched(body, _tail) => Poll::Ready(body.take()),
            BodyOrigin::Taken(_) => Poll::Ready(None),
        };
        if let Poll::Ready(Some(item)) = &next {
            self.bytes = self.bytes.saturating_add(u64::try_from(item.len()).unwrap_or(u64::MAX));
        }
        next
    }

    /// Takes the entire body if it is a non-streaming response that is buffered locally.
    pub fn take_buffered(&mut self) -> Option<Bytes> {
        match &mut self.kind {
            BodyOrigin::Local(local) => match &mut local.content {
                LocalContent::Buffered(body, _usage) => body.take(),
                LocalContent::Events(_) | LocalContent::Opaque(_) => None,
            },
            BodyOrigin::Batched(body, _tail) => body.take(),
            BodyOrigin::Forwarded(_) | BodyOrigin::Taken(_) => None,
        }
    }

    /// Returns the channel to the upstream if the response is a realtime session.
    pub fn uplink(&self) -> Option<Uplink> {
        match &self.kind {
            BodyOrigin::Local(local) => {
                if let LocalContent::Opaque(opaque) = &local.content {
                    opaque.uplink.clone()
                } else {
                    None
                }
            }
            BodyOrigin::Forwarded(forwarded) => forwarded.uplink(),
            BodyOrigin::Batched(..) | BodyOrigin::Taken(_) => None,
        }
    }

    /// Bytes yielded so far, which is all that a disconnected client can have received.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Moves the body out and leaves a finished one behind, for owners that implement `Drop`.
    pub fn take(&mut self) -> Self {
        let ended = Self { kind: BodyOrigin::Taken(Box::new(self.tail())), bytes: self.bytes };
        mem::replace(self, ended)
    }

    /// Whether the tail is final, so that [`Self::cancel`] would add nothing to [`Self::tail`].
    pub fn is_final(&self) -> bool {
        match &self.kind {
            BodyOrigin::Local(local) => local.events().is_none_or(UpstreamEvents::is_final),
            BodyOrigin::Forwarded(forwarded) => forwarded.has_ended(),
            BodyOrigin::Batched(..) | BodyOrigin::Taken(_) => true,
        }
    }

    /// Ends the call after a client disconnect and returns its tail within 3 s. A response that is about to end is read
    /// for its usage, and any other is cancelled. The items that are read go to `unsent`.
    pub async fn cancel(self, unsent: impl FnMut(&Bytes)) -> CallTail {
        match self.kind {
            BodyOrigin::Local(local) => local.cancel(unsent).await,
            BodyOrigin::Forwarded(forwarded) => forwarded.cancel(unsent).await,
            BodyOrigin::Batched(_, tail) | BodyOrigin::Taken(tail) => *tail,
        }
    }

    /// Keeps the end of this call from cancelling its background response at the provider. Takes at most 3 s.
    pub async fn detach(&mut self) {
        if let BodyOrigin::Forwarded(forwarded) = &mut self.kind {
            forwarded.detach().await;
        } else if let Some(client) = self.account_client() {
            client.detach();
        }
    }

    /// Ends `span` together with the body.
    pub(crate) fn attach_span(&mut self, mut span: Box<ServerSpan>) {
        if let BodyOrigin::Local(local) = &mut self.kind {
            local.span = Some(span);
        } else {
            span.set_result(self.tail().code);
        }
    }

    /// Set if this node follows a background response.
    pub(crate) fn account_client(&self) -> Option<Arc<AccountClient>> {
        if let BodyOrigin::Local(local) = &self.kind { local.attempt.background.clone() } else { None }
    }

    /// Returns the call's outcome and usage. Before the end of the body, reports them as if the client disconnected
    /// now.
    pub fn tail(&self) -> CallTail {
        match &self.kind {
            BodyOrigin::Local(local) => local.tail(),
            BodyOrigin::Forwarded(forwarded) => forwarded.tail(),
            BodyOrigin::Batched(_, tail) | BodyOrigin::Taken(tail) => (**tail).clone(),
        }
    }
}

impl LocalBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = match &mut self.content {
            LocalContent::Buffered(body, _usage) => return Poll::Ready(body.take()),
            LocalContent::Events(events) => events.poll_next(cx),
            LocalContent::Opaque(opaque) => opaque.poll_next(cx),
        };
        if let (Poll::Ready(Some(item)), Some(trace)) = (&next, &mut self.attempt.trace) {
            trace.read_response(item);
        }
        if matches!(next, Poll::Ready(None)) && self.ended.is_none() {
            self.ended = Some(self.shared.host.now());
        }
        next
    }

    fn events(&self) -> Option<&UpstreamEvents> {
        match &self.content {
            LocalContent::Events(events) => Some(events),
            LocalContent::Buffered(..) | LocalContent::Opaque(_) => None,
        }
    }

    async fn cancel(mut self: Box<Self>, mut unsent: impl FnMut(&Bytes)) -> CallTail {
        let host = self.shared.host.clone();
        let deadline = host.now() + USAGE_TIMEOUT;
        // Usage reported so far counts even if a wait times out.
        let _elapsed = host.timeout(FINISH_TIMEOUT, self.read_to_usage(&mut unsent)).await;
        if self.events().is_some_and(UpstreamEvents::is_complete) {
            let _elapsed = host.timeout(deadline.since(host.now()), self.read_to_usage(&mut unsent)).await;
        }
        if let Some(cancelling) = self.attempt.background.as_ref().and_then(AccountClient::begin_cancellation)
        {
            let _ended_or_late = host.timeout(USAGE_TIMEOUT, cancelling).await;
        }
        while let LocalContent::Events(events) = &mut self.content
            && let Some(item) = events.take_buffered()
        {
            unsent(&item);
        }
        self.tail()
    }

    /// Reads until the usage is final, or until the stream turns out to be far from its end.
    async fn read_to_usage(&mut self, unsent: &mut impl FnMut(&Bytes)) {
        // A replica's capacity is better freed at once, and the cancellation of a background response returns its usage.
        let is_billed = self.events().is_some_and(UpstreamEvents::is_at_provider);
        let max_awaited = if is_billed && self.attempt.background.is_none() { MAX_AWAITED_READS } else { 0 };
        let mut awaited = 0;
        let mut is_waiting = false;
        let mut bytes = 0_usize;
        let reading = poll_fn(|cx| {
            while self.awaits_usage(bytes <= MAX_BUFFERED) {
                match self.poll_next(cx) {
                    Poll::Ready(Some(item)) => {
                        awaited += usize::from(mem::take(&mut is_waiting));
                        bytes = bytes.saturating_add(item.len());
                        unsent(&item);
                    }
                    Poll::Pending if self.awaits_usage(awaited < max_awaited) => {
                        is_waiting = true;
                        return Poll::Pending;
                    }
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            Poll::Ready(())
        });
        reading.await;
    }

    /// Whether the usage may still come: after the finish reason, or else if the stream `may_finish`.
    fn awaits_usage(&self, may_finish: bool) -> bool {
        self.events().is_some_and(|events| !events.is_final() && (may_finish || events.is_complete()))
    }

    fn current_result(&self) -> (Outcome, Option<Code>, Option<Usage>) {
        let (ended, usage) = match &self.content {
            LocalContent::Buffered(_body, usage) => (Some(Ok(())), *usage),
            // Many clients disconnect as soon as they see the finish reason.
            LocalContent::Events(events) => {
                (events.ended().or_else(|| events.is_complete().then_some(Ok(()))), events.usage())
            }
            LocalContent::Opaque(opaque) => (opaque.ended, opaque.usage),
        };
        match ended {
            Some(Ok(())) => (Outcome::Complete, None, usage),
            Some(Err(code)) => (Outcome::Cut, Some(code), self.background_usage().or(usage)),
            None => (Outcome::CallerGone, Some(Code::CallerGone), self.background_usage().or(usage)),
        }
    }

    /// The usage that a provider has shown outside the events of an unfinished background response.
    fn background_usage(&self) -> Option<Usage> {
        self.attempt.background.as_ref()?.usage()
    }

    fn tail(&self) -> CallTail {
        let (outcome, code, usage) = self.current_result();
        let result = match (outcome, code) {
            (Outcome::Cut, Some(code)) => Err(code),
            _answered => Ok(self.status),
        };
        let mut hops = Vec::with_capacity(self.hops.len() + 1);
        hops.extend_from_slice(&self.hops);
        hops.push(self.attempt.hop(&self.shared.options.node, result, self.end_time()));
        let unreported = self
            .events()
            .filter(|_| outcome != Outcome::Complete && self.background_usage().is_none())
            .map(UpstreamEvents::unreported_bytes);
        let unknown = self.events().map_or(&self.attempt.unknown_counters, UpstreamEvents::unknown_counters);
        CallTail {
            outcome,
            code,
            usage,
            reached_upstream: true,
            hops,
            unreported_bytes: unreported,
            unknown_counters: unknown.paths(),
            reason: self.events().and_then(UpstreamEvents::reason_for_client),
        }
    }

    fn end_time(&self) -> Mono {
        self.ended.unwrap_or_else(|| self.shared.host.now())
    }
}

impl Drop for LocalBody {
    fn drop(&mut self) {
        if self.attempt.trace.is_some() {
            let (_outcome, error, usage) = self.current_result();
            let outcome = AttemptOutcome { ended: self.end_time(), status: Some(self.status), error, usage };
            self.attempt.finish(&self.shared.options.tracer, &outcome);
        }
        if let Some(mut span) = self.span.take() {
            let (_outcome, error, _usage) = self.current_result();
            span.set_result(error);
        }
        if base::mutant!(CancelNotForwarded)
            && let LocalContent::Events(mut events) =
                mem::replace(&mut self.content, LocalContent::Buffered(None, None))
        {
            let rest = async move { while poll_fn(|cx| events.poll_next(cx)).await.is_some() {} };
            drop(self.shared.host.spawn("uncancelled", rest));
        }
    }
}
