//! The order in which waiting calls get their holds.
//!
//! A call waits in the queue of each of its budgets, and so counts as demand for all of them. While one budget has run out of
//! credit, the call is parked: it leaves the other queues, or calls that queue behind a small budget would draw all credit of a
//! shared one to this edge.

use base::{Amount, BudgetId};

use super::line::Line;
use super::waiting::Waiter;
use super::{WaitId, Wallet};

impl Wallet {
    /// Serves the calls that wait for each of these budgets, in their order, while it has usable credit for one of them.
    pub(super) fn serve_under(&mut self, budgets: impl Iterator<Item = BudgetId>) {
        for budget in budgets {
            let mut after = None;
            while let Some(line) = self.lines.get(&budget).filter(|line| line.may_serve())
                && let Some((id, _amount)) =
                    line.waiting.next(after).filter(|(_id, amount)| !line.bars(*amount))
            {
                self.serve_one(id);
                after = Some(id);
            }
        }
    }

    /// Serves all calls that wait, in their order.
    pub(super) fn serve(&mut self) {
        for id in self.waiting.ids() {
            self.serve_one(id);
        }
    }

    /// Gives a waiting call its hold if the credit is there. It passes an earlier call only when central cannot give that one
    /// what it lacks.
    fn serve_one(&mut self, id: WaitId) {
        self.resume(id);
        let Some(waiter) = self.waiting.get(id) else { return };
        let Some(parts) = self.fit(&waiter.asks) else { return };
        let mut lines = waiter.asks.iter().filter_map(|(budget, _amount)| self.lines.get(budget));
        if lines.any(|line| line.bars_before(id)) {
            return;
        }
        // It leaves the queue first, or the ceiling would be raised for it twice.
        if let Some(waiter) = self.dequeue(id) {
            let held = self.take(&waiter.asks, parts);
            self.waiting.decide(id, Ok(held));
        }
    }

    pub(super) fn dequeue(&mut self, id: WaitId) -> Option<Waiter> {
        let waiter = self.waiting.remove(id)?;
        for (budget, _amount) in &waiter.asks {
            if let Some(line) = self.lines.get_mut(budget) {
                line.dequeue(id);
            }
        }
        Some(waiter)
    }

    /// Puts a call into the queues of these budgets, whose offers must be withdrawn.
    pub(super) fn enqueue(&mut self, id: WaitId, asks: &[(BudgetId, Amount)]) {
        for (budget, amount) in asks {
            let lacks = self.lines.get_mut(budget).is_some_and(|line| line.enqueue(id, *amount));
            self.press(*budget, lacks);
            self.plan(*budget);
        }
    }

    /// Parks a call if central has no credit for one of its budgets.
    pub(super) fn park(&mut self, id: WaitId) {
        let Some(waiter) = self.waiting.get(id).filter(|waiter| waiter.asks.len() > 1) else { return };
        let is_starved = |(budget, amount): &(BudgetId, Amount)| {
            self.queue_of(*budget, id)
                .is_some_and(|line| line.starved().is_some() && !line.lacks_only_ceiling(*amount))
        };
        let (starved, others): (Vec<_>, Vec<_>) = waiter.asks.iter().copied().partition(is_starved);
        if starved.is_empty() {
            return;
        }
        for (budget, _amount) in others {
            if let Some(line) = self.lines.get_mut(&budget).filter(|line| line.waiting.contains(id)) {
                line.dequeue(id);
                self.plan(budget);
            }
        }
    }

    /// Returns a parked call to all its queues once the budgets that it was parked behind have credit for it.
    fn resume(&mut self, id: WaitId) {
        let Some(waiter) = self.waiting.get(id) else { return };
        let has_left = |(budget, _amount): &(BudgetId, Amount)| self.queue_of(*budget, id).is_none();
        let is_clear = |ask: &(BudgetId, Amount)| has_left(ask) || self.part(ask.0, ask.1).is_some();
        if !waiter.asks.iter().any(has_left) || !waiter.asks.iter().all(is_clear) {
            return;
        }
        let left: Vec<_> = waiter.asks.iter().copied().filter(has_left).collect();
        self.meet(&left);
        for (budget, _amount) in &left {
            if let Some(line) = self.lines.get_mut(budget) {
                line.withdraw();
            }
        }
        self.enqueue(id, &left);
    }

    /// The line of a budget, if the call is in its queue.
    pub(super) fn queue_of(&self, budget: BudgetId, id: WaitId) -> Option<&Line> {
        self.lines.get(&budget).map(AsRef::as_ref).filter(|line| line.waiting.contains(id))
    }
}
