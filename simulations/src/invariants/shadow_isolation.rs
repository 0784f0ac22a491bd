//! Shadow traffic copies only plain calls of the tenant that consents, each at most once. Its budgets pay for all the work
//! that the copies caused and are never overspent, and no tenant pays for any of it.

use std::collections::BTreeSet;

use super::budget_hierarchy::rows;
use super::provider_work_charged::is_billed;
use super::{Violation, exactly_once_billing, summary};
use crate::evidence::Evidence;
use crate::history::{ServedEnd, ServedRequest};
use crate::scenario::{BudgetOwner, BudgetSpec, BudgetUnit};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let mut seen = BTreeSet::new();
    let forbidden = history.copies.values().filter_map(|id| {
        let call = history.call(*id)?;
        let why = if !seen.insert(*id) {
            "was copied twice"
        } else if !call.strict {
            "was copied without consent"
        } else {
            history.extras.get(id).filter(|extra| extra.tools).map(|_tools| "was copied with its tools")?
        };
        Some((call.ended, format!("a call {why}: {call:?}")))
    });
    let unpaid = evidence.facts.levels.iter().filter_map(|level| wrong_total(evidence, level));
    let error = Some(exactly_once_billing::ledger_error(evidence))
        .filter(|error| *error > 0 && !history.copies.is_empty());
    let paid_by_tenant =
        error.map(|error| format!("the tenant's budget differs from its own calls by {error}"));
    summary("shadowed", forbidden.chain(unpaid.chain(paid_by_tenant).map(|what| (None, what))))
}

fn wrong_total(evidence: &Evidence, level: &BudgetSpec) -> Option<String> {
    let BudgetOwner::Shadow(model) = &level.of else { return None };
    let history = &evidence.history;
    // Only a provider bills a copy that it did not finish.
    let is_owed = |served: &&ServedRequest| {
        let is_finished = served.end == ServedEnd::Complete && history.struck.is_empty();
        served.model == *model && is_billed(evidence, served) && (served.credential.is_some() || is_finished)
    };
    let amount = |served: &ServedRequest| match level.unit {
        BudgetUnit::Requests => 1,
        BudgetUnit::Tokens => served.input + served.output,
        BudgetUnit::Usd => evidence.cost(model, (served.input, served.output)),
    };
    let copies = history.copies.keys().filter_map(|at| history.served.get(*at));
    let worked: u128 = copies.filter(is_owed).map(amount).map(u128::from).sum();
    let taken = rows(evidence, level, |row| {
        row.receipts.0 + row.crash.0 + row.settling.0 + row.outstanding.0 + row.orphaned.0
    });
    let is_overspent = level.window == "total" && worked > u128::from(level.limit);
    (is_overspent || (worked > taken && evidence.ledger.is_some())).then(|| {
        format!("copies used {worked}, and {taken} of at most {} was taken from {}", level.limit, level.name)
    })
}

#[cfg(test)]
mod tests {
    use base::Amount;

    use super::*;
    use crate::invariants::samples::{evidence, ledger, level, served};

    fn finding(change: impl FnOnce(&mut Evidence)) -> String {
        let mut evidence = evidence();
        evidence.facts.levels = vec![BudgetSpec { of: BudgetOwner::Shadow(served().model), ..level() }];
        let mut row = ledger().rows.remove(0);
        (row.budget, row.receipts, row.outstanding) = ("one".parse().unwrap(), Amount(1), Amount(0));
        evidence.ledger.as_mut().unwrap().rows.push(row);
        evidence.history.served.push(ServedRequest { call: None, ..served() });
        evidence.history.copies.insert(1, 0);
        change(&mut evidence);
        judge(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_copy_that_is_forbidden_unpaid_or_paid_by_its_tenant_is_found() {
        assert_eq!(finding(|_unchanged| {}), "");
        assert!(finding(|evidence| evidence.history.calls[0].strict = false).contains("without consent"));
        assert!(finding(|evidence| evidence.facts.levels[0].limit = 0).contains("copies used 1"));
        let settle = |row: usize, amount| {
            finding(|evidence| evidence.ledger.as_mut().unwrap().rows[row].receipts = Amount(amount))
        };
        assert!(settle(1, 0).contains("and 0 of"));
        assert!(settle(0, 1_500).contains("the tenant's budget differs"));
    }
}
