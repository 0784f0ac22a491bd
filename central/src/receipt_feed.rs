//! The way from the state machine to the usage store: a queue with a bound in receipts.
//!
//! While the store works, applying waits for room, so that a slow disk slows the log and loses nothing. While the store
//! fails, applying does not wait: what finds no room is passed over, and the store fetches it from other nodes later.

use std::sync::Arc;

use base::{Name, Revision, WallMs};
use central_core::StateEffect;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use usage_store::{BackfillCursor, BackfillPage, EntryReceipts, PrunePolicy, RevisionRange, UsageStoreError};
use wire::ledger::Receipt;

/// Receipts that may wait for the store: some 40 MB.
pub(crate) const MAX_QUEUED_RECEIPTS: usize = 65_536;

type ReplySender<T> = oneshot::Sender<Result<T, FeedError>>;

/// How a store stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageStoreStatus {
    /// The last entry of the log it knows of.
    pub(crate) head: Revision,
    /// Entries up to there whose receipts it lacks.
    pub(crate) missing: Vec<RevisionRange>,
    /// Why it cannot be written.
    pub(crate) failing: Option<String>,
    /// Receipts written since the start.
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

/// What the store's writer is told, in the order of the log.
#[derive(Debug)]
pub(crate) enum WriterCommand {
    /// An entry made these receipts count. The room is free again once they are written.
    Receipts { batch: EntryReceipts, capacity: OwnedSemaphorePermit },
    /// Receipts of entries up to here that were not told before never will be.
    SkippedTo(Revision),
    /// Everything told before shall be written. With `upto`, nothing but that was applied up to there.
    Flush { upto: Option<Revision>, done: ReplySender<()> },
    /// Another node's store gave this.
    Import { page: Box<BackfillPage>, done: ReplySender<Option<BackfillCursor>> },
    /// Old receipts and totals may go, one step of them.
    Prune { policy: PrunePolicy, done: ReplySender<bool> },
}

/// The queue's near end.
#[derive(Debug)]
pub(crate) struct FeedQueue {
    pub(crate) items: mpsc::UnboundedSender<WriterCommand>,
    pub(crate) capacity: Arc<Semaphore>,
    pub(crate) status: watch::Receiver<UsageStoreStatus>,
}

/// Where applied receipts go; by default nowhere. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ReceiptFeed(Option<Arc<FeedQueue>>);

impl ReceiptFeed {
    pub(crate) const fn new(queue: Arc<FeedQueue>) -> Self {
        Self(Some(queue))
    }

    /// Takes the receipts among the effects of the entry `revision`, proposed at `taken`.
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

    /// The state was replaced by a snapshot of `revision`.
    pub(crate) fn skip_to(&self, revision: Revision) {
        if let Some(queue) = &self.0 {
            queue.send(WriterCommand::SkippedTo(revision));
        }
    }

    /// Waits until the receipts of all entries up to `revision`, which were applied, are on the disk, or the store
    /// fails.
    pub(crate) async fn flush(&self, revision: Revision) {
        let Some(queue) = &self.0 else { return };
        let (done, outcome) = oneshot::channel();
        queue.send(WriterCommand::Flush { upto: Some(revision), done });
        if let Ok(Err(error)) = outcome.await {
            tracing::warn!(%error, "a snapshot is written whose receipts are not all in this node's usage store");
        }
    }
}

impl FeedQueue {
    /// The writer may be gone, in a node that stops.
    fn send(&self, item: WriterCommand) {
        drop(self.items.send(item));
    }

    async fn wait_for_failure(&self) {
        let mut status = self.status.clone();
        if status.wait_for(|status| status.failing.is_some()).await.is_err() {
            tracing::debug!("receipts are applied that no usage store takes: the node stops");
        }
    }
}

/// One list of all receipts among `effects`; `None` when there are none.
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
