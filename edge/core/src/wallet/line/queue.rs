//! The calls that wait for one line, and whether central has run out of credit for them.

use base::{Amount, Mono};
use wire::ledger::UsageRow;

use super::Line;
use crate::wallet::WaitId;

/// Tells a grant that is on its way from one that central could not make.
#[derive(Debug, Default)]
pub(super) struct Starvation {
    /// The number of the first row since the last grant that told of a waiting call.
    asked: Option<u64>,
    /// The time at which central first answered such a row without more credit.
    since: Option<Mono>,
}

impl Starvation {
    pub(super) fn reported(&mut self, row: &UsageRow) {
        if row.waiting > Amount::ZERO {
            self.asked.get_or_insert(row.number);
        } else {
            *self = Self::default();
        }
    }

    /// Central answered the rows up to `heard`, with more credit or without.
    pub(super) fn answered(&mut self, heard: u64, granted_more: bool, now: Mono) {
        if granted_more {
            *self = Self::default();
        } else if self.asked.is_some_and(|asked| heard >= asked) {
            self.since.get_or_insert(now);
        }
    }
}

impl Line {
    /// A call begins to wait. Returns [`Line::is_short`].
    pub(in crate::wallet) fn enqueue(&mut self, id: WaitId, amount: Amount) -> bool {
        self.waiting.add(id, amount);
        self.idle = false;
        self.is_short()
    }

    /// Whether the waiting calls need more credit than is here.
    pub(in crate::wallet) fn is_short(&self) -> bool {
        self.waiting.sum() > self.available()
    }

    pub(in crate::wallet) fn dequeue(&mut self, id: WaitId) {
        self.waiting.remove(id);
        if self.waiting.least().is_none() {
            self.starvation = Starvation::default();
        }
    }

    /// Whether a waiting call of `amount` keeps later ones waiting: it lacks credit that central may be about to grant.
    pub(in crate::wallet) fn bars(&self, amount: Amount) -> bool {
        !self.is_soft() && amount > self.available() && self.starved().is_none() && self.can_hope_for(amount)
    }

    /// Whether the largest waiting call keeps a new one waiting.
    pub(in crate::wallet) fn bars_any(&self) -> bool {
        self.waiting.largest().is_some_and(|largest| self.bars(largest))
    }

    /// Whether a call that came before `id` keeps it waiting.
    pub(in crate::wallet) fn bars_before(&self, id: WaitId) -> bool {
        let mut earlier = self.waiting.calls().take_while(|(other, _amount)| *other < id);
        let some_lack = self.waiting.largest().is_some_and(|largest| largest > self.available());
        some_lack && self.starved().is_none() && earlier.any(|(_id, amount)| self.bars(amount))
    }

    /// The amount of the call to ask credit for: the smallest, or if that has enough, the oldest that has not.
    pub(super) fn lacking(&self) -> Option<Amount> {
        let lacks = |amount: &Amount| *amount > self.available();
        self.waiting.largest().filter(lacks)?;
        self.waiting
            .least()
            .filter(lacks)
            .or_else(|| self.waiting.calls().map(|(_id, amount)| amount).find(lacks))
    }

    /// The time since which central has had no credit for the waiting calls.
    pub(in crate::wallet) const fn starved(&self) -> Option<Mono> {
        self.starvation.since
    }
}
