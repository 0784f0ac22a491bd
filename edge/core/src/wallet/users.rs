//! End users who each have an account of a budget: met at their first call, forgotten when nothing would be lost.
//!
//! A user's line is kept while calls of theirs are in progress or credit is out. Once a user is idle, all unused credit went
//! back and central has heard what was spent, the line is forgotten, and with it all memory of that user; a later call
//! begins where central says that the account stands. Central is told, so that it forgets the holder, too. Nothing that is
//! said of rows before a user was forgotten counts after it.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, Mono};
use wire::ledger::CreditReportRow;

use super::Wallet;
use super::budget_state::BudgetState;
use super::recalls::RecallStats;

/// Users' accounts of all budgets at most. A budget gets another only while it has fewer than are still free, so one budget
/// has at most half of them and always leaves some to the others.
const MAX_USER_ACCOUNTS: usize = 200_000;
/// With this many accounts, users keep no standing credit, and so are forgotten as soon as they are idle.
const CROWDED_USER_ACCOUNTS: usize = 50_000;

/// What is known of users together.
#[derive(Debug, Default)]
pub(super) struct UserAccounts {
    /// Lines of users.
    total: usize,
    /// The same by budget.
    by_budget: BTreeMap<BudgetId, usize>,
    /// From which number on a new line's rows are numbered: above those of every line that was forgotten.
    first_row_number: u64,
    /// What central is to be told of those that were forgotten.
    eviction_rows: Vec<CreditReportRow>,
    /// What central asked them for.
    recalls: BTreeMap<BudgetId, RecallStats>,
}

impl UserAccounts {
    pub(super) const fn first_row_number(&self) -> u64 {
        self.first_row_number
    }

    pub(super) const fn is_crowded(&self) -> bool {
        self.total >= CROWDED_USER_ACCOUNTS
    }

    /// The number of users' lines of one budget.
    pub(super) fn count(&self, budget: BudgetId) -> usize {
        self.by_budget.get(&budget).copied().unwrap_or_default()
    }

    /// Takes up to `most` rows that tell central of forgotten users.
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

    /// Wakes the lines of a call's accounts, and creates those of configured accounts that are used for the first time.
    pub(super) fn activate(&mut self, amounts: &[(BudgetId, Amount)]) {
        for (account, _amount) in amounts {
            if let Some(state) = self.budgets.get_mut(account) {
                self.activity.wake(*account, state);
            } else if self.settings.get(*account).is_some() && self.users.has_room(*account) {
                self.budget_state(*account);
            }
        }
    }

    /// The line of an account, awake. It is created if there is none.
    pub(super) fn budget_state(&mut self, account: BudgetId) -> &mut BudgetState {
        let state = self.budgets.entry(account).or_insert_with(|| {
            let is_user = account.user() != 0;
            if is_user {
                self.users.total += 1;
                *self.users.by_budget.entry(account.budget()).or_default() += 1;
            }
            self.activity.add(account);
            // Of a budget with one account nothing is ever forgotten.
            let mut state = BudgetState::numbered(if is_user { self.users.first_row_number } else { 0 });
            state.configure(self.settings.get(account));
            Box::new(state)
        });
        self.activity.wake(account, state);
        state
    }

    /// Forgets an active line if it is a user's and nothing would be lost. Returns whether it did.
    pub(super) fn try_evict(&mut self, account: BudgetId, now: Mono) -> bool {
        let evictable =
            |state: &BudgetState| (self.attached || state.open().is_none()) && state.is_evictable(now);
        if account.user() == 0 || !self.budgets.get(&account).is_some_and(|state| evictable(state)) {
            return false;
        }
        let Some(mut state) = self.budgets.remove(&account) else { return false };
        state.remove_entry(account, &self.fast);
        self.activity.remove(account);
        let (users, (eviction_row, next)) = (&mut self.users, state.eviction_row(account));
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
