//! Publishes a budget's credit to the fast path: all usable credit of the open window, except what waiting calls need.

use std::sync::Arc;

use base::{Amount, BudgetId, Incarnation};

use super::BudgetState;
use crate::wallet::fast_path::{AccountInfo, FastPath, FastPathEntry};

impl BudgetState {
    /// Withdraws the published credit until the next [`BudgetState::sync`].
    pub(in crate::wallet) fn withdraw(&mut self) {
        if let Some((_window, account)) = &mut self.open {
            account.withdraw();
        }
        self.collect();
    }

    /// Removes the budget's entry from the fast path.
    pub(in crate::wallet) fn remove_entry(&mut self, budget: BudgetId, fast: &FastPath) {
        if self.entry.take().is_some() {
            fast.set_entry(budget, None);
        }
    }

    /// Collects the demand that the fast path recorded.
    pub(super) fn collect(&mut self) {
        if let Some((_window, account)) = &self.open {
            account.allowance.collect(&mut self.demand);
        }
    }

    /// A call starts waiting only while published credit is withdrawn, so later calls never take the credit that it
    /// waits for.
    pub(super) fn publish(&mut self) {
        if self.idle || self.is_over_limit() {
            return self.withdraw();
        }
        let awaited = self.waiting.sum();
        // While calls wait, every hold triggers a ceiling update.
        let low_water = if awaited > Amount::ZERO { Amount(u64::MAX) } else { self.headroom().1 };
        if let Some((_window, account)) = self.open.as_mut().filter(|_open| !self.stopping) {
            account.allowance.set_low_water(low_water);
            account.publish(awaited);
        }
    }

    /// Updates the fast path's entry for the open account if it changed.
    pub(super) fn update_entry(&mut self, budget: BudgetId, incarnation: Incarnation, fast: &FastPath) {
        let Some((window, account)) = self.open() else { return self.remove_entry(budget, fast) };
        let last_grant =
            self.balance.filter(|_balance| budget.user() == 0).map(|balance| (balance.limit, balance.spent));
        let info = AccountInfo { incarnation, window, soft: self.is_soft(), last_grant };
        let is_same = |listed: &FastPathEntry| {
            listed.info == info && Arc::ptr_eq(&listed.allowance, &account.allowance)
        };
        if !self.entry.as_ref().is_some_and(is_same) {
            self.entry = Some(FastPathEntry { info, allowance: Arc::clone(&account.allowance) });
            fast.set_entry(budget, self.entry.clone());
        }
    }
}
