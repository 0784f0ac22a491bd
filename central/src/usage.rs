//! This node's usage store: fed from the log, backfilled from other nodes, and queried by operators.
//!
//! Applied receipts go into a bounded queue ([`ReceiptFeed`]), from which one task ([`writer`]) writes them to the
//! store in batches. The store tracks the gaps left by a snapshot install or by its own failure, and fills them from
//! other nodes' stores ([`backfill`]). A query result includes every receipt that was acknowledged before the query, or
//! the query fails with the reason.

mod backfill;
pub(crate) mod clickhouse;
pub(crate) mod kafka;
mod writer;

pub use clickhouse::ClickHouseConfig;
pub use kafka::{KafkaConfig, KafkaLogin, SaslMechanism};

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

/// The store's file in the data directory. SQLite keeps two more beside it.
pub(crate) const FILE: &str = "usage.db";
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Interval between pruning runs.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
/// Pause between pruning steps, so that incoming receipts do not wait long.
const PRUNE_STEP_DELAY: Duration = Duration::from_millis(50);

/// Retention periods of usage data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsageRetention {
    /// Retention of receipts, from when they were applied.
    pub receipts: Duration,
    /// Retention of hourly totals, from the start of the hour.
    pub hours: Duration,
    /// Additional retention of receipts that ClickHouse lacks; `None` if there is no such export.
    pub unexported: Option<Duration>,
    /// The same for Kafka.
    pub unexported_to_kafka: Option<Duration>,
}

impl Default for UsageRetention {
    /// Receipts cover a monthly bill; totals cover the same month of the previous year.
    fn default() -> Self {
        Self { receipts: 35 * DAY, hours: 400 * DAY, unexported: None, unexported_to_kafka: None }
    }
}

impl UsageRetention {
    /// The receipts that any configured export lacks, given the positions of ClickHouse and Kafka.
    fn held_for_export(&self, now: WallMs, (clickhouse, kafka): (u64, u64)) -> Option<UnexportedReceipts> {
        let exports = [self.unexported.zip(Some(clickhouse)), self.unexported_to_kafka.zip(Some(kafka))];
        let (longer, after) =
            exports.into_iter().flatten().reduce(|one, other| (one.0.max(other.0), one.1.min(other.1)))?;
        Some(UnexportedReceipts { after, from: before(now, self.receipts.saturating_add(longer)) })
    }
}

/// A usage query failed on this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// The linearizable read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The store cannot be written.
    #[error("this node's usage store cannot be written: {0}")]
    Failing(String),
    /// The store lacks the receipts of this many log entries.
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

/// Handle to this node's usage store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct UsageService {
    host: Host,
    handle: StoreHandle,
    queue: Arc<FeedQueue>,
    status: watch::Receiver<UsageStoreStatus>,
    retention: UsageRetention,
}

/// The store, opened on first use. Only blocking tasks may lock it.
#[derive(Clone, Debug)]
struct StoreHandle {
    location: StoreLocation,
    store: Arc<Lock<Option<UsageStore>>>,
}

impl StoreHandle {
    /// Runs `work` with exclusive access to the store.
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

    /// Runs a query. A file-backed store is read through its own connection, concurrently with writes.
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
    /// Starts the store in the data directory `dir`. Returns it with its feed and its writer task.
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
            // SQLite would create the file world-readable, but keeps the mode of an existing one.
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

    /// Starts the backfill and pruning tasks.
    pub(crate) fn tasks(&self, consensus: &Consensus, links: &PeerLinks) -> [AbortOnDrop<()>; 2] {
        let fetching = self.clone().backfill(consensus.clone(), links.clone());
        let pruning = self.clone().prune(consensus.clone());
        [
            self.host.spawn("usage-fetch", fetching).abort_on_drop(),
            self.host.spawn("usage-prune", pruning).abort_on_drop(),
        ]
    }

    pub(crate) fn status(&self) -> UsageStoreStatus {
        self.status.borrow().clone()
    }

    /// The time from which hourly totals are retained.
    pub(crate) fn hours_kept_from(&self, now: WallMs) -> WallMs {
        before(now, self.retention.hours)
    }

    /// The number of receipts that are queued for writing.
    pub(crate) fn queued(&self) -> usize {
        MAX_QUEUED_RECEIPTS.saturating_sub(self.queue.capacity.available_permits())
    }

    /// Runs a query once the store holds everything that was acknowledged before. Fails if the store has gaps, unless
    /// `partial`.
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

    /// Runs a query on whatever the store holds now.
    pub(crate) async fn query_now<T: Send + 'static>(
        &self,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        let handle = self.handle.clone();
        let result = self.host.compute(move || handle.query(query)).await;
        Ok(result.map_err(|_gone| UsageError::Stopping)??)
    }

    /// Waits until all applied receipts are written. With `upto`, the store also records that it has reached that
    /// entry.
    ///
    /// # Errors
    /// [`UsageError`] if the store fails or the node is stopping.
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

    /// Periodically prunes data that is past its retention.
    async fn prune(self, consensus: Consensus) {
        loop {
            self.host.sleep(PRUNE_INTERVAL).await;
            // Use the earlier clock, so that a fast one, here or at a leader, cannot cause early pruning.
            let now = self.host.wall().min(consensus.read(|state: &ReplicatedState| state.ledger().now()));
            let positions = consensus.read(|state| (state.shipment().after, state.events().kafka_position));
            let policy = PrunePolicy {
                receipts_from: before(now, self.retention.receipts),
                hours_from: before(now, self.retention.hours),
                unexported: self.retention.held_for_export(now, positions),
            };
            while let Ok(true) = self.send_command(|done| WriterCommand::Prune { policy, done }).await {
                self.host.sleep(PRUNE_STEP_DELAY).await;
            }
        }
    }
}

/// The number of entries whose receipts a store lacks.
pub(crate) fn missing_entries(status: &UsageStoreStatus) -> u64 {
    status.missing.iter().map(|gap| gap.upto.0.saturating_sub(gap.after.0)).sum()
}

fn before(now: WallMs, retention: Duration) -> WallMs {
    let retention = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    WallMs::from_millis(now.as_millis().saturating_sub(retention))
}

#[cfg(test)]
pub(crate) mod tests;
