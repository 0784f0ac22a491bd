//! The edges that were added and taken away during a run.

use std::collections::BTreeMap;

use base::Mono;

/// The changes of the set of edges. The end of an edge is also among the faults, as `drain` or `power_off`.
#[derive(Clone, Debug, Default)]
pub struct FleetHistory {
    /// The start of each edge that was added.
    pub added: BTreeMap<String, Mono>,
    /// The edges that were asked to stop for good.
    pub removed: BTreeMap<String, Mono>,
    /// The edges that lost their disk, whether or not they returned.
    pub lost_disks: Vec<(String, Mono)>,
}

impl FleetHistory {
    /// Whether `edge` lost its disk in a time that includes both ends.
    pub fn lost_disk_between(&self, edge: &str, from: Mono, to: Mono) -> bool {
        self.lost_disks.iter().any(|(name, at)| name == edge && (from..=to).contains(at))
    }
}

impl super::History {
    /// Whether an edge that was added during the run completed a call.
    pub fn served_at_an_added_edge(&self) -> bool {
        let mut complete = self.calls.iter().filter(|call| call.outcome == super::CallOutcome::Complete);
        complete.any(|call| self.fleet.added.contains_key(&call.edge))
    }
}
