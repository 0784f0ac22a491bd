//! ClickHouse as the usage store. [`central_core::usage_store`] describes the protocol.
//!
//! Every node stages the receipts of its sessions ([`intake`]) and answers queries ([`reports`], [`receipts`]). The leader
//! creates and migrates the tables ([`schema`]), publishes receipts ([`publisher`]) and deletes old data ([`ClickHouseStore::run_retention`]). Every insert
//! can be repeated, by any node and at any later time, without changing an answer.

mod intake;
mod publisher;
mod receipts;
mod reports;
mod row_binary;
mod rows;
mod schema;
mod sql;
#[cfg(test)]
pub(super) mod tests;
mod totals;

use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use bytes::Bytes;
use central_consensus::Consensus;
use central_core::usage_store::{StorePhase, UsageStoreCommand};
use egress::UpstreamTls;
use runtime::{AbortOnDrop, Host, Lock};
use tokio::sync::Semaphore;
use usage_store::{DAY_MS, PrunePolicy};

use super::clickhouse::ClickHouseServer;
use super::clickhouse::migrations::Schema;
use super::export::ExportStatus;
use super::{ClickHouseConfig, UsageError, UsageService};
use publisher::commit;
use row_binary::RowReader;
use schema::{ServerFeatures, Table};

pub(super) use receipts::ReadScope;
pub use schema::create_statements;

/// Maximum size of a query's result, in bytes.
const MAX_RESULT_BYTES: usize = 128 * 1024 * 1024;
/// How long a check of the tables is valid. A failed request ends that sooner.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The error of a replica that has yet to fetch the last insert, and how long a query waits for it.
const REPLICA_BEHIND: &str = "Code: 289";
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);
const PRUNE_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long published rows stay in the inbox at least, in milliseconds. It covers the difference between nodes' clocks.
const INBOX_MARGIN_MS: u64 = DAY_MS / 4;

/// A node's access to the tables.
pub struct ClickHouseStore {
    host: Host,
    config: ClickHouseConfig,
    server: ClickHouseServer,
    schema: Schema,
    /// The result and time of the last check that found this mesh's tables.
    checked: Lock<Option<(ServerFeatures, base::Mono)>>,
    inbox: intake::InboxQueue,
    pub(super) readers: Semaphore,
    /// The status of publishing, while this node leads.
    status: Lock<ExportStatus>,
}

impl std::fmt::Debug for ClickHouseStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClickHouseStore").finish_non_exhaustive()
    }
}

impl ClickHouseStore {
    pub(super) fn new(host: &Host, config: ClickHouseConfig, tls: Option<UpstreamTls>) -> Arc<Self> {
        Arc::new(Self {
            host: host.clone(),
            server: ClickHouseServer::new(host, config.clone(), tls),
            config,
            schema: schema::SCHEMA,
            checked: Lock::default(),
            inbox: intake::InboxQueue::default(),
            readers: Semaphore::new(super::MAX_READERS),
            status: Lock::default(),
        })
    }

    /// Starts the tasks that write to the tables.
    pub fn tasks(self: &Arc<Self>, usage: &UsageService, consensus: &Consensus) -> [AbortOnDrop<()>; 3] {
        let inserting = Arc::clone(self).run_inbox(consensus.clone());
        let publishing = publisher::Publisher::new(self, usage, consensus).run();
        let pruning = Arc::clone(self).run_retention(usage.clone(), consensus.clone());
        [
            self.host.spawn("clickhouse-inbox", inserting).abort_on_drop(),
            self.host.spawn("clickhouse-publish", publishing).abort_on_drop(),
            self.host.spawn("clickhouse-prune", pruning).abort_on_drop(),
        ]
    }

    /// The status of this node's inserts.
    pub fn status(&self) -> ExportStatus {
        let status = self.status.lock().clone();
        ExportStatus { failing: status.failing.or_else(|| self.inbox.failure()), ..status }
    }

    /// Returns the tables if they carry the mark `owner`. A node whose settings name other tables must neither put
    /// receipts there nor report their contents.
    pub(super) async fn open(&self, owner: u64) -> Result<Tables<'_>, UsageError> {
        let checked = *self.checked.lock();
        if let Some((features, at)) = checked
            && self.host.now().since(at) < CHECK_INTERVAL
        {
            return Ok(Tables { store: self, features });
        }
        let tables = self.inspect().await?;
        tables.check_owner(owner).await?;
        *self.checked.lock() = Some((tables.features, self.host.now()));
        Ok(tables)
    }

    async fn post(&self, settings: &str, body: Vec<u8>) -> Result<Bytes, UsageError> {
        // Otherwise an error that occurs after the first row would follow a status of 200.
        let path = format!("/?wait_end_of_query=1{settings}");
        Box::pin(self.server.post(&path, body.into(), MAX_RESULT_BYTES)).await.map_err(|error| {
            *self.checked.lock() = None;
            UsageError::ClickHouse(error.to_string())
        })
    }

    /// Never returns.
    async fn run_retention(self: Arc<Self>, usage: UsageService, consensus: Consensus) {
        loop {
            self.host.sleep(PRUNE_INTERVAL).await;
            if consensus.is_leader()
                && let Err(why) = self.prune(&consensus, &usage.retention_policy(&consensus)).await
            {
                tracing::warn!(%why, "cannot drop old usage from ClickHouse; the user needs `ALTER DELETE` on its tables");
            }
        }
    }

    async fn prune(&self, consensus: &Consensus, policy: &PrunePolicy) -> Result<(), UsageError> {
        let (scope, oldest_staged) = consensus.read(|state| {
            (ReadScope::of(state), state.usage_store().staged.iter().map(|range| range.taken).min())
        });
        if scope.progress.phase != StorePhase::ClickHouse {
            return Ok(());
        }
        let tables = self.open(scope.progress.owner).await?;
        let now = consensus.wall().min(self.host.retention_wall());
        let inbox_from = oldest_staged.unwrap_or(now).min(now).as_millis().saturating_sub(INBOX_MARGIN_MS);
        for (table, from) in
            [(Table::Inbox, WallMs::from_millis(inbox_from)), (Table::Totals, policy.hours_from)]
        {
            for (day, _rows) in tables.days_before(table, from, "count()").await? {
                tables.drop_day(table, day).await?;
            }
        }
        let last_place = format!("maxIf(place, {})", scope.between(0, scope.progress.published));
        for (day, upto) in tables.days_before(Table::Receipts, policy.receipts_from, &last_place).await? {
            if policy
                .unexported
                .is_some_and(|held| upto > held.after && day >= held.from.as_millis() / DAY_MS)
            {
                break;
            }
            // Committed first, so that a cursor before it expires instead of skipping receipts.
            commit(consensus, UsageStoreCommand::Pruned { upto }).await?;
            tables.drop_day(Table::Receipts, day).await?;
        }
        Ok(())
    }
}

/// The tables at a server whose features are known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tables<'a> {
    store: &'a ClickHouseStore,
    features: ServerFeatures,
}

impl Tables<'_> {
    fn name(&self, table: Table) -> String {
        table.qualified(&self.store.config)
    }

    /// Runs a query whose columns are all strings or 64-bit integers.
    async fn select(&self, query: String) -> Result<RowReader, UsageError> {
        let body = (query + " FORMAT RowBinary").into_bytes();
        let settings = self.features.read_settings();
        let host = &self.store.host;
        let deadline = host.now() + REPLICA_TIMEOUT;
        loop {
            match self.store.post(&settings, body.clone()).await {
                Err(UsageError::ClickHouse(why)) if why.contains(REPLICA_BEHIND) && host.now() < deadline => {
                    host.sleep(REPLICA_TIMEOUT / 10).await;
                }
                outcome => return outcome.map(RowReader::new),
            }
        }
    }

    async fn insert(&self, table: Table, rows: &[u8]) -> Result<(), UsageError> {
        if rows.is_empty() {
            return Ok(());
        }
        let head = format!("INSERT INTO {} ({}) FORMAT RowBinary\n", self.name(table), table.column_names());
        let body = [head.as_bytes(), rows].concat();
        self.store.post(&self.features.insert_settings(table), body).await.map(drop)
    }

    /// Runs `work` on the compute pool.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, UsageError> + Send + 'static,
    ) -> Result<T, UsageError> {
        self.store.host.compute(work).await.map_err(|_gone| UsageError::Stopping)?
    }

    /// The days with rows that ended by `time`, in order, each with an aggregate of its rows.
    async fn days_before(
        &self,
        table: Table,
        time: WallMs,
        aggregate: &str,
    ) -> Result<Vec<(u64, u64)>, UsageError> {
        let query = format!(
            "SELECT toUInt64(toUInt16(day)), {aggregate} FROM {} WHERE day < '{}' GROUP BY day ORDER BY day",
            self.name(table),
            crate::usage::clickhouse::day(time)
        );
        let mut rows = self.select(query).await?;
        let mut days = Vec::new();
        while rows.has_more() {
            days.push((rows.number()?, rows.number()?));
        }
        Ok(days)
    }

    async fn drop_day(&self, table: Table, day: u64) -> Result<(), UsageError> {
        let date = crate::usage::clickhouse::day(WallMs::from_millis(day.saturating_mul(DAY_MS)));
        let statement = format!("ALTER TABLE {} DROP PARTITION '{date}'", self.name(table));
        self.store.post("", statement.into_bytes()).await.map(drop)
    }
}
