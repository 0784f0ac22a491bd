//! Samples what keeps this edge from serving, for [`edge_core::readiness`]. Each cause also ends without traffic, since an
//! unready edge gets none.

use std::sync::Arc;
use std::time::Duration;

use base::Role;
use edge_core::readiness::Impairment;
use edge_pipeline::services::Edge;
use runtime::StopToken;
use wire::call::ServeAt;

const INTERVAL: Duration = Duration::from_millis(250);
/// Central confirms a current configuration much more often.
const MAX_CONFIGURATION_AGE: Duration = Duration::from_secs(10);

pub(super) async fn watch(edge: Arc<Edge>, stop: StopToken) {
    while edge.host.timeout(INTERVAL, stop.requested()).await.is_err() {
        update(&edge);
    }
}

/// Whether every model whose replicas in this region need a credential has a replica in the pool.
pub(super) fn has_replica_credentials(edge: &Edge) -> bool {
    edge.snapshots.load().catalog().models.values().all(|model| {
        !model.replicas.iter().any(|replica| replica.authenticated && replica.region == edge.node.region)
            || edge.dispatcher.egress().serves(ServeAt::Replicas, &model.name)
    })
}

fn update(edge: &Edge) {
    let present = Impairment::ALL.into_iter().filter(|impairment| has(edge, *impairment));
    let own = edge.why_not_serving().is_none().then(|| present.fold(0, |all, one| all | one as u8));
    let mut readiness = edge.dispatcher.regions().readiness.lock();
    let before = readiness.withdrawn();
    readiness.update(own, edge.host.now());
    edge.node.metrics.withdrawn.set(i64::from(readiness.withdrawn().is_some()));
    match (before, readiness.withdrawn()) {
        (None, Some(cause)) => {
            tracing::warn!(why = cause.reason(), "reporting not ready while other edges can serve");
        }
        (Some(_), None) if own.is_some() => tracing::info!("reporting ready again"),
        (_, _) => {}
    }
}

fn has(edge: &Edge, impairment: Impairment) -> bool {
    match impairment {
        Impairment::Storage => edge.budgets.lacks_storage(),
        Impairment::Sockets => edge.host.lacks_sockets(),
        Impairment::NoCentral => !edge.budgets.is_attached(),
        Impairment::StaleConfiguration => edge.snapshots.age(edge.host.now()) > MAX_CONFIGURATION_AGE,
        Impairment::Replicas => edge.dispatcher.egress().most_replicas_fail_checks(),
        Impairment::DiskStall => edge.host.is_disk_stalled(),
        Impairment::NoModel => reaches_no_model(edge),
    }
}

/// Whether every model needs another node, and none is in reach. The only edge of a mesh stays ready, so that clients get
/// its errors and cached responses.
fn reaches_no_model(edge: &Edge) -> bool {
    edge.router.view.load().is_isolated()
        && edge.dispatcher.egress().instances().is_empty()
        && edge.snapshots.nodes().iter().any(|node| node.role == Role::Edge && node.name != edge.node.name)
}
