//! Asks central to add or remove a registered replica, and waits until this edge serves the result.

use std::time::Duration;

use base::{Code, Epoch};
use edge_front::rejection::Rejection;
use edge_pipeline::services::Edge;
use wire::exchange;
use wire::registration::RegistrationRequest;

/// Timeout of the request to one central node, which may wait for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum wait for the committed epoch to reach this edge.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Tries the connected central nodes, nearest first. The request may be repeated, so an unknown outcome does no harm.
///
/// # Errors
/// Central's refusal, or `mesh_unreachable` if no node committed the request.
pub(super) async fn send(edge: &Edge, request: &RegistrationRequest) -> Result<(), Rejection> {
    let links = edge.dispatcher.links();
    for link in links.central().iter().filter(|link| link.rtt.is_some()) {
        let node = link.address();
        match edge.dispatcher.mesh().request(&node, &exchange::REGISTRATION, request, REQUEST_TIMEOUT).await {
            Ok(Ok(epoch)) => {
                wait_for(edge, epoch).await;
                return Ok(());
            }
            Ok(Err(refusal)) if refusal.code != Code::MeshUnreachable => return Err(refusal.into()),
            failed => tracing::debug!(node = %link.node, ?failed, "failed to commit a registration"),
        }
    }
    let message = "Central is unavailable, so the change may not have taken effect. Retry shortly.";
    Err(Rejection::new(Code::MeshUnreachable, message).retry_after(super::RETRY_AFTER))
}

async fn wait_for(edge: &Edge, epoch: Epoch) {
    let mut changes = edge.snapshots.watch();
    let arrived = async {
        while edge.snapshots.load().epoch() < epoch {
            changes.next().await;
        }
        edge.dispatcher.pool_sync().wait().await;
    };
    if edge.host.timeout(EPOCH_TIMEOUT, arrived).await.is_err() {
        tracing::debug!(%epoch, "a committed registration has not reached this edge yet");
    }
}
