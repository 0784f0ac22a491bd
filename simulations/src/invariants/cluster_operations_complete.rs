//! A permanently lost member of central is replaced once a majority is available: its successor is a voter by the end
//! of the run's serving phase. Likewise, the format level is raised once every central node supports it.

use super::{Violation, violation};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    ["replace", "raise_level"].into_iter().filter_map(|what| undone(evidence, what)).collect()
}

fn undone(evidence: &Evidence, what: &str) -> Option<Violation> {
    let asked = evidence.history.struck.iter().filter(|struck| struck.what == what);
    let asked: usize = asked.map(|struck| struck.machines.len()).sum();
    let ends: Vec<_> = evidence.history.operated.iter().filter(|done| done.what == what).collect();
    let done = ends.iter().filter(|done| done.failed.is_none()).count();
    (done < asked)
        .then(|| violation("operated", None, format!("{what}: {asked} asked for, {done} done: {ends:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::NodeOperation;
    use crate::invariants::samples::{at, evidence, struck};

    #[test]
    fn a_lost_member_without_a_successor_is_found() {
        let mut evidence = evidence();
        evidence.history.struck.push(struck("replace", "central-eu", 1_000));
        assert_eq!(judge(&evidence).len(), 1);
        let machine = "central-eu-2".to_owned();
        let failed = None;
        evidence.history.operated.push(NodeOperation { at: at(2_000), what: "replace", machine, failed });
        assert_eq!(judge(&evidence), []);
    }
}
