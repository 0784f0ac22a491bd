//! An edge that is gone expires without an operator: at the end its credit is reserved, and neither leased nor written off.

use super::{Violation, summary};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let fleet = &evidence.history.fleet;
    let is_gone = |name: &String| {
        fleet.removed.contains_key(name) || fleet.lost_disks.iter().any(|(edge, _at)| edge == name)
    };
    // An edge that is only cut off from central keeps its leases while others hear it.
    if fleet.lost_disks.is_empty() || !evidence.facts.broken.iter().all(is_gone) {
        return Vec::new();
    }
    let rows = evidence.ledger.iter().flat_map(|ledger| &ledger.rows);
    let wrong = rows.filter(|row| row.outstanding.0 > 0 || row.written_off.0 > 0);
    summary("reserved", wrong.map(|row| (None, format!("a lost edge's credit is not reserved: {row:?}"))))
}

#[cfg(test)]
mod tests {
    use base::Amount;

    use super::*;
    use crate::invariants::samples::{at, evidence};

    #[test]
    fn credit_that_stays_leased_to_a_destroyed_edge_is_found() {
        let mut evidence = evidence();
        evidence.history.fleet.lost_disks.push(("edge-eu".to_owned(), at(1_000)));
        evidence.ledger.as_mut().unwrap().rows[0].orphaned = Amount(5);
        assert_eq!(judge(&evidence), []);
        evidence.ledger.as_mut().unwrap().rows[0].outstanding = Amount(5);
        assert_eq!(judge(&evidence).len(), 1);
    }
}
