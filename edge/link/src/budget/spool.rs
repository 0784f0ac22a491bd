//! The receipt spool: keeps receipts from settlement until central has applied them. They are ordered per incarnation,
//! sent only once durable, and dropped once acknowledged.
//!
//! Each receipt gets a position exactly once, and is sent only when a crash can no longer undo that. Receipts of calls
//! that ended before the edge had any incarnation wait under incarnation 0 and move to the first real one. This module
//! also decides which part of the log can be purged.

mod disk;
pub mod intents;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{Amount, BudgetId, Incarnation, WindowId};
use serde::{Deserialize, Serialize};
use wire::ledger::{Receipt, ReceiptBatch};

pub(crate) use disk::SpoolLog;
use intents::IntentLog;

/// Placeholder for receipts that have no incarnation yet. Central never assigns it.
const UNASSIGNED: Incarnation = Incarnation(0);
/// At this many unacknowledged receipts, no call is admitted.
const MAX_RECEIPTS: usize = 1_000_000;
/// Charges in one batch, about 40 bytes each, so that a batch fits a message however many budgets a call has.
const MAX_BATCH_CHARGES: usize = 16_384;

/// A record of the spool's log. New variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpoolEntry {
    /// A receipt at its position.
    Receipt { incarnation: Incarnation, position: u64, receipt: Arc<Receipt> },
    /// Central has durably applied the receipts before `next`.
    Acked {
        incarnation: Incarnation,
        /// The first position that may not be applied yet.
        next: u64,
    },
    /// Moves the unassigned receipts to this incarnation.
    Assigned {
        incarnation: Incarnation,
        /// The new position of the receipt at position 0.
        base: u64,
    },
    /// The incarnation is permanently closed.
    Closed { incarnation: Incarnation },
}

/// All receipts that central has not acknowledged.
#[derive(Debug, Default)]
pub struct ReceiptSpool {
    tracks: BTreeMap<Incarnation, IncarnationQueue>,
    /// Entries not yet handed to the log.
    pending: Vec<SpoolEntry>,
    /// The number of entries ever created, and how many of them are durable.
    created: u64,
    durable: u64,
    /// For each written batch: its first entry number, and a lower bound on its log sequence numbers.
    floors: VecDeque<(u64, u64)>,
    unacknowledged: usize,
    /// Records each entry before it is synced.
    intents: IntentLog,
}

/// One incarnation's receipts.
#[derive(Debug, Default)]
struct IncarnationQueue {
    acked: u64,
    next: u64,
    items: VecDeque<QueuedReceipt>,
}

/// A receipt that central has not applied yet.
#[derive(Debug)]
struct QueuedReceipt {
    receipt: Arc<Receipt>,
    /// The number of the entry that must be durable before the receipt is sent.
    due: u64,
    /// The number of the entry that contains the receipt.
    logged: u64,
}

impl ReceiptSpool {
    /// Records every further entry in `intents` too.
    pub(crate) fn mirror_to(&mut self, intents: IntentLog) {
        self.intents = intents;
    }

    /// The position of an incarnation's next receipt.
    pub fn next(&self, incarnation: Incarnation) -> u64 {
        self.tracks.get(&incarnation).map_or(0, |track| track.next)
    }

    /// [`ReceiptSpool::next`] of every incarnation that is not closed.
    pub fn counts(&self) -> impl Iterator<Item = (Incarnation, u64)> {
        self.tracks.iter().map(|(incarnation, track)| (*incarnation, track.next))
    }

    /// Adds a receipt; `incarnation` is `None` if there is none yet.
    pub fn push(&mut self, incarnation: Option<Incarnation>, receipt: Arc<Receipt>) {
        let incarnation = incarnation.unwrap_or(UNASSIGNED);
        let track = self.tracks.entry(incarnation).or_default();
        let position = track.next;
        self.add(SpoolEntry::Receipt { incarnation, position, receipt });
    }

    /// Moves any unassigned receipts to this incarnation.
    pub fn assign(&mut self, incarnation: Incarnation) {
        self.intents.began(incarnation);
        let track = self.tracks.entry(incarnation).or_default();
        let base = track.next;
        if self.tracks.get(&UNASSIGNED).is_some_and(|waiting| !waiting.items.is_empty()) {
            self.add(SpoolEntry::Assigned { incarnation, base });
        }
    }

    /// Records that central applied the receipts before `next`.
    pub(crate) fn acked(&mut self, incarnation: Incarnation, next: u64) {
        if self.tracks.get(&incarnation).is_some_and(|track| track.acked < next.min(track.next)) {
            self.add(SpoolEntry::Acked { incarnation, next });
        }
    }

    /// Records that the incarnation is permanently closed.
    pub fn closed(&mut self, incarnation: Incarnation) {
        if self.tracks.contains_key(&incarnation) || self.intents.is_recovered(incarnation) {
            self.add(SpoolEntry::Closed { incarnation });
        }
    }

    /// The next durable receipts from position `from`: at most `limit`, with about [`MAX_BATCH_CHARGES`] charges at
    /// most.
    pub fn batch(&self, incarnation: Incarnation, from: u64, limit: usize) -> Option<ReceiptBatch> {
        let track = self.tracks.get(&incarnation).filter(|_track| incarnation != UNASSIGNED)?;
        let first = from.max(track.acked);
        let skip = usize::try_from(first - track.acked).unwrap_or(usize::MAX);
        let durable = track.items.iter().skip(skip).take_while(|item| item.due < self.durable);
        let mut charges = 0;
        let fitting = durable.take(limit).take_while(|item| {
            let fits = charges < MAX_BATCH_CHARGES;
            charges += item.receipt.charges.len();
            fits
        });
        // Receipts are large, so they are counted before their vector is allocated.
        let counted = track.items.iter().skip(skip).take(fitting.count());
        let receipts: Vec<Receipt> = counted.map(|item| Receipt::clone(&item.receipt)).collect();
        (!receipts.is_empty()).then_some(ReceiptBatch { incarnation, first, receipts })
    }

    /// The position after an incarnation's last durable receipt.
    pub(crate) fn durable_end(&self, incarnation: Incarnation) -> u64 {
        let Some(track) = self.tracks.get(&incarnation) else { return 0 };
        track.acked.saturating_add(track.items.partition_point(|item| item.due < self.durable) as u64)
    }

    /// Incarnations that have receipts to send, and the first position each would send from.
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = (Incarnation, u64)> {
        let sending = self.tracks.iter().filter(|(incarnation, _track)| **incarnation != UNASSIGNED);
        sending.map(|(incarnation, track)| (*incarnation, track.acked))
    }

    /// The charges of the receipts that central has not acknowledged, summed per lease.
    pub(crate) fn unacknowledged_charges(&self) -> BTreeMap<(Incarnation, BudgetId, WindowId), Amount> {
        let mut sums = BTreeMap::new();
        for (incarnation, track) in &self.tracks {
            for charge in track.items.iter().flat_map(|item| &item.receipt.charges) {
                let sum: &mut Amount = sums.entry((*incarnation, charge.budget, charge.window)).or_default();
                *sum = sum.saturating_add(charge.amount);
            }
        }
        sums
    }

    /// Receipts ever written under an incarnation, once all of them are durable.
    pub fn count(&self, incarnation: Incarnation) -> Option<u64> {
        let Some(track) = self.tracks.get(&incarnation) else { return Some(0) };
        let durable = track.items.back().is_none_or(|item| item.due < self.durable);
        durable.then_some(track.next)
    }

    /// The number of receipts that central has not acknowledged.
    pub(crate) const fn unacknowledged(&self) -> usize {
        self.unacknowledged
    }

    /// Whether central has acknowledged everything.
    pub const fn is_empty(&self) -> bool {
        self.unacknowledged == 0
    }

    /// Whether the spool is at its receipt limit.
    pub const fn is_full(&self) -> bool {
        self.unacknowledged >= MAX_RECEIPTS
    }

    /// Whether entries wait for the log.
    pub(crate) const fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Takes up to `limit` entries for the log, in order.
    pub(crate) fn take_pending(&mut self, limit: usize) -> Vec<SpoolEntry> {
        let rest = self.pending.split_off(limit.min(self.pending.len()));
        std::mem::replace(&mut self.pending, rest)
    }

    /// The next `count` entries are durable; none of their records has a number below `floor`.
    pub fn written(&mut self, count: usize, floor: u64) {
        self.floors.push_back((self.durable, floor));
        self.durable = self.durable.saturating_add(count as u64);
    }

    /// The sequence number below which the log can be purged, once it contains [`ReceiptSpool::image`].
    pub fn floor(&self) -> Option<u64> {
        let fronts = self.tracks.values().filter_map(|track| track.items.front());
        let oldest = fronts.map(|item| item.logged).min().unwrap_or(self.durable);
        let before = self.floors.partition_point(|(first, _floor)| *first <= oldest);
        self.floors.get(before.checked_sub(1)?).map(|(_first, floor)| *floor)
    }

    /// Drops the floors of purged records.
    pub(crate) fn purged(&mut self, floor: u64) {
        let old = self.floors.partition_point(|(_first, of)| *of < floor);
        self.floors.drain(..old);
    }

    /// The entries that the log must keep in addition to unacknowledged receipts.
    pub fn image(&self) -> Vec<SpoolEntry> {
        self.incarnations().map(|(incarnation, next)| SpoolEntry::Acked { incarnation, next }).collect()
    }

    /// Applies an entry now and queues it for the log.
    fn add(&mut self, entry: SpoolEntry) {
        self.apply(&entry, self.created);
        match &entry {
            SpoolEntry::Receipt { incarnation, .. }
            | SpoolEntry::Assigned { incarnation, .. }
            | SpoolEntry::Closed { incarnation } => {
                self.intents.spooled((self.created, &entry), self.next(*incarnation), self.durable);
            }
            // Central repeats an acknowledgement that a crash lost.
            SpoolEntry::Acked { .. } => {}
        }
        self.created = self.created.saturating_add(1);
        self.pending.push(entry);
    }

    /// Replays the log record with sequence number `seq`.
    fn replay(&mut self, entry: &SpoolEntry, seq: u64) {
        self.apply(entry, self.created);
        self.created = self.created.saturating_add(1);
        self.written(1, seq);
    }

    fn apply(&mut self, entry: &SpoolEntry, number: u64) {
        match entry {
            SpoolEntry::Receipt { incarnation, position, receipt } => {
                let item = QueuedReceipt { receipt: Arc::clone(receipt), due: number, logged: number };
                let track = self.tracks.entry(*incarnation).or_default();
                self.unacknowledged += track.put(*position, item);
            }
            SpoolEntry::Acked { incarnation, next } => {
                let track = self.tracks.entry(*incarnation).or_default();
                self.unacknowledged = self.unacknowledged.saturating_sub(track.remove_before(*next));
            }
            SpoolEntry::Assigned { incarnation, base } => self.take_over(*incarnation, *base, number),
            SpoolEntry::Closed { incarnation } => {
                let removed = self.tracks.remove(incarnation).map_or(0, |track| track.items.len());
                self.unacknowledged = self.unacknowledged.saturating_sub(removed);
            }
        }
    }

    fn take_over(&mut self, incarnation: Incarnation, base: u64, number: u64) {
        let Some(waiting) = self.tracks.remove(&UNASSIGNED) else { return };
        let track = self.tracks.entry(incarnation).or_default();
        let mut position = base.saturating_add(waiting.acked);
        for item in waiting.items {
            track.put(position, QueuedReceipt { due: number, ..item });
            position = position.saturating_add(1);
        }
    }
}

impl IncarnationQueue {
    /// Inserts an item at its position, unless it is acknowledged or already present. Returns the number inserted.
    fn put(&mut self, position: u64, item: QueuedReceipt) -> usize {
        if position > self.next && self.items.is_empty() {
            // Earlier receipts were acknowledged and purged.
            (self.acked, self.next) = (position, position);
        }
        if position != self.next {
            return 0;
        }
        self.next = self.next.saturating_add(1);
        self.items.push_back(item);
        1
    }

    /// Removes the items before `next` and returns their number.
    fn remove_before(&mut self, next: u64) -> usize {
        let mut removed = 0;
        while self.acked < next && self.items.pop_front().is_some() {
            self.acked += 1;
            removed += 1;
        }
        if self.items.is_empty() && self.next < next {
            (self.acked, self.next) = (next, next);
        }
        removed
    }
}

#[cfg(test)]
mod tests;
