//! The compact form of end users' accounts that have no lease.
//!
//! Only the amounts that count against the user's limit are retained. The account's totals join a sum, so that the
//! budget's balance stays the same. The next use restores the account. A rolling account whose bucket is full again
//! equals a new one, so nothing of it is retained.

use std::borrow::Cow;

use base::{Amount, SharedMap, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::Window;

use super::account::{AccountTotals, LedgerAccount, saturating_amount};
use super::{AccountSlot, BudgetAccounts, MAX_USER_ACCOUNTS};
use crate::LogMs;

/// Maximum idle users of one budget and window: about 300 MB of a snapshot.
const MAX_IDLE_USERS: usize = 20_000_000;

/// The idle users of one budget and window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdleUsers {
    pub(super) users: SharedMap<u64, IdleUser>,
    /// The sum of the totals of all accounts that were compacted.
    pub(super) totals: AccountTotals,
    /// The spending of those that have not been restored.
    pub(super) spent: u128,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdleUser {
    pub(super) spent: Amount,
    reserved: Amount,
}

impl IdleUser {
    fn account(self) -> LedgerAccount {
        let mut account = LedgerAccount::default();
        account.carried = self.spent;
        (account.totals.granted, account.totals.unsettled) = (self.reserved.0.into(), self.reserved.0.into());
        account
    }
}

impl BudgetAccounts {
    /// The idle users of each window.
    pub(super) fn idle_users(&self) -> impl Iterator<Item = (WindowId, &IdleUsers)> {
        let shared = self.accounts.iter().take_while(|(slot, _account)| slot.0 == 0);
        shared.filter_map(|(slot, account)| Some((slot.1, account.idle.as_deref()?)))
    }

    /// A user's compacted accounts.
    pub(super) fn idle_accounts(&self, user: u64) -> impl Iterator<Item = (WindowId, LedgerAccount)> {
        self.idle_users().filter_map(move |(window, idle)| Some((window, idle.users.get(&user)?.account())))
    }

    /// An account, whether or not it is compacted.
    pub(super) fn read(&self, (user, window): AccountSlot) -> Option<Cow<'_, LedgerAccount>> {
        let idle =
            || self.idle_accounts(user).find(|found| found.0 == window).map(|found| Cow::Owned(found.1));
        self.accounts.get(&(user, window)).map(|account| Cow::Borrowed(&**account)).or_else(idle)
    }

    /// Restores a user's compacted accounts.
    pub(super) fn restore_user(&mut self, user: u64) {
        if user == 0 {
            return;
        }
        let restored: Vec<_> = self.idle_accounts(user).collect();
        for (window, account) in restored {
            if let Some(shared) = self.accounts.get_mut(&(0, window))
                && let Some(idle) = &mut shared.idle
                && let Some(found) = idle.users.remove(&user)
            {
                idle.spent -= u128::from(found.spent.0);
                idle.totals.granted -= u128::from(found.reserved.0);
                idle.totals.unsettled -= u128::from(found.reserved.0);
                self.accounts.insert((user, window), Box::new(account));
            }
        }
    }

    /// Compacts a user's account that has no lease, unless something would be lost.
    pub(super) fn compact_user(&mut self, (user, window): AccountSlot, now: WallMs, clock: LogMs) {
        let Some(account) = self.accounts.get(&(user, window)) else { return };
        let is_rolling = matches!(self.budget.window, Window::Rolling { .. });
        // Inherited amounts are computed again at the next use, and only the budget's sum lacks them until then.
        let stays = window != self.budget.window_at(now)
            || account.totals.corrected != 0
            || account.in_transit.is_some()
            || (account.inherited.is_some() && self.accounts.len() < MAX_USER_ACCOUNTS / 2)
            || (is_rolling && self.counted_spending(account, clock) > Amount::ZERO);
        if stays {
            return;
        }
        let totals = account.totals;
        let own = account.own_amounts();
        let compacted = IdleUser { spent: saturating_amount(own.spent.unsigned_abs()), reserved: own.held };
        let idle = self.accounts.get_or_insert_default(&(0, window)).idle.get_or_insert_default();
        if idle.users.len() >= MAX_IDLE_USERS {
            return;
        }
        if !is_rolling {
            idle.users.insert(user, compacted);
        }
        idle.spent += u128::from(compacted.spent.0);
        idle.totals.granted += totals.granted;
        idle.totals.returned += totals.returned;
        idle.totals.receipts += totals.receipts;
        idle.totals.crash += totals.crash;
        idle.totals.overrun += totals.overrun;
        idle.totals.unsettled += totals.unsettled;
        self.accounts.remove(&(user, window));
    }
}
