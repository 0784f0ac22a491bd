//! Asks the other edges of this region for credit while central is unreachable, and answers them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::Role;
use edge_core::wallet::CreditRegion;
use edge_pipeline::services::Edge;
use mesh::{FrameSender, MeshConnection, MeshError};
use runtime::StopToken;
use wire::exchange::SIBLING_CREDIT;
use wire::siblings::SiblingQuery;
use wire::transfers::CreditRequest;

/// The interval between checks of the region's edges.
const INTERVAL: Duration = Duration::from_millis(500);
/// The next edge is asked after this long, and a later reply still counts. An edge that has a session takes up to a second.
const REPLY_WAIT: Duration = Duration::from_millis(1_250);
/// Calls that begin to wait within this time share a request.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// Runs until `stop`.
pub(super) async fn run(edge: Arc<Edge>, stop: StopToken) {
    loop {
        edge.budgets.set_region(region(&edge));
        tokio::select! {
            biased;
            () = stop.requested() => return,
            () = edge.budgets.wait_for_shortfall() => edge.host.sleep(BATCH_DELAY).await,
            () = edge.host.sleep(INTERVAL) => {}
        }
        if let Some(request) = edge.budgets.credit_request(edge.snapshots.age(edge.host.now())) {
            ask_in_turn(&edge, request).await;
        }
    }
}

/// Answers a [`SiblingQuery::Credit`].
pub(super) async fn answer(
    edge: &Edge,
    origin: &MeshConnection,
    request: &CreditRequest,
    mut sender: FrameSender,
) -> Result<(), MeshError> {
    // Credit for an edge that has stopped waiting would stay reserved.
    origin.wait_for_cancellations().await;
    origin.check_alive()?;
    let given = tokio::select! {
        biased;
        _stopped = sender.stopped() => return Ok(()),
        given = edge.budgets.give(request, edge.snapshots.age(edge.host.now())) => given,
    };
    sender.send_reply(&SIBLING_CREDIT, &given).await?;
    sender.finish()
}

fn region(edge: &Edge) -> Option<CreditRegion> {
    let nodes = edge.snapshots.nodes();
    let (edges, central): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.role == Role::Edge);
    let siblings = edges.iter().filter(|node| node.region == edge.node.region && node.name != edge.node.name);
    let siblings: Vec<_> = siblings.map(|node| node.name.clone()).collect();
    let ends_with_central = edge.node.own_relay.is_some() && central.len() <= 1 && siblings.is_empty();
    (!ends_with_central).then(|| CreditRegion {
        own: edge.node.name.clone(),
        siblings,
        regions: edges.iter().map(|node| &node.region).collect::<BTreeSet<_>>().len(),
    })
}

async fn ask_in_turn(edge: &Edge, mut request: CreditRequest) {
    for sibling in edge.dispatcher.sibling_connections(&edge.node) {
        let query = SiblingQuery::Credit(request.clone());
        let budgets = edge.budgets.clone();
        let asking = edge.host.spawn("credit-request", async move {
            match sibling.send_request(&SIBLING_CREDIT, &query).await {
                Ok((given, _rest)) => budgets.receive(&given),
                Err(error) => {
                    tracing::debug!(peer = %sibling.peer(), %error, "failed to ask an edge for credit");
                }
            }
        });
        let _answered_or_late = edge.host.timeout(REPLY_WAIT, asking).await;
        edge.budgets.update_request(&mut request);
        if request.accounts.is_empty() {
            return;
        }
    }
    edge.budgets.end_request(&request);
}
