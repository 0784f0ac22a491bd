//! End-user accounts of per-user budgets: created at a user's first call, and evicted when nothing would be lost.
//!
//! A user's state is kept while they have calls in progress or leased credit. It is evicted once the user is idle, all
//! unused credit is returned and central has acknowledged the spend. A later call starts again from central's counters.
//! Central is notified, so that it drops the lease too. Replies to rows from before an eviction are ignored.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, Mono};
use wire::ledger::CreditReportRow;

use super::account::AccountCheckpoint;
use super::budget_state::BudgetState;
use super::recalls::RecallStats;
use super::{AccountMark, JournalRecord, Wallet};

/// Maximum end-user accounts over all budgets. A budget gets another only while it has fewer than remain free, so it
/// can take at most half and always leaves some for the others.
const MAX_USER_ACCOUNTS: usize = 200_000;
/// From this many accounts on, users keep no standing credit and are evicted as soon as they are idle.
const CROWDED_USER_ACCOUNTS: usize = 50_000;

/// Bookkeeping for all end-user accounts.
#[derive(Debug, Default)]
pub(super) struct UserAccounts {
    total: usize,
    by_budget: BTreeMap<BudgetId, usize>,
    /// The lowest number of a new row: above those of every evicted account.
    first_row_number: u64,
    /// Rows that notify central of evictions.
    eviction_rows: Vec<CreditReportRow>,
    /// Recall counters of evicted accounts.
    recalls: BTreeMap<BudgetId, RecallStats>,
}

impl UserAccounts {
    pub(super) const fn first_row_number(&self) -> u64 {
        self.first_row_number
    }

    pub(super) const fn is_crowded(&self) -> bool {
        self.total >= CROWDED_USER_ACCOUNTS
    }

    /// The number of end-user accounts of one budget.
    pub(super) fn count(&self, budget: BudgetId) -> usize {
        self.by_budget.get(&budget).copied().unwrap_or_default()
    }

    /// Takes up to `max` eviction rows.
    pub(super) fn eviction_rows(&mut self, max: usize) -> Vec<CreditReportRow> {
        self.eviction_rows.drain(..max.min(self.eviction_rows.len())).collect()
    }

    pub(super) const fn has_eviction_rows(&self) -> bool {
        !self.eviction_rows.is_empty()
    }

    pub(super) fn take_recalls(&mut self) -> BTreeMap<BudgetId, RecallStats> {
        std::mem::take(&mut self.recalls)
    }

    fn has_room(&self, account: BudgetId) -> bool {
        account.user() == 0 || self.count(account.budget()) < MAX_USER_ACCOUNTS.saturating_sub(self.total)
    }
}

impl Wallet {
    #[cfg(test)]
    pub(super) const fn users(&self) -> usize {
        self.users.total
    }

    /// Wakes the states of a call's accounts, and creates those of configured accounts on first use.
    pub(super) fn activate(&mut self, amounts: &[(BudgetId, Amount)]) {
        for (account, _amount) in amounts {
            if let Some(state) = self.budgets.get_mut(account) {
                self.activity.wake(*account, state);
            } else if self.settings.get(*account).is_some() && self.users.has_room(*account) {
                self.budget_state(*account);
            }
        }
    }

    /// Returns an account's state, after creating or waking it if necessary.
    pub(super) fn budget_state(&mut self, account: BudgetId) -> &mut BudgetState {
        let state = self.budgets.entry(account).or_insert_with(|| {
            let is_user = account.user() != 0;
            if is_user {
                self.users.total += 1;
                *self.users.by_budget.entry(account.budget()).or_default() += 1;
            }
            self.activity.add(account);
            // Only end-user accounts return after an eviction, so other budgets number their rows from zero.
            let mut state = BudgetState::numbered(if is_user { self.users.first_row_number } else { 0 });
            state.configure(self.settings.get(account));
            Box::new(state)
        });
        self.activity.wake(account, state);
        state
    }

    /// Evicts an end user's account, or a budget that central has dropped, if nothing would be lost. Returns whether it did.
    ///
    /// A budget that is only removed keeps its counters: it may return, and grants and transfers then add to them.
    pub(super) fn try_evict(&mut self, account: BudgetId, now: Mono) -> bool {
        let evictable = |state: &BudgetState| {
            (account.user() != 0 || state.is_dropped)
                && (self.attached || state.open().is_none())
                && state.is_evictable(now)
        };
        if !self.budgets.get(&account).is_some_and(|state| evictable(state)) {
            return false;
        }
        let Some(mut state) = self.budgets.remove(&account) else { return false };
        state.remove_entry(account, &self.fast);
        self.activity.remove(account);
        if account.user() == 0 {
            return true;
        }
        if let Some(((window, _account), current)) =
            state.open().zip(self.current).filter(|_| self.idle.has_siblings())
        {
            // Central drops the lease, so a later process must not add a transfer to these counters.
            let erased = AccountMark::new(current, (account, window), AccountCheckpoint::default());
            self.outbox.push(JournalRecord::Mark(erased));
        }
        let users = &mut self.users;
        let (eviction_row, next) = state.eviction_row(account);
        users.eviction_rows.extend(eviction_row);
        state.recalls.add_to(account, &mut users.recalls);
        users.first_row_number = users.first_row_number.max(next);
        users.total = users.total.saturating_sub(1);
        match users.count(account.budget()) {
            0 | 1 => users.by_budget.remove(&account.budget()),
            count => users.by_budget.insert(account.budget(), count - 1),
        };
        true
    }
}
