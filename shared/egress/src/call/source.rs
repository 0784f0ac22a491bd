//! Reads response bytes under the call's first-byte, idle and total timeouts.
//!
//! Any bytes, also a ping, restart the first-byte or idle timeout. Content must arrive within a multiple of it.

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
use wire::call::CallHead;
use wire::catalog::Transport;
use wire::catalog::policy::ShortenedTimeouts;

use crate::capture::ExchangeRecorder;
use crate::pool::connections::KeepAliveOptions;
use crate::pool::instance::InstancePermit;
use crate::transport::connection::UpstreamConnection;

/// How long a message stream may take to report usage after its finish reason.
const FINAL_USAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// The multiple of the first-byte or idle timeout for which pings can keep a response without content alive.
const CONTENT_TIMEOUT_FACTOR: u32 = 3;

/// Events are searched for content once this fraction of the idle timeout has passed since the last find.
const CONTENT_CHECKS_PER_IDLE: u32 = 8;

/// Maximum size in bytes of a read that is examined for keep-alives.
const MAX_KEEP_ALIVE: usize = 256;

/// Maximum size in bytes of a chunk that is copied out of the read buffer.
const MAX_COPIED_CHUNK: usize = 2 * 1024;

/// The timeouts of an attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptTimeouts {
    /// The deadline of the whole call.
    pub(crate) deadline: Mono,
    pub(crate) connect: Duration,
    pub(crate) first_byte: Duration,
    pub(crate) idle: Duration,
    shortened: ShortenedTimeouts,
}

impl AttemptTimeouts {
    pub(crate) fn new(call: &CallHead, begun: Mono) -> Self {
        let timeouts = &call.timeouts;
        let ms = |ms: u32| Duration::from_millis(ms.into());
        Self {
            deadline: begun + ms(timeouts.total_ms),
            connect: ms(timeouts.connect_ms),
            first_byte: ms(timeouts.first_byte_ms),
            idle: ms(timeouts.idle_ms),
            shortened: call.shortened,
        }
    }

    /// The fault of a timeout that expires at `due`. One that the client lowered is the client's deadline, and says
    /// nothing about the upstream.
    pub(crate) fn fault_at(&self, due: Mono, fault: UpstreamFault) -> UpstreamFault {
        let is_shortened = match fault {
            UpstreamFault::FirstByte => self.shortened.first_byte,
            UpstreamFault::Idle => self.shortened.idle,
            _other => false,
        };
        if due < self.deadline && !is_shortened { fault } else { UpstreamFault::Deadline }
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

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, UpstreamFault>>> {
        match self {
            Self::Http(connection, incoming) => connection
                .poll_frame(incoming, cx)
                .map_ok(|frame| detached(frame.into_data().unwrap_or_default()))
                .map_err(|_broken| UpstreamFault::Cut),
            Self::Messages(chunks) => chunks.lock().poll_next_unpin(cx),
        }
    }
}

/// A response body with its connection, permit and timeouts.
pub(crate) struct BodySource {
    feed: RawBody,
    pub(crate) permit: Box<InstancePermit>,
    timer: DeadlineTimer,
    timeouts: AttemptTimeouts,
    keep_alive: KeepAliveOptions,
    sent: Mono,
    /// When the first bytes arrived.
    first: Option<Mono>,
    /// When the latest bytes arrived.
    last: Option<Mono>,
    /// When content was last found.
    content: Option<Mono>,
    /// The longest wait for more content.
    content_timeout: Duration,
    /// Whether the owner calls [`Self::on_content`]. Otherwise all but keep-alives is content.
    is_content_reported: bool,
    /// Whether the latest poll found nothing to read.
    is_waiting: bool,
    capture: Option<ExchangeRecorder>,
}

impl fmt::Debug for BodySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Source({})", self.permit.instance().spec.name)
    }
}

/// The arguments of [`BodySource::new`].
pub(crate) struct BodySourceParts {
    pub(crate) feed: RawBody,
    pub(crate) permit: Box<InstancePermit>,
    pub(crate) timer: DeadlineTimer,
    pub(crate) timeouts: AttemptTimeouts,
    pub(crate) keep_alive: KeepAliveOptions,
    pub(crate) sent: Mono,
    pub(crate) capture: Option<ExchangeRecorder>,
}

impl BodySource {
    pub(crate) fn new(opened: BodySourceParts) -> Box<Self> {
        let BodySourceParts { feed, permit, timer, timeouts, keep_alive, sent, capture } = opened;
        Box::new(Self {
            feed,
            permit,
            timer,
            timeouts,
            keep_alive,
            sent,
            first: None,
            last: None,
            content: None,
            content_timeout: timeouts.idle * CONTENT_TIMEOUT_FACTOR,
            is_content_reported: false,
            is_waiting: false,
            capture,
        })
    }

    /// Leaves it to the owner to tell content from other bytes.
    pub(crate) const fn report_content(&mut self) {
        self.is_content_reported = true;
    }

    /// Records that the latest bytes held content.
    pub(crate) const fn on_content(&mut self) {
        self.content = self.last;
    }

    /// Whether the latest bytes should be searched for content. In an active stream they rarely are.
    pub(crate) fn awaits_content(&self) -> bool {
        let times = self.content.zip(self.last);
        times.is_none_or(|(content, last)| last >= content + self.timeouts.idle / CONTENT_CHECKS_PER_IDLE)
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
                        self.on_read(&data);
                        return Poll::Ready(Ok(Some(data)));
                    }
                }
                Poll::Ready(Some(Err(fault))) => return Poll::Ready(Err(fault)),
                Poll::Ready(None) => return Poll::Ready(Ok(None)),
                Poll::Pending => break,
            }
        }
        self.is_waiting = true;
        let (last, AttemptTimeouts { first_byte, idle, .. }) =
            (self.last.unwrap_or(self.sent), self.timeouts);
        let (limit, fault) = match self.content {
            Some(content) => ((last + idle).min(content + self.content_timeout), UpstreamFault::Idle),
            None => (
                (last + first_byte).min(self.sent + first_byte * CONTENT_TIMEOUT_FACTOR),
                UpstreamFault::FirstByte,
            ),
        };
        ready!(self.timer.poll_deadline(limit.min(self.timeouts.deadline), cx));
        Poll::Ready(Err(self.timeouts.fault_at(limit, fault)))
    }

    fn on_read(&mut self, data: &[u8]) {
        let now = self.now();
        self.capture.iter().for_each(|capture| capture.on_response_data(data));
        self.first = self.first.or(Some(now));
        let previous = self.last.replace(now);
        if !self.is_content_reported && !is_keep_alive(data) {
            self.on_content();
        } else if let (Some(content), Some(previous), false) = (self.content, previous, self.is_waiting) {
            // The upstream is not late for the time in which a slow client kept its bytes from being read.
            self.content = Some(content + now.since(previous));
        }
        self.is_waiting = false;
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
        let RawBody::Http(mut connection, _read) = self.feed else { return };
        let now = self.last.unwrap_or(self.sent);
        if let UpstreamConnection::Http1(connection) = &mut connection {
            connection.timer = Some(self.timer);
        }
        self.permit.instance().return_connection(connection, now, self.keep_alive);
    }
}

/// Copies a short chunk out of the connection's read buffer. hyper reads again while the chunk waits to be sent, and
/// would allocate a new buffer of 8 KiB for each chunk that still refers to the old one.
fn detached(chunk: Bytes) -> Bytes {
    if chunk.len() <= MAX_COPIED_CHUNK { Bytes::copy_from_slice(&chunk) } else { chunk }
}

/// Whether `data` is only white space, comments or pings, which some servers send until a whole response is ready.
fn is_keep_alive(data: &[u8]) -> bool {
    let is_filler = |line: &[u8]| {
        matches!(
            line.trim_ascii(),
            [] | [b':', ..] | b"event: ping" | br#"data: {"type": "ping"}"# | br#"data: {"type":"ping"}"#
        )
    };
    data.len() <= MAX_KEEP_ALIVE && data.split(|byte| *byte == b'\n').all(is_filler)
}
