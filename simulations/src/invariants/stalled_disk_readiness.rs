//! An edge whose disk hangs is not ready within five seconds, so the load balancer sends it no more clients. Runs with
//! other faults are exempt, because the load balancer may then have no better edge.

use std::time::Duration;

use super::{Violation, summary};
use crate::evidence::Evidence;

/// Five seconds, and one until the load balancer's next probe.
const WITHIN: Duration = Duration::from_secs(6);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let [hang] = evidence.history.struck.as_slice() else { return Vec::new() };
    let has_other_edge = evidence.facts.edges.keys().any(|edge| !hang.machines.contains(edge));
    if hang.what != "disk_hang" || hang.machines.len() > 1 || !has_other_edge {
        return Vec::new();
    }
    let late = evidence.history.calls.iter().filter(|call| {
        hang.machines.contains(&call.edge)
            && call.retry_of.is_none()
            && !call.revoked
            && call.started > hang.at + WITHIN
            && hang.healed.is_none_or(|healed| call.started < healed)
    });
    summary(
        "withdrawn",
        late.map(|call| (Some(call.started), format!("an edge whose disk hangs got {call:?}"))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{at, evidence, struck};

    #[test]
    fn a_call_at_an_edge_whose_disk_has_hung_for_long_is_found() {
        let mut evidence = evidence();
        evidence.facts.edges.insert("edge-eu-2".into(), "eu".into());
        evidence.history.struck.push(struck("disk_hang", "edge-eu", 100));
        assert_eq!(judge(&evidence), []);
        evidence.history.calls[0].started = at(6_200);
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck[0].healed = Some(at(6_150));
        assert_eq!(judge(&evidence), []);
    }
}
