//! The part of the Raft log that is in memory: the newest entries, and where the others are in the write-ahead log.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use base::{NodeId, Revision};
use openraft::EntryPayload;

use super::LogChange;
use crate::types::{LogEntry, LogId, Vote};

/// Bytes of entries to cache. Entries that are not yet durable and applied stay in any case, so that only a follower
/// that lags causes reads from disk.
const CACHE_BYTES: usize = 256 * 1024;

/// An entry in the write-ahead log.
#[derive(Clone, Copy, Debug)]
pub(super) struct DurableEntry {
    pub(super) log_id: LogId,
    /// The sequence number of its record.
    pub(super) seq: u64,
    size: usize,
}

/// Consecutive entries: first those that must be read from disk, then the cached ones.
#[derive(Debug)]
pub(super) struct SelectedEntries {
    pub(super) evicted: Vec<DurableEntry>,
    pub(super) cached: Vec<LogEntry>,
}

/// The Raft log in memory. Entries are contiguous from the one after the last purged.
#[derive(Debug, Default)]
pub(super) struct InMemoryLog {
    owner: Option<NodeId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The end of the log, by index.
    cached: BTreeMap<u64, LogEntry>,
    cached_bytes: usize,
    /// The start of the log, by index. It usually overlaps the cache.
    durable: BTreeMap<u64, DurableEntry>,
}

impl InMemoryLog {
    /// Replays the write-ahead log record with sequence number `seq`.
    pub(super) fn replay(&mut self, change: LogChange, seq: u64) {
        let entry = change.entry_id();
        self.apply(change);
        if let Some(log_id) = entry {
            self.mark_durable(log_id, seq);
        }
    }

    pub(super) fn apply(&mut self, change: LogChange) {
        match change {
            LogChange::Owner(id) => self.owner = Some(id),
            LogChange::Vote(vote) => self.vote = Some(vote),
            LogChange::Entry(entry) => self.append(entry),
            LogChange::Truncate(last) => self.remove_from(last.map_or(0, |last| last.index + 1)),
            LogChange::Purge(last) => self.purge(last),
            LogChange::Committed(last) => self.committed = last,
        }
    }

    /// Replay may see records from before a purge. Their entries are already purged, and a truncation that followed one
    /// of them may be gone.
    fn append(&mut self, entry: LogEntry) {
        let index = entry.log_id.index;
        if self.purged.is_some_and(|purged| purged.index >= index) {
            return;
        }
        self.remove_from(index);
        self.cached_bytes += size(&entry);
        self.cached.insert(index, entry);
    }

    fn remove_from(&mut self, index: u64) {
        self.cached_bytes -= self.cached.split_off(&index).values().map(size).sum::<usize>();
        drop(self.durable.split_off(&index));
    }

    fn purge(&mut self, last: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= last.index) {
            return;
        }
        self.cached = self.cached.split_off(&(last.index + 1));
        self.cached_bytes = self.cached.values().map(size).sum();
        self.durable = self.durable.split_off(&(last.index + 1));
        self.purged = Some(last);
    }

    /// Records that an entry is durable at sequence number `seq`.
    pub(super) fn mark_durable(&mut self, log_id: LogId, seq: u64) {
        if let Some(entry) = self.cached.get(&log_id.index).filter(|entry| entry.log_id == log_id) {
            self.durable.insert(log_id.index, DurableEntry { log_id, seq, size: size(entry) });
        }
    }

    /// Drops the oldest entries, at most up to `applied`, until the cache is within its size.
    pub(super) fn evict(&mut self, applied: Revision) {
        while self.cached_bytes > CACHE_BYTES
            && let Some(oldest) = self.cached.first_entry()
            && *oldest.key() <= applied.0
            && self.durable.contains_key(oldest.key())
        {
            self.cached_bytes -= size(&oldest.remove());
        }
    }

    /// The sequence number of the first durable entry.
    pub(super) fn first_wal_seq(&self) -> Option<u64> {
        self.durable.first_key_value().map(|(_, entry)| entry.seq)
    }

    /// Entries in `range`: at most about `bytes` in total, but at least one.
    pub(super) fn select(&self, range: impl RangeBounds<u64> + Clone, bytes: usize) -> SelectedEntries {
        let mut total: usize = 0;
        let mut is_first = true;
        let mut fits = |size: usize| {
            total = total.saturating_add(size);
            std::mem::take(&mut is_first) || total <= bytes
        };
        let durable = self.durable.range(range.clone()).map(|(_, entry)| *entry);
        let evicted = durable.take_while(|entry| !self.cached.contains_key(&entry.log_id.index));
        let evicted = evicted.take_while(|entry| fits(entry.size)).collect();
        let cached = self.cached.range(range).map(|(_, entry)| entry);
        let cached = cached.take_while(|entry| fits(size(entry))).cloned().collect();
        SelectedEntries { evicted, cached }
    }

    /// Whether the log has this entry.
    pub(super) fn contains(&self, log_id: LogId) -> bool {
        self.cached.get(&log_id.index).is_some_and(|entry| entry.log_id == log_id)
            || self.durable.get(&log_id.index).is_some_and(|entry| entry.log_id == log_id)
    }

    pub(super) const fn owner(&self) -> Option<NodeId> {
        self.owner
    }

    pub(super) const fn vote(&self) -> Option<Vote> {
        self.vote
    }

    /// The commit index, if the log contains that entry.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.committed.filter(|last| self.contains(*last))
    }

    pub(super) const fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn last(&self) -> Option<LogId> {
        let cached = self.cached.last_key_value().map(|(_, entry)| entry.log_id);
        cached.or_else(|| self.durable.last_key_value().map(|(_, entry)| entry.log_id)).or(self.purged)
    }

    pub(super) fn is_pristine(&self) -> bool {
        self.vote.is_none() && self.last().is_none()
    }
}

fn size(entry: &LogEntry) -> usize {
    match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(proposal) => proposal.len(),
        // An estimate for a few nodes' names and addresses.
        EntryPayload::Membership(_) => 1_024,
    }
}
