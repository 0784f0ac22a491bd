//! What a budget offers to the fast path: all usable credit of its open window, except what waiting calls ask for.

use std::sync::Arc;

use base::{Amount, BudgetId, Incarnation};

use super::Line;
use crate::wallet::fast_path::{FastPath, Label, Listing};

impl Line {
    /// Takes back what is on offer, until the next [`Line::plan`].
    pub(in crate::wallet) fn withdraw(&mut self) {
        if let Some((_window, account)) = &mut self.open {
            account.withdraw();
        }
        self.collect();
    }

    /// Makes the fast path forget the budget.
    pub(in crate::wallet) fn unlist(&mut self, budget: BudgetId, fast: &FastPath) {
        if self.listed.take().is_some() {
            fast.list(budget, None);
        }
    }

    /// Learns of the demand that the fast path served.
    pub(super) fn collect(&mut self) {
        if let Some((_window, account)) = &self.open {
            account.allowance.collect(&mut self.demand);
        }
    }

    /// A call begins to wait only while the offer is withdrawn, so that later calls never take what it waits for.
    pub(super) fn offer(&mut self) {
        if self.idle || self.is_over_limit() {
            return self.withdraw();
        }
        let awaited = self.waiting.sum();
        // While calls wait, the ceiling follows every hold.
        let low_water = if awaited > Amount::ZERO { Amount(u64::MAX) } else { self.ahead().1 };
        if let Some((_window, account)) = self.open.as_mut().filter(|_open| !self.resting) {
            account.allowance.set_low_water(low_water);
            account.offer(awaited);
        }
    }

    /// Tells the fast path of the open account, when anything about it changed.
    pub(super) fn list(&mut self, budget: BudgetId, incarnation: Incarnation, fast: &FastPath) {
        let Some((window, account)) = self.open() else { return self.unlist(budget, fast) };
        let said = self.facts.filter(|_facts| budget.user() == 0).map(|facts| (facts.limit, facts.spent));
        let label = Label { incarnation, window, soft: self.is_soft(), said };
        let is_same =
            |listed: &Listing| listed.label == label && Arc::ptr_eq(&listed.allowance, &account.allowance);
        if !self.listed.as_ref().is_some_and(is_same) {
            self.listed = Some(Listing { label, allowance: Arc::clone(&account.allowance) });
            fast.list(budget, self.listed.clone());
        }
    }
}
