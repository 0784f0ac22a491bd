//! The log's single writer task. It does group commit: batches queued appends into one write and sync, and acknowledges
//! them in order.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use runtime::Host;
use tokio::sync::{mpsc, oneshot};

use crate::WalError;
use crate::frame::{self, RecordHeader};
use crate::handle::WalState;
use crate::recover::{PurgeMarker, SealedSegment, WritePosition};
use crate::segment::{self, ActiveSegment};

/// Maximum jobs received at once.
const MAX_JOBS: usize = 4_096;
/// A batch is flushed once it reaches this many bytes.
const MAX_WRITE: usize = 4 * 1024 * 1024;
/// A segment's size divided by this is reserved for purges.
const PURGE_RESERVE_DIVISOR: u64 = 16;

pub(crate) type AckSender = oneshot::Sender<Result<u64, WalError>>;

/// A request from a handle to the writer.
#[derive(Debug)]
pub(crate) enum WalJob {
    Append { records: Vec<(u8, Bytes)>, done: AckSender },
    Purge { before: u64, carry: Vec<(u8, Bytes)>, done: AckSender },
    Close { done: oneshot::Sender<()> },
}

/// Bytes that appends may use in a segment of this size.
pub(crate) const fn usable_bytes(segment: u64) -> u64 {
    segment.saturating_sub(segment::HEADER_LEN as u64 + segment / PURGE_RESERVE_DIVISOR)
}

/// The segment size at which appends can use `len` bytes.
const fn capacity_for(len: u64) -> u64 {
    let needed = len.saturating_add(segment::HEADER_LEN as u64);
    needed.saturating_add(needed.div_ceil(PURGE_RESERVE_DIVISOR - 1))
}

/// The on-disk size of `records`.
pub(crate) fn size(records: &[(u8, Bytes)]) -> usize {
    records.iter().map(|(_, payload)| frame::size(payload.len())).sum()
}

/// The task that appends to the log, with one write and one sync per batch.
#[derive(Debug)]
pub(crate) struct WalWriter {
    host: Host,
    dir: PathBuf,
    segment_bytes: u64,
    shared: Arc<WalState>,
    tail: WritePosition,
    batch: WriteBatch,
}

/// Encoded records that are not yet written, and their acknowledgement channels.
#[derive(Debug, Default)]
struct WriteBatch {
    bytes: Vec<u8>,
    done: Vec<(u64, AckSender)>,
}

impl WalWriter {
    pub(crate) fn new(
        host: &Host,
        dir: &Path,
        segment_bytes: u64,
        shared: Arc<WalState>,
        tail: WritePosition,
    ) -> Self {
        let host = host.clone();
        let dir = dir.to_owned();
        Self { host, dir, segment_bytes, shared, tail, batch: WriteBatch::default() }
    }

    /// Runs until the last handle is dropped or the log is closed, and returns the channels that wait for the close.
    /// After a failure it only replies with the error.
    pub(crate) async fn run(
        mut self,
        mut queue: mpsc::UnboundedReceiver<WalJob>,
    ) -> Vec<oneshot::Sender<()>> {
        let mut jobs = Vec::new();
        let mut closers = Vec::new();
        while queue.recv_many(&mut jobs, MAX_JOBS).await > 0 {
            for job in jobs.drain(..) {
                if let Some(closer) = self.handle_job(job).await {
                    queue.close();
                    closers.push(closer);
                }
            }
            self.flush().await;
        }
        closers
    }

    /// Handles a job. For a close request, returns its channel.
    async fn handle_job(&mut self, job: WalJob) -> Option<oneshot::Sender<()>> {
        match job {
            WalJob::Append { records, done } => {
                self.shared.backlog.fetch_sub(size(&records), Ordering::Relaxed);
                self.append(&records, done).await;
                None
            }
            WalJob::Purge { before, carry, done } => {
                self.shared.backlog.fetch_sub(size(&carry), Ordering::Relaxed);
                let result = self.purge(before, &carry).await;
                // The requester may have dropped its ticket.
                drop(done.send(result));
                None
            }
            WalJob::Close { done } => Some(done),
        }
    }

    async fn append(&mut self, records: &[(u8, Bytes)], done: AckSender) {
        if self.batch.bytes.len() >= MAX_WRITE {
            self.flush().await;
        }
        if let Err(error) = self.ensure_space(size(records), true).await {
            drop(done.send(Err(error)));
            return;
        }
        self.batch.bytes.reserve(size(records));
        for (kind, payload) in records {
            self.encode(*kind, payload);
        }
        self.batch.done.push((self.tail.next_seq - 1, done));
    }

    /// Ensures that the active segment has space for `len` more bytes. Appends leave the reserve to purges.
    async fn ensure_space(&mut self, len: usize, keep_reserve: bool) -> Result<(), WalError> {
        let fits = |active: &ActiveSegment, waiting: usize| {
            let reserve = if keep_reserve { active.capacity / PURGE_RESERVE_DIVISOR } else { 0 };
            active.end + (waiting + len) as u64 + reserve <= active.capacity
        };
        if self.tail.active.as_ref().is_some_and(|active| fits(active, self.batch.bytes.len())) {
            return self.check_healthy();
        }
        self.flush().await;
        self.check_healthy()?;
        self.roll(len as u64).await.inspect_err(|error| self.record_error(error))
    }

    /// Starts a new segment with space for at least `len` bytes. The previous one must be fully synced.
    async fn roll(&mut self, len: u64) -> Result<(), WalError> {
        let (id, prev_end) = match &self.tail.active {
            Some(active) => (active.id + 1, active.end),
            None => (1, 0),
        };
        let capacity = self.segment_bytes.max(capacity_for(len));
        let first_seq = self.tail.next_seq;
        let prev_crc = self.tail.chain;
        let header = segment::SegmentHeader { id, first_seq, prev_end, prev_crc, capacity };
        let _unfinished = self.host.track_write();
        let fresh = segment::create(self.host.disk().as_ref(), &self.dir, header).await?;
        if let Some(full) = self.tail.active.replace(fresh) {
            self.tail.sealed.push(SealedSegment { id: full.id, first_seq: full.first_seq });
        }
        Ok(())
    }

    fn encode(&mut self, kind: u8, payload: &[u8]) {
        let (segment, synced) = self.tail.active.as_ref().map_or((0, 0), |active| (active.id, active.end));
        let offset = synced + self.batch.bytes.len() as u64;
        self.shared.index.lock().add(self.tail.next_seq, segment, offset, frame::size(payload.len()));
        let head = RecordHeader { kind, prev: self.tail.chain, seq: self.tail.next_seq, synced };
        self.tail.chain = frame::put(&mut self.batch.bytes, head, payload);
        self.tail.next_seq += 1;
    }

    /// Writes and syncs the batch, then acknowledges its appends.
    async fn flush(&mut self) {
        let WriteBatch { bytes, done } = std::mem::take(&mut self.batch);
        if bytes.is_empty() {
            return;
        }
        let result = match self.check_healthy() {
            Ok(()) => self.write(bytes.into()).await.inspect_err(|error| self.record_error(error)),
            Err(error) => Err(error),
        };
        for (seq, done) in done {
            // The requester may have dropped its ticket.
            drop(done.send(result.clone().map(|()| seq)));
        }
    }

    /// Makes `bytes` durable, and then writes a marker after them to show that they are. The marker itself is not
    /// synced, so damage to the last record can be distinguished from a torn write only if the marker survives.
    async fn write(&mut self, bytes: Bytes) -> Result<(), WalError> {
        let Some(active) = &mut self.tail.active else { return Ok(()) };
        let end = active.end + bytes.len() as u64;
        let mut marker = Vec::new();
        if end + frame::size(0) as u64 <= active.capacity {
            let prev = self.tail.chain;
            let seq = self.tail.next_seq;
            frame::put(&mut marker, RecordHeader { kind: frame::KIND_SYNCED, prev, seq, synced: end }, &[]);
        }
        let _unfinished = self.host.track_write();
        let writing = if base::mutant!(LostSync) {
            active.file.write_at(active.end, [&*bytes, marker.as_slice()].concat().into())
        } else {
            active.file.commit(active.end, bytes, marker.into())
        };
        writing.await.map_err(|error| WalError::failed(&error))?;
        active.end = end;
        Ok(())
    }

    async fn purge(&mut self, before: u64, carry: &[(u8, Bytes)]) -> Result<u64, WalError> {
        let mark_len = frame::size(PurgeMarker::default().bytes().len());
        self.ensure_space(size(carry) + mark_len, false).await?;
        let before = before.max(self.tail.purged_before);
        let first_segment = self.first_retained_segment(before);
        for (kind, payload) in carry {
            self.encode(*kind, payload);
        }
        self.encode(frame::KIND_PURGED, &PurgeMarker { before, first_segment }.bytes());
        let seq = self.tail.next_seq - 1;
        self.flush().await;
        self.check_healthy()?;
        self.tail.purged_before = before;
        self.shared.index.lock().purge(before);
        self.remove_below(first_segment).await.inspect_err(|error| self.record_error(error))?;
        Ok(seq)
    }

    /// The id of the first segment with an unpurged record, or else of the active segment.
    fn first_retained_segment(&self, before: u64) -> u64 {
        let active = self.tail.active.as_ref();
        let starts = self.tail.sealed.iter().map(|sealed| (sealed.id, sealed.first_seq));
        let starts = starts.chain(active.map(|active| (active.id, active.first_seq)));
        let mut kept = None;
        for (id, first_seq) in starts {
            if kept.is_none() || first_seq <= before {
                kept = Some(id);
            }
        }
        kept.unwrap_or(1)
    }

    async fn remove_below(&mut self, kept: u64) -> Result<(), WalError> {
        let gone = self.tail.sealed.partition_point(|sealed| sealed.id < kept);
        for sealed in self.tail.sealed.drain(..gone) {
            let removed = async {
                segment::remove(self.host.disk().as_ref(), &segment::path(&self.dir, sealed.id)).await?;
                self.host.disk().sync_dir(&self.dir).await
            };
            removed.await.map_err(|error| WalError::failed(&error))?;
        }
        Ok(())
    }

    fn check_healthy(&self) -> Result<(), WalError> {
        self.shared.failed.lock().clone().map_or(Ok(()), Err)
    }

    /// Fails the log permanently, unless the error is only a full disk.
    fn record_error(&self, error: &WalError) {
        if matches!(error, WalError::Full) {
            tracing::warn!(dir = %self.dir.display(), "no space left for the log");
            return;
        }
        tracing::error!(dir = %self.dir.display(), %error, "the write-ahead log failed and accepts no more writes");
        self.shared.failed.lock().get_or_insert_with(|| error.clone());
    }
}
