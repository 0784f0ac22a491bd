//! Every central node's usage report has each call of the edges' records exactly once. A scenario asks for this check,
//! because a simulated usage store ends with its process, and a killed edge loses records.

use super::{Violation, summary};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let calls = evidence.records.iter().map(|record| record.cost);
    // The report has the failed attempts that providers may bill, under the mesh's own tenant.
    let overhead = evidence.records.iter().flat_map(|record| &record.paid.overhead).map(|one| one.cost);
    let recorded: u64 = calls.chain(overhead).sum();
    let wrong = evidence.reported.iter().filter_map(|(node, cost)| match cost {
        Some(cost) if *cost == recorded => None,
        Some(cost) => Some((None, format!("{node} reports a cost of {cost}, and {recorded} is recorded"))),
        None => Some((None, format!("{node} has no complete usage report"))),
    });
    summary("stored", wrong)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::{EdgeRecord, OverheadCharge};

    #[test]
    fn a_lost_or_repeated_receipt_and_a_gap_are_found() {
        for (cost, violations) in [(Some(7), 0), (Some(0), 1), (Some(14), 1), (None, 1)] {
            let records = vec![EdgeRecord { cost: 7, ..EdgeRecord::default() }];
            let evidence =
                Evidence { records, reported: [("c".to_owned(), cost)].into(), ..Evidence::default() };
            assert_eq!(judge(&evidence).len(), violations, "{cost:?}");
        }
    }

    #[test]
    fn overhead_must_be_reported_too() {
        let mut record = EdgeRecord { cost: 7, ..EdgeRecord::default() };
        record.paid.overhead =
            vec![OverheadCharge { provider: "p".to_owned(), tokens: 1, cost: 2, remainder: false }];
        for (cost, violations) in [(9, 0), (7, 1)] {
            let reported = [("c".to_owned(), Some(cost))].into();
            let evidence = Evidence { records: vec![record.clone()], reported, ..Evidence::default() };
            assert_eq!(judge(&evidence).len(), violations, "{cost}");
        }
    }
}
