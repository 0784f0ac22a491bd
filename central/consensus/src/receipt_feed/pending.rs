//! The applied receipts that the usage store has not written, and the ranges of the log that they cover completely.

use std::collections::BTreeMap;

use base::{Revision, WallMs};
use usage_store::{EntryReceipts, RevisionRange};

/// Ranges of entries, and all their receipts.
pub(super) type SavedReceipts = (Vec<RevisionRange>, Vec<EntryReceipts>);

/// Unwritten receipts. An entry that is added twice, from the saved file and from the log, is held once.
#[derive(Debug, Default)]
pub struct PendingReceipts {
    /// The last entry that was applied or skipped.
    position: Revision,
    /// Sorted and non-adjacent.
    spans: Vec<RevisionRange>,
    entries: BTreeMap<Revision, EntryReceipts>,
    count: usize,
}

impl PendingReceipts {
    pub const fn count(&self) -> usize {
        self.count
    }

    /// The last entry before the unwritten ones; `None` if there are none.
    pub fn start(&self) -> Option<Revision> {
        self.spans.first().map(|span| span.after)
    }

    /// The last entry that the store must know of.
    pub fn end(&self) -> Revision {
        self.spans.last().map_or(self.position, |span| span.upto.max(self.position))
    }

    /// The earliest end of a request.
    pub fn earliest(&self) -> Option<WallMs> {
        self.entries.values().flat_map(|entry| entry.receipts.iter()).map(|(_edge, receipt)| receipt.at).min()
    }

    /// Adds the receipts of the next entry that has any.
    pub(super) fn push(&mut self, entry: EntryReceipts) {
        self.position = self.position.min(Revision(entry.revision.0.saturating_sub(1)));
        self.advance(entry.revision);
        self.insert(entry);
    }

    /// Records that there are no other receipts up to `upto`.
    pub fn advance(&mut self, upto: Revision) {
        if upto > self.position {
            self.cover(RevisionRange::new(self.position, upto));
            self.position = upto;
        }
    }

    /// Continues after `revision`, without knowing the receipts before it.
    pub(super) const fn skip_to(&mut self, revision: Revision) {
        self.position = revision;
    }

    /// The first range with about `limit` receipts at most. Without any, an empty range that marks the position.
    pub fn front(&self, limit: usize) -> (RevisionRange, Vec<EntryReceipts>) {
        let nothing = RevisionRange::new(self.position, self.position);
        let span = self.spans.first().copied().unwrap_or(nothing);
        let mut entries = Vec::new();
        let mut count = 0;
        for entry in self.entries.values().take_while(|entry| span.contains(entry.revision)) {
            entries.push(entry.clone());
            count += entry.receipts.len();
            if count >= limit {
                return (RevisionRange::new(span.after, entry.revision), entries);
            }
        }
        (span, entries)
    }

    /// Forgets a range that is stored, here or at other members.
    pub fn remove(&mut self, stored: RevisionRange) {
        if stored.entries() > 0 {
            self.spans = self.spans.iter().flat_map(|span| span.without(&stored)).collect();
            self.entries.retain(|revision, _entry| !stored.contains(*revision));
            self.count = self.entries.values().map(|entry| entry.receipts.len()).sum();
        }
    }

    pub(super) fn saved(&self) -> SavedReceipts {
        (self.spans.clone(), self.entries.values().cloned().collect())
    }

    pub(super) fn restore(&mut self, (spans, entries): SavedReceipts) {
        spans.into_iter().for_each(|span| self.cover(span));
        entries.into_iter().for_each(|entry| self.insert(entry));
    }

    fn insert(&mut self, entry: EntryReceipts) {
        self.count += entry.receipts.len();
        self.count -= self.entries.insert(entry.revision, entry).map_or(0, |known| known.receipts.len());
    }

    fn cover(&mut self, span: RevisionRange) {
        self.spans.push(span);
        self.spans.sort_unstable();
        self.spans.dedup_by(|later, earlier| {
            let touches = later.after <= earlier.upto;
            if touches {
                earlier.upto = earlier.upto.max(later.upto);
            }
            touches
        });
    }
}
