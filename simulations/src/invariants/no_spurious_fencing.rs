//! Central never takes an edge for one that knows more than its log. That would fence every lease and stop strict budgets.
//! Only a central disk that loses synced data can make it true; restores have tests of their own.

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::faults::MachineKind;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut faults = evidence.history.struck.iter();
    if faults.any(|fault| fault.what == "disk" && evidence.hits(fault, MachineKind::Central)) {
        return Vec::new();
    }
    let lines = evidence.log.iter().filter(|line| line.text.contains("central's data is older than"));
    summary("era", lines.map(|line| (Some(line.at), format!("{}: {}", line.machine, line.text))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::LogLine;
    use crate::invariants::samples::{at, evidence, struck};

    #[test]
    fn a_new_era_is_found_unless_a_central_disk_failed() {
        let mut evidence = evidence();
        evidence.facts.machines.insert("central-eu".into(), MachineKind::Central);
        let machine = "central-eu".into();
        let text = "central's data is older than an edge's".into();
        evidence.log.push(LogLine { at: at(9), machine, level: tracing::Level::ERROR, text });
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck.push(struck("disk", "central-eu", 1));
        assert_eq!(judge(&evidence), []);
    }
}
