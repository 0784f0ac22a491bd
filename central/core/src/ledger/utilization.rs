//! How much of its limit each account has used, for the events of webhooks.

use base::{Amount, BudgetId, WallMs, WindowId};
use wire::catalog::Window;

use super::account::LedgerAccount;
use super::rolling::RollingLimit;
use super::{AccountSlot, BudgetAccounts, Ledger};
use crate::LogMs;

/// The spending of one account in its open window.
///
/// The figures of a rolling budget are those of its token bucket.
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
    /// The utilization of one account; `None` if no credit was requested in its open window.
    pub fn utilization(&self, budget: BudgetId, now: WallMs) -> Option<Utilization> {
        let accounts = self.budgets.get(&budget.budget())?;
        let slot = (budget.user(), accounts.open_window(self.now)?);
        Some(self.utilization_of(accounts, slot, accounts.read(slot)?.as_ref(), now))
    }

    /// An account's open window, and the spending that counts against its limit.
    pub fn spending(&self, account: BudgetId, now: WallMs) -> Option<(WindowId, Amount)> {
        let accounts = self.budgets.get(&account.budget())?;
        let window = accounts.open_window(self.now)?;
        let found = accounts.read((account.user(), window))?;
        Some((window, accounts.counted_spending(&found, self.clock_at(now))))
    }

    /// Reads up to `max_accounts` accounts of a per-user budget, starting at `from`. Returns those of the open window,
    /// and where to continue if there are more.
    pub fn user_utilizations(
        &self,
        budget: BudgetId,
        from: (u64, WindowId),
        max_accounts: usize,
        now: WallMs,
    ) -> (Vec<Utilization>, Option<(u64, WindowId)>) {
        let Some(accounts) = self.budgets.get(&budget) else { return (Vec::new(), None) };
        let open = accounts.open_window(self.now);
        let count = max_accounts.saturating_add(1);
        let mut slots: Vec<AccountSlot> =
            accounts.accounts.iter_from(&from).map(|(slot, _account)| *slot).take(count).collect();
        for (window, idle) in accounts.idle_users() {
            let of_idle = idle.users.iter_from(&from.0).map(|(user, _amounts)| (*user, window));
            slots.extend(of_idle.filter(|slot| *slot >= from).take(count));
        }
        slots.sort_unstable();
        let page = slots
            .iter()
            .take(max_accounts)
            .filter(|slot| slot.0 != 0 && Some(slot.1) == open)
            .filter_map(|slot| {
                Some(self.utilization_of(accounts, *slot, accounts.read(*slot)?.as_ref(), now))
            })
            .collect();
        (page, slots.get(max_accounts).copied())
    }

    /// The log clock at the wall time `now`. An idle mesh writes no entries, so it is extended by the time since the last.
    pub(super) const fn clock_at(&self, now: WallMs) -> LogMs {
        LogMs(self.clock.0.saturating_add(now.as_millis().saturating_sub(self.now.as_millis())))
    }

    fn utilization_of(
        &self,
        accounts: &BudgetAccounts,
        (user, window): AccountSlot,
        account: &LedgerAccount,
        now: WallMs,
    ) -> Utilization {
        let budget = &accounts.budget;
        let (spent, capacity) = if budget.is_provider_rate() {
            (accounts.counted_spending(account, self.clock_at(now)), budget.limit)
        } else if let Window::Rolling { seconds } = budget.window {
            let roll = RollingLimit { limit: budget.limit, seconds };
            (account.unrefilled(roll, self.clock_at(now)), Amount(roll.bucket()))
        } else {
            (account.spent(), budget.limit_of(user))
        };
        Utilization { account: budget.id.of_user(user), window, spent, capacity }
    }
}

impl BudgetAccounts {
    /// The spending that counts against the limit: for a rolling budget, only the recent part.
    pub(super) fn counted_spending(&self, account: &LedgerAccount, clock: LogMs) -> Amount {
        if let Window::Rolling { seconds } = self.budget.window {
            account.spent_in_span(RollingLimit { limit: self.budget.limit, seconds }, clock)
        } else {
            account.spent()
        }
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
    fn the_spending_of_a_rolling_budget_counts_for_one_span() {
        let mut ledger = ledger_with(100, Window::Rolling { seconds: 80 });
        ledger.compact(LogMs(0));
        spend(&mut ledger, BUDGET, 18);
        let after =
            |seconds: u64| ledger.spending(BUDGET, WallMs::from_millis(NOON + seconds * 1_000)).unwrap().1;
        assert_eq!([0, 79, 82].map(after), [18, 18, 0].map(Amount));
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
        let mut found = Vec::new();
        let mut next = Some((0, WindowId(0)));
        while let Some(from) = next {
            let (page, rest) = ledger.user_utilizations(BUDGET, from, 2, WallMs::from_millis(NOON));
            found.extend(page.iter().map(|one| (one.account.user(), one.spent.0)));
            next = rest;
        }
        assert_eq!(found, [(1, 10), (2, 20), (3, 30), (4, 40), (5, 50)]);
    }
}
