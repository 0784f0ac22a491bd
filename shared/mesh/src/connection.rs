//! An authenticated QUIC connection to a peer, and its streams.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Mono, Name};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quinn::Runtime as _;
use runtime::{Host, QuicRuntime};
use rustls::pki_types::CertificateDer;
use tokio::sync::Mutex;
use wire::control::{Detour, StreamPurpose};
use wire::frame::FrameKind;

use crate::flow::{FlowControl, WindowBudget};
use crate::liveness::{AckSample, Liveness};
use crate::stall::StallDetector;
use crate::transport::{CLOSED, STREAM_LIMIT_RAISE_AT};
use crate::{ConnectionPurpose, FrameReceiver, FrameSender, MeshError, NodeIdentity};

/// A stream is dropped if its first frame does not arrive within this time.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// Streams whose first frame is awaited concurrently, so that packet loss on one does not block the others.
const MAX_PENDING_OPENINGS: usize = 64;
/// Time after a pause of this process in which its peers' cancellations arrive, including lost ones.
const CANCELLATION_DELAY: Duration = Duration::from_millis(400);
/// On a link with a shorter round trip, a retransmission is quick enough.
const MIN_DUPLICATION_RTT: Duration = Duration::from_millis(50);

type OpeningFuture =
    Pin<Box<dyn Future<Output = Option<(StreamPurpose, FrameSender, FrameReceiver)>> + Send>>;

/// A connection to a verified peer. Cheap to clone. It closes when all clones and streams are dropped, or on
/// [`MeshConnection::close`].
#[derive(Clone, Debug)]
pub struct MeshConnection {
    shared: Arc<ConnectionInner>,
    /// The node that the peer forwards this handle's streams to.
    onward: Option<Name>,
}

/// A handle that does not keep the connection open.
#[derive(Clone, Debug)]
pub(crate) struct WeakConnection(Weak<ConnectionInner>);

impl WeakConnection {
    pub(crate) fn upgrade(&self) -> Option<MeshConnection> {
        self.0.upgrade().map(|shared| MeshConnection { shared, onward: None })
    }
}

/// The state that all connections of an endpoint share.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionContext {
    stall_detector: StallDetector,
    call_windows: Arc<WindowBudget>,
    /// Raft has a budget of its own, so that stalled calls cannot slow replication.
    consensus_windows: Arc<WindowBudget>,
}

impl ConnectionContext {
    pub(crate) fn new(stall_detector: StallDetector) -> Self {
        Self { stall_detector, call_windows: Arc::default(), consensus_windows: Arc::default() }
    }
}

/// The QUIC connection and peer identity that all clones of a `MeshConnection` share.
#[derive(Debug)]
struct ConnectionInner {
    host: Host,
    quinn: quinn::Connection,
    peer: NodeIdentity,
    purpose: ConnectionPurpose,
    established: Mono,
    stall_detector: StallDetector,
    openings: Mutex<FuturesUnordered<OpeningFuture>>,
    /// Number of streams that the peer has opened.
    accepted: AtomicU32,
    liveness: Arc<Liveness>,
    flow: Arc<FlowControl>,
}

impl MeshConnection {
    pub(crate) fn new(
        host: Host,
        quinn: quinn::Connection,
        peer: NodeIdentity,
        purpose: ConnectionPurpose,
        context: &ConnectionContext,
    ) -> Self {
        let budget = match purpose {
            ConnectionPurpose::Calls => &context.call_windows,
            ConnectionPurpose::Consensus => &context.consensus_windows,
        };
        let flow = FlowControl::start(&host, &quinn, Arc::clone(budget));
        let openings = Mutex::new(FuturesUnordered::new());
        let accepted = AtomicU32::new(0);
        let established = host.now();
        Self {
            shared: Arc::new(ConnectionInner {
                host,
                quinn,
                peer,
                purpose,
                established,
                stall_detector: context.stall_detector.clone(),
                openings,
                accepted,
                liveness: Arc::default(),
                flow,
            }),
            onward: None,
        }
    }

    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.shared))
    }

    /// The peer's verified identity.
    pub fn peer(&self) -> &NodeIdentity {
        &self.shared.peer
    }

    /// The certificate that the peer presented in the handshake. The peer may have renewed it since.
    pub fn peer_certificate(&self) -> Option<CertificateDer<'static>> {
        peer_certificate(&self.shared.quinn)
    }

    /// The kind of traffic that the connection carries.
    pub fn purpose(&self) -> ConnectionPurpose {
        self.shared.purpose
    }

    /// The peer's address.
    pub fn remote(&self) -> SocketAddr {
        self.shared.quinn.remote_address()
    }

    /// The smoothed round-trip time.
    pub fn rtt(&self) -> Duration {
        self.shared.quinn.rtt()
    }

    /// The lowest round-trip time so far, which neither queues nor busy processors raise.
    pub fn min_rtt(&self) -> Duration {
        self.shared.quinn.min_rtt()
    }

    /// Whether the link is long, and has recently lost a packet at random.
    pub(crate) fn needs_duplication(&self) -> bool {
        self.min_rtt() >= MIN_DUPLICATION_RTT && crate::congestion::has_random_loss(&self.shared.quinn)
    }

    /// Number of UDP datagrams received, including acknowledgements. It stops increasing when the peer is silent.
    pub(crate) fn received(&self) -> u64 {
        self.shared.quinn.stats().udp_rx.datagrams
    }

    /// How long the peer has left this node's packets unacknowledged; see [`GONE_AFTER`](crate::GONE_AFTER).
    pub fn silence(&self) -> Duration {
        let stats = self.shared.quinn.stats();
        let frames = stats.frame_tx;
        let sent = frames.stream + frames.datagram + frames.ping + frames.immediate_ack;
        self.shared.liveness.observe(AckSample {
            at: self.shared.host.now(),
            // A probe for the MTU has two of those frames, and is lost on a healthy path that is too narrow.
            sent: sent.saturating_sub(2 * stats.path.sent_plpmtud_probes),
            acknowledged: crate::congestion::largest_acked(&self.shared.quinn).map(|(packet, _at)| packet),
        })
    }

    /// The exact time since the last acknowledgement. [`Self::silence`] counts from the sample that followed it.
    pub fn since_acknowledged(&self) -> Option<Duration> {
        let (_packet, at) = crate::congestion::largest_acked(&self.shared.quinn)?;
        Some(QuicRuntime(self.shared.host.clone()).now().saturating_duration_since(at))
    }

    /// Sends a message that fits in one packet as an unreliable datagram (RFC 9221). It is silently dropped on a closed
    /// connection.
    pub fn send_datagram(&self, message: &impl serde::Serialize) {
        if let Ok(bytes) = wire::codec::encode_at(message, self.shared.host.formats().in_force()) {
            drop(self.shared.quinn.send_datagram(bytes.into()));
        }
    }

    /// Receives the next datagram that decodes as `T`. Returns `None` once the connection is closed. Cancel safe.
    pub async fn datagram<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        loop {
            if let Ok(message) = wire::codec::decode(&self.shared.quinn.read_datagram().await.ok()?) {
                return Some(message);
            }
        }
    }

    /// Whether the connection is open.
    pub fn is_open(&self) -> bool {
        self.shared.quinn.close_reason().is_none()
    }

    /// Whether the connection is open and its peer is not gone.
    pub(crate) fn is_usable(&self) -> bool {
        !self.shared.liveness.is_stale() && self.is_open()
    }

    pub(crate) fn liveness(&self) -> &Liveness {
        &self.shared.liveness
    }

    /// Updates flow control and the failure detector.
    pub(crate) fn tick(&self) {
        self.shared.flow.tick();
        self.silence();
        if let Some(reason) = self.shared.liveness.tick() {
            self.close(reason);
        }
    }

    /// Waits briefly if this process has just resumed. A call that lay in the socket during the pause may have gone to
    /// another node since, and its cancellation is behind it.
    pub async fn wait_for_cancellations(&self) {
        let until = self.shared.stall_detector.paused_until().map(|resumed| resumed + CANCELLATION_DELAY);
        if let Some(until) = until.filter(|until| *until > self.shared.host.now()) {
            Box::pin(self.shared.host.sleep_until(until)).await;
        }
    }

    /// Checks that the peer may still be waiting for responses. If this node stalled for longer than the idle timeout,
    /// the peer has abandoned the connection, so it is closed here too.
    ///
    /// # Errors
    /// [`MeshError::Closed`] if the connection is closed.
    pub fn check_alive(&self) -> Result<(), MeshError> {
        const STALLED: &str = "this node stalled for longer than the connection's idle timeout";
        if self.shared.stall_detector.resumed_at().is_some_and(|woke| woke > self.shared.established) {
            self.close(STALLED);
            return Err(MeshError::Closed(STALLED.to_owned()));
        }
        match self.shared.quinn.close_reason() {
            Some(reason) => Err(MeshError::closed(&reason)),
            None => Ok(()),
        }
    }

    /// Waits until the connection closes, and returns the reason.
    pub async fn closed(&self) -> MeshError {
        MeshError::closed(&self.shared.quinn.closed().await)
    }

    /// Closes the connection and all its streams immediately, and sends `reason` to the peer.
    pub fn close(&self, reason: &str) {
        self.shared.quinn.close(CLOSED, reason.as_bytes());
    }

    /// A handle of the same connection whose new streams the peer forwards to `node`.
    pub fn toward(self, node: Name) -> Self {
        Self { onward: Some(node), ..self }
    }

    /// The node of [`MeshConnection::toward`].
    pub const fn onward(&self) -> Option<&Name> {
        self.onward.as_ref()
    }

    /// Opens a stream and waits for the other end's reply.
    ///
    /// # Errors
    /// [`MeshError`] if the stream ends without the reply.
    pub async fn ping(&self) -> Result<(), MeshError> {
        let (_open, mut receiver) = self.open(StreamPurpose::Ping(())).await?;
        match receiver.recv().await?.map(|frame| frame.kind) {
            Some(FrameKind::MESSAGE_END) => Ok(()),
            found => Err(MeshError::Unexpected { expected: FrameKind::MESSAGE_END, found }),
        }
    }

    /// Replies to a [`MeshConnection::ping`].
    ///
    /// # Errors
    /// [`MeshError`] if the stream or connection is closed.
    pub async fn pong(mut sender: FrameSender) -> Result<(), MeshError> {
        sender.end(FrameKind::MESSAGE_END).await?;
        sender.finish()
    }

    /// Opens a stream. Waits while the peer's stream limit is reached.
    ///
    /// # Errors
    /// [`MeshError`] if the connection is closed.
    pub async fn open(&self, opening: StreamPurpose) -> Result<(FrameSender, FrameReceiver), MeshError> {
        let call = (opening == StreamPurpose::Call).then(|| self.shared.liveness.begin_call());
        let (send, receive) = self.shared.quinn.open_bi().await.map_err(|lost| MeshError::closed(&lost))?;
        let mut sender = self.sender(send);
        match &self.onward {
            None => sender.send(FrameKind::OPENING, &opening).await?,
            Some(to) => {
                sender.send(FrameKind::OPENING, &StreamPurpose::Detour(())).await?;
                sender.send(FrameKind::RPC_REQUEST, &Detour { to: to.clone(), opening }).await?;
            }
        }
        let mut receiver = self.receiver(receive);
        receiver.call = call;
        Ok((sender, receiver))
    }

    fn sender(&self, stream: quinn::SendStream) -> FrameSender {
        FrameSender::new(stream, self.shared.host.formats().clone(), self.shared.flow.clone())
    }

    fn receiver(&self, stream: quinn::RecvStream) -> FrameReceiver {
        let shared = &self.shared;
        FrameReceiver::new(
            stream,
            shared.quinn.clone(),
            shared.host.formats(),
            Arc::clone(&shared.liveness),
            shared.flow.clone(),
        )
    }

    /// Accepts the next stream that the peer opened. Cancel safe; concurrent callers are serialized.
    ///
    /// # Errors
    /// [`MeshError`] if the connection is closed.
    pub async fn accept_stream(&self) -> Result<(StreamPurpose, FrameSender, FrameReceiver), MeshError> {
        let mut openings = self.shared.openings.lock().await;
        loop {
            let has_capacity = openings.len() < MAX_PENDING_OPENINGS;
            tokio::select! {
                biased;
                Some(opened) = openings.next() => {
                    if let Some(opened) = opened {
                        return Ok(opened);
                    }
                }
                accepted = self.shared.quinn.accept_bi(), if has_capacity => {
                    let (send, receive) = accepted.map_err(|lost| MeshError::closed(&lost))?;
                    self.count_accepted();
                    openings.push(self.read_opening(send, receive));
                }
            }
        }
    }

    fn count_accepted(&self) {
        if self.shared.accepted.fetch_add(1, Ordering::Relaxed) + 1 == STREAM_LIMIT_RAISE_AT {
            self.shared.quinn.set_max_concurrent_bi_streams(self.shared.purpose.max_streams().into());
        }
    }

    fn read_opening(&self, send: quinn::SendStream, receive: quinn::RecvStream) -> OpeningFuture {
        let host = self.shared.host.clone();
        let sender = self.sender(send);
        let mut receiver = self.receiver(receive);
        let liveness = Arc::clone(&self.shared.liveness);
        Box::pin(async move {
            let read =
                host.timeout(OPENING_TIMEOUT, receiver.expect::<StreamPurpose>(FrameKind::OPENING)).await;
            match read {
                Ok(Ok(opening)) => {
                    let is_call = matches!(opening, StreamPurpose::Call | StreamPurpose::Detour(()));
                    receiver.call = is_call.then(|| liveness.begin_call());
                    Some((opening, sender, receiver))
                }
                Ok(Err(error)) => {
                    tracing::debug!(%error, "dropping a stream without a valid opening frame");
                    None
                }
                Err(runtime::Elapsed) => None,
            }
        })
    }
}

pub(crate) fn peer_certificate(quinn: &quinn::Connection) -> Option<CertificateDer<'static>> {
    quinn.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?.into_iter().next()
}
