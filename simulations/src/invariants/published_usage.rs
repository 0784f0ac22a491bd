//! With ClickHouse as the store, each completed call has exactly one published receipt, and the receipts and the totals of
//! every grain sum to what the replicated state counted.

use std::collections::BTreeMap;

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::CallOutcome;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let Some(tables) = &evidence.history.clickhouse else { return Vec::new() };
    let mut findings = Vec::new();
    if tables.staged == 0 {
        findings.push("no receipt bypassed the log".to_owned());
    }
    let mut sums =
        vec![("receipts".to_owned(), sum(tables.receipts.values().map(|(_request, usage)| *usage)))];
    for grain in 0..3 {
        let totals = tables.totals.iter().filter(|((of, _id), _total)| *of == grain);
        sums.push((format!("totals of grain {grain}"), sum(totals.map(|(_key, (_place, usage))| *usage))));
    }
    for (what, usage) in sums.into_iter().filter(|(_what, usage)| Some(*usage) != tables.applied) {
        findings
            .push(format!("the {what} have the calls and cost {usage:?}, and central {:?}", tables.applied));
    }
    let mut counts = BTreeMap::<&str, u64>::new();
    for (request, [calls, _cost]) in tables.receipts.values() {
        *counts.entry(request).or_default() += calls;
    }
    let is_exact = super::exactly_once_billing::is_exact(evidence);
    let completed = evidence.history.calls.iter().filter(|call| call.outcome == CallOutcome::Complete);
    for request in completed.filter_map(|call| call.request.as_deref()) {
        let count = counts.get(request).copied().unwrap_or_default();
        if count > 1 || (count == 0 && is_exact) {
            findings.push(format!("{request} has {count} receipts"));
        }
    }
    summary("published", findings.into_iter().map(|what| (None, what)))
}

fn sum(parts: impl Iterator<Item = [u64; 2]>) -> [u64; 2] {
    parts.fold([0, 0], |[calls, cost], [more_calls, more_cost]| [calls + more_calls, cost + more_cost])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::ClickHouseHistory;
    use crate::invariants::samples::evidence;

    #[test]
    fn a_total_that_counts_a_receipt_twice_is_found() {
        let violations = |daily: [u64; 2]| {
            let mut evidence = evidence();
            evidence.history.calls.clear();
            let totals =
                (0..).zip([[1, 5], [1, 5], daily]).map(|(grain, usage)| ((grain, String::new()), (9, usage)));
            evidence.history.clickhouse = Some(ClickHouseHistory {
                staged: 1,
                receipts: [(9, ("req_1".to_owned(), [1, 5]))].into(),
                totals: totals.collect(),
                applied: Some([1, 5]),
            });
            judge(&evidence).len()
        };
        assert_eq!((violations([1, 5]), violations([2, 10])), (0, 1));
    }
}
