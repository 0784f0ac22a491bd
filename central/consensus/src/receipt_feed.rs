//! The queue from the state machine to the usage store.
//!
//! Applying never waits for the store, and a receipt leaves the queue only once this store or those of a majority have
//! it. The queue is bounded at its source: the leader admits no receipts to the log while the stores cannot take them.
//! Receipts that are still queued when a snapshot replaces their entries are saved beside it.

mod meter;
mod pending;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::disk::DiskOutlook;
use base::{Name, Revision, WallMs};
use central_core::StateEffect;
use runtime::{Host, Lock};
use tokio::sync::{Mutex, Notify, mpsc, oneshot, watch};
use usage_store::{
    BackfillCursor, BackfillPage, EntryReceipts, PrunePolicy, ReceiptGap, RevisionRange, StoreSize,
    UsageStoreError,
};
use wire::codec;
use wire::ledger::Receipt;

use crate::disk_reserve::DiskReserve;
use pending::{PendingReceipts, SavedReceipts};

pub use meter::{SpendMeter, Spender};

/// Queued receipts from which a store asks for no more: about 20 MB.
pub const MAX_QUEUED_RECEIPTS: usize = 32_768;
/// Receipts per transaction, exceeded by less than one entry.
pub const MAX_BATCH: usize = 8_192;
/// How long a snapshot waits for the store before it saves the queue instead.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The file's name in the data directory.
pub const PENDING_FILE: &str = "usage.pending";

type ReplySender<T> = oneshot::Sender<Result<T, FeedError>>;

/// The status of a usage store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageStoreStatus {
    /// The last log entry that the store knows of.
    pub head: Revision,
    /// The ranges up to `head` whose receipts the store lacks.
    pub missing: Vec<RevisionRange>,
    /// The same ranges, with their periods.
    pub gaps: Vec<ReceiptGap>,
    /// Whether the fields above describe the present file.
    pub is_open: bool,
    /// Whether a file that was set aside as damaged has given what it can.
    pub is_salvaged: bool,
    /// The error, while the store cannot be written.
    pub failing: Option<String>,
    /// Whether the disk has too little space for further receipts.
    pub is_short_of_space: bool,
    pub size: StoreSize,
    /// The size from which the oldest receipts are pruned, in bytes.
    pub limit: Option<u64>,
    pub disk: Option<DiskOutlook>,
    /// Receipts written since the node started.
    pub written: u64,
}

/// The store's writer could not carry out a request.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// An earlier write failed, for the given reason, and the store has not recovered.
    #[error("this node's usage store cannot be written: {0}")]
    Failing(String),
    /// The store failed on this request.
    #[error(transparent)]
    Store(#[from] UsageStoreError),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// A command for the store's writer.
#[derive(Debug)]
pub enum WriterCommand {
    /// Writes everything that is queued.
    Flush { done: ReplySender<()> },
    /// Records that no member has the receipts of a gap.
    MarkLost { gap: RevisionRange, done: ReplySender<()> },
    /// A reader found damage.
    Repair(UsageStoreError),
    /// Imports a page from another node's store.
    Import { page: Box<BackfillPage>, done: ReplySender<Option<BackfillCursor>> },
    /// Prunes one step of old receipts and totals.
    Prune { policy: PrunePolicy, done: ReplySender<bool> },
}

/// The states of the other voters' stores, as far as they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OtherStores {
    pub accepting: usize,
    pub refusing: usize,
    /// All voters, with this node.
    pub voters: usize,
}

impl OtherStores {
    /// Whether no store refuses receipts, or those of a majority take them.
    pub fn admit(self, is_own_accepting: bool) -> bool {
        (is_own_accepting && self.refusing == 0)
            || self.accepting + usize::from(is_own_accepting) > self.voters / 2
    }
}

/// The state that the log, the store's writer and its readers share.
#[derive(Debug)]
pub struct FeedQueue {
    host: Host,
    pub dir: PathBuf,
    items: mpsc::UnboundedSender<WriterCommand>,
    pub pending: Lock<PendingReceipts>,
    pub meter: Lock<SpendMeter>,
    /// Wakes the writer before its next regular write.
    pub write_due: Notify,
    pub status: watch::Sender<UsageStoreStatus>,
    pub reserve: Arc<DiskReserve>,
    pub others: Lock<OtherStores>,
    /// Notified when `others` is used, so that only a leader with traffic refreshes it.
    pub others_used: Notify,
    saved: Mutex<SavedFile>,
}

/// The sink for applied receipts. The default discards them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ReceiptFeed(Option<Arc<FeedQueue>>);

impl ReceiptFeed {
    pub const fn new(queue: Arc<FeedQueue>) -> Self {
        Self(Some(queue))
    }

    /// Meters and queues the receipts among the effects of the entry `revision`, which was proposed at `taken`.
    pub fn effects(&self, revision: Revision, taken: WallMs, effects: &[StateEffect]) {
        let Some(queue) = &self.0 else { return };
        queue.meter.lock().record(effects, taken);
        let Some(receipts) = receipts(effects) else { return };
        let mut pending = queue.pending.lock();
        pending.push(EntryReceipts { revision, taken, receipts });
        if pending.count() >= MAX_BATCH {
            queue.write_due.notify_one();
        }
    }

    /// Reports that the state was replaced by a snapshot at `revision`.
    pub fn skip_to(&self, revision: Revision) {
        if let Some(queue) = &self.0 {
            queue.pending.lock().skip_to(revision);
            queue.write_due.notify_one();
        }
    }

    /// Makes the receipts of all applied entries up to `revision` durable without the log.
    pub async fn persist(&self, revision: Revision) -> io::Result<()> {
        let Some(queue) = &self.0 else { return Ok(()) };
        let flushed = queue.host.timeout(FLUSH_TIMEOUT, queue.flush(Some(revision))).await;
        if matches!(flushed, Ok(Ok(()))) { Ok(()) } else { queue.save().await }
    }

    /// Whether this node, as the leader, may append receipts. Its own store sets the pace unless it fails.
    pub fn admits(&self) -> bool {
        let Some(queue) = &self.0 else { return true };
        queue.others_used.notify_one();
        let is_busy = queue.is_busy();
        let is_working = queue.refusal().is_none();
        base::mutant!(UnwrittenReceiptsDropped)
            || (!(is_working && is_busy) && queue.others.lock().admit(is_working))
    }

    /// The disk space that the store leaves to the log.
    pub fn reserve(&self) -> Option<Arc<DiskReserve>> {
        self.0.as_ref().map(|queue| Arc::clone(&queue.reserve))
    }
}

impl FeedQueue {
    pub fn new(host: &Host, dir: &Path, items: mpsc::UnboundedSender<WriterCommand>) -> Self {
        Self {
            host: host.clone(),
            dir: dir.to_owned(),
            items,
            pending: Lock::default(),
            meter: Lock::default(),
            write_due: Notify::new(),
            status: watch::Sender::new(UsageStoreStatus::default()),
            reserve: Arc::new(DiskReserve::new(host, dir)),
            others: Lock::default(),
            others_used: Notify::new(),
            saved: Mutex::new(SavedFile::Unread),
        }
    }

    /// Sends a command. The writer may be gone if the node is stopping.
    pub fn send(&self, item: WriterCommand) {
        drop(self.items.send(item));
    }

    /// Sends a command, and waits for its outcome.
    pub async fn request<T>(
        &self,
        item: impl FnOnce(ReplySender<T>) -> WriterCommand,
    ) -> Result<T, FeedError> {
        let (done, outcome) = oneshot::channel();
        self.send(item(done));
        outcome.await.map_err(|_ended| FeedError::Stopping)?
    }

    /// Writes everything that is queued. With `upto`, asserts that there are no other receipts up to that entry.
    pub async fn flush(&self, upto: Option<Revision>) -> Result<(), FeedError> {
        self.pending.lock().advance(upto.unwrap_or_default());
        self.request(|done| WriterCommand::Flush { done }).await
    }

    /// Whether the store is too far behind for further receipts.
    pub fn is_busy(&self) -> bool {
        self.pending.lock().count() >= MAX_QUEUED_RECEIPTS
    }

    /// The fault for which the store takes no further receipts.
    pub fn refusal(&self) -> Option<String> {
        let status = self.status.borrow();
        status
            .failing
            .clone()
            .or_else(|| status.is_short_of_space.then(|| "its disk is nearly full".to_owned()))
    }

    /// Queues the receipts that an earlier process saved. Only the first successful call does anything.
    pub async fn load_saved(&self) -> io::Result<()> {
        let mut file = self.saved.lock().await;
        if *file != SavedFile::Unread {
            return Ok(());
        }
        match self.host.disk().read(&self.dir.join(PENDING_FILE)).await {
            Ok(bytes) => {
                match self.host.compute(move || decode(&bytes)).await.map_err(interrupted)? {
                    Some(saved) => self.pending.lock().restore(saved),
                    None => tracing::error!(
                        "{PENDING_FILE} is damaged; its receipts are fetched from other nodes"
                    ),
                }
                *file = SavedFile::Upto(self.pending.lock().end());
            }
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => *file = SavedFile::Absent,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Makes all unwritten receipts durable.
    async fn save(&self) -> io::Result<()> {
        self.load_saved().await?;
        let mut file = self.saved.lock().await;
        let saved = self.pending.lock().saved();
        *file = SavedFile::Upto(self.pending.lock().end());
        let encoded = self.host.compute(move || codec::encode_state(&saved)).await;
        let body = encoded.map_err(interrupted)?.map_err(io::Error::other)?;
        let bytes = [crc32c::crc32c(&body).to_le_bytes().as_slice(), body.as_slice()].concat();
        runtime::write_atomic(self.host.disk().as_ref(), &self.dir.join(PENDING_FILE), bytes.into()).await
    }

    /// Removes the file once the store has its receipts. One that stays is harmless.
    pub async fn remove_saved(&self) {
        let mut file = self.saved.lock().await;
        let start = self.pending.lock().start();
        if matches!(*file, SavedFile::Upto(end) if start.is_none_or(|start| start >= end)) {
            drop(self.host.disk().remove(&self.dir.join(PENDING_FILE)).await);
            *file = SavedFile::Absent;
        }
    }
}

/// Concatenates the receipts among `effects`; `None` if there are none.
fn receipts(effects: &[StateEffect]) -> Option<Arc<Vec<(Name, Receipt)>>> {
    let mut lists = effects.iter().filter_map(|effect| match effect {
        StateEffect::Receipts(receipts) => Some(receipts),
        _other => None,
    });
    let mut all = Arc::clone(lists.next()?);
    for more in lists {
        Arc::make_mut(&mut all).extend(more.iter().cloned());
    }
    Some(all)
}

/// The state of the file that holds unwritten receipts once a snapshot has replaced their log entries: a CRC-32C, then the
/// encoded receipts. It exists only while the usage store is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SavedFile {
    Unread,
    Absent,
    /// It has no receipts after this entry.
    Upto(Revision),
}

fn decode(bytes: &[u8]) -> Option<SavedReceipts> {
    let (checksum, body) = bytes.split_first_chunk::<4>()?;
    if crc32c::crc32c(body) == u32::from_le_bytes(*checksum) { codec::decode_state(body).ok() } else { None }
}

fn interrupted(_gone: runtime::JoinError) -> io::Error {
    io::ErrorKind::Interrupted.into()
}
