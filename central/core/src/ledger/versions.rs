//! Keeps a budget's spending when an edit gives it a new ID.
//!
//! A lease belongs to one ID and window, so the accounts of earlier versions stay as they are and go on settling. The
//! current version counts their spending, and the credit that edges still hold of them, against its own limit. An edge
//! that has not heard of the edit therefore cannot cause overspending.

use base::{Amount, BudgetId, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, Window};

use super::account::{InheritedAmounts, LedgerAccount};
use super::report::is_live;
use super::rolling::RollingLimit;
use super::{BudgetAccounts, Ledger};
use crate::LogMs;
use crate::collect::CollectOrdered as _;

/// Maximum number of earlier versions that a budget counts. The oldest is dropped first.
const MAX_VERSIONS: usize = 64;
/// Idle users whose spending a new version shows at once. That of the others counts from their next call.
const MAX_RESTORED_USERS: usize = 100_000;

/// The links between the versions of one budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BudgetVersions {
    /// Oldest first; empty unless this is the newest version.
    earlier: Vec<EarlierVersion>,
    /// The newest version, and the time until which it counts this one.
    successor: Option<(BudgetId, WallMs)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EarlierVersion {
    id: BudgetId,
    replaced: WallMs,
    /// The spending of all end users at the last edit, if only the earlier version is per user.
    of_all_users: i128,
}

impl BudgetVersions {
    /// Dates the edits after `now` at that time.
    pub(super) fn rewind(&mut self, now: WallMs) {
        for version in &mut self.earlier {
            version.replaced = version.replaced.min(now);
        }
    }

    /// Whether a later version still counts these accounts, so that none may be evicted.
    pub(super) fn is_counted(&self, now: WallMs) -> bool {
        self.successor.is_some_and(|(_id, until)| now < until)
    }
}

impl Ledger {
    /// Lets a removed budget and its earlier versions be dropped with their spending.
    pub(crate) fn discard_budget(&mut self, id: BudgetId) {
        let earlier = self.budgets.get(&id).map(|of| of.versions.earlier.clone()).unwrap_or_default();
        for id in earlier.iter().map(|version| version.id).chain([id]) {
            if let Some(of) = self.budgets.get_mut(&id).filter(|of| of.removed) {
                of.removal.is_final = true;
            }
        }
    }

    /// Makes `new` the next version of the removed budget `old`.
    pub(crate) fn inherit(&mut self, (at, clock): (WallMs, LogMs), old: BudgetId, new: &Budget) {
        self.now = self.now.max(at);
        self.clock = self.clock.max(clock);
        let Some(replaced) = self.budgets.get_mut(&old) else { return };
        let mut earlier = std::mem::take(&mut replaced.versions.earlier);
        earlier.push(EarlierVersion { id: old, replaced: self.now, of_all_users: 0 });
        let is_used = |id| self.budgets.get(&id).is_some_and(|of| !of.accounts.is_empty());
        earlier.retain(|version| version.id != new.id && is_used(version.id));
        earlier.drain(..earlier.len().saturating_sub(MAX_VERSIONS));

        let open = new.window_at(self.now);
        let until = new.window_end(open).unwrap_or(WallMs::from_millis(u64::MAX));
        let mut users = std::iter::once(0).collect_set();
        for version in &mut earlier {
            let Some(of) = self.budgets.get_mut(&version.id) else { continue };
            of.versions.successor = Some((new.id, until));
            version.of_all_users = 0;
            let counted = of.idle_users().filter(|(window, _idle)| of.counts_in(*window, open, self.now));
            for (_window, idle) in counted {
                if new.is_per_user() {
                    users.extend(idle.users.keys().take(MAX_RESTORED_USERS));
                } else if !idle.users.is_empty() {
                    version.of_all_users = version.of_all_users.saturating_add_unsigned(idle.spent);
                }
            }
            for ((user, window), account) in &of.accounts {
                if *user == 0 || !of.counts_in(*window, open, self.now) {
                    continue;
                }
                if new.is_per_user() {
                    users.insert(*user);
                } else {
                    version.of_all_users = version.of_all_users.saturating_add(account.own_amounts().spent);
                }
            }
        }
        if let Some(of) = self.budgets.get_mut(&new.id) {
            of.versions = BudgetVersions { earlier, successor: None };
        }
        for user in users {
            if let Window::Rolling { seconds } = new.window {
                self.drain_bucket(old, new.id.of_user(user), RollingLimit { limit: new.limit, seconds });
            } else {
                self.refresh_inherited(new.id.of_user(user));
            }
        }
    }

    /// Updates what the newest version of an account counts of earlier ones. Returns that version's account, if it has
    /// any.
    pub(super) fn refresh_inherited(&mut self, account: BudgetId) -> Option<BudgetId> {
        let user = account.user();
        let named = self.budgets.get(&account.budget())?;
        let newest = match named.versions.successor {
            Some((id, _until)) if named.removed => self.budgets.get(&id)?,
            _current => named,
        };
        if newest.versions.earlier.is_empty() || matches!(newest.budget.window, Window::Rolling { .. }) {
            return None;
        }
        let id = newest.budget.id.of_user(user);
        let slot = (user, newest.open_window(self.now)?);
        let amounts = self.inherited(newest, slot);
        let of = self.accounts_of(id).filter(|of| of.has_capacity(slot))?;
        if amounts != InheritedAmounts::default() {
            of.accounts.get_or_insert_default(&slot).inherited = Some(Box::new(amounts));
        } else {
            of.accounts.get_mut(&slot)?.inherited = None;
        }
        Some(id)
    }

    fn inherited(&self, newest: &BudgetAccounts, (user, open): (u64, WindowId)) -> InheritedAmounts {
        let mut sum = InheritedAmounts::default();
        for version in newest.versions.earlier.iter().filter(|one| one.replaced.as_millis() >= open.0) {
            let is_comparable = |of: &&BudgetAccounts| of.removed && of.budget.unit == newest.budget.unit;
            let Some(of) = self.budgets.get(&version.id).filter(is_comparable) else { continue };
            sum.add(InheritedAmounts { spent: version.of_all_users, ..InheritedAmounts::default() });
            let accounts =
                of.accounts.iter_from(&(user, WindowId(0))).take_while(|(slot, _account)| slot.0 == user);
            for (_slot, account) in accounts.filter(|(slot, _account)| of.counts_in(slot.1, open, self.now)) {
                sum.add(self.amounts_of(&of.budget, account));
            }
            for (_window, account) in
                of.idle_accounts(user).filter(|idle| of.counts_in(idle.0, open, self.now))
            {
                sum.add(account.own_amounts());
            }
        }
        sum
    }

    fn amounts_of(&self, budget: &Budget, account: &LedgerAccount) -> InheritedAmounts {
        let mut amounts = account.own_amounts();
        if matches!(budget.window, Window::Rolling { .. }) {
            // The account has all spending ever, of which the last span holds at most the limit.
            amounts.spent = amounts.spent.min(budget.limit.0.into());
        }
        let live = account.holders.iter().filter(|(holder, _lease)| is_live(holder, &self.edges));
        amounts.returnable =
            live.fold(Amount::ZERO, |sum, (_holder, lease)| sum.saturating_add(lease.unspent()));
        amounts
    }

    /// Takes the spending of the version `old` out of a rolling account's burst.
    fn drain_bucket(&mut self, old: BudgetId, account: BudgetId, roll: RollingLimit) -> Option<()> {
        let user = account.user();
        let clock = self.clock;
        let of = self.budgets.get(&old)?;
        let unit = of.budget.unit;
        let before = of.read((user, of.budget.window_at(self.now)))?.into_owned();
        let used = match of.budget.window {
            Window::Rolling { seconds } => {
                before.unrefilled(RollingLimit { limit: of.budget.limit, seconds }, clock)
            }
            _fixed => before.spent(),
        };
        let slot = (user, WindowId(0));
        let new =
            self.accounts_of(account).filter(|new| new.budget.unit == unit && new.has_capacity(slot))?;
        new.accounts.get_or_insert_default(&slot).restart_bucket(roll, used, clock);
        Some(())
    }
}

impl BudgetAccounts {
    /// Whether this version's `window` counts in the window `open` of a later one. The ledger does not know when within
    /// a window something was spent, so it counts whole: until it ends, and for good if most of it lies in `open`.
    fn counts_in(&self, window: WindowId, open: WindowId, now: WallMs) -> bool {
        self.budget
            .window_end(window)
            .is_none_or(|end| now < end || window.0.midpoint(end.as_millis()) >= open.0)
    }
}

#[cfg(test)]
mod tests {
    use base::{Incarnation, Unit};
    use wire::calendar::BudgetTimeZone;
    use wire::catalog::BudgetScope;
    use wire::ledger::CreditReportRow;

    use super::super::tests::{NOON, balanced, budget, ledger_with, name, report, row, when};
    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn spending_outlasts_any_sequence_of_windows_and_counts_once() {
        let versions = [Window::Month, Window::Day, Window::Total, Window::Hour];
        let versions: Vec<_> =
            versions.into_iter().zip(10..).map(|(window, id)| version(id, window)).collect();
        let mut ledger = start(&versions[0]);
        let mut last = &versions[0];
        for (next, turn) in versions.iter().cycle().skip(1).zip(1..=8) {
            spend(&mut ledger, last.id, NOON, 10);
            edit(&mut ledger, last, next);
            let found = ledger.current_row(next.id).unwrap();
            assert_eq!((found.spent.0, found.left.0), (turn * 10, 100 - turn * 10));
            last = next;
        }
        assert_eq!(spend(&mut ledger, last.id, NOON, 20), 20);
        assert_eq!(spend(&mut ledger, last.id, NOON, 1), 0);
        balanced(&ledger);
    }

    #[test]
    fn credit_of_an_earlier_version_is_granted_again_only_once_it_is_returned() {
        let old = version(10, Window::Total);
        let new = version(11, Window::Day);
        let mut ledger = start(&old);
        send(&mut ledger, old.id, NOON, CreditReportRow { shortfall: Amount(100), ..row(0, 0, 100) });
        edit(&mut ledger, &old, &new);
        assert_eq!(ledger.current_row(new.id).unwrap().left, Amount::ZERO);
        send(&mut ledger, old.id, NOON, row(70, 30, 0));
        let found = ledger.current_row(new.id).unwrap();
        assert_eq!((found.spent.0, found.left.0), (70, 30));
    }

    #[test]
    fn after_a_change_of_time_zone_a_spent_day_ends_at_the_nearest_new_midnight() {
        // From +10 to +13, the old day lies mostly before the new one, and ends at its own midnight.
        for (old_offset_h, offset_h, free_after_h) in [(0, 1, 11), (0, -5, 17), (10, 13, 2)] {
            let [old, new] = [(10, old_offset_h), (11, offset_h)].map(|(id, hours)| {
                let zone =
                    BudgetTimeZone { name: "z".into(), offsets: vec![(WallMs::default(), hours * 3_600)] };
                Budget { zone, ..version(id, Window::Day) }
            });
            let mut ledger = start(&old);
            spend(&mut ledger, old.id, NOON, 100);
            edit(&mut ledger, &old, &new);
            let free = NOON + free_after_h * HOUR;
            assert_eq!(
                [free - 1, free].map(|at| spend(&mut ledger, new.id, at, 100)),
                [0, 100],
                "{offset_h}"
            );
        }
    }

    #[test]
    fn each_user_keeps_its_spending_and_a_single_account_gets_their_sum() {
        let scope = BudgetScope::EachUser("acme".parse().unwrap(), None);
        let [old, new] = [(10, Window::Hour), (11, Window::Total)]
            .map(|(id, window)| Budget { scope: scope.clone(), ..version(id, window) });
        let mut ledger = start(&old);
        spend(&mut ledger, old.id.of_user(1), NOON, 100);
        edit(&mut ledger, &old, &new);
        assert_eq!([1, 2].map(|user| spend(&mut ledger, new.id.of_user(user), NOON + 99 * HOUR, 5)), [0, 5]);
        let single = version(12, Window::Total);
        edit(&mut ledger, &new, &single);
        assert_eq!(ledger.current_row(single.id).unwrap().spent, Amount(105));
    }

    #[test]
    fn a_rolling_budget_gets_no_new_burst_and_another_unit_starts_from_zero() {
        let [old, new] = [(10, 60), (11, 80)].map(|(id, seconds)| version(id, Window::Rolling { seconds }));
        let mut ledger = start(&old);
        spend(&mut ledger, old.id, NOON, 20);
        edit(&mut ledger, &old, &new);
        assert_eq!([0, 10_000].map(|ms| spend(&mut ledger, new.id, NOON + ms, 10)), [0, 10]);
        let dollars = Budget { unit: Unit::NanoUsd, ..version(12, Window::Total) };
        edit(&mut ledger, &new, &dollars);
        assert_eq!(spend(&mut ledger, dollars.id, NOON + 10_000, 100), 100);
    }

    #[test]
    fn a_rolling_budget_in_another_unit_starts_with_a_whole_burst() {
        let old = version(10, Window::Rolling { seconds: 60 });
        let dollars = Budget { unit: Unit::NanoUsd, ..version(11, old.window) };
        let mut ledger = start(&old);
        assert_eq!(spend(&mut ledger, old.id, NOON, 20), 20);
        edit(&mut ledger, &old, &dollars);
        assert_eq!(spend(&mut ledger, dollars.id, NOON, 20), 20);
    }

    fn version(id: u64, window: Window) -> Budget {
        Budget { id: BudgetId(id.into()), ..budget(100, window) }
    }

    fn start(first: &Budget) -> Ledger {
        let mut ledger = ledger_with(1, Window::Total);
        ledger.set_budget(first);
        ledger
    }

    fn edit(ledger: &mut Ledger, old: &Budget, new: &Budget) {
        ledger.remove_budget(old.id);
        ledger.set_budget(new);
        ledger.inherit(when(NOON), old.id, new);
    }

    fn send(ledger: &mut Ledger, budget: BudgetId, at: u64, row: CreditReportRow) -> wire::ledger::GrantRow {
        let window = ledger.budget(budget).unwrap().window_at(WallMs::from_millis(at));
        let row = CreditReportRow { budget, window, ..row };
        ledger.report(when(at), &[(name("a"), report(Incarnation(1), row))]).remove(0).1.rows.remove(0)
    }

    /// Asks for `amount`, and spends and returns the amount that is granted.
    fn spend(ledger: &mut Ledger, budget: BudgetId, at: u64, amount: u64) -> u64 {
        let grant =
            send(ledger, budget, at, CreditReportRow { shortfall: Amount(amount), ..row(0, 0, amount) });
        send(ledger, budget, at, row(grant.granted.0, 0, 0));
        grant.granted.0 - grant.acked_spent.0
    }
}
