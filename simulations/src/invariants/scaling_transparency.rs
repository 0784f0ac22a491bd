//! While edges come and go, only the calls in progress at a destroyed edge fail. Scenarios ask for this with
//! `expect.unnoticed_scaling`, because it holds only without other faults, limits and failing model servers.

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::{CallOutcome, ObservedCall};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let Some(began) = history.phase("chaos").filter(|_at| evidence.facts.expect.unnoticed_scaling) else {
        return Vec::new();
    };
    let is_excused = |call: &ObservedCall| {
        let servers = history.served.iter().filter(|served| served.call == Some(call.id));
        let mut edges = servers.filter_map(|served| served.by.as_ref()).chain([&call.edge]);
        edges.any(|edge| {
            history.fleet.lost_disk_between(edge, call.started, call.ended.unwrap_or(call.started))
        })
    };
    let failed = history.calls.iter().filter(|call| {
        let is_served =
            matches!(call.outcome, CallOutcome::Complete | CallOutcome::Replayed | CallOutcome::HungUp);
        call.started >= began && !call.revoked && !is_served && !is_excused(call)
    });
    summary(
        "scaled",
        failed.map(|call| (call.ended, format!("a call failed at no destroyed edge: {call:?}"))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{at, evidence};

    #[test]
    fn a_call_may_fail_only_at_an_edge_that_is_destroyed_meanwhile() {
        let mut evidence = evidence();
        evidence.facts.expect.unnoticed_scaling = true;
        evidence.history.phases.insert(0, (at(0), "chaos"));
        assert_eq!(judge(&evidence), []);
        evidence.history.calls[0].outcome = CallOutcome::Broken;
        assert_eq!(judge(&evidence).len(), 1);
        let call = evidence.history.calls[0].clone();
        evidence.history.fleet.lost_disks.push((call.edge, call.started));
        assert_eq!(judge(&evidence), []);
    }
}
