//! Writes Raft log changes to the write-ahead log in order, batching those that are queued.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Revision};
use bytes::Bytes;
use openraft::storage::IOFlushed;
use runtime::{Host, Lock};
use tokio::sync::{mpsc, oneshot, watch};
use wal::{Wal, WalError};

use super::memory::InMemoryLog;
use super::{LogChange, StorageState};
use crate::disk_reserve::DiskReserve;
use crate::types::{LogId, Types};

/// Delay between write attempts while the disk is full.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum time that a commit index waits for another change to share its sync.
const LINGER: Duration = Duration::from_millis(200);
/// Maximum number of changes per batch.
const MAX_BATCH: usize = 4_096;
/// A generous estimate of a record's size beyond its payload, in bytes.
const RECORD_OVERHEAD: usize = 64;

/// The notification to send once a change is durable.
pub(super) enum WriteCompletion {
    /// Notifies the caller that submitted the change.
    Change(oneshot::Sender<io::Result<()>>),
    /// Notifies openraft for all entries up to this one.
    Append(IOFlushed<Types>),
    /// Covered by the notification of the next change.
    WithNext,
    /// No notification. Written with the next change, or alone after [`LINGER`].
    Delayed,
    /// No notification. Written with the next change, however late.
    Lazy,
}

/// A queued change.
pub(super) struct QueuedWrite {
    record: (u8, Bytes),
    entry: Option<LogId>,
    purge: Option<LogId>,
    done: WriteCompletion,
}

impl QueuedWrite {
    pub(super) fn new(change: &LogChange, done: WriteCompletion) -> io::Result<Self> {
        let purge = match change {
            LogChange::Purge(last) => Some(*last),
            _other => None,
        };
        let record = change.encode().map_err(io::Error::other)?;
        Ok(Self { record, entry: change.entry_id(), purge, done })
    }

    fn size(&self) -> usize {
        self.record.1.len() + RECORD_OVERHEAD
    }
}

/// The task that owns the write-ahead log and publishes its storage state.
pub(super) struct LogWriter {
    host: Host,
    wal: Wal,
    memory: Arc<Lock<InMemoryLog>>,
    report: watch::Sender<StorageState>,
    reserve: Option<Arc<DiskReserve>>,
    applied: watch::Receiver<Revision>,
}

impl LogWriter {
    pub(super) const fn new(
        host: Host,
        wal: Wal,
        memory: Arc<Lock<InMemoryLog>>,
        report: watch::Sender<StorageState>,
        reserve: Option<Arc<DiskReserve>>,
        applied: watch::Receiver<Revision>,
    ) -> Self {
        Self { host, wal, memory, report, reserve, applied }
    }

    /// Runs until the log is closed or fails. The queue then closes, and every later change fails.
    pub(super) async fn run(self, mut queue: mpsc::UnboundedReceiver<QueuedWrite>) {
        let mut pending = Vec::new();
        while self.collect_batch(&mut queue, &mut pending).await {
            let result = self.write_all(&pending).await;
            notify_all(pending.drain(..), &result);
            if result.is_err() {
                return;
            }
        }
    }

    /// Collects changes until a write is due. Returns false if the log is closed and no write is due.
    async fn collect_batch(
        &self,
        queue: &mut mpsc::UnboundedReceiver<QueuedWrite>,
        pending: &mut Vec<QueuedWrite>,
    ) -> bool {
        let mut due = None;
        loop {
            let receiving = queue.recv_many(pending, MAX_BATCH);
            let taken = match due {
                None => receiving.await,
                Some(due) => {
                    self.host.timeout(Mono::since(due, self.host.now()), receiving).await.unwrap_or(0)
                }
            };
            if taken == 0 {
                return due.is_some();
            }
            if !pending
                .iter()
                .all(|write| matches!(write.done, WriteCompletion::Delayed | WriteCompletion::Lazy))
            {
                return true;
            }
            if pending.iter().any(|write| matches!(write.done, WriteCompletion::Delayed)) {
                due.get_or_insert_with(|| self.host.now() + LINGER);
            }
        }
    }

    async fn write_all(&self, mut writes: &[QueuedWrite]) -> Result<(), WalError> {
        while !writes.is_empty() {
            let (now, later) = writes.split_at(self.batch_len(writes));
            self.write(now).await.inspect_err(|error| self.fail(error))?;
            writes = later;
        }
        Ok(())
    }

    /// The number of changes that fit in one append. A purge ends the batch.
    fn batch_len(&self, writes: &[QueuedWrite]) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        for write in writes {
            bytes += write.size();
            if count > 0 && bytes > self.wal.max_append() {
                break;
            }
            count += 1;
            if write.purge.is_some() {
                break;
            }
        }
        count
    }

    async fn write(&self, writes: &[QueuedWrite]) -> Result<(), WalError> {
        let last = loop {
            let records = writes.iter().map(|write| write.record.clone()).collect();
            match self.wal.append_all(records)?.await {
                Err(WalError::Full) => self.wait_for_space().await,
                Ok(last) => break last,
                Err(error) => return Err(error),
            }
        };
        if self.report.borrow().clone() != StorageState::Good {
            tracing::info!("the disk under the Raft log has free space again");
            self.report.send_replace(StorageState::Good);
        }
        self.mark_durable(writes, last);
        match writes.iter().find_map(|write| write.purge) {
            Some(purged) => self.purge_wal(purged, last).await,
            None => Ok(()),
        }
    }

    async fn wait_for_space(&self) {
        if let Some(reserve) = &self.reserve
            && reserve.release(super::WAL_OPTIONS.segment_bytes).await
        {
            return;
        }
        if *self.report.borrow() != StorageState::Full {
            tracing::error!("no space left for the Raft log; nothing is acknowledged until space is freed");
            self.report.send_replace(StorageState::Full);
        }
        self.host.sleep(DISK_FULL_RETRY_DELAY).await;
    }

    /// Records the sequence numbers of the written entries, and shrinks the cache.
    fn mark_durable(&self, writes: &[QueuedWrite], last: u64) {
        let applied = *self.applied.borrow();
        let mut memory = self.memory.lock();
        let first = last + 1 - writes.len() as u64;
        for (write, place) in writes.iter().zip(first..) {
            if let Some(log_id) = write.entry {
                memory.mark_durable(log_id, place);
            }
        }
        memory.evict(applied);
    }

    /// Discards the write-ahead log records that a purge made obsolete; `last` is the last record's sequence number. On
    /// a full disk, this is left to a later purge.
    ///
    /// Memory may be ahead of the disk. Of that newer state only the vote is rewritten, because persisting a vote early
    /// is harmless. An entry that is not written yet comes after `last`.
    async fn purge_wal(&self, purged: LogId, last: u64) -> Result<(), WalError> {
        let (owner, vote, first) = {
            let memory = self.memory.lock();
            (memory.owner(), memory.vote(), memory.first_wal_seq())
        };
        let before = first.unwrap_or(last + 1);
        let carry = [owner.map(LogChange::Owner), vote.map(LogChange::Vote), Some(LogChange::Purge(purged))];
        let encoded: Result<Vec<_>, _> = carry.iter().flatten().map(LogChange::encode).collect();
        let records = encoded.map_err(|error| WalError::Failed(error.to_string()))?;
        match self.wal.purge_before(before, records)?.await {
            Ok(_) | Err(WalError::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn fail(&self, error: &WalError) {
        tracing::error!(%error, "the Raft log failed; this node stops");
        self.report.send_replace(StorageState::Failed(error.to_string()));
    }
}

fn notify_all(writes: impl Iterator<Item = QueuedWrite>, result: &Result<(), WalError>) {
    for write in writes {
        let result = result.clone().map_err(io::Error::other);
        match write.done {
            // The caller may have stopped waiting.
            WriteCompletion::Change(done) => drop(done.send(result)),
            WriteCompletion::Append(done) => done.io_completed(result),
            WriteCompletion::WithNext | WriteCompletion::Delayed | WriteCompletion::Lazy => {}
        }
    }
}
