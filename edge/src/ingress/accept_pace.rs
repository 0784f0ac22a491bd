//! Slows the intake of connections while the scheduler lags so much that control traffic is at risk.
//!
//! Refusals cost processor time too. When they alone exceed it, further clients must wait in the kernel.

use std::time::Duration;

use runtime::Host;

/// Longer than the pause of a CPU quota, and well below the timeouts of the mesh.
const MAX_ROUND: Duration = Duration::from_millis(200);
const MAX_PER_ROUND: usize = 64;

/// The connections that a listener accepts in one round of the scheduler.
#[derive(Debug)]
pub(super) struct AcceptPace {
    per_round: usize,
    accepted: usize,
}

impl AcceptPace {
    pub(super) const fn new() -> Self {
        Self { per_round: MAX_PER_ROUND, accepted: 0 }
    }

    /// Counts an accepted connection, and returns when the next may follow.
    pub(super) async fn after_accept(&mut self, host: &Host) {
        let Some(load) = host.scheduler_load() else { return };
        self.accepted += 1;
        if self.accepted < self.per_round && !load.is_backlogged() {
            return;
        }
        let began = host.now();
        runtime::next_round().await;
        let round = host.now().since(began);
        self.accepted = 0;
        if round > MAX_ROUND {
            self.per_round = self.per_round.div_ceil(2);
        } else {
            self.per_round = MAX_PER_ROUND.min(self.per_round + 1);
        }
    }
}
