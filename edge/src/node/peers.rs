//! Serves streams from other nodes, mainly calls that a peer region's edge forwards to this region's replicas.
//!
//! The mesh admits only verified edges and central nodes. An edge serves only its own replicas, so a forwarded call is
//! never forwarded again. It also relays other edges' detours, whose next hop is a plain call. A draining edge finishes
//! its calls and declines new ones, so that the sender takes another path at once.

use std::sync::Arc;

use base::{Name, Role};
use edge_api::stored::{self, StoredObjects};
use edge_api::{feedback, playground, verification};
use edge_call::settle::wait_group::WaitGroup;
use edge_pipeline::explain;
use edge_pipeline::services::Edge;
use edge_stages::store;
use mesh::{
    ConnectionPurpose, FrameReceiver, FrameSender, MeshConnection, MeshEndpoint, MeshError, NodeIdentity,
};
use runtime::{BoxFuture, Host};
use tokio::sync::OwnedSemaphorePermit;
use wire::control::StreamPurpose;

use crate::node::{dns, queries};

/// The state needed to serve other nodes.
#[derive(Clone, Debug)]
pub(crate) struct PeerServer {
    pub(crate) edge: Arc<Edge>,
    pub(crate) objects: Arc<StoredObjects>,
    pub(crate) calls: WaitGroup,
}

impl PeerServer {
    pub(crate) fn new(edge: &Arc<Edge>, objects: &Arc<StoredObjects>, calls: &WaitGroup) -> Self {
        Self { edge: Arc::clone(edge), objects: Arc::clone(objects), calls: calls.clone() }
    }

    fn spawn_stored(&self, origin: MeshConnection, sender: FrameSender, receiver: FrameReceiver) {
        let objects = Arc::clone(&self.objects);
        let permit = self.calls.try_enter();
        drop(self.edge.host.spawn("kept", async move {
            if let Err(error) = stored::serve(&objects, origin.peer(), sender, receiver).await {
                tracing::debug!(%error, "failed to serve a stored object");
            }
            drop(permit);
        }));
    }

    async fn spawn_playground(&self, origin: &MeshConnection, streams: (FrameSender, FrameReceiver)) {
        let permit = self.calls.enter_unless_draining(&self.edge.node.draining).await;
        let serving = playground::serve(Arc::clone(&self.edge), origin.clone(), streams, permit);
        drop(self.edge.host.spawn("playground", serving));
    }
}

/// Serves a forwarded call from this region's replicas.
async fn serve_call(
    edge: &Edge,
    connection: &MeshConnection,
    (sender, receiver): (FrameSender, FrameReceiver),
) -> Result<(), MeshError> {
    edge.dispatcher.pool_sync().wait().await;
    egress::serve_forwarded(edge.dispatcher.egress(), connection, sender, receiver).await
}

/// Serves other nodes until the endpoint is closed.
pub(crate) async fn serve(host: Host, endpoint: MeshEndpoint, server: PeerServer) {
    while let Some(connection) = endpoint.accept().await {
        match connection.purpose() {
            ConnectionPurpose::Calls => {
                drop(host.spawn("peer", serve_connection(host.clone(), connection, server.clone())));
            }
            ConnectionPurpose::Consensus => connection.close("an edge takes no part in consensus"),
        }
    }
}

/// Forwards another edge's stream to a third node, or declines it if this node is draining and so has no `permit`.
async fn detour(
    edge: Arc<Edge>,
    origin: MeshConnection,
    streams: (FrameSender, FrameReceiver),
    permit: Option<OwnedSemaphorePermit>,
) {
    let lookup = |name: &Name| {
        edge.snapshots.nodes().iter().find(|node| node.name == *name && *name != edge.node.name).cloned()
    };
    let ended = match &permit {
        Some(_permit) => egress::forward_detour(edge.dispatcher.mesh(), lookup, &origin, streams).await,
        None => egress::reject_draining(streams.0).await,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a detour of another edge ended early");
    }
}

async fn peer_call(
    edge: Arc<Edge>,
    origin: MeshConnection,
    streams: (FrameSender, FrameReceiver),
    permit: Option<OwnedSemaphorePermit>,
) {
    let ended = match &permit {
        Some(_permit) => serve_call(&edge, &origin, streams).await,
        None => egress::reject_draining(streams.0).await,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a call of another node ended early");
    }
}

/// Shares limits with the peer. The future does not keep the edge alive.
fn share(
    edge: &Edge,
    origin: &MeshConnection,
    stream: (FrameSender, FrameReceiver),
) -> impl Future<Output = ()> + use<> {
    edge.admission.limit_queue.shared_limits().clone().serve(origin.peer().clone(), stream)
}

/// Runs the handler of an exchange in a task, if the peer has the `role` that may start it. Otherwise the handler is
/// dropped, which resets its stream.
fn spawn_handler(
    host: &Host,
    peer: &NodeIdentity,
    role: Role,
    name: &'static str,
    handler: BoxFuture<'static, Result<(), MeshError>>,
) {
    if peer.role != role {
        return tracing::warn!(%peer, exchange = name, "rejected a request from a node whose role is not {role}");
    }
    drop(host.spawn(name, async move {
        if let Err(error) = handler.await {
            tracing::debug!(exchange = name, %error, "failed to serve a request of another node");
        }
    }));
}

async fn serve_connection(host: Host, connection: MeshConnection, server: PeerServer) {
    let regions = Arc::clone(server.edge.dispatcher.regions());
    let link = connection.clone();
    let prefixes = server.edge.dispatcher.egress().prefixes().clone();
    let reports = async move { regions.receive_load_reports(&link, &prefixes).await };
    let _listening = host.spawn("beacons", reports).abort_on_drop();
    let peer = connection.peer();
    let for_central = |name, handler| spawn_handler(&host, peer, Role::Central, name, handler);
    let for_edge = |name, handler| spawn_handler(&host, peer, Role::Edge, name, handler);
    while let Ok((opening, sender, receiver)) = connection.accept_stream().await {
        let edge = Arc::clone(&server.edge);
        let origin = connection.clone();
        match opening {
            StreamPurpose::EdgeQuery(()) => {
                let serving = queries::serve(server.clone(), peer.region.clone(), sender, receiver);
                for_central("query", Box::pin(serving));
            }
            StreamPurpose::Call => {
                let permit = server.calls.enter_unless_draining(&server.edge.node.draining).await;
                drop(host.spawn("peer-call", peer_call(edge, origin, (sender, receiver), permit)));
            }
            StreamPurpose::Detour(()) if connection.peer().role == Role::Edge => {
                let permit = server.calls.enter_unless_draining(&server.edge.node.draining).await;
                drop(host.spawn("detour", detour(edge, origin, (sender, receiver), permit)));
            }
            StreamPurpose::Verification(()) => {
                for_central("verification", Box::pin(verification::serve(edge, sender, receiver)));
            }
            StreamPurpose::Requests(()) => {
                let serving = Arc::clone(&edge.reporter).serve_search(peer.region.clone(), sender, receiver);
                for_central("requests", Box::pin(serving));
            }
            StreamPurpose::Capture(()) => {
                let egress = edge.dispatcher.egress().clone();
                let serving = async move { egress.serve_capture_command(&origin, (sender, receiver)).await };
                for_central("capture", Box::pin(serving));
            }
            StreamPurpose::Playground(()) => server.spawn_playground(&connection, (sender, receiver)).await,
            StreamPurpose::Limits(()) => {
                drop(host.spawn("limits", share(&edge, &origin, (sender, receiver))));
            }
            StreamPurpose::Sibling(()) => super::siblings::spawn(edge, &origin, (sender, receiver)),
            StreamPurpose::Ping(()) => drop(host.spawn("ping", MeshConnection::pong(sender))),
            StreamPurpose::Refusal => {
                for_central("refusal", Box::pin(Arc::clone(&edge.reporter).serve_lookup(sender, receiver)));
            }
            StreamPurpose::RouteQuery(()) => {
                for_central("explain", Box::pin(explain::serve(edge, sender, receiver)));
            }
            StreamPurpose::Replay => {
                let serving = async move { edge.idempotency.serve_replay(&origin, sender, receiver).await };
                for_edge("replay", Box::pin(serving));
            }
            StreamPurpose::Stored => server.spawn_stored(origin, sender, receiver),
            StreamPurpose::Handover(()) => {
                stored::handover::accept(&server.objects, &origin, (sender, receiver));
            }
            StreamPurpose::Responses(()) => {
                let serving = async move {
                    store::remote::serve(&edge.responses, origin.peer(), sender, receiver).await
                };
                for_edge("responses", Box::pin(serving));
            }
            StreamPurpose::Feedback(()) => {
                for_edge("feedback", Box::pin(feedback::serve(edge, sender, receiver)));
            }
            StreamPurpose::Health => {
                let draining = edge.node.draining.clone();
                let reporting = dns::report_health(host.clone(), Arc::downgrade(&edge), sender, draining);
                drop(host.spawn("vitals", reporting));
            }
            // Dropping both directions resets the stream.
            StreamPurpose::Control
            | StreamPurpose::Rpc
            | StreamPurpose::Status
            | StreamPurpose::Usage
            | StreamPurpose::Claims
            | StreamPurpose::Receipts(())
            | StreamPurpose::Credentials(())
            | StreamPurpose::Acme(())
            | StreamPurpose::KeyPauses(())
            | StreamPurpose::Identity(())
            | StreamPurpose::Registration(())
            | StreamPurpose::Spend(())
            | StreamPurpose::Erasure(())
            | StreamPurpose::Clock(())
            | StreamPurpose::Detour(())
            | StreamPurpose::Regions => {
                tracing::warn!(peer = %connection.peer(), "rejected a kind of stream that edges do not serve");
            }
        }
    }
}
