//! Calls from other nodes: a peer region's edge asks for this region's replicas.
//!
//! The mesh lets in verified edges and central nodes only; an edge serves its own replicas and nothing else, so that a
//! forwarded call is never forwarded again. It also passes on the detours of other edges, whose next hop is a plain call.
//! One that drains ends what it has and refuses what is new, with a word to the
//! sender, who takes another path at once.

use std::sync::Arc;

use base::{Name, Role};
use egress::Egress;
use mesh::{Connection, Endpoint, Purpose, Receiver, Sender};
use runtime::Host;
use tokio::sync::OwnedSemaphorePermit;
use wire::control::Opening;

use crate::api::stored::{self, Kept};
use crate::node::dns;
use crate::pipeline::services::{Calls, Edge};

/// What other nodes are answered from.
#[derive(Clone, Debug)]
pub(crate) struct Serving {
    pub(crate) egress: Egress,
    pub(crate) edge: Arc<Edge>,
    pub(crate) kept: Arc<Kept>,
    pub(crate) calls: Calls,
}

/// Serves other nodes until the endpoint is closed.
pub(crate) async fn serve(host: Host, endpoint: Endpoint, serving: Serving) {
    while let Some(connection) = endpoint.accept().await {
        match connection.purpose() {
            Purpose::Calls => {
                drop(host.spawn("peer", connected(host.clone(), connection, serving.clone())));
            }
            Purpose::Consensus => connection.close("an edge takes no part in consensus"),
        }
    }
}

/// Forwards another edge's stream to a third node, or declines it when this node drains and so has no `place` for it.
async fn detour(
    edge: Arc<Edge>,
    origin: Connection,
    streams: (Sender, Receiver),
    place: Option<OwnedSemaphorePermit>,
) {
    let lookup = |name: &Name| {
        edge.snapshots.nodes().iter().find(|node| node.name == *name && *name != edge.node).cloned()
    };
    let ended = match &place {
        Some(_place) => egress::forward_detour(edge.dispatcher.mesh(), lookup, &origin, streams).await,
        None => egress::decline(streams.0).await,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a detour of another edge ended early");
    }
}

async fn connected(host: Host, connection: Connection, serving: Serving) {
    let (regions, link) = (Arc::clone(serving.edge.dispatcher.regions()), connection.clone());
    let _listening = host.spawn("beacons", async move { regions.listen(&link).await }).bound();
    while let Ok((opening, sender, receiver)) = connection.accept_stream().await {
        match opening {
            Opening::Call => {
                let place = serving.calls.begin(&serving.edge.draining).await;
                let (egress, connection) = (serving.egress.clone(), connection.clone());
                drop(host.spawn("peer-call", async move {
                    let ended = match &place {
                        Some(_place) => egress::answer(&egress, &connection, sender, receiver).await,
                        None => egress::decline(sender).await,
                    };
                    if let Err(error) = ended {
                        tracing::debug!(%error, "a call of another node ended early");
                    }
                }));
            }
            Opening::Detour(_) if connection.peer().role == Role::Edge => {
                let place = serving.calls.begin(&serving.edge.draining).await;
                let edge = Arc::clone(&serving.edge);
                drop(host.spawn("detour", detour(edge, connection.clone(), (sender, receiver), place)));
            }
            Opening::Ping(_) => drop(host.spawn("ping", Connection::pong(sender))),
            Opening::Refusal => {
                let (refusals, connection) = (serving.edge.refusals.clone(), connection.clone());
                drop(host.spawn("refusal", async move {
                    if let Err(error) = refusals.answer(&connection, sender, receiver).await {
                        tracing::debug!(%error, "an answer about a refusal was not wanted any more");
                    }
                }));
            }
            Opening::Replay => {
                let (idempotency, connection) = (Arc::clone(&serving.edge.idempotency), connection.clone());
                drop(host.spawn("replay", async move {
                    if let Err(error) = idempotency.answer(&connection, sender, receiver).await {
                        tracing::debug!(%error, "a stored answer was not wanted any more");
                    }
                }));
            }
            Opening::Kept => {
                let (kept, peer, place) =
                    (Arc::clone(&serving.kept), connection.peer().clone(), serving.calls.enter());
                drop(host.spawn("kept", async move {
                    if let Err(error) = stored::serve(&kept, &peer, sender, receiver).await {
                        tracing::debug!(%error, "what is kept here was not wanted any more");
                    }
                    drop(place);
                }));
            }
            Opening::Vitals => {
                let telling = dns::tell(
                    host.clone(),
                    Arc::downgrade(&serving.edge),
                    sender,
                    serving.edge.draining.clone(),
                );
                drop(host.spawn("vitals", telling));
            }
            // Dropping both directions resets the stream.
            Opening::Control
            | Opening::Rpc
            | Opening::Status
            | Opening::Usage
            | Opening::Claims
            | Opening::Credentials(_)
            | Opening::Detour(_)
            | Opening::Regions => {
                tracing::warn!(peer = %connection.peer(), "an edge answers calls only");
            }
        }
    }
}
