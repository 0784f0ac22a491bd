//! Deadlines for calls that wait for a hold, and the rejection reason when one expires.
//!
//! A call is rejected immediately if the budget is spent. Otherwise it waits: for a grant as long as central may be
//! electing a leader, and behind other calls' holds as long as its client allows.

use std::time::Duration;

use base::{Amount, BudgetId, Mono};

use super::budget_state::BudgetState;
use super::{HoldRejectReason, HoldRejection, WaitId, Wallet};

/// Central counts as unreachable after this long without a session or a reply. An election and a new session take about
/// 5 s over 200 ms links.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(8);
/// A recall of idle credit from other edges takes at most this long: two grants and a write to disk.
const RECALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest wait of a call that does not queue behind other calls.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// How long a call waits for credit from the region's other edges.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a waiting call is reviewed.
pub(super) const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// The capacity of a budget, for a call whose hold did not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetCapacity {
    /// The largest hold that can be taken once all calls in progress have ended, if they cost nothing.
    pub payable: Amount,
    /// The part of `payable` that no call in progress holds.
    pub unheld: Amount,
    /// Calls that wait for this budget at this edge.
    pub waiting: usize,
    /// As `payable`, but by central's last reply however old it is.
    pub left: Amount,
    /// The part of `left` that no call at this edge holds or waits for.
    pub free: Amount,
}

impl Wallet {
    /// Decides whether a call keeps waiting, and returns the time of its next review. After `None`, its result is in
    /// [`Wallet::take_decided`] or was already taken. `queue` is how long it may wait for other calls to end.
    pub fn review(&mut self, id: WaitId, queue: Duration, now: Mono) -> Option<Mono> {
        let waiter = self.waiting.get(id)?;
        let short = waiter.amounts.iter().filter(|(budget, amount)| self.part(*budget, *amount).is_none());
        let deadlines = short.filter_map(|(budget, amount)| {
            let (at, reason) =
                self.deadline(self.queue_of(*budget, id)?, *amount, (waiter.since, queue), now);
            Some((at, HoldRejection { budget: *budget, reason }))
        });
        // If every budget has enough credit, the call waits only for its turn.
        let budget = waiter.amounts.first().map(|(budget, _amount)| *budget).unwrap_or_default();
        let behind =
            (waiter.since + queue.max(MAX_WAIT), HoldRejection { budget, reason: HoldRejectReason::Busy });
        let (deadline, rejection) = deadlines.min_by_key(|(at, _refused)| *at).unwrap_or(behind);
        let deadline = if base::mutant!(GrantNotAwaited) { waiter.since + REVIEW_INTERVAL } else { deadline };
        if now < deadline {
            self.park(id);
            return Some(deadline.min(now + REVIEW_INTERVAL));
        }
        self.reject(id, rejection);
        None
    }

    /// Whether a waiting call lacks credit. If it does not, it waits only for the journal.
    pub fn lacks_credit(&self, id: WaitId) -> bool {
        let lacks = |(budget, _amount): &(BudgetId, Amount)| {
            self.budgets.get(budget).is_some_and(|state| state.is_short())
        };
        self.waiting.get(id).is_some_and(|waiter| waiter.amounts.iter().any(lacks))
    }

    /// The capacity of an account, as far as this edge knows.
    pub fn capacity(&self, account: BudgetId, now: Mono) -> BudgetCapacity {
        let limit = self.settings.get(account).map_or(Amount::ZERO, |terms| terms.limit);
        let unused = BudgetCapacity { left: limit, free: limit, ..BudgetCapacity::default() };
        self.budgets.get(&account).map_or(unused, |state| {
            let payable =
                if self.is_central_unreachable(now) { state.unspent() } else { state.attainable(now) };
            let left = payable.min(state.left());
            BudgetCapacity {
                left,
                free: left.saturating_sub(state.status().held).saturating_sub(state.waiting.sum()),
                payable,
                unheld: payable.saturating_sub(state.status().held),
                waiting: state.waiting.len(),
            }
        })
    }

    /// Rejects a call if waiting could not help.
    pub(super) fn reject_immediately(
        &mut self,
        amounts: &[(BudgetId, Amount)],
        now: Mono,
    ) -> Option<HoldRejection> {
        let unreachable = self.is_central_unreachable(now);
        for (budget, amount) in amounts {
            let may_receive = self.budgets.get(budget).is_some_and(|state| self.may_receive(state, now));
            let Some(state) = self.budgets.get_mut(budget).filter(|state| state.is_configured()) else {
                return Some(HoldRejection { budget: *budget, reason: HoldRejectReason::Unavailable });
            };
            state.refill(now);
            let reason = if state.is_unaffordable(*amount, now) {
                state.exceeded(false)
            } else if unreachable && !may_receive && !state.can_pay_alone(*amount) {
                HoldRejectReason::Unavailable
            } else {
                continue;
            };
            // Keep reporting, so that a new window or a raised limit is noticed.
            state.demand.noticed(now);
            return Some(HoldRejection { budget: *budget, reason });
        }
        None
    }

    /// Rejects the waiting calls that an account cannot pay for according to central's latest reply.
    pub(super) fn reject_unaffordable(&mut self, budget: BudgetId, now: Mono) {
        let Some(state) = self.budgets.get(&budget).filter(|state| state.is_configured()) else { return };
        if !state.waiting.largest().is_some_and(|largest| state.is_unaffordable(largest, now)) {
            return;
        }
        let rejection = HoldRejection { budget, reason: state.exceeded(true) };
        let unaffordable = state.waiting.calls().filter(|(_id, amount)| state.is_unaffordable(*amount, now));
        for (id, _amount) in unaffordable.collect::<Vec<_>>() {
            self.reject(id, rejection);
        }
    }

    fn reject(&mut self, id: WaitId, rejection: HoldRejection) {
        if self.dequeue(id).is_some() {
            self.waiting.decide(id, Err(rejection));
        }
    }

    fn is_central_unreachable(&self, now: Mono) -> bool {
        !self.attached && self.session_since.is_some_and(|since| now.since(since) >= UNREACHABLE_AFTER)
    }

    /// The time at which a call stops waiting for one budget if nothing changes, and the reason.
    fn deadline(
        &self,
        state: &BudgetState,
        amount: Amount,
        (since, queue): (Mono, Duration),
        now: Mono,
    ) -> (Mono, HoldRejectReason) {
        let queued = since + queue;
        let latest = since + queue.max(MAX_WAIT);
        if !state.is_configured() {
            return (since, HoldRejectReason::Unavailable);
        }
        if state.is_unaffordable(amount, now) {
            return (since, state.exceeded(true));
        }
        if state.lacks_only_ceiling(amount) && amount <= state.left() {
            let is_held = !state.has_room_for(amount);
            return if is_held {
                (queued, HoldRejectReason::Busy)
            } else {
                (latest, HoldRejectReason::Journal)
            };
        }
        let changed = self.session_since.unwrap_or(now);
        let replied_at = state.replied_at().filter(|_at| self.attached);
        let last_contact =
            if self.attached { changed.max(since).max(replied_at.unwrap_or(since)) } else { changed };
        let mut unreachable = last_contact + UNREACHABLE_AFTER;
        if self.may_receive(state, now) {
            unreachable = unreachable.max(since + TRANSFER_TIMEOUT);
        }
        let recall = if state.may_be_granted(amount) { RECALL_TIMEOUT } else { Duration::ZERO };
        match state.starved_since().filter(|_at| self.attached).map(|starved| queued.max(starved + recall)) {
            Some(busy) if busy <= unreachable => (busy.min(latest), HoldRejectReason::Busy),
            // Calls in progress here hold enough, so central is not needed.
            _ if amount <= state.unspent() && state.can_pay_alone(amount) && queued > unreachable => {
                (queued, HoldRejectReason::Busy)
            }
            _ if latest < unreachable && replied_at.is_some_and(|at| at > since) => {
                (latest, HoldRejectReason::Busy)
            }
            _ => (unreachable.min(latest), HoldRejectReason::Unavailable),
        }
    }
}
