//! Reads response bytes under the call's first-byte, idle and total timeouts.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use hyper::body::Incoming;
use runtime::{Host, Lock};
use tokio::time::Sleep;
use upstream::UpstreamFault;
use wire::catalog::{Timeouts, Transport};

use crate::pool::connections::KeepAliveOptions;
use crate::pool::instance::InstancePermit;
use crate::transport::connection::UpstreamConnection;

/// How long a message stream may take to report usage after its finish reason.
const FINAL_USAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// The timeouts of an attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptTimeouts {
    /// The deadline of the whole call.
    pub(crate) deadline: Mono,
    pub(crate) connect: Duration,
    pub(crate) first_byte: Duration,
    pub(crate) idle: Duration,
}

impl AttemptTimeouts {
    pub(crate) fn new(timeouts: &Timeouts, begun: Mono) -> Self {
        let ms = |ms: u32| Duration::from_millis(ms.into());
        Self {
            deadline: begun + ms(timeouts.total_ms),
            connect: ms(timeouts.connect_ms),
            first_byte: ms(timeouts.first_byte_ms),
            idle: ms(timeouts.idle_ms),
        }
    }
}

/// One timer for all phases of a call. It is reset only when it must fire earlier, so an active stream costs one clock
/// read per chunk and no timer update.
pub(crate) struct DeadlineTimer {
    host: Host,
    sleep: Option<Pin<Box<Sleep>>>,
    armed_for: Mono,
}

impl DeadlineTimer {
    pub(crate) const fn new(host: Host) -> Self {
        Self { host, sleep: None, armed_for: Mono::FAR }
    }

    pub(crate) const fn host(&self) -> &Host {
        &self.host
    }

    /// Ready once `due` has passed.
    pub(crate) fn poll_deadline(&mut self, due: Mono, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let host = &self.host;
            let sleep = self.sleep.get_or_insert_with(|| Box::pin(host.sleep_until(due)));
            if self.armed_for == Mono::FAR || due < self.armed_for {
                if self.armed_for != Mono::FAR {
                    sleep.set(host.sleep_until(due));
                }
                self.armed_for = due;
            }
            ready!(sleep.as_mut().poll(cx));
            if self.host.now() >= due {
                return Poll::Ready(());
            }
            // The timer fired for a deadline that has since moved, or the clock lags slightly behind the timer.
            let remaining = due.since(self.host.now()).max(Duration::from_millis(1));
            sleep.set(self.host.sleep(remaining));
            self.armed_for = due;
        }
    }
}

/// The transport-level body of a response.
pub(crate) enum RawBody {
    Http(UpstreamConnection, Incoming),
    /// Messages of another transport, converted to the equivalent HTTP body.
    Messages(Lock<BoxStream<'static, Result<Bytes, UpstreamFault>>>),
}

impl RawBody {
    pub(crate) fn from_stream(
        chunks: impl stream::Stream<Item = Result<Bytes, UpstreamFault>> + Send + 'static,
    ) -> Self {
        Self::Messages(Lock::new(chunks.boxed()))
    }

    pub(crate) fn from_bytes(body: Bytes) -> Self {
        Self::from_stream(stream::iter([Ok(body)]))
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, UpstreamFault>>> {
        match self {
            Self::Http(connection, incoming) => connection
                .poll_frame(incoming, cx)
                .map_ok(|frame| frame.into_data().unwrap_or_default())
                .map_err(|_broken| UpstreamFault::Cut),
            Self::Messages(chunks) => chunks.lock().poll_next_unpin(cx),
        }
    }
}

/// A response body with its connection, permit and timeouts.
pub(crate) struct BodySource {
    feed: RawBody,
    pub(crate) permit: InstancePermit,
    timer: DeadlineTimer,
    timeouts: AttemptTimeouts,
    keep_alive: KeepAliveOptions,
    sent: Mono,
    /// When the first bytes arrived.
    first: Option<Mono>,
    /// When the latest bytes arrived.
    last: Option<Mono>,
}

impl fmt::Debug for BodySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Source({})", self.permit.instance().spec.name)
    }
}

/// The arguments of [`BodySource::new`].
pub(crate) struct BodySourceParts {
    pub(crate) feed: RawBody,
    pub(crate) permit: InstancePermit,
    pub(crate) timer: DeadlineTimer,
    pub(crate) timeouts: AttemptTimeouts,
    pub(crate) keep_alive: KeepAliveOptions,
    pub(crate) sent: Mono,
}

impl BodySource {
    pub(crate) fn new(opened: BodySourceParts) -> Self {
        let BodySourceParts { feed, permit, timer, timeouts, keep_alive, sent } = opened;
        Self { feed, permit, timer, timeouts, keep_alive, sent, first: None, last: None }
    }

    pub(crate) fn now(&self) -> Mono {
        self.timer.host.now()
    }

    /// When the first body bytes arrived.
    pub(crate) const fn first_byte(&self) -> Option<Mono> {
        self.first
    }

    /// Polls the next chunk. Returns `None` at a clean end.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, UpstreamFault>> {
        loop {
            match self.feed.poll(cx) {
                Poll::Ready(Some(Ok(data))) => {
                    if !data.is_empty() {
                        let now = self.now();
                        self.first = self.first.or(Some(now));
                        self.last = Some(now);
                        return Poll::Ready(Ok(Some(data)));
                    }
                }
                Poll::Ready(Some(Err(fault))) => return Poll::Ready(Err(fault)),
                Poll::Ready(None) => return Poll::Ready(Ok(None)),
                Poll::Pending => break,
            }
        }
        let (limit, fault) = match self.last {
            Some(last) => (last + self.timeouts.idle, UpstreamFault::Idle),
            None => (self.sent + self.timeouts.first_byte, UpstreamFault::FirstByte),
        };
        ready!(self.timer.poll_deadline(limit.min(self.timeouts.deadline), cx));
        Poll::Ready(Err(if limit < self.timeouts.deadline { fault } else { UpstreamFault::Deadline }))
    }

    pub(crate) const fn set_idle_timeout(&mut self, within: Duration) {
        self.timeouts.idle = within;
    }

    /// A message socket may stay open forever after the finish reason, so wait only briefly for a final usage report.
    pub(crate) fn on_finish_reason(&mut self) {
        if self.permit.instance().spec.origin.transport() != Transport::Http {
            self.timeouts.idle = self.timeouts.idle.min(FINAL_USAGE_TIMEOUT);
        }
    }

    /// Returns the connection to the pool after a fully read response, and releases the slot.
    pub(crate) fn finish(self) {
        if let RawBody::Http(connection, _read) = self.feed {
            self.permit.instance().return_connection(connection, self.timer.host.now(), self.keep_alive);
        }
    }
}
