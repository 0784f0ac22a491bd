//! The way from the state machine to the usage store: a queue with a bound in receipts.
//!
//! While the store works, applying waits for room, so that a slow disk slows the log and loses nothing. While the store
//! fails, applying does not wait: what finds no room is passed over, and the store fetches it from other nodes later.

use std::sync::Arc;

use base::{Name, Revision, WallMs};
use central_core::Effect;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use usage_store::{Batch, Keep, Page, Progress, Span, StoreError};
use wire::ledger::Receipt;

/// Receipts that may wait for the store: some 40 MB.
pub(crate) const MAX_WAITING: usize = 65_536;

type Done<T> = oneshot::Sender<Result<T, FeedError>>;

/// How a store stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The last entry of the log it knows of.
    pub(crate) head: Revision,
    /// Entries up to there whose receipts it lacks.
    pub(crate) missing: Vec<Span>,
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
    Store(#[from] StoreError),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// What the store's writer is told, in the order of the log.
#[derive(Debug)]
pub(crate) enum Fed {
    /// An entry made these receipts count. The room is free again once they are written.
    Receipts { batch: Batch, room: OwnedSemaphorePermit },
    /// Receipts of entries up to here that were not told before never will be.
    Jumped(Revision),
    /// Everything told before shall be written. With `upto`, nothing but that was applied up to there.
    Reach { upto: Option<Revision>, done: Done<()> },
    /// Another node's store gave this.
    Page { page: Box<Page>, done: Done<Option<Progress>> },
    /// Old receipts and totals may go, one step of them.
    Prune { keep: Keep, done: Done<bool> },
}

/// The queue's near end.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) items: mpsc::UnboundedSender<Fed>,
    pub(crate) room: Arc<Semaphore>,
    pub(crate) standing: watch::Receiver<Standing>,
}

/// Where applied receipts go; by default nowhere. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Feed(Option<Arc<Queue>>);

impl Feed {
    pub(crate) const fn new(queue: Arc<Queue>) -> Self {
        Self(Some(queue))
    }

    /// Takes the receipts among the effects of the entry `revision`, proposed at `taken`.
    pub(crate) async fn effects(&self, revision: Revision, taken: WallMs, effects: &[Effect]) {
        let Some(queue) = &self.0 else { return };
        let Some(receipts) = receipts(effects) else { return };
        let asked = u32::try_from(receipts.len().min(MAX_WAITING)).unwrap_or(u32::MAX);
        let room = tokio::select! {
            biased;
            room = Arc::clone(&queue.room).acquire_many_owned(asked) => room.ok(),
            () = queue.fails() => None,
        };
        let item = match room {
            Some(room) => Fed::Receipts { batch: Batch { revision, taken, receipts }, room },
            None => Fed::Jumped(revision),
        };
        queue.tell(item);
    }

    /// The state was replaced by a snapshot of `revision`.
    pub(crate) fn jumped(&self, revision: Revision) {
        if let Some(queue) = &self.0 {
            queue.tell(Fed::Jumped(revision));
        }
    }

    /// Waits until the receipts of all entries up to `revision`, which were applied, are on the disk, or the store
    /// fails.
    pub(crate) async fn settled(&self, revision: Revision) {
        let Some(queue) = &self.0 else { return };
        let (done, outcome) = oneshot::channel();
        queue.tell(Fed::Reach { upto: Some(revision), done });
        if let Ok(Err(error)) = outcome.await {
            tracing::warn!(%error, "a snapshot is written whose receipts are not all in this node's usage store");
        }
    }
}

impl Queue {
    /// The writer may be gone, in a node that stops.
    fn tell(&self, item: Fed) {
        drop(self.items.send(item));
    }

    async fn fails(&self) {
        let mut standing = self.standing.clone();
        if standing.wait_for(|standing| standing.failing.is_some()).await.is_err() {
            tracing::debug!("receipts are applied that no usage store takes: the node stops");
        }
    }
}

/// One list of all receipts among `effects`; `None` when there are none.
fn receipts(effects: &[Effect]) -> Option<Arc<Vec<(Name, Receipt)>>> {
    let mut lists = effects.iter().filter_map(|effect| match effect {
        Effect::Receipts(receipts) => Some(receipts),
        _other => None,
    });
    let mut all = Arc::clone(lists.next()?);
    for more in lists {
        Arc::make_mut(&mut all).extend(more.iter().cloned());
    }
    Some(all)
}
