//! Finds the budgets that are in use. A large mesh has many that only lease idle credit, which periodic checks can skip.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, Name};
use wire::catalog::Window;

use super::account::{AccountTotals, LedgerAccount};
use super::report::is_live;
use super::{EdgeIncarnations, Ledger};

impl Ledger {
    /// Reads up to `max_budgets` budgets, starting at `from`. Returns those that may have spending, a correction or
    /// reserved credit in a retained window, and where to continue if there are more.
    pub fn used_budgets(&self, from: BudgetId, max_budgets: usize) -> (Vec<BudgetId>, Option<BudgetId>) {
        let mut budgets = self.budgets.iter_from(&from);
        let used = budgets.by_ref().take(max_budgets).filter(|(_id, all)| {
            // A budget per user may have a million accounts. A rolling one inherits spending in its bucket, not its totals.
            all.budget.is_per_user()
                || matches!(all.budget.window, Window::Rolling { .. })
                || !all.accounts.values().all(|account| is_unused(account, &self.edges))
        });
        let used = used.map(|(id, _accounts)| *id).collect();
        (used, budgets.next().map(|(id, _accounts)| *id))
    }
}

/// Whether nothing happened to the account but grants to running edges, and their returns.
fn is_unused(account: &LedgerAccount, edges: &BTreeMap<Name, EdgeIncarnations>) -> bool {
    AccountTotals { granted: 0, returned: 0, ..account.totals } == AccountTotals::default()
        && account.inherited.is_none()
        && account.unreceived() == 0
        && account.holders.iter().all(|(holder, lease)| lease.spent == Amount::ZERO && is_live(holder, edges))
}

#[cfg(test)]
mod tests {
    use base::Incarnation;
    use wire::catalog::Budget;
    use wire::ledger::CreditReportRow;

    use super::super::tests::{BUDGET, NOON, budget, ledger_with, name, report, row, when};
    use super::*;

    #[test]
    fn a_budget_is_used_once_it_has_spending_or_its_holder_is_gone() {
        let mut ledger = ledger_with(100, Window::Total);
        let other = BudgetId(2);
        ledger.set_budget(&Budget { id: other, ..budget(100, Window::Total) });
        let send = |ledger: &mut Ledger, budget, spent| {
            let row = CreditReportRow { budget, ..row(spent, 0, 10) };
            ledger.report(when(NOON), &[(name("a"), report(Incarnation(1), row))]);
        };
        send(&mut ledger, BUDGET, 0);
        send(&mut ledger, other, 0);
        assert_eq!(ledger.used_budgets(BudgetId(0), 2), (vec![], None));

        send(&mut ledger, other, 1);
        assert_eq!(ledger.used_budgets(BudgetId(0), 1), (vec![], Some(other)));
        assert_eq!(ledger.used_budgets(other, 1), (vec![other], None));

        ledger.register(&name("a"), 7, None, Some(Incarnation(1)));
        assert_eq!(ledger.used_budgets(BudgetId(0), 2), (vec![BUDGET, other], None));
    }

    #[test]
    fn a_rolling_budget_is_used_without_spending_of_its_own() {
        let ledger = ledger_with(100, Window::Rolling { seconds: 60 });
        assert_eq!(ledger.used_budgets(BudgetId(0), 1), (vec![BUDGET], None));
    }
}
