//! How much of its limit each account has used, for the events of webhooks.

use base::{Amount, BudgetId, WallMs, WindowId};
use wire::catalog::Window;

use super::account::LedgerAccount;
use super::rolling::RollingLimit;
use super::{AccountSlot, BudgetAccounts, Ledger};
use crate::LogMs;

/// The spending of one account in its open window.
///
/// The ledger keeps no history of a rolling budget, so its figures are those of its token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Utilization {
    /// The budget, with the end user if it is per user.
    pub account: BudgetId,
    /// The open window.
    pub window: WindowId,
    /// For a rolling budget, only the spending that has not been refilled.
    pub spent: Amount,
    /// The budget's limit, or the burst of a rolling budget.
    pub capacity: Amount,
}

impl Ledger {
    /// The utilization of a budget that is not per user; `None` if no credit was requested in its open window.
    #[must_use]
    pub fn utilization(&self, budget: BudgetId, now: WallMs) -> Option<Utilization> {
        let accounts = self.budgets.get(&budget)?;
        let slot = (0, accounts.open_window(self.now)?);
        Some(self.utilization_of(accounts, slot, accounts.accounts.get(&slot)?, now))
    }

    /// Reads up to `max_accounts` accounts of a per-user budget, starting at `from`. Returns those of the open window,
    /// and where to continue if there are more.
    #[must_use]
    pub fn user_utilizations(
        &self,
        budget: BudgetId,
        from: (u64, WindowId),
        max_accounts: usize,
        now: WallMs,
    ) -> (Vec<Utilization>, Option<(u64, WindowId)>) {
        let Some(accounts) = self.budgets.get(&budget) else { return (Vec::new(), None) };
        let (open, mut unread) = (accounts.open_window(self.now), accounts.accounts.range(from..));
        let page = unread
            .by_ref()
            .take(max_accounts)
            .filter(|(slot, _account)| slot.0 != 0 && Some(slot.1) == open)
            .map(|(slot, account)| self.utilization_of(accounts, *slot, account, now))
            .collect();
        (page, unread.next().map(|(slot, _account)| *slot))
    }

    fn utilization_of(
        &self,
        accounts: &BudgetAccounts,
        (user, window): AccountSlot,
        account: &LedgerAccount,
        now: WallMs,
    ) -> Utilization {
        let budget = &accounts.budget;
        let (spent, capacity) = if let Window::Rolling { seconds } = budget.window {
            // An idle mesh writes no entries, so the log clock is extended by the wall time since the last one.
            let idle_ms = now.as_millis().saturating_sub(self.now.as_millis());
            let roll = RollingLimit { limit: budget.limit, seconds };
            (account.unrefilled(roll, LogMs(self.clock.0.saturating_add(idle_ms))), Amount(roll.bucket()))
        } else {
            (account.spent(), budget.limit)
        };
        Utilization { account: budget.id.of_user(user), window, spent, capacity }
    }
}

#[cfg(test)]
mod tests {
    use base::Incarnation;
    use wire::catalog::{Budget, BudgetScope};
    use wire::ledger::CreditReportRow;

    use super::super::tests::{BUDGET, NOON, budget, ledger_with, name, report, row, when};
    use super::*;

    fn spend(ledger: &mut Ledger, account: BudgetId, amount: u64) {
        let request = CreditReportRow { shortfall: Amount(amount), ..row(0, 0, amount) };
        for step in [request, row(amount, 0, 0)] {
            let step = CreditReportRow { budget: account, ..step };
            ledger.report(when(NOON), &[(name("a"), report(Incarnation(1), step))]);
        }
    }

    #[test]
    fn the_burst_of_a_rolling_budget_refills_while_the_ledger_is_idle() {
        let mut ledger = ledger_with(100, Window::Rolling { seconds: 80 });
        assert_eq!(ledger.utilization(BUDGET, WallMs::from_millis(NOON)), None);
        spend(&mut ledger, BUDGET, 18);
        let after = |seconds: u64| {
            let found = ledger.utilization(BUDGET, WallMs::from_millis(NOON + seconds * 1_000)).unwrap();
            (found.spent.0, found.capacity.0)
        };
        assert_eq!([0, 10, 1_000].map(after), [(18, 20), (8, 20), (0, 20)]);
    }

    #[test]
    fn the_pages_of_a_per_user_budget_list_each_account_once() {
        let mut ledger = ledger_with(100, Window::Total);
        let scope = BudgetScope::EachUser("acme".parse().unwrap(), None);
        ledger.set_budget(&Budget { scope, ..budget(100, Window::Total) });
        for user in 1..=5 {
            spend(&mut ledger, BUDGET.of_user(user), user * 10);
        }
        let (mut found, mut next) = (Vec::new(), Some((0, WindowId(0))));
        while let Some(from) = next {
            let (page, rest) = ledger.user_utilizations(BUDGET, from, 2, WallMs::from_millis(NOON));
            found.extend(page.iter().map(|one| (one.account.user(), one.spent.0)));
            next = rest;
        }
        assert_eq!(found, [(1, 10), (2, 20), (3, 30), (4, 40), (5, 50)]);
    }
}
