//! Sends a leader's heartbeats, and steps down when [`LeaderFitness`] says so.

use std::time::Duration;

use openraft::metrics::RaftMetrics;

use super::Consensus;
use super::fitness::{LeaderFitness, LeaderSample};
use super::timing::HEARTBEAT_INTERVAL;
use super::types::Types;

impl Consensus {
    /// Sends heartbeats whenever this member leads others, until it stops.
    pub(super) async fn run_heartbeat_timer(self) {
        let mut fitness = LeaderFitness::default();
        loop {
            tokio::select! {
                biased;
                _why = self.stopped() => return,
                () = self.next_heartbeat(&mut fitness) => {}
            }
        }
    }

    async fn next_heartbeat(&self, fitness: &mut LeaderFitness) {
        self.host().sleep(HEARTBEAT_INTERVAL).await;
        let members = self.read_metrics(|metrics| metrics.membership_config.membership().nodes().count());
        if members == 1 || !self.is_leader() {
            return;
        }
        if self.has_other_voters()
            && let Some(why) = fitness.on_heartbeat(self.leader_sample(), self.host().now())
        {
            self.step_down(why).await;
        }
        // openraft sends none after a step-down, and fails only if the member stops.
        drop(self.raft().trigger().heartbeat().await);
    }

    fn leader_sample(&self) -> LeaderSample {
        let (term, quorum_age) = self.read_metrics(|metrics| {
            let age = metrics.last_quorum_acked.as_deref().map(openraft::Instant::elapsed);
            (metrics.current_term, age.unwrap_or(Duration::MAX))
        });
        let is_disk_stalled = self.host().is_disk_stalled();
        LeaderSample { term, quorum_age, is_disk_stalled, has_successor: self.read_metrics(has_successor) }
    }
}

fn has_successor(metrics: &RaftMetrics<Types>) -> bool {
    metrics.membership_config.voter_ids().any(|id| id != metrics.id && keeps_writing(metrics, id))
}

/// Whether a follower has written the whole log, or more of it than the leader.
pub(super) fn keeps_writing(metrics: &RaftMetrics<Types>, follower: u64) -> bool {
    let written = |id: u64| Some(metrics.replication.as_ref()?.get(&id)?.as_ref()?.index);
    written(follower) >= metrics.last_log_index || written(follower) > written(metrics.id)
}
