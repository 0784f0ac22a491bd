//! An HTTP/2 connection that calls share: its stream count, its keep-alive pings, and the detection of silence.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use base::Mono;
use hyper::client::conn::http2::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use runtime::{ByteStream, Host, Lock};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::payload::OutgoingBody;
use crate::transport::connection::MAX_BUFFER;

/// Stream flow-control window in bytes: how far an upstream can send ahead of a slow client.
const STREAM_WINDOW: u32 = 256 * 1024;

/// The same on a connection with large windows, over which a distant server sends a large response without waiting.
const LARGE_STREAM_WINDOW: u32 = 2 * 1024 * 1024;

/// Maximum calls on such a connection, so that slow clients hold at most 128 MiB there.
const MAX_LARGE_WINDOW_CALLS: usize = 64;

/// Connection flow-control window in bytes. Streams have their own limit, and slow clients must not stall the others.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// A ping is sent after this long without a frame from the server.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// gRPC servers by default close a connection that pings more often than every five minutes, or while it is idle.
const GRPC_PING_INTERVAL: Duration = Duration::from_secs(330);

/// The connection is closed if a ping is not answered within this time.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// A call that is given up after the whole connection was silent for this long retires the connection.
const SUSPECT_SILENCE: Duration = Duration::from_millis(250);

type Driver = Connection<TokioIo<ObservedStream>, OutgoingBody, HostRuntime>;

/// The settings of a new connection that depend on the server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Http2Options {
    pub(crate) is_grpc: bool,
    pub(crate) has_large_windows: bool,
    /// The stream limit of the server's earlier connections. Without it, one stream is assumed until the server tells.
    pub(crate) expected_streams: Option<usize>,
}

/// A handle to an HTTP/2 connection. The connection closes when its last handle is dropped.
#[derive(Clone)]
pub(crate) struct Http2Connection {
    sender: SendRequest<OutgoingBody>,
    /// Polled by its own task, and shared because only it knows the server's stream limit. `None` once it has ended.
    driver: Arc<Lock<Option<Driver>>>,
    activity: Arc<Activity>,
}

/// The use of a connection, shared by its socket, its calls and the pool.
struct Activity {
    host: Host,
    has_large_windows: bool,
    state: Lock<ActivityState>,
}

struct ActivityState {
    calls: usize,
    last_read: Mono,
    /// When the latest call ended.
    last_used: Mono,
    /// Whether the connection takes no further calls.
    is_retired: bool,
}

/// One call's use of a connection. It counts against the server's stream limit until it is dropped.
pub(crate) struct Http2Stream {
    pub(crate) connection: Http2Connection,
    started: Mono,
    is_complete: bool,
}

impl Http2Connection {
    /// Performs the HTTP/2 handshake on `stream`.
    pub(crate) async fn open(host: &Host, stream: ByteStream, options: Http2Options) -> hyper::Result<Self> {
        let now = host.now();
        let state = Lock::new(ActivityState { calls: 0, last_read: now, last_used: now, is_retired: false });
        let activity =
            Arc::new(Activity { host: host.clone(), has_large_windows: options.has_large_windows, state });
        let runtime = HostRuntime::new(host);
        let (sender, driver) = Builder::new(runtime.clone())
            .timer(runtime)
            .initial_stream_window_size(if options.has_large_windows {
                LARGE_STREAM_WINDOW
            } else {
                STREAM_WINDOW
            })
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_max_send_streams(options.expected_streams.unwrap_or(1))
            .max_header_list_size(u32::try_from(MAX_BUFFER).unwrap_or(u32::MAX))
            .keep_alive_interval(if options.is_grpc { GRPC_PING_INTERVAL } else { PING_INTERVAL })
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(!options.is_grpc)
            .handshake(TokioIo::new(ObservedStream { stream, activity: Arc::clone(&activity) }))
            .await?;
        let driver = Arc::new(Lock::new(Some(driver)));
        let driven = Arc::clone(&driver);
        let drive = poll_fn(move |cx| {
            let mut driver = driven.lock();
            if driver.as_mut().is_some_and(|running| Pin::new(running).poll(cx).is_pending()) {
                return Poll::Pending;
            }
            *driver = None;
            Poll::Ready(())
        });
        drop(host.spawn("egress-h2", drive));
        Ok(Self { sender, driver, activity })
    }

    pub(crate) const fn sender(&mut self) -> &mut SendRequest<OutgoingBody> {
        &mut self.sender
    }

    /// The number of concurrent streams that the server allows; 0 once the connection has closed.
    pub(crate) fn max_streams(&self) -> usize {
        self.driver.lock().as_ref().map_or(0, Driver::current_max_send_streams)
    }

    pub(crate) fn has_large_windows(&self) -> bool {
        self.activity.has_large_windows
    }

    /// Whether the connection takes another call, if the server allows `max_streams`.
    pub(crate) fn has_room(&self, max_streams: usize) -> bool {
        let calls = self.calls();
        calls < max_streams && (calls < MAX_LARGE_WINDOW_CALLS || !self.has_large_windows())
    }

    /// The number of calls in progress.
    pub(crate) fn calls(&self) -> usize {
        self.activity.state.lock().calls
    }

    /// Whether the connection is open, not retired, and not unused for `idle_timeout`.
    pub(crate) fn is_usable(&self, now: Mono, idle_timeout: Duration) -> bool {
        let state = self.activity.state.lock();
        let is_in_use = state.calls > 0 || now.since(state.last_used) < idle_timeout;
        is_in_use && !state.is_retired && self.sender.is_ready()
    }

    /// Keeps further calls off the connection. Those in progress continue.
    pub(crate) fn retire(&self) {
        self.activity.state.lock().is_retired = true;
    }

    /// Starts a call.
    pub(crate) fn stream(&self) -> Http2Stream {
        self.activity.state.lock().calls += 1;
        Http2Stream { connection: self.clone(), started: self.activity.host.now(), is_complete: false }
    }
}

impl Http2Stream {
    /// Records that the response was read to its end.
    pub(crate) const fn mark_complete(&mut self) {
        self.is_complete = true;
    }
}

/// A timeout or a cancellation drops the stream. If the connection was silent until then, it may be dead, and the next
/// call should not have to wait for a ping to prove that.
impl Drop for Http2Stream {
    fn drop(&mut self) {
        let Activity { host, state, .. } = &*self.connection.activity;
        let now = host.now();
        let mut state = state.lock();
        state.calls = state.calls.saturating_sub(1);
        state.last_used = now;
        state.is_retired |=
            !self.is_complete && now.since(state.last_read.max(self.started)) >= SUSPECT_SILENCE;
    }
}

/// A byte stream that records when it last received data.
struct ObservedStream {
    stream: ByteStream,
    activity: Arc<Activity>,
}

impl AsyncRead for ObservedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() {
            self.activity.state.lock().last_read = self.activity.host.now();
        }
        read
    }
}

impl AsyncWrite for ObservedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Runs hyper's tasks and timers on the host.
#[derive(Clone)]
struct HostRuntime {
    host: Host,
    /// An arbitrary instant that stands for zero on the host's clock. hyper only uses differences.
    epoch: Instant,
}

impl HostRuntime {
    fn new(host: &Host) -> Self {
        Self { host: host.clone(), epoch: host.sleep(Duration::ZERO).deadline().into_std() }
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> hyper::rt::Executor<F> for HostRuntime {
    fn execute(&self, work: F) {
        drop(self.host.spawn("egress-h2", work));
    }
}

impl hyper::rt::Timer for HostRuntime {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(HostSleep(Box::pin(self.host.sleep(duration))))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }

    fn now(&self) -> Instant {
        self.epoch + self.host.now().since(Mono::ZERO)
    }
}

struct HostSleep(Pin<Box<tokio::time::Sleep>>);

impl Future for HostSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}

impl hyper::rt::Sleep for HostSleep {}
