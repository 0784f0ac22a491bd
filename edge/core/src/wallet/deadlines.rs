//! Limits on the time that a call waits for a hold, and the reason given when one is reached.
//!
//! A call is refused at once when the money is spent. Otherwise it waits: for its grant as long as central may be electing a
//! leader, and behind the holds of other calls as long as its caller allows.

use std::time::Duration;

use base::{Amount, BudgetId, Mono};

use super::line::Line;
use super::{Refused, WaitId, Wallet, Why};

/// Central counts as unreachable after this long without a session or an answer. An election and a new session take about
/// 5 s over links of 200 ms.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(8);
/// A recall of idle credit from other edges takes at most this long: two grants and a write to disk.
const RECALL: Duration = Duration::from_secs(1);
/// The longest wait of a call that does not queue behind other calls.
const LONGEST: Duration = Duration::from_secs(10);
/// A waiting call is reviewed this often.
pub(super) const REVIEW: Duration = Duration::from_millis(250);

/// The capacity of a budget, for a call whose hold did not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// The largest hold that can be taken once all calls in progress have ended, if they cost nothing.
    pub payable: Amount,
    /// Calls that wait for this budget at this edge.
    pub waiting: usize,
}

impl Wallet {
    /// Decides whether a call goes on waiting, and returns the time of its next review. After `None` its answer is in
    /// [`Wallet::decided`], or was taken. `queue` is the time that it may wait for other calls to end.
    pub fn review(&mut self, id: WaitId, queue: Duration, now: Mono) -> Option<Mono> {
        let waiter = self.waiting.get(id)?;
        let short = waiter.asks.iter().filter(|(budget, amount)| self.part(*budget, *amount).is_none());
        let deadlines = short.filter_map(|(budget, amount)| {
            let (at, why) = self.deadline(self.queue_of(*budget, id)?, *amount, (waiter.since, queue), now);
            Some((at, Refused { budget: *budget, why }))
        });
        // With credit under every budget it waits only for its turn.
        let budget = waiter.asks.first().map(|(budget, _amount)| *budget).unwrap_or_default();
        let behind = (waiter.since + queue.max(LONGEST), Refused { budget, why: Why::Busy });
        let (deadline, refused) = deadlines.min_by_key(|(at, _refused)| *at).unwrap_or(behind);
        let deadline = if base::mutant!(GrantNotAwaited) { waiter.since + REVIEW } else { deadline };
        if now < deadline {
            self.park(id);
            return Some(deadline.min(now + REVIEW));
        }
        self.refuse(id, refused);
        None
    }

    /// Whether a waiting call lacks credit. If it does not, it waits only for the journal.
    #[must_use]
    pub fn lacks_credit(&self, id: WaitId) -> bool {
        let lacks = |(budget, _amount): &(BudgetId, Amount)| {
            self.lines.get(budget).is_some_and(|line| line.is_short())
        };
        self.waiting.get(id).is_some_and(|waiter| waiter.asks.iter().any(lacks))
    }

    /// The capacity of an account, as far as is known here.
    #[must_use]
    pub fn room(&self, account: BudgetId, now: Mono) -> Room {
        self.lines.get(&account).map_or_else(Room::default, |line| Room {
            payable: if self.is_cut_off(now) { line.unspent() } else { line.attainable(now) },
            waiting: line.waiting.len(),
        })
    }

    /// A refusal that no wait could change.
    pub(super) fn refuse_at_once(&mut self, asks: &[(BudgetId, Amount)], now: Mono) -> Option<Refused> {
        let cut_off = self.is_cut_off(now);
        for (budget, amount) in asks {
            let Some(line) = self.lines.get_mut(budget).filter(|line| line.is_configured()) else {
                return Some(Refused { budget: *budget, why: Why::Unavailable });
            };
            let why = if line.is_hopeless(*amount, now) {
                line.exceeded(false)
            } else if cut_off && *amount > line.unspent() && !line.bears(*amount, false) {
                Why::Unavailable
            } else {
                continue;
            };
            // Reports go on, so that a new window or a raised limit is seen.
            line.demand.noticed(now);
            return Some(Refused { budget: *budget, why });
        }
        None
    }

    /// Refuses the waiting calls that an account cannot pay for, by central's latest answer.
    pub(super) fn refuse_hopeless(&mut self, budget: BudgetId, now: Mono) {
        let Some(line) = self.lines.get(&budget).filter(|line| line.is_configured()) else { return };
        if !line.waiting.largest().is_some_and(|largest| line.is_hopeless(largest, now)) {
            return;
        }
        let refused = Refused { budget, why: line.exceeded(true) };
        let hopeless = line.waiting.calls().filter(|(_id, amount)| line.is_hopeless(*amount, now));
        for (id, _amount) in hopeless.collect::<Vec<_>>() {
            self.refuse(id, refused);
        }
    }

    fn refuse(&mut self, id: WaitId, refused: Refused) {
        if self.dequeue(id).is_some() {
            self.waiting.decide(id, Err(refused));
        }
    }

    fn is_cut_off(&self, now: Mono) -> bool {
        !self.attached && self.session_since.is_some_and(|since| now.since(since) >= UNREACHABLE_AFTER)
    }

    /// The time at which a call stops waiting for one budget if nothing changes, and the reason.
    fn deadline(
        &self,
        line: &Line,
        amount: Amount,
        (since, queue): (Mono, Duration),
        now: Mono,
    ) -> (Mono, Why) {
        let (queued, latest) = (since + queue, since + queue.max(LONGEST));
        if !line.is_configured() {
            return (since, Why::Unavailable);
        }
        if line.is_hopeless(amount, now) {
            return (since, line.exceeded(true));
        }
        if line.lacks_only_ceiling(amount) && !line.is_over_limit() {
            return (latest, Why::Journal);
        }
        let changed = self.session_since.unwrap_or(now);
        let answered = line.answered().filter(|_at| self.attached);
        let heard = if self.attached { changed.max(since).max(answered.unwrap_or(since)) } else { changed };
        let unreachable = heard + UNREACHABLE_AFTER;
        let recall = if line.can_hope_for(amount) { RECALL } else { Duration::ZERO };
        match line.starved().filter(|_at| self.attached).map(|starved| queued.max(starved + recall)) {
            Some(busy) if busy <= unreachable => (busy.min(latest), Why::Busy),
            // Calls in progress here hold enough, so central is not needed.
            _ if amount <= line.unspent() && queued > unreachable => (queued, Why::Busy),
            _ if latest < unreachable && answered.is_some_and(|at| at > since) => (latest, Why::Busy),
            _ => (unreachable.min(latest), Why::Unavailable),
        }
    }
}
