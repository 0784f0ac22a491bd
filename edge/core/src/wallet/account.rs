//! Counters of one (incarnation, budget, window), and how far the disk knows them.
//!
//! Credit on offer counts as if calls had taken it already: `spent + reserved ≤ ceiling`. Whatever lowers the ceiling empties
//! the allowance first, so that the law holds whenever other threads take from it.

use std::sync::Arc;

use base::{Amount, Mono};
use wire::ledger::CreditReportRow;

use super::allowance::Allowance;

/// Counters of one (incarnation, budget, window).
#[derive(Debug, Default)]
pub(super) struct LeaseAccount {
    granted: Amount,
    /// Given back by decision; durable as far as `durable` says.
    returned: Amount,
    spent: Amount,
    /// What calls hold and what is left of the allowance, together.
    reserved: Amount,
    pub(super) allowance: Arc<Allowance>,
    /// All usable credit beyond this much is on offer; `None`: none is.
    publish_above: Option<Amount>,
    durable: AccountCheckpoint,
    /// The record on its way to the disk. One at a time.
    pending: Option<AccountCheckpoint>,
    /// Central asked to give back what exceeds this much unspent credit.
    pub(super) recall_above: Option<Amount>,
    /// Central knows that all of it is spent or returned. The counters stay: the window may open again.
    pub(super) settled: bool,
    /// The row last sent, and when.
    pub(super) last_sent: Option<(CreditReportRow, Mono)>,
    /// The number of the row last sent, and the highest that central has heard.
    numbers: (u64, u64),
    /// Returned as central has heard.
    acked_returned: Amount,
    /// A waiting call was told of, and central has not answered since.
    pub(super) awaiting_grant: bool,
}

/// What a journal record says of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AccountCheckpoint {
    pub(super) granted: Amount,
    pub(super) returned: Amount,
    pub(super) ceiling: Amount,
}

impl LeaseAccount {
    /// An account as its last record proves it: everything below the ceiling counts as spent.
    pub(super) fn recovered(checkpoint: AccountCheckpoint) -> Self {
        Self {
            granted: checkpoint.granted,
            returned: checkpoint.returned,
            spent: checkpoint.ceiling,
            durable: checkpoint,
            ..Self::default()
        }
    }

    /// An account as central knows it, of which this process knows nothing or forgot what central has heard.
    pub(super) fn from_central(spent: Amount, returned: Amount) -> Self {
        Self { granted: spent.saturating_add(returned), spent, returned, ..Self::default() }
    }

    pub(super) const fn granted(&self) -> Amount {
        self.granted
    }

    pub(super) fn held(&self) -> Amount {
        self.reserved.saturating_sub(self.allowance.left())
    }

    pub(super) const fn spent(&self) -> Amount {
        self.spent
    }

    /// Given back by decision, durable or not.
    #[cfg(test)]
    pub(super) const fn returned(&self) -> Amount {
        self.returned
    }

    /// Given back by decision, and not yet known to central.
    pub(super) const fn unacked_returns(&self) -> Amount {
        self.returned.saturating_sub(self.acked_returned)
    }

    /// Gives a row its number: that of the row last sent when it says the same, else the one after the budget's `last`.
    pub(super) fn number(&mut self, row: CreditReportRow, last: &mut u64) -> CreditReportRow {
        let (sent, _acked) = &mut self.numbers;
        let same = CreditReportRow { sequence: *sent, ..row };
        if self.last_sent.is_none_or(|(last_sent, _at)| last_sent != same) {
            *last = last.saturating_add(1);
            *sent = *last;
        }
        CreditReportRow { sequence: *sent, ..row }
    }

    /// Whether nothing would be lost with it: central knows what was spent, all else went back, and nothing is on its way.
    pub(super) fn is_evictable(&self) -> bool {
        let is_settled =
            self.unspent() == Amount::ZERO && self.reserved == Amount::ZERO && self.pending.is_none();
        is_settled && self.is_reported()
    }

    /// Whether central has acknowledged the current counters in a row that asks for nothing.
    pub(super) fn is_reported(&self) -> bool {
        let is_current = self.last_sent.is_some_and(|(row, _at)| {
            let wants = row.demand > self.unspent() || row.shortfall > Amount::ZERO;
            !wants && row.spent == self.spent && row.returned == self.returned
        });
        is_current && self.is_acked()
    }

    /// Whether the journal has the current counters, with a ceiling of exactly the amount in use.
    pub(super) fn is_journaled(&self) -> bool {
        let checkpoint =
            AccountCheckpoint { granted: self.granted, returned: self.returned, ceiling: self.used() };
        self.pending.is_none() && self.durable == checkpoint
    }

    /// Central has heard this row, and knows of so much that was given back.
    pub(super) fn acknowledge(&mut self, number: u64, returned: Amount) {
        self.numbers.1 = self.numbers.1.max(number);
        self.acked_returned = self.acked_returned.max(returned);
    }

    /// Whether central has heard the row last sent, so that no credit can be on its way that nobody here waits for.
    pub(super) fn is_acked(&self) -> bool {
        let (sent, acked) = self.numbers;
        acked >= sent
    }

    /// Given back, durably.
    pub(super) fn returned_durably(&self) -> Amount {
        if base::mutant!(ReturnTooEarly) {
            return self.returned;
        }
        self.durable.returned
    }

    pub(super) fn used(&self) -> Amount {
        self.spent.saturating_add(self.held())
    }

    /// Credit neither settled nor given back; holds included.
    pub(super) const fn unspent(&self) -> Amount {
        self.granted.saturating_sub(self.returned).saturating_sub(self.spent)
    }

    /// Credit that no call holds.
    pub(super) fn available(&self) -> Amount {
        self.unspent().saturating_sub(self.held())
    }

    /// What may be spent or held whatever the disk keeps of the records on their way.
    pub(super) fn ceiling(&self) -> Amount {
        let pending = self.pending.map_or(self.durable.ceiling, |checkpoint| checkpoint.ceiling);
        self.durable.ceiling.min(pending).min(self.granted.saturating_sub(self.returned))
    }

    /// What a new hold may take at once.
    pub(super) fn usable(&self) -> Amount {
        self.unreserved().saturating_add(self.allowance.left())
    }

    /// The part of that which is not on offer, so that no other thread can take it.
    pub(super) fn unreserved(&self) -> Amount {
        if base::mutant!(CeilingIgnored) {
            return self.unspent().saturating_sub(self.reserved);
        }
        self.ceiling().saturating_sub(self.spent).saturating_sub(self.reserved)
    }

    /// Offers what is unreserved beyond `kept`.
    pub(super) fn publish(&mut self, kept: Amount) {
        let more = self.unreserved().saturating_sub(kept);
        self.publish_above = Some(kept);
        self.reserved = self.reserved.saturating_add(more);
        self.allowance.add(more);
    }

    /// Offers what came free, unless the offer was withdrawn.
    pub(super) fn refill(&mut self) {
        if let Some(kept) = self.publish_above {
            self.publish(kept);
        }
    }

    /// Ends the offer. Until the next, no other thread changes what is held.
    pub(super) fn withdraw(&mut self) {
        self.publish_above = None;
        self.drain();
    }

    fn drain(&mut self) {
        self.reserved = self.reserved.saturating_sub(self.allowance.drain());
    }

    pub(super) fn grant(&mut self, granted: Amount) {
        if base::mutant!(GrantsSummed) {
            self.granted = self.granted.saturating_add(granted);
            return;
        }
        self.granted = self.granted.max(granted);
    }

    /// Takes a hold that fits what is unreserved; the caller looked.
    pub(super) fn take(&mut self, amount: Amount) {
        self.reserved = self.reserved.saturating_add(amount);
    }

    pub(super) fn settle(&mut self, hold: Amount, charge: Amount) {
        if base::mutant!(HoldLeaked) && charge == Amount::ZERO {
            return;
        }
        self.reserved = self.reserved.saturating_sub(hold);
        self.spent = self.spent.saturating_add(charge);
    }

    /// Decides to give back up to `amount` of what no call holds. How much that is.
    pub(super) fn return_credit(&mut self, amount: Amount) -> Amount {
        if amount > Amount::ZERO {
            self.drain();
        }
        let amount = amount.min(self.available());
        self.returned = self.returned.saturating_add(amount);
        self.refill();
        amount
    }

    /// The next record to make durable, when one is due and none is on its way. `goal` is the ceiling wished for.
    pub(super) fn next_checkpoint(&mut self, goal: Amount) -> Option<AccountCheckpoint> {
        if self.pending.is_some() {
            return None;
        }
        let max_ceiling = self.granted.saturating_sub(self.returned);
        let ceiling = self.durable.ceiling.max(goal).min(max_ceiling).max(self.used());
        let next = AccountCheckpoint { granted: self.granted, returned: self.returned, ceiling };
        if next == self.durable {
            return None;
        }
        self.pending = Some(next);
        Some(next)
    }

    /// As [`Self::next_checkpoint`], with the ceiling lowered to what is used: a new hold needs another record first.
    pub(super) fn exact_checkpoint(&mut self) -> Option<AccountCheckpoint> {
        self.withdraw();
        let next = AccountCheckpoint { granted: self.granted, returned: self.returned, ceiling: self.used() };
        if self.pending.is_some() || next == self.durable {
            return None;
        }
        self.pending = Some(next);
        Some(next)
    }

    /// The record is durable.
    pub(super) fn written(&mut self, checkpoint: AccountCheckpoint) {
        if self.pending == Some(checkpoint) {
            self.pending = None;
            self.durable = checkpoint;
        }
    }

    /// The newest record, durable or on its way.
    pub(super) fn newest_checkpoint(&self) -> AccountCheckpoint {
        self.pending.unwrap_or(self.durable)
    }
}
