//! This node's usage store: fed by the log, completed from other nodes, asked by operators.
//!
//! What is applied goes into a bounded queue ([`ReceiptFeed`]) and from there, in batches, into the store, by one task
//! ([`writer`]). After a snapshot took the place of entries, and after the store was away, the store knows what it lacks;
//! it is fetched from other nodes' stores ([`backfill`]). An answer holds every receipt that was acknowledged before the
//! question, or says why not.

mod backfill;
pub(crate) mod clickhouse;
mod writer;

pub use clickhouse::ClickHouseConfig;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Revision, WallMs};
use central_core::ReplicatedState;
use mesh::PeerLinks;
use runtime::{AbortOnDrop, Host, Lock};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use usage_store::{PrunePolicy, StoreLocation, UnexportedReceipts, UsageReader, UsageStore, UsageStoreError};

use crate::consensus::{Consensus, ReadError};
use crate::receipt_feed::{
    FeedError, FeedQueue, MAX_QUEUED_RECEIPTS, ReceiptFeed, UsageStoreStatus, WriterCommand,
};
use writer::UsageWriter;

/// The store's file in the data directory; the database keeps two more beside it.
const FILE: &str = "usage.db";
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Between two looks at what need not be kept.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
/// Between two steps of forgetting, so that receipts that come in need not wait for long.
const PRUNE_STEP_DELAY: Duration = Duration::from_millis(50);

/// How long usage is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsageRetention {
    /// Receipts, from when they were applied.
    pub receipts: Duration,
    /// Hourly totals, from the hour's start.
    pub hours: Duration,
    /// How much longer receipts are kept that a store outside has not taken; `None`: there is none.
    pub unexported: Option<Duration>,
}

impl Default for UsageRetention {
    /// Receipts for a month's bill, totals for the same month a year before.
    fn default() -> Self {
        Self { receipts: 35 * DAY, hours: 400 * DAY, unexported: None }
    }
}

/// Why a question about usage has no answer here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// The node cannot read what was decided.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The store cannot be written.
    #[error("this node's usage store cannot be written: {0}")]
    Failing(String),
    /// It lacks the receipts of so many log entries.
    #[error(
        "this node's usage store lacks the receipts of {0} log entries and fetches them from other nodes"
    )]
    Incomplete(u64),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] UsageStoreError),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}

impl From<FeedError> for UsageError {
    fn from(error: FeedError) -> Self {
        match error {
            FeedError::Failing(why) => Self::Failing(why),
            FeedError::Store(error) => Self::Store(error),
            FeedError::Stopping => Self::Stopping,
        }
    }
}

/// This node's usage store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct UsageService {
    host: Host,
    handle: StoreHandle,
    queue: Arc<FeedQueue>,
    status: watch::Receiver<UsageStoreStatus>,
    retention: UsageRetention,
}

/// The store, opened when it is first needed. Only blocking work may lock it.
#[derive(Clone, Debug)]
struct StoreHandle {
    location: StoreLocation,
    store: Arc<Lock<Option<UsageStore>>>,
}

impl StoreHandle {
    /// Works with the store.
    fn with<T>(
        &self,
        work: impl FnOnce(&mut UsageStore) -> Result<T, UsageStoreError>,
    ) -> Result<T, UsageStoreError> {
        let mut guard = self.store.lock();
        let store = match guard.as_mut() {
            Some(store) => store,
            None => guard.insert(UsageStore::open(&self.location)?),
        };
        work(store)
    }

    /// Asks the store; a file's is asked while it is written.
    fn query<T>(
        &self,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError>,
    ) -> Result<T, UsageStoreError> {
        match &self.location {
            StoreLocation::File(path) => query(&UsageReader::open(path)?),
            StoreLocation::Memory => self.with(|store| query(store.view())),
        }
    }
}

impl UsageService {
    /// The store in the data directory `dir`, what feeds it, and the task that writes it.
    #[must_use]
    pub fn start(host: &Host, dir: &Path, retention: UsageRetention) -> (Self, ReceiptFeed, AbortOnDrop<()>) {
        let location = host.disk().native(&dir.join(FILE)).map_or(StoreLocation::Memory, StoreLocation::File);
        let handle = StoreHandle { location, store: Arc::default() };
        let (items, queue) = mpsc::unbounded_channel();
        let (status_sender, status) = watch::channel(UsageStoreStatus::default());
        let capacity = Arc::new(Semaphore::new(MAX_QUEUED_RECEIPTS));
        let writer = UsageWriter::new(host.clone(), handle.clone(), status_sender);
        let (disk, path) = (Arc::clone(host.disk()), dir.join(FILE));
        let write = async move {
            // SQLite would create the file readable by all; it keeps the mode of one that exists.
            if disk.native(&path).is_some() {
                drop(disk.open(&path, runtime::OpenMode::Create).await);
            }
            writer.run(queue).await;
        };
        let writing = host.spawn("usage-write", write).abort_on_drop();
        let queue = Arc::new(FeedQueue { items, capacity, status: status.clone() });
        let feed = ReceiptFeed::new(Arc::clone(&queue));
        (Self { host: host.clone(), handle, queue, status, retention }, feed, writing)
    }

    /// Starts what completes the store and what makes it forget.
    pub(crate) fn tasks(&self, consensus: &Consensus, links: &PeerLinks) -> [AbortOnDrop<()>; 2] {
        let fetching = self.clone().backfill(consensus.clone(), links.clone());
        let pruning = self.clone().prune(consensus.clone());
        [
            self.host.spawn("usage-fetch", fetching).abort_on_drop(),
            self.host.spawn("usage-prune", pruning).abort_on_drop(),
        ]
    }

    /// How the store stands.
    pub(crate) fn status(&self) -> UsageStoreStatus {
        self.status.borrow().clone()
    }

    /// Receipts that wait to be written.
    pub(crate) fn queued(&self) -> usize {
        MAX_QUEUED_RECEIPTS.saturating_sub(self.queue.capacity.available_permits())
    }

    /// Asks the store once it holds everything that was acknowledged before; unless `partial`, it must lack nothing.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        consensus: &Consensus,
        partial: bool,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        consensus.read_index().await?;
        if let Err(error) = self.flush(None).await
            && !partial
        {
            return Err(error);
        }
        let lacks = missing_entries(&self.status());
        if lacks > 0 && !partial {
            return Err(UsageError::Incomplete(lacks));
        }
        self.query_now(query).await
    }

    async fn query_now<T: Send + 'static>(
        &self,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        let handle = self.handle.clone();
        let result = self.host.compute(move || handle.query(query)).await;
        Ok(result.map_err(|_gone| UsageError::Stopping)??)
    }

    /// Waits until everything that was applied is written; with `upto`, the store remembers that it is that far.
    ///
    /// # Errors
    /// [`UsageError`] when the store fails, or the node is stopping.
    pub async fn flush(&self, upto: Option<Revision>) -> Result<(), UsageError> {
        self.send_command(|done| WriterCommand::Flush { upto, done }).await
    }

    async fn send_command<T>(
        &self,
        item: impl FnOnce(oneshot::Sender<Result<T, FeedError>>) -> WriterCommand,
    ) -> Result<T, UsageError> {
        let (done, outcome) = oneshot::channel();
        self.queue.items.send(item(done)).map_err(|_ended| UsageError::Stopping)?;
        Ok(outcome.await.map_err(|_ended| UsageError::Stopping)??)
    }

    /// Forgets what need not be kept, now and then.
    async fn prune(self, consensus: Consensus) {
        loop {
            self.host.sleep(PRUNE_INTERVAL).await;
            // Neither a clock that runs ahead here nor one at a leader makes a store forget early.
            let now = self.host.wall().min(consensus.read(|state: &ReplicatedState| state.ledger().now()));
            let after = consensus.read(|state: &ReplicatedState| state.shipment().after);
            let held = |longer| UnexportedReceipts {
                after,
                from: before(now, self.retention.receipts.saturating_add(longer)),
            };
            let policy = PrunePolicy {
                receipts_from: before(now, self.retention.receipts),
                hours_from: before(now, self.retention.hours),
                unexported: self.retention.unexported.map(held),
            };
            while let Ok(true) = self.send_command(|done| WriterCommand::Prune { policy, done }).await {
                self.host.sleep(PRUNE_STEP_DELAY).await;
            }
        }
    }
}

/// Entries whose receipts a store lacks.
pub(crate) fn missing_entries(status: &UsageStoreStatus) -> u64 {
    status.missing.iter().map(|gap| gap.upto.0.saturating_sub(gap.after.0)).sum()
}

fn before(now: WallMs, retention: Duration) -> WallMs {
    let retention = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    WallMs::from_millis(now.as_millis().saturating_sub(retention))
}

#[cfg(test)]
mod tests;
