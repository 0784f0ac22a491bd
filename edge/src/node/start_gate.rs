//! Delays the first client connection until the edge has a given configuration. Connections wait in the listen backlog.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Epoch;
use edge_pipeline::services::Edge;
use runtime::StopToken;
use tokio::sync::oneshot;

/// After this time the edge serves from the configuration that it has.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The condition for accepting clients.
#[derive(Debug)]
pub(super) struct StartGate {
    /// `None` if the saved configuration will do.
    pub(super) epoch: Option<Epoch>,
    pub(super) opened: oneshot::Sender<()>,
}

impl StartGate {
    /// Waits until the edge is warm and has the epoch from central, or until `drain`.
    pub(super) async fn wait(self, edge: &Edge, drain: &StopToken) {
        let deadline = edge.host.now() + TIMEOUT;
        let has = |epoch| {
            edge.budgets.is_attached()
                && edge.snapshots.load().epoch() >= epoch
                && super::readiness::has_replica_credentials(edge)
        };
        let is_open = || edge.warm.load(Ordering::Relaxed) && self.epoch.is_none_or(has);
        while !is_open() && !drain.is_requested() && edge.host.now() < deadline {
            edge.host.sleep(POLL_INTERVAL).await;
        }
        // The receiver may have stopped waiting.
        let _unheard: Result<(), ()> = self.opened.send(());
    }
}
