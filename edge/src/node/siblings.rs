//! Answers another edge of this region that looks for credit, a cached response or a session with an MCP server, and
//! exchanges with those edges which chunks of requests distant nodes have.

use std::sync::Arc;
use std::time::Duration;

use base::Role;
use edge_pipeline::services::Edge;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use runtime::StopToken;
use wire::exchange;
use wire::siblings::SiblingQuery;

/// Longer than the other edge waits for what is in memory.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a batch of notes, for each edge that got it. It limits an edge to 200 messages a second.
const PAUSE_PER_SIBLING: Duration = Duration::from_millis(5);

/// Passes on the acknowledgements of distant nodes until `stop`, so that a conversation's next turn is cheap at any edge.
pub(super) fn share_chunks(edge: Arc<Edge>, stop: StopToken) {
    let host = edge.host.clone();
    drop(host.spawn("chunk-notes", async move {
        loop {
            let notes = tokio::select! {
                biased;
                () = stop.requested() => return,
                notes = edge.dispatcher.egress().chunks().next_notes() => notes,
            };
            let siblings = edge.dispatcher.tell_siblings(&edge.node, &SiblingQuery::Chunks(notes)).await;
            edge.host.sleep(PAUSE_PER_SIBLING * u32::try_from(siblings).unwrap_or(1)).await;
        }
    }));
}

/// Other regions get no answer, since a tenant's residency may exclude them.
pub(super) fn spawn(edge: Arc<Edge>, origin: &MeshConnection, stream: (FrameSender, FrameReceiver)) {
    if origin.peer().role != Role::Edge || origin.peer().region != edge.node.region {
        return;
    }
    let host = edge.host.clone();
    let origin = origin.clone();
    // The other edge may end the stream as soon as it has an answer from any edge.
    drop(host.spawn("sibling", async move { drop(answer(&edge, &origin, stream).await) }));
}

async fn answer(
    edge: &Edge,
    origin: &MeshConnection,
    (mut sender, mut receiver): (FrameSender, FrameReceiver),
) -> Result<(), MeshError> {
    // These exchanges have the same purpose and type of request.
    let receiving = edge.host.timeout(TIMEOUT, receiver.receive_request(&exchange::SIBLING_CACHE));
    match receiving.await.unwrap_or(Err(MeshError::TimedOut))? {
        SiblingQuery::Credit(request) => super::transfers::answer(edge, origin, &request, sender).await,
        SiblingQuery::CacheEntry { tenant, key, max_age } => {
            let serving = edge.cache.serve_sibling(&tenant, &key, max_age, (sender, receiver));
            edge.host.timeout(TIMEOUT, serving).await.unwrap_or(Err(MeshError::TimedOut))
        }
        SiblingQuery::Chunks(mut notes) => {
            notes.iter_mut().for_each(|note| edge.dispatcher.egress().chunks().learn(note));
            Ok(())
        }
        SiblingQuery::McpSession { server, user } => {
            sender.send_reply(&exchange::SIBLING_SESSION, &edge.mcp.export_session(&server, &user)).await?;
            sender.finish()
        }
    }
}
