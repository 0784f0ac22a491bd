//! Accepts mesh connections and dispatches each stream to its handler.

use std::sync::Arc;

use base::{Name, Role};
use central_consensus::Consensus;
use central_monitor::status::StatusCollector;
use central_services::acme::AcmeDelivery;
use central_services::identities::NodeIssuer;
use central_services::regions::RegionScheduler;
use central_services::relay::ProviderRelay;
use central_services::sessions::{EdgeSessions, serve_claims, serve_erasure, serve_spend};
use central_services::usage::UsageService;
use mesh::{
    ConnectionPurpose, FrameReceiver, FrameSender, MeshConnection, MeshEndpoint, MeshError, PeerLinks,
};
use runtime::{Host, StopToken};
use tokio::sync::watch;
use wire::control::StreamPurpose;
use wire::regions::LoadDatagram;

/// Counts the relayed calls in progress.
#[derive(Clone, Debug)]
pub(super) struct RelayedCalls(Arc<watch::Sender<usize>>);

impl Default for RelayedCalls {
    fn default() -> Self {
        Self(Arc::new(watch::channel(0).0))
    }
}

/// Counts one call as in progress until it is dropped.
struct RelayedCallGuard(RelayedCalls);

impl RelayedCalls {
    fn begin(&self) -> RelayedCallGuard {
        // Only the end of the last call is awaited, so no other change is announced.
        self.0.send_if_modified(|calls| {
            *calls += 1;
            false
        });
        RelayedCallGuard(self.clone())
    }

    pub(super) fn count(&self) -> usize {
        *self.0.borrow()
    }

    /// Waits until no call is in progress.
    pub(super) async fn wait_idle(&self) {
        // The sender lives as long as `self`.
        drop(self.0.subscribe().wait_for(|calls| *calls == 0).await);
    }
}

impl Drop for RelayedCallGuard {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|calls| {
            *calls = calls.saturating_sub(1);
            *calls == 0
        });
    }
}

/// Reads the empty load reports with which an edge checks this node. Unread, each would keep the receive buffer that it
/// arrived in, of up to 64 KiB.
async fn discard_load_reports(connection: MeshConnection) {
    while connection.datagram::<LoadDatagram>().await.is_some() {}
}

/// Accepts mesh connections.
#[derive(Clone, Debug)]
pub(super) struct MeshAcceptor {
    pub(super) host: Host,
    pub(super) endpoint: MeshEndpoint,
    pub(super) links: PeerLinks,
    pub(super) consensus: Consensus,
    pub(super) sessions: EdgeSessions,
    pub(super) relay: ProviderRelay,
    pub(super) acme: AcmeDelivery,
    pub(super) overview: StatusCollector,
    pub(super) usage: UsageService,
    pub(super) regions: Arc<RegionScheduler>,
    pub(super) issuer: NodeIssuer,
    pub(super) calls: RelayedCalls,
    /// Once set, no new call is relayed.
    pub(super) draining: StopToken,
}

impl MeshAcceptor {
    /// Accepts connections until the endpoint closes.
    pub(super) async fn run(self) {
        while let Some(connection) = self.endpoint.accept().await {
            let acceptor = Arc::new(self.clone());
            drop(self.host.spawn("mesh-connection", async move { acceptor.connection(connection).await }));
        }
    }

    async fn connection(self: Arc<Self>, connection: MeshConnection) {
        match connection.purpose() {
            ConnectionPurpose::Consensus if connection.peer().role == Role::Central => {
                self.consensus.serve(connection).await;
            }
            ConnectionPurpose::Consensus => connection.close("only central nodes take part in consensus"),
            ConnectionPurpose::Calls => {
                let _discarding =
                    self.host.spawn("load-reports", discard_load_reports(connection.clone())).abort_on_drop();
                while let Ok((opening, sender, receiver)) = connection.accept_stream().await {
                    let acceptor = Arc::clone(&self);
                    let connection = connection.clone();
                    drop(self.host.spawn("mesh-stream", async move {
                        acceptor.stream(&connection, opening, sender, receiver).await;
                    }));
                }
            }
        }
    }

    async fn stream(
        &self,
        connection: &MeshConnection,
        opening: StreamPurpose,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) {
        let peer = connection.peer();
        if !may_open(peer.role, opening) {
            return tracing::warn!(%peer, ?opening, "a node opened a stream that it may not open here");
        }
        // The state of the other kinds is large, and the task of every call would carry it.
        let served = if matches!(opening, StreamPurpose::Call) {
            self.call(connection, sender, receiver).await
        } else {
            Box::pin(self.serve_stream(connection, opening, sender, receiver)).await
        };
        if let Err(error) = served {
            tracing::debug!(%peer, ?opening, %error, "a mesh stream failed");
        }
    }

    async fn serve_stream(
        &self,
        connection: &MeshConnection,
        opening: StreamPurpose,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let peer = connection.peer();
        match opening {
            StreamPurpose::Control => {
                self.sessions.serve(connection, sender, receiver).await;
                Ok(())
            }
            StreamPurpose::Claims => {
                serve_claims(&self.consensus, &self.sessions, &peer.node, sender, receiver).await
            }
            StreamPurpose::Receipts(()) => self.sessions.receive_batch(&peer.node, receiver).await,
            StreamPurpose::Regions => self.regions.serve(peer, sender, receiver).await,
            StreamPurpose::Credentials(()) => {
                self.relay.deliver(&self.host, || self.sessions.has_quorum(), peer, sender).await
            }
            StreamPurpose::Acme(()) => {
                self.acme.serve(|| self.sessions.has_quorum(), peer, (sender, receiver)).await
            }
            StreamPurpose::Limits(()) => {
                self.relay.egress().shared_limits().clone().serve(peer.clone(), (sender, receiver)).await;
                Ok(())
            }
            StreamPurpose::KeyPauses(()) => self.relay.exchange_pauses(peer, (sender, receiver)).await,
            StreamPurpose::Detour(()) => self.detour(connection, sender, receiver).await,
            StreamPurpose::Identity(()) => self.issuer.serve(connection, sender, receiver).await,
            StreamPurpose::Registration(()) => self.regions.serve_registration(peer, sender, receiver).await,
            StreamPurpose::Spend(()) | StreamPurpose::Erasure(()) => {
                self.read_state(opening, sender, receiver).await
            }
            StreamPurpose::Capture(()) => {
                self.relay.egress().serve_capture_command(connection, (sender, receiver)).await
            }
            StreamPurpose::Clock(()) => self.consensus.serve_clock(&peer.node, sender, receiver).await,
            StreamPurpose::Ping(()) => MeshConnection::pong(sender).await,
            StreamPurpose::Rpc => self.consensus.serve_rpc(connection, sender, receiver).await,
            StreamPurpose::Status => self.overview.serve(connection, sender).await,
            StreamPurpose::Usage => {
                self.usage.serve_backfill(&self.consensus, connection, sender, receiver).await
            }
            StreamPurpose::Call
            | StreamPurpose::Refusal
            | StreamPurpose::Replay
            | StreamPurpose::Requests(())
            | StreamPurpose::EdgeQuery(())
            | StreamPurpose::RouteQuery(())
            | StreamPurpose::Stored
            | StreamPurpose::Handover(())
            | StreamPurpose::Responses(())
            | StreamPurpose::Feedback(())
            | StreamPurpose::Verification(())
            | StreamPurpose::Playground(())
            | StreamPurpose::Sibling(())
            | StreamPurpose::Health => Ok(()),
        }
    }

    /// Answers an edge's question about the replicated state.
    async fn read_state(
        &self,
        opening: StreamPurpose,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        if matches!(opening, StreamPurpose::Erasure(())) {
            serve_erasure(&self.host, &self.consensus, sender, receiver).await
        } else {
            serve_spend(&self.consensus, &self.sessions, sender, receiver).await
        }
    }

    /// Forwards an edge's stream to another edge, or refuses it when the node drains.
    async fn detour(
        &self,
        origin: &MeshConnection,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let _call = self.calls.begin();
        let lookup = |name: &Name| {
            let nodes = self.consensus.read(central_core::ReplicatedState::nodes);
            nodes.into_iter().find(|node| node.role == Role::Edge && node.name == *name)
        };
        match self.draining.is_requested() {
            true => egress::reject_draining(sender).await,
            false => egress::forward_detour(&self.links, lookup, origin, (sender, receiver)).await,
        }
    }

    /// Relays a call, or refuses it while the node drains. The call is counted before the drain flag is checked, so a
    /// drain waits for every call that missed the flag.
    async fn call(
        &self,
        connection: &MeshConnection,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let _call = self.calls.begin();
        match self.draining.is_requested() {
            true => egress::reject_draining(sender).await,
            false => egress::serve_forwarded(self.relay.egress(), connection, sender, receiver).await,
        }
    }
}

/// Whether a node of `role` may open this stream at a central node. Streams between members check their sender themselves.
fn may_open(role: Role, opening: StreamPurpose) -> bool {
    match opening {
        StreamPurpose::Control
        | StreamPurpose::Call
        | StreamPurpose::Claims
        | StreamPurpose::Receipts(())
        | StreamPurpose::Regions
        | StreamPurpose::Credentials(())
        | StreamPurpose::Acme(())
        | StreamPurpose::Identity(())
        | StreamPurpose::Registration(())
        | StreamPurpose::Spend(())
        | StreamPurpose::Erasure(())
        | StreamPurpose::Clock(())
        | StreamPurpose::Detour(()) => role == Role::Edge,
        StreamPurpose::KeyPauses(())
        | StreamPurpose::Limits(())
        | StreamPurpose::Capture(())
        | StreamPurpose::Ping(())
        | StreamPurpose::Rpc
        | StreamPurpose::Status
        | StreamPurpose::Usage => true,
        StreamPurpose::Refusal
        | StreamPurpose::Replay
        | StreamPurpose::Requests(())
        | StreamPurpose::EdgeQuery(())
        | StreamPurpose::RouteQuery(())
        | StreamPurpose::Stored
        | StreamPurpose::Handover(())
        | StreamPurpose::Responses(())
        | StreamPurpose::Feedback(())
        | StreamPurpose::Verification(())
        | StreamPurpose::Playground(())
        | StreamPurpose::Sibling(())
        | StreamPurpose::Health => false,
    }
}
