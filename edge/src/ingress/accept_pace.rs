//! Accepts a flood of connections only as fast as the node's [`CpuGate`]s allow. The others wait in the kernel, where they
//! take no processor time.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use egress::CpuGate;
use runtime::Host;

/// A listener accepts a batch at least this often. One with fewer connections, such as that of health checks, never waits.
const MAX_BATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The connections that a listener has accepted since it last waited.
#[derive(Clone, Debug)]
pub(crate) struct AcceptPace {
    gates: [Arc<CpuGate>; 2],
    accepted: u32,
    next_batch: Mono,
}

impl AcceptPace {
    pub(crate) const fn new(gates: [Arc<CpuGate>; 2]) -> Self {
        Self { gates, accepted: 0, next_batch: Mono::ZERO }
    }

    /// Counts an accepted connection, and returns when the next may follow.
    pub(super) async fn after_accept(&mut self, host: &Host) {
        self.accepted += 1;
        if self.accepted < CpuGate::ACCEPT_BATCH {
            return;
        }
        for gate in &self.gates {
            let _in_time = host.timeout(self.next_batch.since(host.now()), gate.wait_to_accept()).await;
        }
        (self.accepted, self.next_batch) = (0, host.now() + MAX_BATCH_INTERVAL);
    }
}
