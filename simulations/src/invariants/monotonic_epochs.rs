//! An edge's configuration epoch never decreases, even across restarts or a move to another central node. The epoch
//! that a central node reports never decreases within one incarnation. After a restart the node reports only what it
//! knows to be committed, which may be less until a leader contacts it, because status must also work without a leader.
//! The `acknowledged` invariant checks configuration reads across restarts.

use std::collections::BTreeMap;

use base::Mono;

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::history::StatusObservation;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut last: BTreeMap<(&str, usize), u64> = BTreeMap::new();
    for in_force in &evidence.epochs {
        // With a new disk, an edge starts from nothing.
        let lost = evidence.history.fleet.lost_disks.iter();
        let disk = lost.filter(|(edge, at)| *edge == in_force.edge && *at < in_force.at).count();
        let before = last.entry((in_force.edge.as_str(), disk)).or_default();
        if in_force.epoch < *before {
            let what = format!("{} went from epoch {before} back to {}", in_force.edge, in_force.epoch);
            found.push(violation("epochs", Some(in_force.at), what));
        }
        *before = in_force.epoch.max(*before);
    }
    let mut told: BTreeMap<&str, Vec<&StatusObservation>> = BTreeMap::new();
    for seen in &evidence.history.observations {
        let of_node = told.entry(&seen.node).or_default();
        // Two questions that were open at once may be answered in any order.
        let before = of_node.iter().filter(|before| before.answered <= seen.at && before.epoch > seen.epoch);
        let mut before = before.filter(|before| !died_between(evidence, &seen.node, before.at, seen.at));
        let before = before.next_back();
        if let Some(StatusObservation { epoch, .. }) = before {
            let what = format!("{} told epoch {epoch}, then {}", seen.node, seen.epoch);
            found.push(violation("epochs", Some(seen.at), what));
        }
        of_node.push(seen);
    }
    found
}

fn died_between(evidence: &Evidence, node: &str, from: Mono, to: Mono) -> bool {
    // A node whose disk fails may end itself.
    let mut deaths = evidence.struck(node, &["crash", "power_off", "lose_region", "disk"]);
    deaths.any(|death| death.at < to && death.healed.is_none_or(|healed| healed >= from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::AppliedConfig;
    use crate::invariants::samples::{at, evidence};

    #[test]
    fn an_edge_that_goes_back_is_found() {
        let mut evidence = evidence();
        evidence.epochs.push(AppliedConfig { edge: "edge-eu".into(), at: at(9), epoch: 1 });
        assert!(judge(&evidence)[0].what.contains("from epoch 2 back to 1"));
    }

    #[test]
    fn a_central_node_that_goes_back_is_found_unless_both_were_asked_at_once() {
        let told = |asked: u64, answered: u64, epoch| StatusObservation {
            at: at(asked),
            answered: at(answered),
            node: "central-eu".to_owned(),
            leader: None,
            term: 1,
            epoch,
            edges: BTreeMap::new(),
        };
        let judged = |observations: [StatusObservation; 2]| {
            let mut evidence = evidence();
            evidence.history.observations = observations.into();
            judge(&evidence).len()
        };
        assert_eq!(judged([told(10, 12, 84), told(9, 13, 83)]), 0);
        assert_eq!(judged([told(10, 12, 84), told(12, 13, 83)]), 1);
    }
}
