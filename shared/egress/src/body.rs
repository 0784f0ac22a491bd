//! An answer's body, wherever it comes from.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base::{Code, Mono, Since};
use bytes::Bytes;
use wire::call::{Hop, Tail};
use wire::ledger::{Outcome, Usage};

use crate::call::events::Events;
use crate::call::opaque::Opaque;
use crate::call::{Content, Trial};
use crate::forward::Forwarded;
use crate::pool::Shared;
use crate::transport::websocket::Uplink;

/// How long the upstream's usage is awaited after its finish reason, once the client has left.
const USAGE_WITHIN: Duration = Duration::from_secs(2);

/// Most bytes that are read, without waiting, of a stream whose client left before the finish reason.
const MAX_BUFFERED: usize = 256 * 1024;

/// An answer's body. Of an event stream each item is one or more whole events. Dropping it before its end cancels the
/// upstream's work.
#[derive(Debug)]
pub struct ReplyBody {
    kind: Kind,
    bytes: u64,
}

#[derive(Debug)]
enum Kind {
    Local(Box<Local>),
    Forwarded(Box<Forwarded>),
    /// The body was moved out by [`ReplyBody::take`].
    Taken(Box<Tail>),
}

/// A body from one of this node's upstreams.
#[derive(Debug)]
struct Local {
    shared: Arc<Shared>,
    status: u16,
    trial: Trial,
    hops: Vec<Hop>,
    /// When the last byte came.
    ended: Option<Mono>,
    content: Flow,
}

#[derive(Debug)]
enum Flow {
    Events(Box<Events>),
    Opaque(Box<Opaque>),
    Whole(Option<Bytes>, Option<Usage>),
}

impl ReplyBody {
    pub(crate) fn local(
        shared: &Arc<Shared>,
        status: u16,
        content: Content,
        trial: Trial,
        hops: Vec<Hop>,
    ) -> Self {
        let (content, ended) = match content {
            Content::Events(events) => (Flow::Events(events), None),
            Content::Opaque(opaque) => (Flow::Opaque(opaque), None),
            Content::Whole(body, usage) => (Flow::Whole(Some(body), usage), Some(shared.host.now())),
        };
        let local = Local { shared: Arc::clone(shared), status, trial, hops, ended, content };
        Self { kind: Kind::Local(Box::new(local)), bytes: 0 }
    }

    pub(crate) fn forwarded(forwarded: Forwarded) -> Self {
        Self { kind: Kind::Forwarded(Box::new(forwarded)), bytes: 0 }
    }

    /// The next item; `None` at the end, after which [`Self::tail`] says whether it was a good one.
    pub async fn next(&mut self) -> Option<Bytes> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// The same, to be polled.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = match &mut self.kind {
            Kind::Local(local) => local.poll_next(cx),
            Kind::Forwarded(forwarded) => forwarded.poll_next(cx),
            Kind::Taken(_) => Poll::Ready(None),
        };
        if let Poll::Ready(Some(item)) = &next {
            self.bytes = self.bytes.saturating_add(u64::try_from(item.len()).unwrap_or(u64::MAX));
        }
        next
    }

    /// The whole body, when it is one piece at hand: an answer that is no stream.
    pub fn take_whole(&mut self) -> Option<Bytes> {
        match &mut self.kind {
            Kind::Local(local) => match &mut local.content {
                Flow::Whole(body, _usage) => body.take(),
                Flow::Events(_) | Flow::Opaque(_) => None,
            },
            Kind::Forwarded(_) | Kind::Taken(_) => None,
        }
    }

    /// The way to the upstream, where the answer is a session.
    #[must_use]
    pub fn uplink(&self) -> Option<Uplink> {
        match &self.kind {
            Kind::Local(local) => {
                if let Flow::Opaque(opaque) = &local.content {
                    opaque.uplink.clone()
                } else {
                    None
                }
            }
            Kind::Forwarded(forwarded) => forwarded.uplink(),
            Kind::Taken(_) => None,
        }
    }

    /// Bytes handed on so far; what a caller who left has got.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Moves the body out and leaves an ended one, for owners that implement `Drop`.
    #[must_use]
    pub fn take(&mut self) -> Self {
        let ended = Self { kind: Kind::Taken(Box::new(self.tail())), bytes: self.bytes };
        mem::replace(self, ended)
    }

    /// Whether [`Self::leave`] could learn nothing beyond [`Self::tail`].
    #[must_use]
    pub fn is_final(&self) -> bool {
        match &self.kind {
            Kind::Local(local) => local.events().is_none_or(Events::is_final),
            Kind::Forwarded(forwarded) => forwarded.has_ended(),
            Kind::Taken(_) => true,
        }
    }

    /// The caller left: ends the call and returns its tail, within 3 s. An answer past its finish reason is read on for its
    /// usage; any other is cancelled at once. Items that were already under way go to `unsent`.
    pub async fn leave(self, unsent: impl FnMut(&Bytes)) -> Tail {
        match self.kind {
            Kind::Local(local) => local.leave(unsent).await,
            Kind::Forwarded(forwarded) => forwarded.leave(unsent).await,
            Kind::Taken(tail) => *tail,
        }
    }

    /// How the call went. Before the body's end: as if its caller left now.
    #[must_use]
    pub fn tail(&self) -> Tail {
        match &self.kind {
            Kind::Local(local) => local.tail(),
            Kind::Forwarded(forwarded) => forwarded.tail(),
            Kind::Taken(tail) => (**tail).clone(),
        }
    }
}

impl Local {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = match &mut self.content {
            Flow::Whole(body, _usage) => return Poll::Ready(body.take()),
            Flow::Events(events) => events.poll_next(cx),
            Flow::Opaque(opaque) => opaque.poll_next(cx),
        };
        if matches!(next, Poll::Ready(None)) && self.ended.is_none() {
            self.ended = Some(self.shared.host.now());
        }
        next
    }

    fn events(&self) -> Option<&Events> {
        match &self.content {
            Flow::Events(events) => Some(events),
            Flow::Whole(..) | Flow::Opaque(_) => None,
        }
    }

    async fn leave(mut self: Box<Self>, mut unsent: impl FnMut(&Bytes)) -> Tail {
        let (host, mut read) = (self.shared.host.clone(), 0_usize);
        let draining = poll_fn(|cx| {
            while let Some(events) = self.events().filter(|events| !events.is_final()) {
                let awaits_usage = events.complete();
                if !awaits_usage && read > MAX_BUFFERED {
                    break;
                }
                match self.poll_next(cx) {
                    Poll::Ready(Some(item)) => {
                        read = read.saturating_add(item.len());
                        unsent(&item);
                    }
                    Poll::Pending
                        if self.events().is_some_and(|events| events.complete() && !events.is_final()) =>
                    {
                        return Poll::Pending;
                    }
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            Poll::Ready(())
        });
        // Late or not, the usage reported by then counts.
        let _late = host.timeout(USAGE_WITHIN, draining).await;
        while let Flow::Events(events) = &mut self.content
            && let Some(item) = events.take_buffered()
        {
            unsent(&item);
        }
        self.tail()
    }

    fn came_to(&self) -> (Outcome, Option<Code>, Option<Usage>) {
        let (ended, usage) = match &self.content {
            Flow::Whole(_body, usage) => (Some(Ok(())), *usage),
            // Many callers leave as soon as they saw the finish.
            Flow::Events(events) => {
                (events.ended().or_else(|| events.complete().then_some(Ok(()))), events.usage())
            }
            Flow::Opaque(opaque) => (opaque.ended, opaque.usage),
        };
        match ended {
            Some(Ok(())) => (Outcome::Complete, None, usage),
            Some(Err(code)) => (Outcome::Cut, Some(code), usage),
            None => (Outcome::CallerGone, Some(Code::CallerGone), usage),
        }
    }

    fn tail(&self) -> Tail {
        let (outcome, code, usage) = self.came_to();
        let result = match (outcome, code) {
            (Outcome::Cut, Some(code)) => Err(code),
            _answered => Ok(self.status),
        };
        let mut hops = self.hops.clone();
        hops.push(self.trial.hop(&self.shared.options.node, result, self.until()));
        let unreported = self.events().filter(|_| outcome != Outcome::Complete).map(Events::unreported_bytes);
        Tail { outcome, code, usage, reached_upstream: true, hops, unreported_bytes: Since(unreported) }
    }

    fn until(&self) -> Mono {
        self.ended.unwrap_or_else(|| self.shared.host.now())
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        let (_outcome, code, _usage) = self.came_to();
        self.trial.finish(&self.shared.options.tracer, Some(self.status), code, self.until());
        if base::mutant!(CancelNotForwarded)
            && let Flow::Events(mut events) = mem::replace(&mut self.content, Flow::Whole(None, None))
        {
            let rest = async move { while poll_fn(|cx| events.poll_next(cx)).await.is_some() {} };
            drop(self.shared.host.spawn("uncancelled", rest));
        }
    }
}
