//! The in-memory copy of the Raft log, which also tracks the write-ahead log records that are still needed.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use base::NodeId;
use openraft::EntryPayload;

use super::records::LogChange;
use crate::consensus::types::{LogEntry, LogId, Vote};

/// The Raft log in memory. Entries are contiguous from the one after the last purged.
#[derive(Debug, Default)]
pub(super) struct InMemoryLog {
    owner: Option<NodeId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, LogEntry>,
    /// The write-ahead log sequence number of each durable entry, by index.
    wal_seqs: BTreeMap<u64, u64>,
}

impl InMemoryLog {
    /// Replays the write-ahead log record with sequence number `seq`.
    pub(super) fn replay(&mut self, change: LogChange, seq: u64) {
        let index = match &change {
            LogChange::Entry(entry) => Some(entry.log_id.index),
            _other => None,
        };
        self.apply(change);
        if let Some(index) = index {
            self.mark_durable(index, seq);
        }
    }

    pub(super) fn apply(&mut self, change: LogChange) {
        match change {
            LogChange::Owner(id) => self.owner = Some(id),
            LogChange::Vote(vote) => self.vote = Some(vote),
            LogChange::Entry(entry) => self.append(entry),
            LogChange::Truncate(last) => self.truncate(last),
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
        drop(self.entries.split_off(&index));
        drop(self.wal_seqs.split_off(&index));
        self.entries.insert(index, entry);
    }

    fn truncate(&mut self, last: Option<LogId>) {
        let first_removed = last.map_or(0, |last| last.index + 1);
        drop(self.entries.split_off(&first_removed));
        drop(self.wal_seqs.split_off(&first_removed));
    }

    fn purge(&mut self, last: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= last.index) {
            return;
        }
        self.entries = self.entries.split_off(&(last.index + 1));
        self.wal_seqs = self.wal_seqs.split_off(&(last.index + 1));
        self.purged = Some(last);
    }

    /// Records that the entry at `index` is durable at sequence number `seq`.
    pub(super) fn mark_durable(&mut self, index: u64, seq: u64) {
        if self.entries.contains_key(&index) {
            self.wal_seqs.insert(index, seq);
        }
    }

    /// The sequence number of the first durable entry.
    pub(super) fn first_wal_seq(&self) -> Option<u64> {
        self.wal_seqs.first_key_value().map(|(_, seq)| *seq)
    }

    /// Entries in `range`: at most about `bytes` in total, but at least one.
    pub(super) fn read(&self, range: impl RangeBounds<u64>, bytes: usize) -> Vec<LogEntry> {
        let mut entries = Vec::new();
        let mut remaining = bytes;
        for entry in self.entries.range(range).map(|(_, entry)| entry) {
            let size = size(entry);
            if !entries.is_empty() && size > remaining {
                break;
            }
            remaining = remaining.saturating_sub(size);
            entries.push(entry.clone());
        }
        entries
    }

    pub(super) const fn owner(&self) -> Option<NodeId> {
        self.owner
    }

    pub(super) const fn vote(&self) -> Option<Vote> {
        self.vote
    }

    /// The commit index, if the log contains that entry.
    pub(super) fn committed(&self) -> Option<LogId> {
        let known = |last: &LogId| self.entries.get(&last.index).is_some_and(|entry| entry.log_id == *last);
        self.committed.filter(known)
    }

    pub(super) const fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id).or(self.purged)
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
