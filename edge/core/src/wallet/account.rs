//! The counters of one (incarnation, budget, window), and how much of them is durable.
//!
//! Published credit counts as if calls had already taken it: `spent + reserved ≤ ceiling`. Anything that lowers the
//! ceiling drains the allowance first, so the invariant holds no matter when other threads take from it.

use std::sync::Arc;

use base::{Amount, Mono};
use wire::ledger::CreditReportRow;

use super::allowance::Allowance;

/// The cumulative counters of one (incarnation, budget, window).
#[derive(Debug, Default)]
pub(super) struct LeaseAccount {
    granted: Amount,
    /// Includes returns that are decided but not yet durable.
    returned: Amount,
    spent: Amount,
    /// Open holds plus the remaining allowance.
    reserved: Amount,
    pub(super) allowance: Arc<Allowance>,
    /// All usable credit above this amount is published; `None` if nothing is published.
    publish_above: Option<Amount>,
    durable: AccountCheckpoint,
    /// The record being written. There is at most one at a time.
    pending: Option<AccountCheckpoint>,
    /// Set during a recall: central wants all unspent credit above this amount back.
    pub(super) recall_above: Option<Amount>,
    /// Central knows that all credit is spent or returned. The counters are kept because the window may reopen.
    pub(super) settled: bool,
    /// The last row sent, and when.
    pub(super) last_sent: Option<(CreditReportRow, Mono)>,
    /// The number of the last row sent, and the highest that central has acknowledged.
    numbers: (u64, u64),
    /// The returned amount that central has acknowledged.
    acked_returned: Amount,
    /// A waiting call was reported and central has not replied yet.
    pub(super) awaiting_grant: bool,
}

/// The state of an account that one journal record stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AccountCheckpoint {
    pub(super) granted: Amount,
    pub(super) returned: Amount,
    pub(super) ceiling: Amount,
}

impl LeaseAccount {
    /// Restores an account from its last record. Everything below the ceiling counts as spent.
    pub(super) fn recovered(checkpoint: AccountCheckpoint) -> Self {
        Self {
            granted: checkpoint.granted,
            returned: checkpoint.returned,
            spent: checkpoint.ceiling,
            durable: checkpoint,
            ..Self::default()
        }
    }

    /// Starts from central's counters, for an account that this process does not know or has evicted.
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

    /// Returned credit, whether or not that is durable.
    pub(super) const fn returned(&self) -> Amount {
        self.returned
    }

    /// Returned credit that central has not acknowledged yet.
    pub(super) const fn unacked_returns(&self) -> Amount {
        self.returned.saturating_sub(self.acked_returned)
    }

    /// Numbers a row. An unchanged row keeps its number; a changed one gets the number after the budget's `last`, and at
    /// least `least`.
    pub(super) fn number(&mut self, row: CreditReportRow, last: &mut u64, least: u64) -> CreditReportRow {
        let (sent, _acked) = &mut self.numbers;
        let same = CreditReportRow { sequence: *sent, ..row };
        if self.last_sent.is_none_or(|(last_sent, _at)| last_sent != same) {
            *last = last.saturating_add(1).max(least);
            *sent = *last;
        }
        CreditReportRow { sequence: *sent, ..row }
    }

    /// Whether the account can be dropped: central knows its spend, all other credit is returned, and no write is
    /// pending.
    pub(super) fn is_evictable(&self) -> bool {
        let is_settled =
            self.unspent() == Amount::ZERO && self.reserved == Amount::ZERO && self.pending.is_none();
        is_settled && self.is_reported()
    }

    /// Whether central has acknowledged the current counters in a row that requests no credit.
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

    /// Records central's acknowledgement of a row number and a returned amount.
    pub(super) fn acknowledge(&mut self, number: u64, returned: Amount) {
        self.numbers.1 = self.numbers.1.max(number);
        self.acked_returned = self.acked_returned.max(returned);
    }

    /// Whether central has acknowledged the last row, so that no unexpected grant can be in flight.
    pub(super) fn is_acked(&self) -> bool {
        let (sent, acked) = self.numbers;
        acked >= sent
    }

    /// Returned credit that is durable and may therefore be reported.
    pub(super) fn returned_durably(&self) -> Amount {
        if base::mutant!(ReturnTooEarly) {
            return self.returned;
        }
        self.durable.returned
    }

    pub(super) fn used(&self) -> Amount {
        self.spent.saturating_add(self.held())
    }

    /// Credit that is neither spent nor returned, including holds.
    pub(super) const fn unspent(&self) -> Amount {
        self.granted.saturating_sub(self.returned).saturating_sub(self.spent)
    }

    /// Credit that no call holds.
    pub(super) fn available(&self) -> Amount {
        self.unspent().saturating_sub(self.held())
    }

    /// The limit on spent plus held credit that is safe whether or not the pending record reaches the disk.
    pub(super) fn ceiling(&self) -> Amount {
        let pending = self.pending.map_or(self.durable.ceiling, |checkpoint| checkpoint.ceiling);
        self.durable.ceiling.min(pending).min(self.granted.saturating_sub(self.returned))
    }

    /// Credit that a new hold can take immediately.
    pub(super) fn usable(&self) -> Amount {
        self.unreserved().saturating_add(self.allowance.left())
    }

    /// Usable credit that is not published, so no other thread can take it.
    pub(super) fn unreserved(&self) -> Amount {
        if base::mutant!(CeilingIgnored) {
            return self.unspent().saturating_sub(self.reserved);
        }
        self.ceiling().saturating_sub(self.spent).saturating_sub(self.reserved)
    }

    /// Publishes the unreserved credit above `kept` to the fast path.
    pub(super) fn publish(&mut self, kept: Amount) {
        let more = self.unreserved().saturating_sub(kept);
        self.publish_above = Some(kept);
        self.reserved = self.reserved.saturating_add(more);
        self.allowance.add(more);
    }

    /// Publishes newly freed credit, unless publishing was withdrawn.
    pub(super) fn refill(&mut self) {
        if let Some(kept) = self.publish_above {
            self.publish(kept);
        }
    }

    /// Withdraws the published credit. Until it is published again, no other thread changes the held amount.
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

    /// Adds credit from another edge. It ends a recall, which central repeats if it still applies.
    pub(super) const fn receive(&mut self, amount: Amount) {
        self.granted = self.granted.saturating_add(amount);
        self.recall_above = None;
        self.last_sent = None;
    }

    /// Takes a hold. The caller must have checked that it fits the unreserved credit.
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

    /// Returns up to `amount` of the available credit. The result is the amount returned.
    pub(super) fn return_credit(&mut self, amount: Amount) -> Amount {
        if amount > Amount::ZERO {
            self.drain();
        }
        let amount = amount.min(self.available());
        self.returned = self.returned.saturating_add(amount);
        self.refill();
        amount
    }

    /// Starts the next journal record, if one is due and none is pending. `goal` is the desired ceiling.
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

    /// Like [`Self::next_checkpoint`], but lowers the ceiling to the amount in use. A new hold then needs another
    /// record.
    pub(super) fn exact_checkpoint(&mut self) -> Option<AccountCheckpoint> {
        self.withdraw();
        let next = AccountCheckpoint { granted: self.granted, returned: self.returned, ceiling: self.used() };
        if self.pending.is_some() || next == self.durable {
            return None;
        }
        self.pending = Some(next);
        Some(next)
    }

    /// Marks the pending record as durable.
    pub(super) fn written(&mut self, checkpoint: AccountCheckpoint) {
        if self.pending == Some(checkpoint) {
            self.pending = None;
            self.durable = checkpoint;
        }
    }

    /// The newest record, durable or pending.
    pub(super) fn newest_checkpoint(&self) -> AccountCheckpoint {
        self.pending.unwrap_or(self.durable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returning_credit_leaves_the_rest_published_unless_it_was_withdrawn() {
        let durable =
            AccountCheckpoint { granted: Amount(100), returned: Amount::ZERO, ceiling: Amount(100) };
        let mut account = LeaseAccount { granted: Amount(100), durable, ..LeaseAccount::default() };
        account.publish(Amount::ZERO);
        account.return_credit(Amount(30));
        assert_eq!(account.allowance.left(), Amount(70));
        account.withdraw();
        account.return_credit(Amount(30));
        assert_eq!(account.allowance.left(), Amount::ZERO);
    }
}
