//! The calls that wait for one budget, and whether central has run out of credit for them.

use base::{Amount, Mono};
use wire::ledger::CreditReportRow;

use super::BudgetState;
use crate::wallet::WaitId;

/// Distinguishes a grant that is in flight from one that central could not make.
#[derive(Debug, Default)]
pub(super) struct StarvationDetector {
    /// The number of the first row since the last grant that reported a waiting call.
    first_request: Option<u64>,
    /// When central first replied to such a row without granting more.
    since: Option<Mono>,
}

impl StarvationDetector {
    pub(super) fn on_report(&mut self, row: &CreditReportRow) {
        if row.shortfall > Amount::ZERO {
            self.first_request.get_or_insert(row.sequence);
        } else {
            *self = Self::default();
        }
    }

    /// Records central's reply to the rows up to `acked`.
    pub(super) fn on_reply(&mut self, acked: u64, granted_more: bool, now: Mono) {
        if granted_more {
            *self = Self::default();
        } else if self.first_request.is_some_and(|first_request| acked >= first_request) {
            self.since.get_or_insert(now);
        }
    }
}

impl BudgetState {
    /// Adds a waiting call. Returns [`BudgetState::is_short`].
    pub(in crate::wallet) fn enqueue(&mut self, id: WaitId, amount: Amount) -> bool {
        self.waiting.add(id, amount);
        self.idle = false;
        self.is_short()
    }

    /// Whether the waiting calls need more credit than is available.
    pub(in crate::wallet) fn is_short(&self) -> bool {
        self.waiting.sum() > self.available()
    }

    pub(in crate::wallet) fn dequeue(&mut self, id: WaitId) {
        self.waiting.remove(id);
        if self.waiting.smallest().is_none() {
            self.starvation = StarvationDetector::default();
        }
    }

    /// Whether a waiting call of `amount` blocks later calls: it lacks credit that central may be about to grant.
    pub(in crate::wallet) fn blocks(&self, amount: Amount) -> bool {
        !self.is_soft()
            && amount > self.available()
            && self.starved_since().is_none()
            && self.may_be_granted(amount)
    }

    /// Whether the largest waiting call blocks a new call.
    pub(in crate::wallet) fn blocks_new_calls(&self) -> bool {
        self.waiting.largest().is_some_and(|largest| self.blocks(largest))
    }

    /// Whether a call that arrived before `id` blocks it.
    pub(in crate::wallet) fn is_blocked_by_earlier(&self, id: WaitId) -> bool {
        let mut earlier = self.waiting.calls().take_while(|(other, _amount)| *other < id);
        let some_lack = self.waiting.largest().is_some_and(|largest| largest > self.available());
        some_lack && self.starved_since().is_none() && earlier.any(|(_id, amount)| self.blocks(amount))
    }

    /// The amount of the call to request credit for: the smallest call or, if that one is covered, the oldest uncovered
    /// call.
    pub(super) fn next_uncovered(&self) -> Option<Amount> {
        let lacks = |amount: &Amount| *amount > self.available();
        self.waiting.largest().filter(lacks)?;
        self.waiting
            .smallest()
            .filter(lacks)
            .or_else(|| self.waiting.calls().map(|(_id, amount)| amount).find(lacks))
    }

    /// The time since which central has had no credit for the waiting calls.
    pub(in crate::wallet) const fn starved_since(&self) -> Option<Mono> {
        self.starvation.since
    }
}
