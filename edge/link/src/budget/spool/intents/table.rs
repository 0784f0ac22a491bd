//! The intent log's records and the state that they add up to.
//!
//! The format lasts one boot: a build that cannot decode it falls back to the journal's ceilings.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Incarnation, Only, RequestId, Since, Tokens};
use serde::{Deserialize, Serialize};
use wire::ledger::{Receipt, ReceiptKind};

use super::charge::{AttemptIntent, OutputProgress};
use crate::budget::spool::{ReceiptSpool, SpoolEntry, UNASSIGNED};

/// One change to an [`IntentTable`]. Times are milliseconds since the process started.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum IntentRecord {
    Began(Incarnation),
    Attempt(Box<AttemptIntent>),
    Progress { request: RequestId, output: Tokens, at_ms: u64 },
    AttemptEnded(RequestId),
    Spooled { number: u64, entry: SpoolEntry, next: u64 },
    Alive { at_ms: u64 },
    Prepared(#[serde(with = "Only::<5>")] Box<PreparedReceipt>),
}

/// A receipt that is owed if the stored object `key` has the id of its request. That may happen just before a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedReceipt {
    pub key: String,
    pub receipt: Receipt,
}

/// Everything that the next process needs after a crash.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IntentTable {
    pub(super) boot_id: String,
    /// The highest incarnation known.
    pub(super) last: Option<Incarnation>,
    /// Open incarnations whose every attempt and receipt went through the log.
    pub(super) itemized: BTreeSet<Incarnation>,
    /// The subset of those incarnations that an earlier process left.
    pub(super) recovered: BTreeSet<Incarnation>,
    /// Receipts ever spooled, by incarnation.
    pub(super) counts: BTreeMap<Incarnation, u64>,
    /// Spool entries that may not be synced, with their numbers, oldest first.
    pub(super) unsynced: VecDeque<(u64, SpoolEntry)>,
    pub(super) in_flight: BTreeMap<RequestId, Box<AttemptIntent>>,
    /// The latest time at which the process is known to have run.
    pub(super) alive_ms: u64,
    /// An entry lasts until its request has a receipt or is known to owe none, however many processes that takes.
    #[serde(with = "Since::<5>")]
    pub(super) prepared: BTreeMap<RequestId, PreparedReceipt>,
}

impl IntentTable {
    pub(super) fn new(boot_id: String, last: Option<Incarnation>, spool: &ReceiptSpool) -> Self {
        Self {
            boot_id,
            last,
            itemized: BTreeSet::new(),
            recovered: BTreeSet::new(),
            counts: spool.counts().collect(),
            unsynced: VecDeque::new(),
            in_flight: BTreeMap::new(),
            alive_ms: 0,
            prepared: Default::default(),
        }
    }

    pub(super) fn apply(&mut self, record: IntentRecord) {
        match record {
            IntentRecord::Began(incarnation) => {
                self.last = Some(incarnation);
                self.itemized.insert(incarnation);
            }
            IntentRecord::Attempt(intent) => {
                self.alive_ms = self.alive_ms.max(intent.begun_ms);
                self.in_flight.insert(intent.receipt.request, intent);
            }
            IntentRecord::Progress { request, output, at_ms } => {
                self.alive_ms = self.alive_ms.max(at_ms);
                if let Some(intent) = self.in_flight.get_mut(&request) {
                    intent.progress = Some(OutputProgress { output, at_ms });
                }
            }
            IntentRecord::AttemptEnded(request) => self.end(request),
            IntentRecord::Prepared(prepared) => {
                self.prepared.insert(prepared.receipt.request, *prepared);
            }
            IntentRecord::Spooled { number, entry, next } => {
                self.spooled(&entry, next);
                self.unsynced.push_back((number, entry));
            }
            IntentRecord::Alive { at_ms } => self.alive_ms = self.alive_ms.max(at_ms),
        }
    }

    /// Forgets the spool's entries below this number.
    pub(super) fn synced(&mut self, durable: u64) {
        while self.unsynced.front().is_some_and(|(number, _entry)| *number < durable) {
            self.unsynced.pop_front();
        }
    }

    fn spooled(&mut self, entry: &SpoolEntry, next: u64) {
        match entry {
            SpoolEntry::Receipt { incarnation, receipt, .. } => {
                self.counts.insert(*incarnation, next);
                self.billed(receipt);
            }
            SpoolEntry::Assigned { incarnation, .. } => {
                self.counts.remove(&UNASSIGNED);
                self.counts.insert(*incarnation, next);
            }
            SpoolEntry::Closed { incarnation } => {
                self.counts.remove(incarnation);
                self.itemized.remove(incarnation);
                self.recovered.remove(incarnation);
            }
            SpoolEntry::Acked { .. } => {}
        }
    }

    fn end(&mut self, request: RequestId) {
        self.in_flight.remove(&request);
        self.prepared.remove(&request);
    }

    /// One record both adds a receipt and ends the intent, so that a crash finds exactly one of them.
    fn billed(&mut self, receipt: &Receipt) {
        match receipt.kind {
            ReceiptKind::Call | ReceiptKind::Crash | ReceiptKind::Shadow => self.end(receipt.request),
            ReceiptKind::Overhead => {
                if let Some(intent) = self.in_flight.get_mut(&receipt.request) {
                    intent
                        .budgets
                        .retain(|held| receipt.charges.iter().all(|paid| paid.budget != held.budget));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_and_checkpoints_keep_their_format() {
        test_kit::golden::check::<IntentRecord>(3, "intent-record");
        test_kit::golden::check::<IntentTable>(3, "intent-table");
    }
}
