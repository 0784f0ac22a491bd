//! The order in which waiting calls get their holds.
//!
//! A call waits in the queue of each of its budgets, and so counts as demand for all of them. While one budget has run
//! out of credit, the call is parked: it leaves the other queues. Otherwise, calls queued behind a small budget would
//! pull all credit of a shared budget to this edge.

use base::{Amount, BudgetId};

use super::budget_state::BudgetState;
use super::waiting::WaitingCall;
use super::{WaitId, Wallet};

impl Wallet {
    /// Serves the waiting calls of each budget in arrival order, as long as it has usable credit for one of them.
    pub(super) fn serve_under(&mut self, budgets: impl Iterator<Item = BudgetId>) {
        for budget in budgets {
            let mut after = None;
            while let Some(state) = self.budgets.get(&budget).filter(|state| state.may_serve())
                && let Some((id, _amount)) =
                    state.waiting.next(after).filter(|(_id, amount)| !state.blocks(*amount))
            {
                self.serve_one(id);
                after = Some(id);
            }
        }
    }

    /// Serves all waiting calls in arrival order.
    pub(super) fn serve(&mut self) {
        for id in self.waiting.ids() {
            self.serve_one(id);
        }
    }

    /// Gives a waiting call its hold if credit is available. It overtakes an earlier call only if central cannot grant
    /// that call's shortfall.
    fn serve_one(&mut self, id: WaitId) {
        self.resume(id);
        let Some(waiter) = self.waiting.get(id) else { return };
        let Some(parts) = self.fit(&waiter.amounts) else { return };
        let mut states = waiter.amounts.iter().filter_map(|(budget, _amount)| self.budgets.get(budget));
        if states.any(|state| state.is_blocked_by_earlier(id)) {
            return;
        }
        // Dequeue first, or the ceiling would be raised for this call twice.
        if let Some(waiter) = self.dequeue(id) {
            let held = self.take(&waiter.amounts, parts);
            self.waiting.decide(id, Ok(held));
        }
    }

    pub(super) fn dequeue(&mut self, id: WaitId) -> Option<WaitingCall> {
        let waiter = self.waiting.remove(id)?;
        for (budget, _amount) in &waiter.amounts {
            if let Some(state) = self.budgets.get_mut(budget) {
                state.dequeue(id);
            }
        }
        Some(waiter)
    }

    /// Adds a call to the queues of these budgets. Their published credit must already be withdrawn.
    pub(super) fn enqueue(&mut self, id: WaitId, amounts: &[(BudgetId, Amount)]) {
        for (budget, amount) in amounts {
            let lacks = self.budgets.get_mut(budget).is_some_and(|state| state.enqueue(id, *amount));
            self.report_soon(*budget, lacks);
            self.sync(*budget);
        }
    }

    /// Parks a call if central has no credit for one of its budgets.
    pub(super) fn park(&mut self, id: WaitId) {
        let Some(waiter) = self.waiting.get(id).filter(|waiter| waiter.amounts.len() > 1) else { return };
        let is_starved = |(budget, amount): &(BudgetId, Amount)| {
            self.queue_of(*budget, id)
                .is_some_and(|state| state.starved_since().is_some() && !state.lacks_only_ceiling(*amount))
        };
        let (starved, others): (Vec<_>, Vec<_>) = waiter.amounts.iter().copied().partition(is_starved);
        if starved.is_empty() {
            return;
        }
        for (budget, _amount) in others {
            if let Some(state) = self.budgets.get_mut(&budget).filter(|state| state.waiting.contains(id)) {
                state.dequeue(id);
                self.sync(budget);
            }
        }
    }

    /// Returns a parked call to all its queues once the budgets that it was parked behind have credit for it.
    fn resume(&mut self, id: WaitId) {
        let Some(waiter) = self.waiting.get(id) else { return };
        let has_left = |(budget, _amount): &(BudgetId, Amount)| self.queue_of(*budget, id).is_none();
        let is_clear =
            |request: &(BudgetId, Amount)| has_left(request) || self.part(request.0, request.1).is_some();
        if !waiter.amounts.iter().any(has_left) || !waiter.amounts.iter().all(is_clear) {
            return;
        }
        let left: Vec<_> = waiter.amounts.iter().copied().filter(has_left).collect();
        self.activate(&left);
        for (budget, _amount) in &left {
            if let Some(state) = self.budgets.get_mut(budget) {
                state.withdraw();
            }
        }
        self.enqueue(id, &left);
    }

    /// The state of a budget, if the call is in its queue.
    pub(super) fn queue_of(&self, budget: BudgetId, id: WaitId) -> Option<&BudgetState> {
        self.budgets.get(&budget).map(AsRef::as_ref).filter(|state| state.waiting.contains(id))
    }
}
