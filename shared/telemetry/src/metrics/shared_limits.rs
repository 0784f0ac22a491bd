//! Metrics of the limits that nodes share.

use super::{Counter, Gauge, metrics, signed};

metrics! {
    /// Metric handles of shared limits. Cheap to clone.
    pub struct SharedLimitMetrics {
        waits: Counter[result] = "portolan_shared_limit_waits",
            "Waits of requests for the node that coordinates a limit, by result (admitted, refused, timeout)";
        unreachable: Gauge = "portolan_shared_limit_unreachable_nodes",
            "Listed nodes with which this node cannot share limits";
    }
}

impl SharedLimitMetrics {
    /// Counts a wait; `None` if no decision came.
    pub fn record_wait(&self, is_admitted: Option<bool>) {
        let result =
            is_admitted.map_or("timeout", |is_admitted| if is_admitted { "admitted" } else { "refused" });
        self.waits.with([result]).inc();
    }

    pub fn set_unreachable(&self, nodes: usize) {
        self.unreachable.set(signed(nodes as u64));
    }
}
