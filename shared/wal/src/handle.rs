//! The handle to an open write-ahead log.

use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use runtime::{Host, Lock};
use tokio::sync::{mpsc, oneshot};

use crate::index::RecordIndex;
use crate::writer::{self, WalJob, WalWriter};
use crate::{FIRST_RESERVED_KIND, WalError, WalOptions, WalReader, WalRecord, frame, recover};

/// Maximum bytes queued in memory for the writer. Further appends are rejected.
const MAX_BACKLOG_BYTES: usize = 256 * 1024 * 1024;

/// State shared by the handles and the writer task.
#[derive(Debug, Default)]
pub(crate) struct WalState {
    /// Bytes queued for the writer.
    pub(crate) backlog: AtomicUsize,
    /// The error that permanently failed the log.
    pub(crate) failed: Lock<Option<WalError>>,
    pub(crate) index: Lock<RecordIndex>,
}

/// An open write-ahead log. Cheap to clone. The log closes once the last handle is dropped and queued records are
/// written.
#[derive(Clone, Debug)]
pub struct Wal {
    jobs: mpsc::UnboundedSender<WalJob>,
    shared: Arc<WalState>,
    reader: WalReader,
    max_append: usize,
    max_record: usize,
}

/// Resolves to the sequence number of an append's last record once it is durable. Dropping the ticket does not cancel
/// the append.
#[derive(Debug)]
pub struct AppendTicket(oneshot::Receiver<Result<u64, WalError>>);

impl Future for AppendTicket {
    type Output = Result<u64, WalError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(WalError::Closed)))
    }
}

impl Wal {
    /// Opens or creates the log in `dir`, locks the directory and returns the existing records in order.
    ///
    /// # Errors
    /// [`WalError::Locked`], [`WalError::Corrupt`], [`WalError::Open`], or [`WalError::Full`].
    pub async fn open(
        host: &Host,
        dir: &Path,
        options: WalOptions,
    ) -> Result<(Self, Vec<WalRecord>), WalError> {
        let disk = Arc::clone(host.disk());
        disk.create_dir_all(dir).await.map_err(WalError::opening(dir))?;
        disk.restrict(dir).await;
        let lock = disk.lock(&dir.join("lock")).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => WalError::Locked(dir.to_owned()),
            _other => WalError::opening(dir)(error),
        })?;
        let found = recover::recover(disk.as_ref(), dir).await?;
        tracing::debug!(dir = %dir.display(), records = found.records.len(), "log opened");
        let shared = Arc::new(WalState { index: Lock::new(found.index), ..WalState::default() });
        let reader = WalReader::new(disk, dir, Arc::clone(&shared));
        let (jobs, queue) = mpsc::unbounded_channel();
        let writer = WalWriter::new(host, dir, options.segment_bytes, Arc::clone(&shared), found.tail);
        drop(host.spawn("wal", async move {
            let closers = writer.run(queue).await;
            drop(lock);
            drop(closers);
        }));
        let usable = usize::try_from(writer::usable_bytes(options.segment_bytes)).unwrap_or(usize::MAX);
        let max_append = usable.min(options.max_record.saturating_add(frame::HEADER_LEN + frame::ALIGN));
        Ok((Self { jobs, shared, reader, max_append, max_record: options.max_record }, found.records))
    }

    /// Appends one record.
    ///
    /// # Errors
    /// Fails at once if the log has failed, is closed or is backlogged, or if the record is too large. The ticket
    /// reports later errors.
    pub fn append(&self, kind: u8, payload: Bytes) -> Result<AppendTicket, WalError> {
        self.append_all(vec![(kind, payload)])
    }

    /// Appends several records in one write. If they do not all fit on disk, none is written. After a crash before the
    /// ticket resolved, any prefix of them may survive.
    ///
    /// # Errors
    /// As [`Wal::append`].
    pub fn append_all(&self, records: Vec<(u8, Bytes)>) -> Result<AppendTicket, WalError> {
        self.submit(records, |records, done| WalJob::Append { records, done })
    }

    /// Purges the records below `before`. `carry` is appended and made durable before anything is removed. It may use
    /// reserved space, so that a log on a full disk can still shrink. Space is reclaimed in whole segments.
    ///
    /// # Errors
    /// As [`Wal::append`].
    pub fn purge_before(&self, before: u64, carry: Vec<(u8, Bytes)>) -> Result<AppendTicket, WalError> {
        self.submit(carry, |carry, done| WalJob::Purge { before, carry, done })
    }

    /// A handle for reading records back.
    pub fn reader(&self) -> WalReader {
        self.reader.clone()
    }

    /// The error that permanently failed the log, if any.
    pub fn failed(&self) -> Option<WalError> {
        self.shared.failed.lock().clone()
    }

    /// The batch size in bytes, including headers, up to which an append never needs an oversized segment.
    pub const fn max_append(&self) -> usize {
        self.max_append
    }

    /// Writes queued records, closes the log for all handles and releases its lock.
    pub async fn close(&self) {
        let (done, closed) = oneshot::channel();
        // The writer never replies: it drops the sender on exit. An error from either step means that it is gone.
        if self.jobs.send(WalJob::Close { done }).is_ok() {
            drop(closed.await);
        }
    }

    fn submit(
        &self,
        records: Vec<(u8, Bytes)>,
        job: impl FnOnce(Vec<(u8, Bytes)>, writer::AckSender) -> WalJob,
    ) -> Result<AppendTicket, WalError> {
        let len = writer::size(&records);
        if let Some((kind, _)) = records.iter().find(|(kind, _)| *kind >= FIRST_RESERVED_KIND) {
            return Err(WalError::ReservedKind(*kind));
        }
        if let Some((_, payload)) = records.iter().find(|(_, payload)| payload.len() > self.max_record) {
            return Err(WalError::TooLarge { len: payload.len(), max: self.max_record });
        }
        if let Some(failed) = self.failed() {
            return Err(failed);
        }
        let backlog = self.shared.backlog.fetch_add(len, Ordering::Relaxed);
        if backlog > MAX_BACKLOG_BYTES {
            self.shared.backlog.fetch_sub(len, Ordering::Relaxed);
            return Err(WalError::Backlogged);
        }
        let (done, ticket) = oneshot::channel();
        self.jobs.send(job(records, done)).map_err(|_gone| self.failed().unwrap_or(WalError::Closed))?;
        Ok(AppendTicket(ticket))
    }
}
