//! An edit frees nothing of a budget: all its versions together never take more than its limit.

use std::collections::BTreeSet;

use super::{Violation, violation};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let seen = evidence.history.ledgers.iter().map(|(at, ledger)| (Some(*at), ledger));
    let excesses =
        seen.chain(evidence.ledger.iter().map(|ledger| (None, ledger))).filter_map(|(at, ledger)| {
            let rows = || ledger.rows.iter().filter(|row| row.budget.as_str() == "all");
            let versions = rows().map(|row| row.id).collect::<BTreeSet<_>>().len();
            let taken = rows().map(|row| row.granted.saturating_sub(row.returned)).sum::<u128>();
            let limit = evidence.facts.budget;
            (versions > 1 && taken > u128::from(limit)).then(|| {
                violation("edited", at, format!("{versions} versions of a budget of {limit} took {taken}"))
            })
        });
    excesses.take(1).collect()
}

#[cfg(test)]
mod tests {
    use base::BudgetId;
    use central::api::LedgerRow;

    use super::*;
    use crate::invariants::samples::evidence;

    #[test]
    fn a_version_that_gets_the_whole_limit_again_is_found() {
        let mut evidence = evidence();
        assert_eq!(judge(&evidence).len(), 0);
        let granted = evidence.facts.budget.into();
        let rows = &mut evidence.ledger.as_mut().unwrap().rows;
        rows.push(LedgerRow { id: BudgetId(99), granted, returned: 0, ..rows[0].clone() });
        assert_eq!(judge(&evidence).len(), 1);
    }
}
