//! The wallet's side of [transfers](wire::transfers): without central, waiting calls get credit from the region's other
//! edges.
//!
//! Each transfer is journaled under its position in the incarnation. The giver replies only once that record is durable.
//! Until central has acknowledged all of an incarnation's transfers, nothing else of it is sent and its grants are ignored.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use base::{Amount, Era, Incarnation, Mono};
use serde::{Deserialize, Serialize};
use wire::ledger::CreditGrants;
use wire::transfers::{CreditRequest, GivenCredit, MAX_TRANSFER_ROWS, Transfer, TransferBatch, TransferSide};

use super::budget_state::BudgetState;
use super::{JournalRecord, Wallet};

/// A session that only moves to another member is back within this time.
const ASK_AFTER: Duration = Duration::from_millis(500);
/// An unacknowledged batch is sent again after this long.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// With this many unacknowledged transfers, an edge neither asks nor gives.
const MAX_UNACKED: usize = 200_000;

/// The journal's record of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferRecord {
    pub(super) incarnation: Incarnation,
    position: u64,
    pub(super) transfer: Transfer,
    /// The giver's returned credit, with this transfer; zero for the receiver.
    pub(super) returned: Amount,
}

/// The transfers of one incarnation.
#[derive(Debug, Default)]
pub(super) struct TransferLog {
    /// The position of the first record of `unacked`.
    acked: u64,
    durable: u64,
    unacked: VecDeque<TransferRecord>,
    sent: Option<Mono>,
}

/// A reply that must wait for the journal; see [`Wallet::durable_reply`].
#[derive(Debug)]
pub struct PendingCredit {
    given: Vec<GivenCredit>,
    last: Option<TransferRecord>,
}

impl TransferLog {
    fn end(&self) -> u64 {
        self.acked + self.unacked.len() as u64
    }

    /// Adds a record from the journal, which may have it twice.
    pub(super) fn recover(&mut self, record: TransferRecord) {
        if record.position == self.end() {
            self.unacked.push_back(record);
            self.written(&record);
        }
    }

    pub(super) fn written(&mut self, record: &TransferRecord) {
        self.durable = self.durable.max(record.position + 1);
    }

    /// Drops the transfers before `end`.
    pub(super) fn acknowledge(&mut self, end: u64) {
        if end > self.acked {
            self.unacked.retain(|record| record.position >= end);
            self.acked = end;
            self.durable = self.durable.max(end);
            self.sent = None;
        }
    }

    /// The records that restore this log.
    pub(super) fn snapshot(&self, incarnation: Incarnation) -> impl Iterator<Item = JournalRecord> {
        let records = self.unacked.iter().map(|record| JournalRecord::Transfer(*record));
        std::iter::once(JournalRecord::TransfersAcked((incarnation, self.acked))).chain(records)
    }
}

impl Wallet {
    /// Whether [`Wallet::credit_request`] may have a result.
    pub fn may_need_siblings(&self) -> bool {
        !self.waiting.is_empty() && self.can_ask()
    }

    /// The credit that waiting calls lack, unless the region's edges were just asked for it in vain.
    pub fn credit_request(&self, outage: Duration, now: Mono) -> Option<CreditRequest> {
        if !self.may_need_siblings() || self.session_since.is_none_or(|since| now.since(since) < ASK_AFTER) {
            return None;
        }
        let awaited: BTreeSet<_> = self.waiting.accounts().collect();
        let needs = awaited.into_iter().filter_map(|id| self.budgets.get(&id)?.need(id, outage, now));
        let accounts: Vec<_> = needs.take(MAX_TRANSFER_ROWS).collect();
        (!accounts.is_empty()).then_some(CreditRequest { outage, era: self.known_era(), accounts })
    }

    /// Reduces `request` to what waiting calls still lack.
    pub fn update_request(&self, request: &mut CreditRequest, now: Mono) {
        let ids = request.accounts.iter().map(|need| need.budget).filter(|_id| self.can_ask());
        request.accounts =
            ids.filter_map(|id| self.budgets.get(&id)?.need(id, request.outage, now)).collect();
    }

    /// Records that every edge was asked. An account that has received something may ask again at once.
    pub fn end_request(&mut self, request: &CreditRequest, now: Mono) {
        for need in &request.accounts {
            if let Some(state) = self.budgets.get_mut(&need.budget)
                && !std::mem::take(&mut state.has_received)
            {
                state.asked_in_vain = Some(now);
            }
        }
    }

    /// Gives up credit for another edge. `outage` is the time since this one last heard from central.
    pub fn give(&mut self, request: &CreditRequest, outage: Duration) -> PendingCredit {
        let mut pending = PendingCredit { given: Vec::new(), last: None };
        let is_same_era = self.known_era().zip(request.era).is_none_or(|(own, theirs)| own == theirs);
        let Some(incarnation) = self.transferring_incarnation().filter(|_current| is_same_era) else {
            return pending;
        };
        for need in request.accounts.iter().take(MAX_TRANSFER_ROWS) {
            let state = self.budgets.get_mut(&need.budget);
            let lead = outage.saturating_sub(request.outage);
            let Some((given, returned)) = state.and_then(|state| state.give(need, lead)) else { continue };
            pending.last = Some(self.record_transfer(incarnation, &given, TransferSide::Gave, returned));
            pending.given.push(given);
            self.idle.note_changed(std::iter::once(need.budget.budget()));
        }
        pending
    }

    /// The reply to send, once no crash can bring the credit back.
    pub fn durable_reply(&self, pending: &PendingCredit) -> Option<Vec<GivenCredit>> {
        let is_durable = pending.last.is_none_or(|last| {
            self.transfers.get(&last.incarnation).is_none_or(|log| log.durable > last.position)
        });
        is_durable.then(|| pending.given.clone())
    }

    /// Takes another edge's reply, which must be passed only once.
    pub fn receive(&mut self, credit: &[GivenCredit]) {
        let Some(incarnation) = self.current.filter(|_current| !self.is_recovering) else { return };
        let heard = self.session_since.unwrap_or_default();
        for given in credit {
            self.activate(&[(given.budget, given.amount)]);
            let state = self.budgets.get_mut(&given.budget);
            if let Some(side) = state.and_then(|state| state.receive(given, heard)) {
                self.record_transfer(incarnation, given, side, Amount::ZERO);
            }
        }
    }

    /// The batches to send to central now.
    pub fn transfer_batches(&mut self, now: Mono) -> Vec<TransferBatch> {
        let mut batches = Vec::new();
        for (&incarnation, log) in &mut self.transfers {
            if log.durable > log.acked && log.sent.is_none_or(|at| now.since(at) >= RESEND_INTERVAL) {
                log.sent = Some(now);
                let durable = log.unacked.iter().take_while(|record| record.position < log.durable);
                let transfers = durable.take(MAX_TRANSFER_ROWS).map(|record| record.transfer).collect();
                batches.push(TransferBatch { era: self.era, incarnation, first: log.acked, transfers });
            }
        }
        batches
    }

    /// Whether central knows all transfers of an incarnation. Its receipts must wait until then.
    pub fn are_transfers_acked(&self, incarnation: Incarnation) -> bool {
        self.transfers.get(&incarnation).is_none_or(|log| log.unacked.is_empty())
    }

    /// Applies the acknowledgement in `grants`. Returns whether their counters include all transfers.
    pub(super) fn acknowledge_transfers(&mut self, grants: &CreditGrants) -> bool {
        let Some(log) = self.transfers.get_mut(&grants.incarnation) else { return true };
        self.urgent |= !log.unacked.is_empty();
        log.acknowledge(grants.transfers.min(log.durable));
        grants.transfers >= log.end()
    }

    /// Whether another edge may have credit for the calls of `state`.
    pub(super) fn may_receive(&self, state: &BudgetState, now: Mono) -> bool {
        self.can_ask() && state.may_ask(now)
    }

    /// Stops transfers, before central gets [`Wallet::lease_records`].
    pub const fn begin_recovery(&mut self) {
        self.is_recovering = true;
    }

    /// At the start of a session: the records that central got included all transfers.
    pub(super) fn end_recovery(&mut self) {
        if std::mem::take(&mut self.is_recovering) {
            for (incarnation, log) in &mut self.transfers {
                log.acknowledge(log.end());
                self.outbox.extend(log.snapshot(*incarnation));
            }
        }
    }

    fn known_era(&self) -> Option<Era> {
        (!self.adopted).then_some(self.era)
    }

    fn can_ask(&self) -> bool {
        !self.attached && self.idle.has_siblings() && self.transferring_incarnation().is_some()
    }

    fn transferring_incarnation(&self) -> Option<Incarnation> {
        self.current.filter(|current| {
            self.start_is_durable
                && !self.is_recovering
                && self.transfers.get(current).is_none_or(|log| log.unacked.len() < MAX_UNACKED)
        })
    }

    fn record_transfer(
        &mut self,
        incarnation: Incarnation,
        &GivenCredit { budget, window, amount, .. }: &GivenCredit,
        side: TransferSide,
        returned: Amount,
    ) -> TransferRecord {
        let log = self.transfers.entry(incarnation).or_default();
        let transfer = Transfer { budget, window, amount, side };
        let record = TransferRecord { incarnation, position: log.end(), transfer, returned };
        log.unacked.push_back(record);
        // It precedes every mark whose counters include it.
        self.outbox.push(JournalRecord::Transfer(record));
        self.sync(budget);
        record
    }
}
