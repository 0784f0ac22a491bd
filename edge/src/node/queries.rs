//! Serves central's queries about the cache, guardrails, the content log, MCP servers, DNS, stored objects and membership.

use std::sync::atomic::Ordering;

use base::RegionName;
use edge_api::stored::handover::evacuation;
use edge_pipeline::mcp_servers;
use edge_pipeline::services::Edge;
use mesh::{FrameReceiver, FrameSender, MeshError};
use serde_json::to_string;
use wire::edge_query::{CentralContact, EdgeQuery};
use wire::exchange;

use super::peers::PeerServer;

/// Serves one query of a central node in the region `reader`.
pub(super) async fn serve(
    server: PeerServer,
    reader: RegionName,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let handle = |json: String| async move { answer(&server, &reader, &json).await };
    mesh::serve(&exchange::EDGE_QUERY, sender, receiver, handle).await
}

/// Without an answer, central lists this edge as unresponsive.
async fn answer(
    PeerServer { edge, objects, .. }: &PeerServer,
    reader: &RegionName,
    json: &str,
) -> Option<String> {
    let reply = match serde_json::from_str(json) {
        Ok(EdgeQuery::Cache) => to_string(&edge.cache.counts()),
        Ok(EdgeQuery::CentralContact) => to_string(&central_contact(edge)),
        Ok(EdgeQuery::Retire) => {
            edge.node.is_removed.store(true, Ordering::Relaxed);
            edge.retired.notify_one();
            to_string(&())
        }
        Ok(EdgeQuery::Holdings(place)) => to_string(&Box::pin(evacuation::holdings(objects, place)).await),
        Ok(EdgeQuery::FreeSpace) => to_string(&evacuation::free_space(objects)),
        // An order that is ahead of the directory would look like a cancelled one.
        Ok(EdgeQuery::MoveObjects(_)) if !edge.responses.peers.is_leaving() => return None,
        Ok(EdgeQuery::MoveObjects(place)) => to_string(&objects.evacuation.order(place)),
        Ok(EdgeQuery::Guardrails) => to_string(&edge.node.metrics.guardrails.counts()),
        Ok(EdgeQuery::ContentLog(query)) => to_string(&edge.guardrails.log.search(&query, reader).await),
        Ok(EdgeQuery::DeleteContentLog(tenant)) => to_string(&edge.guardrails.log.delete(&tenant).await),
        Ok(EdgeQuery::Mcp(query)) => to_string(&mcp_servers::status::status(&edge.mcp, query).await),
        Ok(EdgeQuery::Dns) => to_string(&edge.dns.lock().clone().unwrap_or_default()),
        Err(unreadable) => Err(unreadable),
    };
    reply.ok()
}

fn central_contact(edge: &Edge) -> CentralContact {
    let snapshot = edge.snapshots.load();
    let nodes = edge.snapshots.nodes();
    let members = nodes.iter().filter(|node| node.role == base::Role::Central);
    CentralContact {
        members: members.map(|node| node.name.clone()).collect(),
        is_attached: edge.budgets.is_attached(),
        era: snapshot.stamp().era,
        epoch: snapshot.epoch(),
        revoked_operators: edge.dispatcher.mesh().endpoint().directory().revoked_operators(),
    }
}
