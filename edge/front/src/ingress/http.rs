//! Serves one TCP connection: TLS or cleartext, then HTTP/1.1 or HTTP/2.

use std::future::{Future, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::metrics::gauge::Gauge;
use runtime::{ByteStream, Elapsed, Host, Lock, StopToken, WakeFilter};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::header_timer::HeaderTimer;
use super::io::{ClientIo, HttpVersion};
use super::listener::ListenerContext;
use super::paths::HEADER_READ_FACTOR;
use super::response::UpgradeHandler;
use super::unread::UnreadBody;
use super::{ConnectionInfo, proxy_protocol};

/// Interval and timeout of keep-alive pings on an idle HTTP/2 connection.
const PING: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(20));

/// An HTTP/2 or HTTP/3 connection without a call for this long is closed gracefully.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// HTTP/2 and HTTP/3 flow-control window per stream: a distant agent sends its whole history without waiting.
pub(super) const STREAM_WINDOW: u32 = 2 * 1024 * 1024;

/// The same per connection, and so the most that its unread bodies hold.
pub(super) const CONNECTION_WINDOW: u32 = 8 * STREAM_WINDOW;

/// Bytes buffered per HTTP/2 stream before backpressure reaches the source.
const SEND_BUFFER: usize = 64 * 1024;

/// hyper's read and write buffer limit for an HTTP/1.1 connection.
const HTTP1_BUFFER: usize = 64 * 1024;

/// Runs the tasks of HTTP/2 streams on the host and tracks whether any are active.
#[derive(Clone, Debug)]
struct StreamExecutor {
    host: Host,
    streams: Arc<StreamTracker>,
}

/// Held by every stream task, so its reference count shows the active streams.
#[derive(Debug, Default)]
struct StreamTracker {
    started: AtomicU64,
}

impl<F> hyper::rt::Executor<F> for StreamExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, work: F) {
        self.streams.started.fetch_add(1, Ordering::Relaxed);
        let streams = Arc::clone(&self.streams);
        let holding = async move {
            drop(work.await);
            drop(streams);
        };
        drop(self.host.spawn("http2-stream", holding));
    }
}

/// Serves a connection until it ends. After `stop`, it finishes requests in progress and accepts no new ones.
///
/// State that is needed only briefly or by one protocol is boxed to keep the task small, since there is one per
/// connection.
pub(super) async fn serve(
    mut stream: ByteStream,
    peer: IpAddr,
    tls: Option<TlsAcceptor>,
    listener: Arc<ListenerContext>,
    stop: StopToken,
    _permit: OwnedSemaphorePermit,
) {
    let address = if listener.expects_proxy_header(peer) {
        let Some(stated) = handshake(&listener, &stop, Box::pin(proxy_protocol::read(&mut stream))).await
        else {
            return;
        };
        stated
    } else {
        Some(peer)
    };
    let listener = listener.for_peer(address);
    let mut io = ClientIo::new(stream, &listener.host, listener.limits.stall_timeout);
    match tls {
        Some(tls) => {
            if listener.queue.wait(address, &[], &stop).await
                && let Some(stream) = handshake(&listener, &stop, Box::pin(accept_tls(tls, io))).await
            {
                let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
                let version = if is_http2 { HttpVersion::Http2 } else { HttpVersion::Http1 };
                let listener = listener.with_chain(stream.get_ref().1.peer_certificates());
                serve_http(stream, version, &listener, &stop).await;
            }
        }
        None => {
            if let Some(version) = handshake(&listener, &stop, Box::pin(io.sniff())).await
                && listener.queue.wait(address, io.read_ahead(), &stop).await
            {
                serve_http(Box::new(io), version, &listener, &stop).await;
            }
        }
    }
}

/// Returns the stream in a box, or the task of every connection would keep room for two copies of it.
async fn accept_tls(tls: TlsAcceptor, io: ClientIo) -> io::Result<Box<TlsStream<ClientIo>>> {
    Ok(Box::new(tls.accept(io).await?))
}

/// Runs the handshake before a connection's first request, until the header timeout or `stop`. Failures are common on a
/// public port and are logged only at debug level.
pub(super) async fn handshake<T>(
    listener: &ListenerContext,
    stop: &StopToken,
    begin: impl Future<Output = io::Result<T>>,
) -> Option<T> {
    let handshake = tokio::select! {
        biased;
        handshake = listener.host.timeout(listener.limits.header_timeout, begin) => handshake,
        () = stop.requested() => return None,
    };
    match handshake {
        Ok(Ok(handshake)) => Some(handshake),
        Ok(Err(error)) => {
            tracing::debug!(%error, "connection failed before its first request");
            None
        }
        Err(Elapsed) => {
            tracing::debug!("connection handshake timed out");
            None
        }
    }
}

async fn serve_http<S>(
    stream: Box<S>,
    version: HttpVersion,
    listener: &Arc<ListenerContext>,
    stop: &StopToken,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let connection_info = match version {
        HttpVersion::Http1 => &listener.http1,
        HttpVersion::Http2 => &listener.http2,
    };
    let _open = ConnectionGauge::new(&connection_info.connections);
    let ended = match version {
        HttpVersion::Http1 => http1(stream, listener, connection_info, stop).await,
        HttpVersion::Http2 => http2(stream, listener, connection_info, stop).await,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection failed");
    }
}

async fn http1<S>(
    stream: Box<S>,
    listener: &Arc<ListenerContext>,
    connection_info: &Arc<ConnectionInfo>,
    stop: &StopToken,
) -> Result<(), hyper::Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let limits = &listener.limits;
    let handler = Arc::clone(&listener.handler);
    let connection_info = Arc::clone(connection_info);
    let upgrading = Arc::new(Lock::new(None));
    let slot = Arc::clone(&upgrading);
    let unread = UnreadBody::default();
    let service = service_fn(move |mut request: Request<Incoming>| {
        let upgrade =
            request.extensions_mut().remove::<OnUpgrade>().map(|upgrade| (upgrade, Arc::clone(&slot)));
        let handling = handler(unread.watch(request), &connection_info);
        let unread = unread.clone();
        async move {
            let response = handling.await;
            if let Some(discarding) = unread.discard(&response) {
                discarding.await;
            }
            if let Some((upgrade, slot)) = upgrade {
                *slot.lock() = response.body().take_upgrade().map(|session| (upgrade, session));
            }
            Ok::<_, !>(response)
        }
    });
    let headers = limits.header_bytes.saturating_mul(HEADER_READ_FACTOR) as usize;
    let mut builder = http1::Builder::new();
    builder
        .timer(HeaderTimer::new(&listener.host, limits.header_timeout))
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(HTTP1_BUFFER.max(headers))
        .max_header_size(headers);
    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    // The stop signal takes a lock that all connections share, so it is polled only after its own wake-up.
    let mut wakes = WakeFilter::default();
    let mut stop_wakes = WakeFilter::default();
    let mut stopping = pin!(stop.requested());
    tokio::select! {
        biased;
        ended = poll_fn(|cx| wakes.poll(cx, |cx| connection.as_mut().poll(cx))) => ended?,
        () = poll_fn(|cx| stop_wakes.poll(cx, |cx| stopping.as_mut().poll(cx))) => {
            connection.as_mut().graceful_shutdown();
            connection.as_mut().await?;
        }
    }
    drop(connection);
    let upgraded = upgrading.lock().take();
    if let Some((upgrade, UpgradeHandler(session))) = upgraded {
        session(upgrade.await?).await;
    }
    Ok(())
}

async fn http2<S>(
    stream: Box<S>,
    listener: &Arc<ListenerContext>,
    connection_info: &Arc<ConnectionInfo>,
    stop: &StopToken,
) -> Result<(), hyper::Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let limits = &listener.limits;
    let handler = Arc::clone(&listener.handler);
    let connection_info = Arc::clone(connection_info);
    let service = service_fn(move |request: Request<Incoming>| {
        let unread = UnreadBody::default();
        let handling = handler(unread.watch(request), &connection_info);
        async move {
            let response = handling.await;
            if let Some(discarding) = unread.discard(&response) {
                discarding.await;
            }
            Ok::<_, !>(response)
        }
    });
    let streams = Arc::new(StreamTracker::default());
    let executor = StreamExecutor { host: listener.host.clone(), streams: Arc::clone(&streams) };
    let mut builder = http2::Builder::new(executor);
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .max_concurrent_streams(limits.streams_per_connection)
        .max_header_list_size(limits.header_bytes.saturating_mul(HEADER_READ_FACTOR))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER);
    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service));
    let mut stop_wakes = WakeFilter::default();
    let mut stopping = pin!(stop.requested());
    tokio::select! {
        biased;
        ended = connection.as_mut() => return ended,
        () = poll_fn(|cx| stop_wakes.poll(cx, |cx| stopping.as_mut().poll(cx))) => {}
        () = wait_until_idle(&listener.host, &streams) => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

/// Waits until a connection has had no stream for [`IDLE_TIMEOUT`].
async fn wait_until_idle(host: &Host, streams: &Arc<StreamTracker>) {
    let idle = Arc::strong_count(streams);
    loop {
        let handshake = streams.started.load(Ordering::Relaxed);
        host.sleep(IDLE_TIMEOUT).await;
        if Arc::strong_count(streams) == idle && streams.started.load(Ordering::Relaxed) == handshake {
            return;
        }
    }
}

/// Counts a connection while it is open.
pub(super) struct ConnectionGauge<'a>(&'a Gauge);

impl<'a> ConnectionGauge<'a> {
    pub(super) fn new(gauge: &'a Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for ConnectionGauge<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}
