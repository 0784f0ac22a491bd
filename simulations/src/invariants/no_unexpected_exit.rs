//! No node exits on its own unless its disk failed. In that case it must exit and report the cause.

use super::{Violation, violation};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut found = Vec::new();
    for ended in &evidence.ended {
        let name = ended.split(':').next().unwrap_or_default();
        if evidence.struck(name, &["disk"]).next().is_none() {
            found.push(violation("ended", None, ended.clone()));
        }
    }
    // An edge drains before it exits, and a kill in the meantime would hide the exit.
    for line in evidence.log.iter().filter(|line| line.text.starts_with("the edge drains")) {
        if evidence.struck(&line.machine, &["disk", "drain", "upgrade"]).next().is_none() {
            found.push(violation(
                "ended",
                Some(line.at),
                format!("{} began to exit by itself", line.machine),
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::LogLine;
    use crate::invariants::samples::{at, evidence, struck};

    #[test]
    fn an_edge_that_drains_unasked_is_found() {
        let mut evidence = evidence();
        let machine = "edge-eu".into();
        let text = "the edge drains: it refuses new requests".into();
        evidence.log.push(LogLine { at: at(9), machine, level: tracing::Level::INFO, text });
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck.push(struck("drain", "edge-eu", 9));
        assert_eq!(judge(&evidence), []);
    }

    #[test]
    fn a_node_that_gives_up_is_found_unless_its_disk_failed() {
        let mut evidence = evidence();
        evidence.ended.push("central-eu: gave up".into());
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck.push(struck("disk", "central-eu", 1));
        assert_eq!(judge(&evidence), []);
    }
}
