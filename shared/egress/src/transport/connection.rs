//! An HTTP connection to an upstream. The task that owns an HTTP/1.1 connection drives it. An HTTP/2 connection is
//! shared between calls and driven by its own task.

use std::error::Error as _;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Body as _, Frame};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;
use runtime::{BoxFuture, ByteStream, Host, WakeFilter};
use upstream::UpstreamFault;

use crate::call::headers;
use crate::call::source::DeadlineTimer;
use crate::payload::OutgoingBody;
use crate::transport::http2::{Http2Connection, Http2Options, Http2Stream};

/// Limit in bytes for response headers and for read-ahead. Real providers send 2 to 4 KiB of headers.
pub(super) const MAX_BUFFER: usize = 64 * 1024;

/// Subtracted from the peer's idle timeout, to allow for network delay and clock differences.
const IDLE_MARGIN: Duration = Duration::from_secs(1);

type Driver = http1::Connection<TokioIo<ByteStream>, OutgoingBody>;

/// hyper's wait for a response. It is boxed because it has room for the whole request, which each caller would copy.
pub(crate) type PendingResponse =
    BoxFuture<'static, Result<Response<Incoming>, TrySendError<Request<OutgoingBody>>>>;

/// An HTTP/1.1 or HTTP/2 connection.
pub(crate) enum UpstreamConnection {
    /// Used by one call at a time.
    Http1(Box<Http1Connection>),
    /// One call's share of a multiplexed connection.
    Http2(Http2Stream),
}

/// An HTTP/1.1 connection to an upstream, with the state that decides whether it can be reused.
pub(crate) struct Http1Connection {
    sender: http1::SendRequest<OutgoingBody>,
    /// `None` once the connection has closed.
    driver: Option<Driver>,
    wakes: WakeFilter,
    /// Whether the poll that read a response's head may also have read data.
    may_have_data: bool,
    /// The timer of the last call, which is still armed. The next call's deadline is later, so it need not set one.
    pub(crate) timer: Option<DeadlineTimer>,
    calls: u32,
    keep_alive: KeepAliveHint,
    idle_since: Mono,
}

/// The limits from the peer's `Keep-Alive` header.
#[derive(Clone, Copy)]
struct KeepAliveHint {
    idle: Option<Duration>,
    max_calls: Option<u32>,
}

/// A request failed without a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendError {
    pub(crate) fault: UpstreamFault,
    /// Whether the connection was simply found closed, as a pooled one can be.
    pub(crate) closed: bool,
    /// Whether the server provably did not process the request.
    pub(crate) unprocessed: bool,
}

impl UpstreamConnection {
    /// Performs the HTTP handshake on `stream`: for HTTP/2 if `h2` is given.
    pub(crate) async fn open(
        host: &Host,
        stream: ByteStream,
        h2: Option<Http2Options>,
    ) -> hyper::Result<Self> {
        if let Some(options) = h2 {
            return Ok(Self::Http2(Http2Connection::open(host, stream, options).await?.stream()));
        }
        let (sender, driver) =
            http1::Builder::new().max_buf_size(MAX_BUFFER).handshake(TokioIo::new(stream)).await?;
        let keep_alive = KeepAliveHint { idle: None, max_calls: None };
        Ok(Self::Http1(Box::new(Http1Connection {
            sender,
            driver: Some(driver),
            wakes: WakeFilter::default(),
            may_have_data: false,
            timer: None,
            calls: 0,
            keep_alive,
            idle_since: Mono::ZERO,
        })))
    }

    /// Whether several calls can use the connection concurrently.
    pub(crate) const fn is_shared(&self) -> bool {
        matches!(self, Self::Http2(_))
    }

    /// Sends a request and waits for the response headers. The caller enforces timeouts.
    pub(crate) async fn send(
        &mut self,
        request: Request<OutgoingBody>,
    ) -> Result<Response<Incoming>, SendError> {
        let mut response = self.start(request);
        poll_fn(|cx| self.poll_response(&mut response, cx)).await
    }

    /// The first half of [`Self::send`].
    pub(crate) fn start(&mut self, request: Request<OutgoingBody>) -> PendingResponse {
        match self {
            Self::Http2(stream) => Box::pin(stream.connection.sender().try_send_request(request)),
            Self::Http1(conn) => {
                conn.calls = conn.calls.saturating_add(1);
                conn.wakes.reset();
                Box::pin(conn.sender.try_send_request(request))
            }
        }
    }

    /// The second half of [`Self::send`].
    pub(crate) fn poll_response(
        &mut self,
        response: &mut PendingResponse,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Response<Incoming>, SendError>> {
        let mut poll =
            |cx: &mut Context<'_>| response.as_mut().poll(cx).map_err(|error| classify_send_error(&error));
        Poll::Ready(match self {
            Self::Http2(stream) => ready!(poll(cx)).inspect_err(|error| {
                // The server is shutting the connection down, or has no room on it.
                if error.unprocessed {
                    stream.connection.retire();
                }
            }),
            Self::Http1(conn) => ready!(conn.drive(cx, poll)).inspect(|response| {
                conn.may_have_data = true;
                conn.keep_alive.update(response.headers());
            }),
        })
    }

    /// Polls the next frame of a response body.
    pub(crate) fn poll_frame(
        &mut self,
        body: &mut Incoming,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let has_ended = body.is_end_stream();
        let mut poll_body = |cx: &mut Context<'_>| Pin::new(&mut *body).poll_frame(cx);
        match self {
            Self::Http2(_) => poll_body(cx),
            Self::Http1(_) if has_ended => Poll::Ready(None),
            Self::Http1(conn) => conn.drive(cx, poll_body),
        }
    }

    /// Ends a call whose response was fully read. Returns the connection if it must go back to the pool, which a
    /// multiplexed one never left.
    pub(crate) fn release(self, now: Mono) -> Option<Box<Http1Connection>> {
        match self {
            Self::Http2(mut stream) => {
                stream.mark_complete();
                None
            }
            Self::Http1(mut conn) => {
                conn.mark_idle(now);
                conn.wakes.reset();
                // The socket is polled before the next use, so it need not be now.
                let is_ready = conn.sender.is_ready() || conn.is_alive();
                (is_ready && conn.keep_alive.max_calls.is_none_or(|max| conn.calls < max)).then_some(conn)
            }
        }
    }
}

impl Http1Connection {
    /// Whether the connection is open and within the peer's idle timeout. `idle` applies to peers that announce none.
    pub(crate) fn is_usable(&mut self, now: Mono, idle: Duration) -> bool {
        let idle_timeout =
            self.keep_alive.idle.map_or(idle, |peer| peer.saturating_sub(IDLE_MARGIN).max(peer / 2));
        now.since(self.idle_since) < idle_timeout && self.is_alive()
    }

    pub(crate) const fn mark_idle(&mut self, now: Mono) {
        self.idle_since = now;
    }

    /// Drives the connection until `output`, the response or its body, is ready.
    fn drive<T>(&mut self, cx: &Context<'_>, mut output: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.wakes.poll(cx, |cx| {
            // Output that is already there must be taken first, or the driver has no room for more.
            if std::mem::take(&mut self.may_have_data)
                && let Poll::Ready(ready) = output(cx)
            {
                return Poll::Ready(ready);
            }
            poll_driver(&mut self.driver, cx);
            output(cx)
        })
    }

    /// Polls the socket. An idle connection is readable only if the peer closed it.
    fn is_alive(&mut self) -> bool {
        self.wakes.reset();
        poll_driver(&mut self.driver, &mut Context::from_waker(Waker::noop()));
        self.driver.is_some() && self.sender.is_ready()
    }
}

fn poll_driver(driver: &mut Option<Driver>, cx: &mut Context<'_>) {
    if let Some(running) = driver
        && Pin::new(running).poll(cx).is_ready()
    {
        *driver = None;
    }
}

impl KeepAliveHint {
    /// Reads `Keep-Alive: timeout=5, max=100`.
    fn update(&mut self, headers: &HeaderMap) {
        let Some(value) = headers::text(headers, "keep-alive") else { return };
        for (name, value) in value.split(',').filter_map(|part| part.split_once('=')) {
            match (name.trim().to_ascii_lowercase().as_str(), value.trim().parse::<u32>()) {
                ("timeout", Ok(seconds)) => self.idle = Some(Duration::from_secs(seconds.into())),
                ("max", Ok(calls)) => self.max_calls = Some(calls),
                _other => {}
            }
        }
    }
}

fn classify_send_error(failed: &TrySendError<Request<OutgoingBody>>) -> SendError {
    let error = failed.error();
    let malformed = error.is_parse() || error.is_parse_status() || error.is_parse_too_large();
    let fault = if malformed { UpstreamFault::Malformed } else { UpstreamFault::Closed };
    // hyper returns the request if none of it was written.
    SendError { fault, closed: !malformed, unprocessed: failed.message().is_some() || is_refused(error) }
}

/// Whether an HTTP/2 server refused the stream, or shut down gracefully before it (RFC 9113 §8.7).
fn is_refused(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.filter(|cause| cause.is_remote()).is_some_and(|cause| {
        let expected = if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
        cause.reason() == Some(expected)
    })
}
