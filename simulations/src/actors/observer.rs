//! Polls central's admin API, as a dashboard would, for the leader, each edge's configuration and the ledger. It
//! queries the central nodes in turn.

use std::time::Duration;

use central::api::StatusResponse;
use runtime::StopToken;

use crate::faults::{FaultInjector, MachineKind};
use crate::history::{HistoryRecorder, StatusObservation};
use crate::operator::SimOperator;

/// A node that takes longer says nothing this time.
const PATIENCE: Duration = Duration::from_secs(2);

/// Records the mesh's status in the history.
#[derive(Clone, Debug)]
pub struct MeshObserver {
    /// Whose eyes.
    pub operator: SimOperator,
    /// What is looked at; it is told who leads.
    pub field: FaultInjector,
    /// Where what was seen goes.
    pub recorder: HistoryRecorder,
}

impl MeshObserver {
    /// Looks `every` so often until `stop`.
    pub fn start(self, every: Duration, stop: StopToken) {
        let host = self.operator.host().clone();
        let looking = {
            let host = host.clone();
            async move {
                let mut turn = 0;
                while !stop.is_requested() {
                    let nodes = self.field.names(MachineKind::Central);
                    let node = nodes.get(turn % nodes.len().max(1)).cloned().unwrap_or_default();
                    let began = host.now();
                    if turn % 2 == 0 {
                        self.status(&node).await;
                    } else {
                        self.ledger(&node).await;
                    }
                    turn += 1;
                    host.sleep_until(began + every).await;
                }
            }
        };
        drop(host.spawn("observer", looking));
    }

    async fn status(&self, node: &str) {
        let host = self.operator.host();
        let at = self.recorder.now();
        if let Ok(Ok(status)) = host.timeout(PATIENCE, self.operator.status(node)).await {
            let seen = observation((at, self.recorder.now()), &status);
            if let Some(leader) = &seen.leader {
                self.field.set_leader(Some(leader.clone()));
            }
            self.recorder.write(|history| history.observations.push(seen));
        }
    }

    async fn ledger(&self, node: &str) {
        let host = self.operator.host();
        let at = self.recorder.now();
        if let Ok(Ok(ledger)) = host.timeout(PATIENCE, self.operator.ledger(node)).await {
            self.recorder.write(|history| history.ledgers.push((at, ledger)));
        }
    }
}

/// A status as the history keeps it, asked and answered at these times.
pub fn observation((at, answered): (base::Mono, base::Mono), status: &StatusResponse) -> StatusObservation {
    let edges = status.edges.iter().map(|edge| {
        let attached = edge.attached_to.as_ref().map(ToString::to_string);
        (edge.name.to_string(), (attached, edge.epoch.map(|epoch| epoch.0)))
    });
    StatusObservation {
        at,
        answered,
        node: status.node.to_string(),
        leader: status.leader.as_ref().map(ToString::to_string),
        term: status.term,
        epoch: status.epoch.0,
        edges: edges.collect(),
    }
}
