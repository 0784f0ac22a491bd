//! Raft log storage on the write-ahead log. Votes, entries, truncations and purges share one ordered stream, so a crash
//! always leaves a prefix of the history.
//!
//! The newest entries are cached in memory. On a full disk the log uses the reserve. After that, writes wait for free
//! space ([`StorageState::Full`]) and nothing is acknowledged. A failed read, write or sync stops the node.

mod memory;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Revision};
use bytes::Bytes;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, RaftTypeConfig};
use runtime::{Host, Lock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot, watch};
use wal::{Wal, WalError, WalOptions, WalReader, WalRecord};
use wire::codec;

use crate::disk_reserve::DiskReserve;
use crate::types::{LogEntry, LogId, Types, Vote};
use memory::{DurableEntry, InMemoryLog};
use writer::{LogWriter, QueuedWrite, WriteCompletion};

/// Segments are small because the log is short and a purge frees only whole segments.
const WAL_OPTIONS: WalOptions = WalOptions { segment_bytes: 32 * 1024 * 1024, max_record: 20 * 1024 * 1024 };
/// Maximum bytes of entries read for one message. At least one entry is always read.
const MAX_READ_BYTES: usize = 1024 * 1024;
/// Retries of opening a segment, and the delay between them. A brief shortage of file descriptors must not stop the node.
const MAX_OPEN_RETRIES: u32 = 60;
const OPEN_RETRY_DELAY: Duration = Duration::from_secs(1);
const OWNER: u8 = 1;
const VOTE: u8 = 2;
const ENTRY: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;
const COMMITTED: u8 = 6;

/// The state of the disk that holds the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StorageState {
    /// The disk accepts writes.
    #[default]
    Good,
    /// The disk is full. Writes wait, and this node acknowledges nothing and accepts no proposals.
    Full,
    /// The disk failed, and this node stops.
    Failed(String),
}

/// The log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogStoreError {
    /// The write-ahead log failed.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A record that this build cannot read.
    #[error("record {seq} of the Raft log is not readable: {why}")]
    Record {
        /// The record's sequence number in the write-ahead log.
        seq: u64,
        why: String,
    },
    /// The directory belongs to another member.
    #[error("the Raft log belongs to member {found}, this node is member {expected}")]
    WrongOwner {
        /// The member that owns the log.
        found: NodeId,
        /// The member that tried to open it.
        expected: NodeId,
    },
}

/// Handle to the Raft log. Cheap to clone; clones share the log.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    host: Host,
    memory: Arc<Lock<InMemoryLog>>,
    reader: WalReader,
    writes: mpsc::UnboundedSender<QueuedWrite>,
    state: watch::Receiver<StorageState>,
}

impl LogStore {
    /// Opens the log of member `id` in `dir`. Entries up to `applied` may leave the cache.
    pub(crate) async fn open(
        host: &Host,
        dir: &Path,
        id: NodeId,
        reserve: Option<Arc<DiskReserve>>,
        applied: watch::Receiver<Revision>,
    ) -> Result<Self, LogStoreError> {
        let (wal, found) = Wal::open(host, dir, WAL_OPTIONS).await?;
        let memory = Arc::new(Lock::new(replay(found)?));
        let (writes, queue) = mpsc::unbounded_channel();
        let (report, state) = watch::channel(StorageState::Good);
        let reader = wal.reader();
        let writer = LogWriter::new(host.clone(), wal, Arc::clone(&memory), report, reserve, applied);
        drop(host.spawn("raft-log", writer.run(queue)));
        let store = Self { host: host.clone(), memory, reader, writes, state };
        store.claim(id).await?;
        Ok(store)
    }

    /// Checks that the log belongs to member `id`, or records that in a new log.
    async fn claim(&self, id: NodeId) -> Result<(), LogStoreError> {
        let owner = self.memory.lock().owner();
        match owner {
            Some(found) if found != id => Err(LogStoreError::WrongOwner { found, expected: id }),
            Some(_same) => Ok(()),
            None => {
                let failed = |error: io::Error| LogStoreError::Wal(WalError::Failed(error.to_string()));
                self.write(LogChange::Owner(id)).await.map_err(failed)
            }
        }
    }

    /// Whether the log is empty: this member has never voted or accepted an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        self.memory.lock().is_pristine()
    }

    /// The id of the last entry.
    pub(super) fn last(&self) -> Option<LogId> {
        self.memory.lock().last()
    }

    /// The term of this member's vote.
    pub(super) fn term(&self) -> u64 {
        self.memory.lock().vote().map_or(0, |vote| vote.leader_id.term)
    }

    /// Watches the state of the disk.
    pub(crate) fn watch(&self) -> watch::Receiver<StorageState> {
        self.state.clone()
    }

    /// Applies a change in memory and waits until it is durable.
    async fn write(&self, change: LogChange) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        self.submit(change, WriteCompletion::Change(done))?;
        durable.await.unwrap_or_else(|_dropped| Err(closed()))
    }

    /// Applies a change in memory and queues its write under one lock, so that both have the same order.
    fn submit(&self, change: LogChange, done: WriteCompletion) -> io::Result<()> {
        let mut memory = self.memory.lock();
        let write = QueuedWrite::new(&change, done)?;
        memory.apply(change);
        self.writes.send(write).map_err(|_gone| closed())
    }

    /// Entries in `range`: at most about `bytes` in total, but at least one.
    async fn read(&self, range: impl RangeBounds<u64> + Clone, bytes: usize) -> io::Result<Vec<LogEntry>> {
        let mut retries = 0;
        loop {
            let selected = self.memory.lock().select(range.clone(), bytes);
            let Some(first) = selected.evicted.first() else { return Ok(selected.cached) };
            match self.read_from_disk(&selected.evicted).await {
                Ok(mut entries) => {
                    entries.extend(selected.cached);
                    return Ok(entries);
                }
                Err(_purged) if !self.memory.lock().contains(first.log_id) => {}
                Err(error @ WalError::Open { .. }) if retries < MAX_OPEN_RETRIES => {
                    retries += 1;
                    tracing::warn!(%error, "cannot read the Raft log; retrying");
                    self.host.sleep(OPEN_RETRY_DELAY).await;
                }
                Err(error) => return Err(io::Error::other(format!("the Raft log is not readable: {error}"))),
            }
        }
    }

    async fn read_from_disk(&self, wanted: &[DurableEntry]) -> Result<Vec<LogEntry>, WalError> {
        let mut entries = Vec::with_capacity(wanted.len());
        while let Some(next) = wanted.get(entries.len()) {
            for record in self.reader.read_from(next.seq).await? {
                if let Some(entry) = wanted.get(entries.len()).filter(|entry| entry.seq == record.seq) {
                    entries.push(decode(&record, entry)?);
                }
            }
        }
        Ok(entries)
    }
}

/// Creates the log of member `id` in an empty directory: it has cast `vote`, and a snapshot covers everything up to `last`.
pub(super) async fn create(host: &Host, dir: &Path, id: NodeId, vote: Vote, last: LogId) -> io::Result<()> {
    let changes = [LogChange::Owner(id), LogChange::Vote(vote), LogChange::Purge(last)];
    let records =
        changes.iter().map(LogChange::encode).collect::<Result<_, _>>().map_err(io::Error::other)?;
    let (wal, _empty) = Wal::open(host, dir, WAL_OPTIONS).await.map_err(io::Error::other)?;
    let written = async { wal.append_all(records)?.await }.await;
    wal.close().await;
    written.map(drop).map_err(io::Error::other)
}

/// The committed entries of the log in `dir`, which no node has open.
pub(super) async fn committed_entries(host: &Host, dir: &Path) -> Result<Vec<LogEntry>, LogStoreError> {
    let (wal, found) = Wal::open(host, dir, WAL_OPTIONS).await?;
    wal.close().await;
    let memory = replay(found)?;
    Ok(memory.committed().map_or_default(|last| memory.select(..=last.index, usize::MAX).cached))
}

fn replay(records: Vec<WalRecord>) -> Result<InMemoryLog, LogStoreError> {
    let mut memory = InMemoryLog::default();
    for record in records {
        let unreadable = |why: String| LogStoreError::Record { seq: record.seq, why };
        memory.replay(LogChange::decode(&record).map_err(unreadable)?, record.seq);
    }
    Ok(memory)
}

fn closed() -> io::Error {
    io::Error::other("the Raft log is closed")
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        self.read(range, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        let entries = self.read(start..end, MAX_READ_BYTES).await?;
        // After a purge, openraft would send later entries as if they followed `start - 1`.
        // Its contract forbids an empty result, but its replication then sends a heartbeat. Check that on an upgrade.
        let is_contiguous = entries.first().is_some_and(|first| first.log_id.index == start);
        Ok(if is_contiguous { entries } else { Vec::new() })
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.memory.lock().vote())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let memory = self.memory.lock();
        Ok(LogState { last_purged_log_id: memory.purged(), last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if base::mutant!(VoteLost) {
            self.memory.lock().apply(LogChange::Vote(*vote));
            return Ok(());
        }
        self.write(LogChange::Vote(*vote)).await
    }

    /// Written with the next change, or alone after a short delay. A node that restarts without a quorum applies the
    /// log up to this index.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let done =
            if base::mutant!(EntryNotDurable) { WriteCompletion::Lazy } else { WriteCompletion::Delayed };
        self.submit(LogChange::Committed(committed), done)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.memory.lock().committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = <Types as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries = entries.into_iter().peekable();
        if entries.peek().is_none() {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        while let Some(entry) = entries.next() {
            if entries.peek().is_some() {
                self.submit(LogChange::Entry(entry), WriteCompletion::WithNext)?;
            } else if base::mutant!(EntryNotDurable) {
                self.submit(LogChange::Entry(entry), WriteCompletion::Lazy)?;
                callback.io_completed(Ok(()));
                return Ok(());
            } else {
                return self.submit(LogChange::Entry(entry), WriteCompletion::Append(callback));
            }
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.write(LogChange::Truncate(last_log_id)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.write(LogChange::Purge(log_id)).await
    }
}

fn decode(record: &WalRecord, expected: &DurableEntry) -> Result<LogEntry, WalError> {
    let why = match LogChange::decode(record) {
        Ok(LogChange::Entry(entry)) if entry.log_id == expected.log_id => return Ok(entry),
        Ok(_other) => format!("it is not the entry {}", expected.log_id),
        Err(why) => why,
    };
    Err(WalError::Read { seq: record.seq, why })
}

/// One change to the Raft log. A record kind's meaning and encoding never change; a new format gets a new kind.
#[derive(Clone, Debug)]
enum LogChange {
    /// The member that owns the log.
    Owner(NodeId),
    /// The newest vote.
    Vote(Vote),
    /// An entry appended after the last.
    Entry(LogEntry),
    /// Removes the entries after this one.
    Truncate(Option<LogId>),
    /// Removes the entries up to this one.
    Purge(LogId),
    /// Entries up to this one are committed.
    Committed(Option<LogId>),
}

impl LogChange {
    /// The id of the entry, if the change is one.
    const fn entry_id(&self) -> Option<LogId> {
        match self {
            Self::Entry(entry) => Some(entry.log_id),
            _other => None,
        }
    }

    fn encode(&self) -> Result<(u8, Bytes), codec::CodecError> {
        fn record<T: Serialize>(kind: u8, value: &T) -> Result<(u8, Bytes), codec::CodecError> {
            Ok((kind, codec::encode(value)?.into()))
        }
        match self {
            Self::Owner(id) => record(OWNER, id),
            Self::Vote(vote) => record(VOTE, vote),
            Self::Entry(entry) => record(ENTRY, entry),
            Self::Truncate(last) => record(TRUNCATE, last),
            Self::Purge(last) => record(PURGE, last),
            Self::Committed(last) => record(COMMITTED, last),
        }
    }

    fn decode(record: &WalRecord) -> Result<Self, String> {
        fn what<T: DeserializeOwned>(record: &WalRecord) -> Result<T, String> {
            codec::decode(&record.payload).map_err(|error| error.to_string())
        }
        match record.kind {
            OWNER => what(record).map(Self::Owner),
            VOTE => what(record).map(Self::Vote),
            ENTRY => what(record).map(Self::Entry),
            TRUNCATE => what(record).map(Self::Truncate),
            PURGE => what(record).map(Self::Purge),
            COMMITTED => what(record).map(Self::Committed),
            unknown => Err(format!("kind {unknown} is unknown; a newer build wrote it")),
        }
    }
}
