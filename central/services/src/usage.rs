//! This node's usage store: fed from the log, backfilled from other nodes, and queried by operators.
//!
//! Applied receipts go into a bounded queue ([`ReceiptFeed`]), from which one task ([`writer`]) writes them to the
//! store in batches. The store tracks the gaps left by a snapshot install or by its own failure, and fills them from
//! other nodes' stores ([`backfill`]). A query result includes every receipt that was acknowledged before the query, or
//! the query fails with the reason.
//!
//! A mesh can keep its usage in ClickHouse instead ([`clickhouse_store`]). Readers reach either store through [`queries`].

mod backfill;
pub mod clickhouse;
mod clickhouse_store;
pub mod export;
pub mod kafka;
pub mod members;
mod models;
mod queries;
mod retention;
mod space;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Mono, Revision, WallMs};
use central_consensus::receipt_feed::{
    FeedError, FeedQueue, ReceiptFeed, SpendMeter, UsageStoreStatus, WriterCommand,
};
use central_consensus::{Consensus, ReadError};
use mesh::PeerLinks;
use runtime::{AbortOnDrop, Host, Lock};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use usage_store::{
    ExportBatch, HOUR_MS, ReceiptGap, RevisionRange, StoreLocation, TimeRange, UnexportedReceipts,
    UsageReader, UsageStore, UsageStoreError,
};

use writer::UsageWriter;

pub use clickhouse::{ClickHouseConfig, StoreConfig};
pub(crate) use clickhouse_store::ClickHouseStore;
pub use clickhouse_store::create_statements;
pub use kafka::{KafkaConfig, KafkaLogin, SaslMechanism};
pub use models::ReportedModels;
pub use queries::Freshness;

/// The store's file in the data directory. SQLite keeps two more beside it.
pub const FILE: &str = "usage.db";
/// The last store that was set aside as damaged.
pub(crate) const DAMAGED_FILE: &str = "usage.db.damaged";
/// The suffixes of a SQLite database's files.
pub(crate) const SQLITE_SUFFIXES: [&str; 3] = ["", "-wal", "-shm"];
/// Maximum number of queries that one node runs in a store at a time.
const MAX_READERS: usize = 8;
pub const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Retention periods of usage data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsageRetention {
    /// Retention of receipts, from when they were applied.
    pub receipts: Duration,
    /// Retention of hourly totals, from the start of the hour.
    pub hours: Duration,
    /// The size from which the oldest receipts are pruned early; `None` for the default, a share of the disk.
    pub max_bytes: Option<u64>,
    /// Additional retention of receipts that ClickHouse lacks; `None` if there is no such export.
    pub unexported: Option<Duration>,
    /// The same for Kafka.
    pub unexported_to_kafka: Option<Duration>,
}

impl Default for UsageRetention {
    /// Receipts cover a monthly bill; totals cover the same month of the previous year.
    fn default() -> Self {
        Self {
            receipts: 35 * DAY,
            hours: 400 * DAY,
            max_bytes: None,
            unexported: None,
            unexported_to_kafka: None,
        }
    }
}

impl UsageRetention {
    /// Adds the exports of the mesh that the node's file does not override.
    fn with_integrations(mut self, catalog: &wire::catalog::Catalog) -> Self {
        for integration in catalog.integrations.values() {
            let clickhouse = integration.clickhouse.as_ref().map(|export| DAY * export.keep_untaken_days);
            let kafka = integration.kafka.as_ref().map(|export| DAY * export.keep_untaken_days);
            self.unexported = self.unexported.or(clickhouse);
            self.unexported_to_kafka = self.unexported_to_kafka.or(kafka);
        }
        self
    }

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
    /// No store has the receipts of this many log entries of the period.
    #[error("the receipts of {0} log entries in this period are lost; see `portolan nodes storage show`")]
    Lost(u64),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] UsageStoreError),
    /// ClickHouse is the store, and cannot be used.
    #[error("{0}")]
    ClickHouse(String),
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
    readers: Arc<Semaphore>,
    /// Turns for the searches that count their whole range. They leave half the cores to requests.
    counting: Arc<Semaphore>,
    queue: Arc<FeedQueue>,
    status: watch::Receiver<UsageStoreStatus>,
    retention: UsageRetention,
    clickhouse: Option<Arc<ClickHouseStore>>,
    pruning_resumes: Arc<Lock<Mono>>,
}

/// The store, opened on first use. Only blocking tasks may lock it.
#[derive(Clone, Debug)]
struct StoreHandle {
    location: StoreLocation,
    store: Arc<Lock<Option<UsageStore>>>,
    is_closed: Arc<AtomicBool>,
}

impl StoreHandle {
    /// Runs `work` with exclusive access to the store.
    fn with<T>(
        &self,
        work: impl FnOnce(&mut UsageStore) -> Result<T, UsageStoreError>,
    ) -> Result<T, UsageStoreError> {
        let mut guard = self.store.lock();
        if self.is_closed.load(Ordering::Acquire) {
            return Err(UsageStoreError::Failed("it is closed".to_owned()));
        }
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
    pub fn start(host: &Host, dir: &Path, retention: UsageRetention) -> (Self, ReceiptFeed, AbortOnDrop<()>) {
        let location = host.disk().native(&dir.join(FILE)).map_or(StoreLocation::Memory, StoreLocation::File);
        let handle = StoreHandle { location, store: Arc::default(), is_closed: Arc::default() };
        let (items, commands) = mpsc::unbounded_channel();
        let queue = Arc::new(FeedQueue::new(host, dir, items));
        let writer = UsageWriter::new(host.clone(), handle.clone(), Arc::clone(&queue), retention.max_bytes);
        let writing = host.spawn("usage-write", writer.run(commands)).abort_on_drop();
        let feed = ReceiptFeed::new(Arc::clone(&queue));
        let status = queue.status.subscribe();
        let cores = host.scheduler_load().map_or(1, |load| load.workers);
        (
            Self {
                host: host.clone(),
                handle,
                readers: Arc::new(Semaphore::new(MAX_READERS)),
                counting: Arc::new(Semaphore::new(cores.div_ceil(2))),
                queue,
                status,
                retention,
                clickhouse: None,
                pruning_resumes: Arc::default(),
            },
            feed,
            writing,
        )
    }

    /// Starts the tasks that backfill, prune, and follow the other members' stores.
    pub fn tasks(&self, consensus: &Consensus, links: &PeerLinks) -> [AbortOnDrop<()>; 3] {
        let fetching = self.clone().backfill(consensus.clone(), links.clone());
        let pruning = self.clone().prune(consensus.clone());
        let watching = self.clone().watch_members(consensus.clone(), links.clone());
        [
            self.host.spawn("usage-members", watching).abort_on_drop(),
            self.host.spawn("usage-fetch", fetching).abort_on_drop(),
            self.host.spawn("usage-prune", pruning).abort_on_drop(),
        ]
    }

    /// Waits for a write in progress, and refuses all later ones. A blocking job outlasts the task that started it, and
    /// would otherwise write beside the directory's next owner.
    pub async fn close(&self) {
        self.handle.is_closed.store(true, Ordering::Release);
        let store = Arc::clone(&self.handle.store);
        let _closed = self.host.compute(move || drop(store.lock().take())).await;
    }

    pub fn status(&self) -> UsageStoreStatus {
        self.status.borrow().clone()
    }

    pub fn meter(&self) -> &Lock<SpendMeter> {
        &self.queue.meter
    }

    /// The time from which hourly totals are retained.
    pub fn hours_kept_from(&self, now: WallMs) -> WallMs {
        before(now, self.retention.hours)
    }

    /// Whether the store takes no further receipts.
    pub fn refuses_receipts(&self) -> bool {
        self.queue.refusal().is_some()
    }

    /// The number of receipts that are queued for writing.
    pub fn queued(&self) -> usize {
        self.queue.pending.lock().count()
    }

    /// Runs a query once the store holds everything that was acknowledged before. Fails if the store has gaps, unless
    /// `partial`.
    pub async fn query<T: Send + 'static>(
        &self,
        consensus: &Consensus,
        partial: bool,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        self.query_period(consensus, partial, (None, None), query).await
    }

    /// Runs a query on whatever the store holds now. Damage that it finds starts a repair.
    pub(crate) async fn query_now<T: Send + 'static>(
        &self,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        let handle = self.handle.clone();
        let turn = Arc::clone(&self.readers).acquire_owned().await.map_err(|_closed| UsageError::Stopping)?;
        // The job holds the permit, because it goes on when its caller times out or disconnects.
        let job = move || {
            let _turn = turn;
            handle.query(query)
        };
        let result = self.host.compute(job).await;
        if let Ok(Err(damage @ UsageStoreError::Damaged(_))) = &result {
            self.queue.send(WriterCommand::Repair(damage.clone()));
        }
        Ok(result.map_err(|_gone| UsageError::Stopping)??)
    }

    /// Waits until all applied receipts are written. With `upto`, the store also records that it has reached that
    /// entry.
    ///
    /// # Errors
    /// [`UsageError`] if the store fails or the node is stopping.
    pub async fn flush(&self, upto: Option<Revision>) -> Result<(), UsageError> {
        Ok(self.queue.flush(upto).await?)
    }

    async fn send_command<T>(
        &self,
        item: impl FnOnce(oneshot::Sender<Result<T, FeedError>>) -> WriterCommand,
    ) -> Result<T, UsageError> {
        Ok(self.queue.request(item).await?)
    }

    /// Runs a query once the store holds everything that was acknowledged before. Fails if it lacks receipts of
    /// `period`, unless `partial`.
    pub(crate) async fn query_period<T: Send + 'static>(
        &self,
        consensus: &Consensus,
        partial: bool,
        period: TimeRange,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        consensus.read_index().await?;
        let flushed = self.flush(None).await;
        if partial {
            return self.query_now(query).await;
        }
        flushed.or_else(|error| if self.has_written(period) { Ok(()) } else { Err(error) })?;
        self.check_gaps(consensus, period)?;
        let result = self.query_now(query).await?;
        // A repair may have replaced the file meanwhile.
        self.check_gaps(consensus, period).map(|()| result)
    }

    /// Fails if receipts after an exported batch are acknowledged, and this store does not have them yet.
    pub(crate) fn check_export(&self, batch: &ExportBatch) -> Result<(), UsageError> {
        let status = self.status();
        if let Some(why) = status.failing.filter(|_why| !status.is_open || !self.has_written((None, None))) {
            return Err(UsageError::Failing(why));
        }
        match self.awaited().iter().find(|gap| usage_store::last_position(gap.upto) > batch.upto) {
            Some(gap) => Err(UsageError::Incomplete(gap.entries())),
            None => Ok(()),
        }
    }

    /// The number of entries that the store lacks, and whose receipts may be of the hours of `period`.
    pub(crate) fn missing_in(&self, period: TimeRange) -> u64 {
        let status = self.status.borrow();
        let hours = whole_hours(period);
        status.gaps.iter().filter(|gap| gap.affects(hours)).map(|gap| gap.entries.entries()).sum()
    }

    /// The gaps that another store may still fill.
    pub fn awaited(&self) -> Vec<RevisionRange> {
        self.status.borrow().gaps.iter().filter(|gap| !gap.is_lost).map(|gap| gap.entries).collect()
    }

    /// The lost gaps that no operator has accepted.
    pub fn unaccepted(&self, consensus: &Consensus) -> Vec<ReceiptGap> {
        let accepted = consensus.read(|state| state.events().gaps_accepted);
        self.status
            .borrow()
            .gaps
            .iter()
            .filter(|gap| gap.is_lost && gap.entries.upto > accepted)
            .copied()
            .collect()
    }

    /// Whether all that a failing store lacks is in its queue, and none of that is of `period`.
    fn has_written(&self, period: TimeRange) -> bool {
        let head = self.status.borrow().head;
        let pending = self.queue.pending.lock();
        let (first, _entries) = pending.front(usize::MAX);
        let is_later = |at: WallMs| whole_hours(period).1.is_some_and(|until| until <= at);
        first.after <= head && first.upto >= pending.end() && pending.earliest().is_none_or(is_later)
    }

    fn check_gaps(&self, consensus: &Consensus, period: TimeRange) -> Result<(), UsageError> {
        let status = self.status();
        if !status.is_open {
            return Err(UsageError::Failing(status.failing.unwrap_or_default()));
        }
        let awaited = status.gaps.iter().filter(|gap| !gap.is_lost && gap.affects(whole_hours(period)));
        let lost = self.unaccepted(consensus).into_iter().filter(|gap| gap.affects(period));
        match (
            awaited.map(|gap| gap.entries.entries()).sum::<u64>(),
            lost.map(|gap| gap.entries.entries()).sum::<u64>(),
        ) {
            (0, 0) => Ok(()),
            (0, entries) => Err(UsageError::Lost(entries)),
            (entries, _lost) => Err(UsageError::Incomplete(entries)),
        }
    }
}

/// The number of entries whose receipts a store lacks.
pub fn missing_entries(status: &UsageStoreStatus) -> u64 {
    status.missing.iter().map(|gap| gap.upto.0.saturating_sub(gap.after.0)).sum()
}

fn before(now: WallMs, retention: Duration) -> WallMs {
    let retention = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    WallMs::from_millis(now.as_millis().saturating_sub(retention))
}

#[cfg(test)]
pub mod tests;

/// Totals cover whole hours.
fn whole_hours((since, until): TimeRange) -> TimeRange {
    let start = |hour: u64| WallMs::from_millis(hour.saturating_mul(HOUR_MS));
    (since.map(|at| start(at.as_millis() / HOUR_MS)), until.map(|at| start(at.as_millis().div_ceil(HOUR_MS))))
}
