//! The streams over which a node shares limits: one to each other node, opened by the one that sorts first.
//!
//! The streams are silent while no node uses a shared limit. Otherwise pings give the mesh's failure detector
//! packets to judge by, and it ends the stream to a peer that is gone.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Mono, Role, Stamp};
use futures_util::future::BoxFuture;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, NodeIdentity, PeerLinks};
use runtime::{AbortOnDrop, Host, Lock};
use telemetry::metrics::SharedLimitMetrics;
use tokio::sync::{Notify, mpsc, oneshot};
use upstream::sharing::{LimitSharing, TICK};
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;
use wire::limits::{LimitMessage, Member};

use super::{SharedLimits, SharingNode, SharingState};

/// A peer is pinged after this many silent ticks.
const PING_TICKS: u32 = 3;
/// How long a node without shares watches its peers after it has heard of shares elsewhere.
const IN_USE_TTL: Duration = Duration::from_secs(5);
/// A starting node looks this often, for this long, for its first list of nodes.
const START_INTERVAL: Duration = Duration::from_millis(10);
const START_PERIOD: Duration = Duration::from_secs(5);
/// A peer with more unsent messages is disconnected.
const MAX_UNSENT: usize = 1 << 19;
const MAX_FRAME_MESSAGES: usize = 256;
/// Above that of calls, whose admission waits for these messages.
const STREAM_PRIORITY: i32 = 1;

/// The sending side of a stream.
#[derive(Debug)]
pub(super) struct PeerStream {
    outbox: mpsc::Sender<LimitMessage>,
    /// Dropped to end the stream, after which nothing more is sent.
    open: Option<oneshot::Sender<()>>,
    silent_ticks: u32,
}

/// Disconnects a peer on drop, unless a newer stream has replaced this one.
struct StreamGuard<'a> {
    node: &'a SharingNode,
    peer: Member,
    outbox: mpsc::Sender<LimitMessage>,
}

impl SharedLimits {
    /// Starts sharing, and returns the node's work, which never ends. `nodes` lists the mesh's nodes, and `wake` lets all
    /// queued calls try again.
    pub fn start(
        &self,
        host: &Host,
        links: PeerLinks,
        metrics: SharedLimitMetrics,
        nodes: Box<dyn Fn() -> Vec<NodeAddr> + Send + Sync>,
        wake: Box<dyn Fn() + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        let me = member(&links.endpoint().identity());
        let node = Arc::clone(self.0.get_or_init(|| Arc::new(SharingNode::new(host, me, metrics))));
        Box::pin(async move {
            futures_util::future::join3(
                node.follow_nodes(&links, &*nodes, &*wake),
                node.pass_offers(&*wake),
                node.save_regularly(),
            )
            .await;
        })
    }

    /// Serves the stream that `peer` has opened, until it ends.
    pub async fn serve(self, peer: NodeIdentity, stream: (FrameSender, FrameReceiver)) {
        if let Some(node) = self.0.get().filter(|node| node.me != member(&peer)) {
            node.exchange(&peer, stream).await;
        }
    }
}

impl SharingNode {
    fn new(host: &Host, me: Member, metrics: SharedLimitMetrics) -> Self {
        let state = Lock::new(SharingState {
            sharing: LimitSharing::new(me.clone()),
            streams: BTreeMap::new(),
            asking: BTreeMap::new(),
            offers: Vec::new(),
            in_use_until: Mono::ZERO,
        });
        Self {
            host: host.clone(),
            me,
            has_leased: false.into(),
            shares_by_default: AtomicBool::new(false),
            state,
            daily_file: tokio::sync::Mutex::default(),
            offered: Notify::new(),
            metrics,
        }
    }

    async fn follow_nodes(
        self: &Arc<Self>,
        links: &PeerLinks,
        nodes: &(dyn Fn() -> Vec<NodeAddr> + Send + Sync),
        wake: &(dyn Fn() + Send + Sync),
    ) {
        let directory = links.endpoint().directory();
        let started = self.host.now();
        while directory.stamp() == Stamp::default() && self.host.now() < started + START_PERIOD {
            self.host.sleep(START_INTERVAL).await;
        }
        // A stream's task holds a clone of its token.
        let mut opened: BTreeMap<Member, (Arc<()>, AbortOnDrop<()>)> = BTreeMap::new();
        loop {
            let listed: Vec<Member> = nodes().into_iter().map(listed_member).collect();
            opened.retain(|_peer, (token, _task)| Arc::strong_count(token) > 1);
            for peer in listed.iter().filter(|peer| **peer > self.me) {
                let Some(connection) = links.live(&peer.name) else { continue };
                opened.entry(peer.clone()).or_insert_with(|| {
                    let token = Arc::new(());
                    let stream = Arc::clone(self).open(connection, Arc::clone(&token));
                    (token, self.host.spawn("limit-stream", stream).abort_on_drop())
                });
            }
            self.update(|state, now| state.sharing.set_listed(listed.into_iter().collect(), now));
            self.metrics.set_unreachable(self.update(SharingState::tick));
            let is_shared = directory.current().shares_limits;
            if self.shares_by_default.swap(is_shared, Ordering::Relaxed) != is_shared {
                wake();
            }
            self.host.sleep(TICK).await;
        }
    }

    async fn pass_offers(&self, wake: &(dyn Fn() + Send + Sync)) {
        loop {
            self.offered.notified().await;
            let offers = mem::take(&mut self.state.lock().offers);
            wake();
            self.update(|state, now| offers.iter().for_each(|id| state.sharing.end_offer(id, now)));
            // A call may have queued since, and no further offer may follow.
            wake();
        }
    }

    async fn open(self: Arc<Self>, connection: MeshConnection, _token: Arc<()>) {
        if let Ok(stream) = connection.open(StreamPurpose::Limits(())).await {
            self.exchange(connection.peer(), stream).await;
        }
    }

    async fn exchange(&self, peer: &NodeIdentity, (sender, receiver): (FrameSender, FrameReceiver)) {
        let (outbox, unsent) = mpsc::channel(MAX_UNSENT);
        let (open, closed) = oneshot::channel();
        let guard = StreamGuard { node: self, peer: member(peer), outbox: outbox.clone() };
        self.update(|state, now| {
            state.sharing.disconnect(&guard.peer, now);
            state
                .streams
                .insert(guard.peer.clone(), PeerStream { outbox, open: Some(open), silent_ticks: 0 });
            state.sharing.greet(&guard.peer);
        });
        let ended = tokio::select! {
            biased;
            _closed = closed => Ok(()),
            ended = send_all(sender, unsent) => ended,
            ended = guard.receive_all(receiver) => ended,
        };
        tracing::debug!(%peer, error = ?ended.err(), "stopped sharing limits with a node");
    }
}

impl SharingState {
    pub(super) fn send(&mut self, to: &Member, message: LimitMessage) {
        if let Some(stream) = self.streams.get_mut(to) {
            stream.send(message);
        }
    }

    /// Returns the number of unreachable nodes.
    fn tick(&mut self, now: Mono) -> usize {
        self.sharing.tick(now);
        let has_shares = self.sharing.has_shares();
        for stream in self.streams.values_mut() {
            stream.silent_ticks =
                if has_shares || now < self.in_use_until { stream.silent_ticks + 1 } else { 0 };
            if stream.silent_ticks >= PING_TICKS {
                stream.send(LimitMessage::Ping { wants_reply: true, has_shares });
            }
        }
        self.sharing.unreachable()
    }

    fn receive(&mut self, from: &Member, message: LimitMessage, now: Mono) {
        if matches!(message, LimitMessage::Report(..) | LimitMessage::Ping { has_shares: true, .. }) {
            self.in_use_until = now + IN_USE_TTL;
        }
        if matches!(message, LimitMessage::Ping { wants_reply: true, .. }) {
            self.send(from, LimitMessage::Ping { wants_reply: false, has_shares: self.sharing.has_shares() });
        }
        self.sharing.receive(from, message, now);
    }
}

impl PeerStream {
    fn send(&mut self, message: LimitMessage) {
        if self.open.is_some() && self.outbox.try_send(message).is_err() {
            self.open = None;
        }
    }
}

impl StreamGuard<'_> {
    async fn receive_all(&self, mut receiver: FrameReceiver) -> Result<(), MeshError> {
        while let Some(frame) = receiver.recv().await? {
            for message in frame.decode::<Vec<LimitMessage>>()? {
                self.node.update(|state, now| {
                    if let Some(stream) = self.stream(state) {
                        stream.silent_ticks = 0;
                        state.receive(&self.peer, message, now);
                    }
                });
            }
        }
        Ok(())
    }

    fn stream<'s>(&self, state: &'s mut SharingState) -> Option<&'s mut PeerStream> {
        state.streams.get_mut(&self.peer).filter(|stream| stream.outbox.same_channel(&self.outbox))
    }
}

impl Drop for StreamGuard<'_> {
    fn drop(&mut self) {
        self.node.update(|state, now| {
            if self.stream(state).is_some() {
                state.streams.remove(&self.peer);
                state.sharing.disconnect(&self.peer, now);
            }
        });
    }
}

async fn send_all(
    mut sender: FrameSender,
    mut unsent: mpsc::Receiver<LimitMessage>,
) -> Result<(), MeshError> {
    sender.set_priority(STREAM_PRIORITY);
    let mut messages = Vec::new();
    while unsent.recv_many(&mut messages, MAX_FRAME_MESSAGES).await > 0 {
        sender.send(FrameKind::RPC_REQUEST, &messages).await?;
        messages.clear();
    }
    Ok(())
}

fn member(node: &NodeIdentity) -> Member {
    Member { is_central: node.role == Role::Central, name: node.node.clone(), region: node.region.clone() }
}

fn listed_member(node: NodeAddr) -> Member {
    Member { is_central: node.role == Role::Central, name: node.name, region: node.region }
}
