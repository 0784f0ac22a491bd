//! An answer's bytes as they come, under the call's limits of time.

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

use crate::pool::instance::{InstancePermit, KeepAliveOptions};
use crate::transport::connection::UpstreamConnection;

/// How long after its finish reason a stream of messages may report its usage.
const FINAL_USAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// The limits of an attempt, as instants where they are known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptTimeouts {
    /// End of the whole call.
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

/// One timer for all phases of a call. It is set anew only when it must ring earlier: a stream that moves costs a look
/// at the clock per piece, not a timer.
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

    /// Ready when `due` is past.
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
            // It rang for an earlier limit that has moved on since; a clock a little behind the timer's waits on too.
            let remaining = due.since(self.host.now()).max(Duration::from_millis(1));
            sleep.set(self.host.sleep(remaining));
            self.armed_for = due;
        }
    }
}

/// Where an answer's bytes come from.
pub(crate) enum RawBody {
    Http(UpstreamConnection, Incoming),
    /// Another transport's messages, made into the body that HTTP would have.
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

/// An answer's body on its connection.
pub(crate) struct BodySource {
    feed: RawBody,
    pub(crate) permit: InstancePermit,
    timer: DeadlineTimer,
    timeouts: AttemptTimeouts,
    keep_alive: KeepAliveOptions,
    sent: Mono,
    /// When the first bytes came.
    first: Option<Mono>,
    /// When the last did.
    last: Option<Mono>,
}

impl fmt::Debug for BodySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Source({})", self.permit.instance().spec.name)
    }
}

/// What a source is made of.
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

    /// The host's time.
    pub(crate) fn now(&self) -> Mono {
        self.timer.host.now()
    }

    /// When the body's first bytes came.
    pub(crate) const fn first_byte(&self) -> Option<Mono> {
        self.first
    }

    /// More bytes; `None` at the end in good order.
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

    /// From now on the end is awaited this long only.
    pub(crate) const fn set_idle_timeout(&mut self, within: Duration) {
        self.timeouts.idle = within;
    }

    /// The answer said why it ended. A socket may stay open for ever after that: only a last report of usage is awaited.
    pub(crate) fn on_finish_reason(&mut self) {
        if self.permit.instance().spec.origin.transport() != Transport::Http {
            self.timeouts.idle = self.timeouts.idle.min(FINAL_USAGE_TIMEOUT);
        }
    }

    /// Keeps the connection of an answer that was read to its end, and gives the place back.
    pub(crate) fn finish(self) {
        if let RawBody::Http(connection, _read) = self.feed {
            self.permit.instance().return_connection(connection, self.timer.host.now(), self.keep_alive);
        }
    }
}
