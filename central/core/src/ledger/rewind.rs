//! Sets the ledger's time back after fast clocks have moved it ahead.
//!
//! Windows that opened early get their whole limit back, for when they really begin. Their spending moves to the present
//! window if that has an account: the clocks then went wrong within it, so all of the spending belongs there. An
//! incarnation never returns to an earlier window, so every edge takes a new one.

use std::time::Duration;

use base::{Name, WallMs};

use super::{BudgetAccounts, Ledger};

/// A smaller lead is waited out.
const MAX_LEAD: Duration = Duration::from_secs(60);

impl Ledger {
    /// How far the ledger's time is after `now`, if that is more than a minute.
    pub fn ahead_of(&self, now: WallMs) -> Option<Duration> {
        Some(self.now.since(now)).filter(|lead| *lead > MAX_LEAD)
    }

    /// Sets the time back to `now` if it is ahead. Returns the edges that must register again, with their boot IDs.
    pub fn rewind(&mut self, now: WallMs) -> Vec<(Name, u64)> {
        if self.ahead_of(now).is_none() {
            return Vec::new();
        }
        self.now = now;
        for budget_accounts in self.budgets.values_mut() {
            budget_accounts.rewind(now);
        }
        self.edges.iter_mut().filter_map(|(name, edge)| Some((name.clone(), edge.fence()?))).collect()
    }
}

impl BudgetAccounts {
    fn rewind(&mut self, now: WallMs) {
        self.versions.rewind(now);
        let present = self.budget.window_at(now);
        let mut moved = Vec::<(u64, i128)>::new();
        for ((user, window), account) in self.accounts.iter_mut().filter(|(slot, _account)| slot.1 >= present)
        {
            account.unseal();
            if *window > present {
                let spent = account.own_amounts().spent;
                account.totals.corrected = account.totals.corrected.saturating_sub(spent);
                if let Some(idle) = account.idle.take() {
                    moved.extend(idle.users.iter().map(|(user, of)| (*user, i128::from(of.spent.0))));
                }
                moved.push((*user, spent));
            }
        }
        for (user, spent) in moved {
            self.restore_user(user);
            if let Some(account) = self.accounts.get_mut(&(user, present)) {
                account.totals.corrected = account.totals.corrected.saturating_add(spent);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{Amount, Incarnation};
    use wire::catalog::Window;
    use wire::ledger::CreditReportRow;

    use super::*;
    use crate::ledger::RegisterOutcome;
    use crate::ledger::tests::{NOON, budget, ledger_with, name, report, row, when};

    const DAY: u64 = 86_400_000;

    #[test]
    fn spending_under_a_fast_clock_counts_in_the_window_in_which_it_happened() {
        for (corrected_on, left) in [(0, 50), (1, 100)] {
            let mut ledger = ledger_with(100, Window::Day);
            assert_eq!([spend(&mut ledger, 1, 0, 30), spend(&mut ledger, 1, 40, 20)], [30, 20]);
            let now = when(NOON + corrected_on * DAY).0;
            assert!(ledger.rewind(now).contains(&(name("a"), 1)));
            assert!(ledger.rewind(now).is_empty(), "a repetition changes nothing");
            assert_eq!(
                ledger.register(&name("a"), 1, Some(Incarnation(1)), None),
                RegisterOutcome::Welcome { incarnation: Incarnation(2), superseded: None }
            );
            assert!(spend(&mut ledger.clone(), 2, corrected_on, left + 1) <= left);
            assert_eq!(spend(&mut ledger, 2, corrected_on, left), left);
            assert_eq!([2, 40].map(|day| spend(&mut ledger, 2, day, 100)), [100, 100]);
        }
    }

    /// Asks for `amount` on a day, and spends what is granted.
    fn spend(ledger: &mut Ledger, incarnation: u32, day: u64, amount: u64) -> u64 {
        let at = when(NOON + day * DAY);
        let window = budget(100, Window::Day).window_at(at.0);
        let mut send = |row: CreditReportRow| {
            let reports = [(name("a"), report(Incarnation(incarnation), CreditReportRow { window, ..row }))];
            ledger.report(at, &reports)[0].1.rows[0].granted.0
        };
        let granted = send(CreditReportRow { shortfall: Amount(amount), ..row(0, 0, amount) });
        send(row(granted, 0, 0))
    }
}
