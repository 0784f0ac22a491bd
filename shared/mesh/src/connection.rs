//! An authenticated connection to a peer, and the streams on it.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Mono, Name, Only};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use runtime::Host;
use tokio::sync::Mutex;
use wire::control::{Detour, StreamPurpose};
use wire::frame::FrameKind;

use crate::stall::StallDetector;
use crate::transport::{CLOSED, STREAM_LIMIT_RAISE_AT};
use crate::{ConnectionPurpose, FrameReceiver, FrameSender, MeshError, NodeIdentity};

/// A stream whose first frame is not here after this long is given up.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// Streams whose first frame may be awaited at once; a lost packet of one does not hold up the others.
const MAX_PENDING_OPENINGS: usize = 64;

type OpeningFuture =
    Pin<Box<dyn Future<Output = Option<(StreamPurpose, FrameSender, FrameReceiver)>> + Send>>;

/// A connection whose peer is verified. Cheap to clone; it ends when all clones and streams are gone, or by
/// [`Connection::close`].
#[derive(Clone, Debug)]
pub struct MeshConnection {
    shared: Arc<ConnectionInner>,
    /// The node that the peer forwards this handle's streams to.
    onward: Option<Name>,
}

/// A connection that this does not keep.
#[derive(Clone, Debug)]
pub(crate) struct WeakConnection(Weak<ConnectionInner>);

impl WeakConnection {
    pub(crate) fn upgrade(&self) -> Option<MeshConnection> {
        self.0.upgrade().map(|shared| MeshConnection { shared, onward: None })
    }
}

#[derive(Debug)]
struct ConnectionInner {
    host: Host,
    quinn: quinn::Connection,
    peer: NodeIdentity,
    purpose: ConnectionPurpose,
    /// When it was made.
    established: Mono,
    stall_detector: StallDetector,
    openings: Mutex<FuturesUnordered<OpeningFuture>>,
    /// Streams that the peer opened.
    accepted: AtomicU32,
}

impl MeshConnection {
    pub(crate) fn new(
        host: Host,
        quinn: quinn::Connection,
        peer: NodeIdentity,
        purpose: ConnectionPurpose,
        stall_detector: StallDetector,
    ) -> Self {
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
                stall_detector,
                openings,
                accepted,
            }),
            onward: None,
        }
    }

    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.shared))
    }

    /// Who the peer is.
    #[must_use]
    pub fn peer(&self) -> &NodeIdentity {
        &self.shared.peer
    }

    /// What the connection is for.
    #[must_use]
    pub fn purpose(&self) -> ConnectionPurpose {
        self.shared.purpose
    }

    /// The peer's address.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.shared.quinn.remote_address()
    }

    /// The smoothed round trip.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        self.shared.quinn.rtt()
    }

    /// UDP datagrams that have come from the peer, acknowledgements among them: it stands still when the peer is silent.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.shared.quinn.stats().udp_rx.datagrams
    }

    /// Sends a message that fits one packet, once (RFC 9221). It may be lost, as it is when the connection has ended.
    pub fn send_datagram(&self, message: &impl serde::Serialize) {
        if let Ok(bytes) = wire::codec::encode_at(message, self.shared.host.formats().in_force()) {
            drop(self.shared.quinn.send_datagram(bytes.into()));
        }
    }

    /// The peer's next datagram that is a `T`; `None` when the connection has ended. Cancel safe.
    pub async fn datagram<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        loop {
            if let Ok(message) = wire::codec::decode(&self.shared.quinn.read_datagram().await.ok()?) {
                return Some(message);
            }
        }
    }

    /// Whether the connection has not ended.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.shared.quinn.close_reason().is_none()
    }

    /// Whether the peer may still wait for what it asked. A connection that this node stood still on for longer than a
    /// silent link lives was given up by its peer, and ends here, too.
    ///
    /// # Errors
    /// [`MeshError::Closed`] when it has ended.
    pub fn check_alive(&self) -> Result<(), MeshError> {
        const STALLED: &str = "this node stood still for longer than a silent link lives";
        if self.shared.stall_detector.resumed_at().is_some_and(|woke| woke > self.shared.established) {
            self.close(STALLED);
            return Err(MeshError::Closed(STALLED.to_owned()));
        }
        match self.shared.quinn.close_reason() {
            Some(reason) => Err(MeshError::closed(&reason)),
            None => Ok(()),
        }
    }

    /// Waits until the connection ends, and says why.
    pub async fn closed(&self) -> MeshError {
        MeshError::closed(&self.shared.quinn.closed().await)
    }

    /// Ends the connection and all its streams at once; `reason` reaches the peer.
    pub fn close(&self, reason: &str) {
        self.shared.quinn.close(CLOSED, reason.as_bytes());
    }

    /// A handle of the same connection whose new streams the peer forwards to `node`. Needs format level 2.
    #[must_use]
    pub fn toward(self, node: Name) -> Self {
        Self { onward: Some(node), ..self }
    }

    /// Waits until the other end of a new stream answers. Needs format level 2.
    ///
    /// # Errors
    /// [`MeshError`] when the stream ends without that answer.
    pub async fn ping(&self) -> Result<(), MeshError> {
        let (_open, mut receiver) = self.open(StreamPurpose::Ping(Only(()))).await?;
        match receiver.recv().await?.map(|frame| frame.kind) {
            Some(FrameKind::MESSAGE_END) => Ok(()),
            found => Err(MeshError::Unexpected { expected: FrameKind::MESSAGE_END, found }),
        }
    }

    /// Answers a [`Connection::ping`].
    ///
    /// # Errors
    /// [`MeshError`] when the stream or connection ended.
    pub async fn pong(mut sender: FrameSender) -> Result<(), MeshError> {
        sender.end(FrameKind::MESSAGE_END).await?;
        sender.finish()
    }

    /// Opens a stream. Waits while the peer's limit of streams is reached.
    ///
    /// # Errors
    /// [`MeshError`] when the connection ended.
    pub async fn open(&self, opening: StreamPurpose) -> Result<(FrameSender, FrameReceiver), MeshError> {
        let (send, receive) = self.shared.quinn.open_bi().await.map_err(|lost| MeshError::closed(&lost))?;
        let mut sender = FrameSender::new(send, self.shared.host.formats().clone());
        match &self.onward {
            None => sender.send(FrameKind::OPENING, &opening).await?,
            Some(to) => {
                sender.send(FrameKind::OPENING, &StreamPurpose::Detour(Only(()))).await?;
                sender.send(FrameKind::RPC_REQUEST, &Detour { to: to.clone(), opening }).await?;
            }
        }
        Ok((sender, FrameReceiver::new(receive, self.shared.quinn.clone(), self.shared.host.formats())))
    }

    /// The next stream the peer opened. Cancel safe; calls at the same time take turns.
    ///
    /// # Errors
    /// [`MeshError`] when the connection ended.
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
        let sender = FrameSender::new(send, self.shared.host.formats().clone());
        let mut receiver = FrameReceiver::new(receive, self.shared.quinn.clone(), self.shared.host.formats());
        Box::pin(async move {
            match host.timeout(OPENING_TIMEOUT, receiver.expect(FrameKind::OPENING)).await {
                Ok(Ok(opening)) => Some((opening, sender, receiver)),
                Ok(Err(error)) => {
                    tracing::debug!(%error, "a stream without an opening");
                    None
                }
                Err(runtime::Elapsed) => None,
            }
        })
    }
}
