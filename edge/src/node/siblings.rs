//! Answers another edge of this region that looks for a cached response or a session with an MCP server.

use std::sync::Arc;
use std::time::Duration;

use base::Role;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use wire::frame::FrameKind;

use crate::pipeline::dispatch::siblings::SiblingQuery;
use crate::pipeline::services::Edge;

/// Longer than the other edge waits.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Other regions get no answer, since a tenant's residency may exclude them.
pub(super) fn spawn(edge: Arc<Edge>, origin: &MeshConnection, stream: (FrameSender, FrameReceiver)) {
    if origin.peer().role != Role::Edge || origin.peer().region != edge.node.region {
        return;
    }
    let host = edge.host.clone();
    drop(host.spawn("sibling", async move {
        // The other edge ends the stream as soon as it has an answer from any edge.
        drop(edge.host.timeout(TIMEOUT, answer(&edge, stream)).await);
    }));
}

async fn answer(
    edge: &Edge,
    (mut sender, mut receiver): (FrameSender, FrameReceiver),
) -> Result<(), MeshError> {
    let query: SiblingQuery = receiver.expect(FrameKind::RPC_REQUEST).await?;
    match query {
        SiblingQuery::CacheEntry { tenant, key, max_age } => {
            edge.cache.serve_sibling(&tenant, &key, max_age, (sender, receiver)).await
        }
        SiblingQuery::McpSession { server, user } => {
            sender.send(FrameKind::RPC_REPLY, &edge.mcp.export_session(&server, &user)).await?;
            sender.finish()
        }
    }
}
