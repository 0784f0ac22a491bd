//! Admits receipts to the log: in each edge's order, a limited number at a time, and only while the usage stores can take
//! them. Receipts that must wait stay in the edges' spools. No other command waits here.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Incarnation, Name, Revision};
use central_core::Command;
use futures_util::future::try_join_all;
use runtime::Lock;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use wire::ledger::ReceiptBatch;

use super::{Consensus, ProposeError};

/// Receipts in one command: an edge's smallest window, which crosses a link in one round trip.
const COMMAND_RECEIPTS: usize = 1_792;
/// Charges in one command, so that it fits an entry however many budgets a call has.
const COMMAND_CHARGES: usize = 16_384;
/// Uncommitted receipts, under a megabyte. A grant or a revocation is replicated behind them.
const MAX_UNCOMMITTED: usize = 3 * COMMAND_RECEIPTS;
/// How long receipts wait for their turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which waiting receipts look at the stores and the ledger again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes of applied entries after which the log is compacted. Raft itself only counts entries.
const COMPACT_AFTER: u64 = 12 << 20;
const COMPACT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The receipts that the leader has admitted and not yet applied.
#[derive(Debug)]
pub(super) struct ReceiptAdmission {
    /// The position after each incarnation's last admitted receipt.
    ends: Lock<BTreeMap<(Name, Incarnation), u64>>,
    advanced: Notify,
    uncommitted: Semaphore,
}

impl Default for ReceiptAdmission {
    fn default() -> Self {
        Self { ends: Lock::default(), advanced: Notify::new(), uncommitted: Semaphore::new(MAX_UNCOMMITTED) }
    }
}

/// The admission of one command, held until its outcome is known.
#[derive(Debug)]
pub(super) struct ReceiptTurn<'a> {
    admission: &'a ReceiptAdmission,
    of: (Name, Incarnation),
    end: u64,
    _permit: SemaphorePermit<'a>,
}

impl ReceiptTurn<'_> {
    /// Lets the edge's next command follow, once this one is queued for the log.
    pub(super) fn pass_on(&self) {
        self.admission.ends.lock().insert(self.of.clone(), self.end);
        self.admission.advanced.notify_waiters();
    }
}

impl Drop for ReceiptTurn<'_> {
    fn drop(&mut self) {
        let mut ends = self.admission.ends.lock();
        if ends.get(&self.of) == Some(&self.end) {
            ends.remove(&self.of);
        }
    }
}

impl Consensus {
    /// Commits any number of receipts. Their commands travel to the leader side by side, and it restores their order.
    pub async fn propose_receipts(&self, edge: &Name, batch: ReceiptBatch) -> Result<(), ProposeError> {
        let mut proposals = Vec::new();
        for batch in split(batch) {
            proposals.push(self.propose(Command::Receipts { edge: edge.clone(), batch }));
        }
        try_join_all(proposals).await.map(drop)
    }

    /// Waits until the leader may append `command`; `None` if it has no receipts.
    pub(super) async fn receipt_turn(
        &self,
        command: &Command,
    ) -> Result<Option<ReceiptTurn<'_>>, ProposeError> {
        let Command::Receipts { edge, batch } = command else { return Ok(None) };
        let admission = &self.shared.receipts;
        let feed = &self.shared.options.feed;
        let of = (edge.clone(), batch.incarnation);
        let count = u32::try_from(batch.receipts.len().min(MAX_UNCOMMITTED)).unwrap_or(u32::MAX);
        let waiting = async {
            loop {
                let advanced = admission.advanced.notified();
                if self.is_next(&of, batch.first)
                    && let Ok(permit) = admission.uncommitted.acquire_many(count).await
                    && feed.admits()
                {
                    return Ok(permit);
                }
                if !self.is_leader() {
                    return Err(ProposeError::NotLeader);
                }
                let _woken = self.host().timeout(RECHECK_INTERVAL, advanced).await;
            }
        };
        let waited = self.host().timeout(TURN_TIMEOUT, waiting).await;
        let permit = waited.map_err(|_late| ProposeError::Overloaded)??;
        Ok(Some(ReceiptTurn { admission, of, end: batch.end(), _permit: permit }))
    }

    /// Whether all receipts before `first` are admitted or applied.
    fn is_next(&self, of: &(Name, Incarnation), first: u64) -> bool {
        let admitted = self.shared.receipts.ends.lock().get(of).copied();
        admitted.is_some_and(|end| first <= end)
            || self.read(|state| state.ledger().next_receipt(&of.0, of.1)).is_none_or(|next| first <= next)
    }

    /// Bounds the log when its entries are large. One period stays for slow followers.
    pub(super) async fn compact_by_size(self) {
        let mut counted = 0;
        let mut previous = Revision(0);
        loop {
            tokio::select! {
                biased;
                _why = self.stopped() => return,
                () = self.host().sleep(COMPACT_CHECK_INTERVAL) => {}
            }
            let applied = self.applied_bytes();
            if applied.saturating_sub(counted) >= COMPACT_AFTER {
                // Both fail only if Raft has stopped.
                drop(self.raft().trigger().purge_log(previous.0).await);
                (counted, previous) = (applied, self.status().applied);
                drop(self.raft().trigger().snapshot().await);
            }
        }
    }
}

fn split(batch: ReceiptBatch) -> Vec<ReceiptBatch> {
    let mut parts = Vec::new();
    let mut charges = 0;
    let mut part = ReceiptBatch { incarnation: batch.incarnation, first: batch.first, receipts: Vec::new() };
    for receipt in batch.receipts {
        if part.receipts.len() >= COMMAND_RECEIPTS || charges >= COMMAND_CHARGES {
            let next =
                ReceiptBatch { incarnation: part.incarnation, first: part.end(), receipts: Vec::new() };
            parts.push(std::mem::replace(&mut part, next));
            charges = 0;
        }
        charges += receipt.charges.len();
        part.receipts.push(receipt);
    }
    parts.push(part);
    parts
}
