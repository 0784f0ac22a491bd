//! Writes a Raft log's changes into the write-ahead log, in order, as many at a time as wait.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use openraft::storage::IOFlushed;
use runtime::{Host, Lock};
use tokio::sync::{mpsc, oneshot, watch};
use wal::{Wal, WalError};

use super::StorageState;
use super::memory::InMemoryLog;
use super::records::LogChange;
use crate::consensus::types::{LogId, Types};

/// How often a full disk is tried again.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Longest time that a commit index waits for another change to share its sync.
const LINGER: Duration = Duration::from_millis(200);
/// Most changes written together.
const MAX_BATCH: usize = 4_096;
/// What a record costs beside its payload, generously.
const RECORD_OVERHEAD: usize = 64;

/// Who waits for a change to be durable.
pub(super) enum WriteCompletion {
    /// Somebody who asked for it.
    Change(oneshot::Sender<io::Result<()>>),
    /// openraft, for the entries up to this one.
    Append(IOFlushed<Types>),
    /// Whoever waits for the next change.
    WithNext,
    /// Nobody: written with the next change, or alone after [`LINGER`].
    Delayed,
    /// Nobody: written with whatever comes next.
    Lazy,
}

/// A change to be written.
pub(super) struct QueuedWrite {
    record: (u8, Bytes),
    /// The entry's index, when it is one.
    index: Option<u64>,
    purge: Option<LogId>,
    done: WriteCompletion,
}

impl QueuedWrite {
    pub(super) fn new(change: &LogChange, done: WriteCompletion) -> io::Result<Self> {
        let (index, purge) = match change {
            LogChange::Entry(entry) => (Some(entry.log_id.index), None),
            LogChange::Purge(last) => (None, Some(*last)),
            _other => (None, None),
        };
        let record = change.encode().map_err(io::Error::other)?;
        Ok(Self { record, index, purge, done })
    }

    fn size(&self) -> usize {
        self.record.1.len() + RECORD_OVERHEAD
    }
}

pub(super) struct LogWriter {
    host: Host,
    wal: Wal,
    memory: Arc<Lock<InMemoryLog>>,
    report: watch::Sender<StorageState>,
}

impl LogWriter {
    pub(super) const fn new(
        host: Host,
        wal: Wal,
        memory: Arc<Lock<InMemoryLog>>,
        report: watch::Sender<StorageState>,
    ) -> Self {
        Self { host, wal, memory, report }
    }

    /// Works until the log is closed or fails; then its queue is closed, and every later change fails.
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

    /// Collects changes until they are due to be written. False when the log is closed and none is due.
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

    /// How many of the changes fit in one append; a purge ends it.
    fn batch_len(&self, writes: &[QueuedWrite]) -> usize {
        let (mut count, mut bytes) = (0, 0);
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
            tracing::info!("the disk under the Raft log has room again");
            self.report.send_replace(StorageState::Good);
        }
        self.mark_durable(writes, last);
        match writes.iter().find_map(|write| write.purge) {
            Some(purged) => self.purge_wal(purged, last).await,
            None => Ok(()),
        }
    }

    async fn wait_for_space(&self) {
        if *self.report.borrow() != StorageState::Full {
            tracing::error!("no space left for the Raft log; nothing is acknowledged until there is");
            self.report.send_replace(StorageState::Full);
        }
        self.host.sleep(DISK_FULL_RETRY_DELAY).await;
    }

    /// Remembers where entries are.
    fn mark_durable(&self, writes: &[QueuedWrite], last: u64) {
        let mut memory = self.memory.lock();
        let first = last + 1 - writes.len() as u64;
        for (write, place) in writes.iter().zip(first..) {
            if let Some(index) = write.index {
                memory.mark_durable(index, place);
            }
        }
    }

    /// Lets the write-ahead log forget what the purge made needless: `last` is its last record. Without room for that
    /// it is done another time.
    ///
    /// What memory holds may be ahead of what is written: of it only the vote is said again, for an early vote does no
    /// harm. An entry that is not written yet comes after `last`.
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
            // Who asked may be gone.
            WriteCompletion::Change(done) => drop(done.send(result)),
            WriteCompletion::Append(done) => done.io_completed(result),
            WriteCompletion::WithNext | WriteCompletion::Delayed | WriteCompletion::Lazy => {}
        }
    }
}
