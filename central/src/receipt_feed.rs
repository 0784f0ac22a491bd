//! The queue from the state machine to the usage store, bounded by the number of receipts.
//!
//! While the store works, applying waits for capacity, so a slow disk slows the log and loses nothing. While the store
//! fails, applying does not wait: receipts that do not fit are skipped, and the store later backfills them from other
//! nodes.

use std::sync::Arc;

use base::{Name, Revision, WallMs};
use central_core::StateEffect;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use usage_store::{BackfillCursor, BackfillPage, EntryReceipts, PrunePolicy, RevisionRange, UsageStoreError};
use wire::ledger::Receipt;

/// Maximum number of queued receipts: about 40 MB.
pub(crate) const MAX_QUEUED_RECEIPTS: usize = 65_536;

type ReplySender<T> = oneshot::Sender<Result<T, FeedError>>;

/// The status of a usage store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageStoreStatus {
    /// The last log entry that the store knows of.
    pub(crate) head: Revision,
    /// The ranges up to `head` whose receipts the store lacks.
    pub(crate) missing: Vec<RevisionRange>,
    /// The error, while the store cannot be written.
    pub(crate) failing: Option<String>,
    /// Receipts written since the node started.
    pub(crate) written: u64,
}

/// The store's writer could not carry out a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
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

/// A command for the store's writer. Commands arrive in log order.
#[derive(Debug)]
pub(crate) enum WriterCommand {
    /// The receipts of one entry. The queue capacity is released once they are written.
    Receipts { batch: EntryReceipts, capacity: OwnedSemaphorePermit },
    /// Receipts of entries up to this one that have not been sent never will be.
    SkippedTo(Revision),
    /// Writes everything sent before. With `upto`, asserts that there are no other receipts up to that entry.
    Flush { upto: Option<Revision>, done: ReplySender<()> },
    /// Imports a page from another node's store.
    Import { page: Box<BackfillPage>, done: ReplySender<Option<BackfillCursor>> },
    /// Prunes one step of old receipts and totals.
    Prune { policy: PrunePolicy, done: ReplySender<bool> },
}

/// The sending side of the queue.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    pub(crate) items: mpsc::UnboundedSender<WriterCommand>,
    pub(crate) capacity: Arc<Semaphore>,
    pub(crate) status: watch::Receiver<UsageStoreStatus>,
}

/// The sink for applied receipts. The default discards them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ReceiptFeed(Option<Arc<FeedQueue>>);

impl ReceiptFeed {
    pub(crate) const fn new(queue: Arc<FeedQueue>) -> Self {
        Self(Some(queue))
    }

    /// Queues the receipts among the effects of the entry `revision`, which was proposed at `taken`.
    pub(crate) async fn effects(&self, revision: Revision, taken: WallMs, effects: &[StateEffect]) {
        let Some(queue) = &self.0 else { return };
        let Some(receipts) = receipts(effects) else { return };
        let permits = u32::try_from(receipts.len().min(MAX_QUEUED_RECEIPTS)).unwrap_or(u32::MAX);
        let capacity = tokio::select! {
            biased;
            capacity = Arc::clone(&queue.capacity).acquire_many_owned(permits) => capacity.ok(),
            () = queue.wait_for_failure() => None,
        };
        let item = match capacity {
            Some(capacity) => {
                WriterCommand::Receipts { batch: EntryReceipts { revision, taken, receipts }, capacity }
            }
            None => WriterCommand::SkippedTo(revision),
        };
        queue.send(item);
    }

    /// Reports that the state was replaced by a snapshot at `revision`.
    pub(crate) fn skip_to(&self, revision: Revision) {
        if let Some(queue) = &self.0 {
            queue.send(WriterCommand::SkippedTo(revision));
        }
    }

    /// Waits until the receipts of all applied entries up to `revision` are on disk, or the store fails.
    pub(crate) async fn flush(&self, revision: Revision) {
        let Some(queue) = &self.0 else { return };
        let (done, outcome) = oneshot::channel();
        queue.send(WriterCommand::Flush { upto: Some(revision), done });
        if let Ok(Err(error)) = outcome.await {
            tracing::warn!(%error, "writing a snapshot although this node's usage store lacks some of its receipts");
        }
    }
}

impl FeedQueue {
    /// Sends a command. The writer may be gone if the node is stopping.
    fn send(&self, item: WriterCommand) {
        drop(self.items.send(item));
    }

    async fn wait_for_failure(&self) {
        let mut status = self.status.clone();
        if status.wait_for(|status| status.failing.is_some()).await.is_err() {
            tracing::debug!("dropping applied receipts because the node is stopping");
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
