//! The tables: their definitions, their creation and migration, and the settings that their engine needs.

use central_core::usage_store::{StorePhase, StoreProgress};

use super::row_binary::{malformed, put_number};
use super::rows::{DIMENSIONS, SUMS};
use super::sql::quote;
use super::{ClickHouseStore, Tables};
use crate::usage::clickhouse::migrations::{MigrationAttempts, Schema};
use crate::usage::{ClickHouseConfig, UsageError};

/// The tables that [`Table::create`] makes, and their changes since.
pub(super) const SCHEMA: Schema = Schema {
    suffixes: &[
        Table::Inbox.suffix(),
        Table::Receipts.suffix(),
        Table::Totals.suffix(),
        Table::Owner.suffix(),
    ],
    migrations: &[],
};

/// Servers from this major version on have every optional feature that is used here. Older ones are treated as 18.16.
const MODERN_VERSION: u32 = 23;
/// How long an insert waits for a majority of replicas, in milliseconds.
const QUORUM_TIMEOUT_MS: u32 = 10_000;

/// A table of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum Table {
    /// Staged receipts, by their position in an edge's spool.
    Inbox,
    /// Published receipts.
    Receipts,
    /// Their running totals.
    Totals,
    /// The mark of the mesh that the tables belong to.
    Owner,
}

impl Table {
    const ALL: [Self; 4] = base::variants();

    const fn suffix(self) -> &'static str {
        match self {
            Self::Inbox => "_inbox",
            Self::Receipts => "_store",
            Self::Totals => "_totals",
            Self::Owner => "_owner",
        }
    }

    fn name(self, config: &ClickHouseConfig) -> String {
        format!("{}{}", config.table, self.suffix())
    }

    pub(super) fn qualified(self, config: &ClickHouseConfig) -> String {
        format!("`{}`.`{}`", config.database, self.name(config))
    }

    /// The names and types of the columns of version 1, in the order of inserts. `name` is the type of a text with few
    /// values.
    fn columns(self, name: &'static str) -> Vec<(&'static str, &'static str)> {
        let (numbers, texts): (&[&'static str], &[&'static str]) = match self {
            Self::Owner => return vec![("owner", "UInt64")],
            Self::Inbox => (&["era", "incarnation", "position"], &["edge", "receipt"]),
            Self::Totals => (&["hour", "era", "place", "grain"], &["id"]),
            Self::Receipts => (
                &["hour", "era", "place", "at_ms", "taken_ms", "duration_ms"],
                &["request", "user", "edge", "receipt"],
            ),
        };
        let mut columns = vec![("day", "Date")];
        columns.extend(numbers.iter().map(|column| (*column, "UInt64")));
        columns.extend(texts.iter().map(|column| (*column, if *column == "edge" { name } else { "String" })));
        if self != Self::Inbox {
            columns.push(("tenant_generation", "UInt64"));
            columns.extend(DIMENSIONS.iter().map(|dimension| (dimension.as_str(), name)));
            columns.extend([("labels", "Array(String)"), ("tags", "Array(String)")]);
            columns.extend(SUMS.map(|column| (column, "UInt64")));
            columns.push(("prompt_cache_saved_nano", "Int64"));
        }
        columns
    }

    pub(super) fn column_names(self) -> String {
        self.columns("").iter().map(|(name, _type)| format!("`{name}`")).collect::<Vec<_>>().join(", ")
    }

    /// Creates the table at version 1.
    fn create(self, config: &ClickHouseConfig, is_modern: bool) -> String {
        let columns = self.columns(if is_modern { "LowCardinality(String)" } else { "String" });
        let mut lines: Vec<String> = columns.iter().map(|(name, kind)| format!("`{name}` {kind}")).collect();
        if is_modern && self == Self::Receipts {
            let indexes = [("at_ms", "minmax"), ("place", "minmax"), ("request", "bloom_filter(0.001)")];
            lines.extend(indexes.map(|(of, kind)| format!("INDEX by_{of} {of} TYPE {kind} GRANULARITY 1")));
        }
        let mut arguments = Vec::new();
        if config.store.is_replicated {
            let path = format!("/clickhouse/tables/{}/{}", config.database, self.name(config));
            arguments.push(format!("'{path}', '{{replica}}'"));
        }
        arguments.extend((self == Self::Totals).then(|| "place".to_owned()));
        let keys = match self {
            Self::Inbox => "PARTITION BY day ORDER BY (era, edge, incarnation, position)",
            Self::Receipts => "PARTITION BY day ORDER BY (hour, era, place)",
            Self::Totals => "PARTITION BY day ORDER BY (grain, hour, id)",
            Self::Owner => "ORDER BY owner",
        };
        // Without these, ClickHouse acknowledges rows that a power failure loses.
        let durable =
            "\nSETTINGS fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1";
        format!(
            "CREATE TABLE IF NOT EXISTS {}{} (\n    {}\n) ENGINE = {}ReplacingMergeTree({}) {keys}{}",
            self.qualified(config),
            config
                .store
                .cluster
                .as_ref()
                .map(|cluster| format!(" ON CLUSTER `{cluster}`"))
                .unwrap_or_default(),
            lines.join(",\n    "),
            if config.store.is_replicated { "Replicated" } else { "" },
            arguments.join(", "),
            if is_modern { durable } else { "" },
        )
    }
}

/// The statements that create and migrate the store's tables, at a server of the given major version or else at a
/// current one.
pub fn create_statements(config: &ClickHouseConfig, version: Option<u32>) -> Vec<String> {
    let is_modern = version.is_none_or(|major| major >= MODERN_VERSION);
    let tables = Table::ALL.iter().map(|table| table.create(config, is_modern));
    tables.chain(SCHEMA.statements(config, is_modern)).collect()
}

/// The server's features that decide the settings of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ServerFeatures {
    is_modern: bool,
    /// Whether several servers hold the tables, so that a read could miss an acknowledged insert.
    is_shared: bool,
    /// The majority of replicas, for an old server, which cannot work it out.
    quorum: u64,
    /// A statement may name only the columns that the tables have at this version.
    pub(super) schema_version: usize,
}

impl ServerFeatures {
    pub(super) fn read_settings(self) -> String {
        let partitions = if self.is_modern { "&do_not_merge_across_partitions_select_final=1" } else { "" };
        let consistency = if self.is_shared { "&select_sequential_consistency=1" } else { "" };
        format!("{partitions}{consistency}")
    }

    pub(super) fn insert_settings(self, table: Table) -> String {
        let general = if self.is_modern { "&async_insert=0&max_partitions_per_insert_block=0" } else { "" };
        if !self.is_shared {
            return general.to_owned();
        }
        // Sequential consistency needs one insert at a time. The inbox has several writers, and its reader notices a
        // missing row.
        let quorum = match self.is_modern {
            true => format!("auto&insert_quorum_parallel={}", u8::from(table == Table::Inbox)),
            false => self.quorum.to_string(),
        };
        // A repeated block would be skipped, by old servers without waiting for the quorum.
        format!(
            "{general}&insert_deduplicate=0&insert_quorum_timeout={QUORUM_TIMEOUT_MS}&insert_quorum={quorum}"
        )
    }
}

impl ClickHouseStore {
    /// Finds out the versions of the server and the tables, and whether they are replicated, whoever created them.
    pub(super) async fn inspect(&self) -> Result<Tables<'_>, UsageError> {
        let plain = Tables { store: self, features: ServerFeatures::default() };
        let version = plain.select("SELECT version()".to_owned()).await?.text()?;
        let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
        let is_modern = major.ok_or_else(malformed)? >= MODERN_VERSION;
        let engine = plain.engine(Table::Totals).await?.unwrap_or_default();
        let is_shared = engine.starts_with("Replicated") || engine.starts_with("Shared");
        let mut quorum = 0;
        if is_shared && !is_modern {
            let database = quote(&self.config.database);
            let table = quote(&Table::Totals.name(&self.config));
            let replicas = format!(
                "SELECT toUInt64(total_replicas) FROM system.replicas WHERE database = {database} AND table = {table}"
            );
            quorum = plain.select(replicas).await?.number()? / 2 + 1;
        }
        let state = Box::pin(self.schema.read(&self.server)).await;
        let schema_version = state.map_err(|error| UsageError::ClickHouse(error.to_string()))?.version;
        Ok(Tables { store: self, features: ServerFeatures { is_modern, is_shared, quorum, schema_version } })
    }

    /// Opens the tables for the leader, after the migrations that the mesh's `level` allows.
    pub(super) async fn open_migrated(
        &self,
        owner: u64,
        level: u16,
        attempts: &mut MigrationAttempts,
    ) -> Result<Tables<'_>, UsageError> {
        let tables = self.open(owner).await?;
        if self.schema.is_due(tables.features.schema_version, level)
            && attempts.run(&self.host, Box::pin(self.schema.migrate(&self.server, level))).await
        {
            // Even a migration that failed may have been applied.
            *self.checked.lock() = None;
            return self.open(owner).await;
        }
        Ok(tables)
    }

    /// Finds what keeps the mesh from using the server in its present phase. It changes nothing.
    pub(in crate::usage) async fn check(&self, progress: &StoreProgress) -> Result<(), UsageError> {
        let tables = self.inspect().await?;
        if progress.phase >= StorePhase::Migrating {
            return tables.check_owner(progress.owner).await;
        }
        if tables.engine(Table::Owner).await?.is_some() {
            return tables.check_unclaimed(progress.owner).await;
        }
        Ok(())
    }

    /// Creates the tables that are missing, and marks them with `owner` unless they have another mesh's mark.
    pub(super) async fn claim(&self, owner: u64) -> Result<(), UsageError> {
        let tables = self.inspect().await?;
        for table in Table::ALL {
            // The right to create is checked even with `IF NOT EXISTS`.
            if tables.engine(table).await?.is_none() {
                let statement = table.create(&self.config, tables.features.is_modern);
                self.post("", statement.into_bytes()).await.map_err(|error| {
                    UsageError::ClickHouse(format!(
                        "cannot create the table {}: {error}; `portolan usage store schema` prints the statements \
                         for an administrator",
                        tables.name(table)
                    ))
                })?;
            }
            // A table that someone else created may lack a column.
            tables
                .select(format!("SELECT {} FROM {} LIMIT 1", table.column_names(), tables.name(table)))
                .await?;
        }
        let tables = self.inspect().await?;
        let mut row = Vec::new();
        tables.check_unclaimed(owner).await?;
        put_number(&mut row, owner);
        tables.insert(Table::Owner, &row).await
    }
}

impl Tables<'_> {
    /// `None` if the table does not exist.
    async fn engine(&self, table: Table) -> Result<Option<String>, UsageError> {
        let database = quote(&self.store.config.database);
        let name = quote(&table.name(&self.store.config));
        let query = format!("SELECT engine FROM system.tables WHERE database = {database} AND name = {name}");
        let mut rows = self.select(query).await?;
        if rows.has_more() { rows.text().map(Some) } else { Ok(None) }
    }

    pub(super) async fn check_owner(&self, owner: u64) -> Result<(), UsageError> {
        let table = self.name(Table::Owner);
        if self.engine(Table::Owner).await?.is_some() && self.marks().await? == [owner] {
            return Ok(());
        }
        Err(UsageError::ClickHouse(format!(
            "ClickHouse does not have this mesh's tables; correct [usage.clickhouse] or restore them, or, to go on \
             without their usage, create empty ones with `portolan usage store schema` and run: INSERT INTO {table} \
             VALUES ({owner})"
        )))
    }

    async fn check_unclaimed(&self, owner: u64) -> Result<(), UsageError> {
        if self.marks().await?.iter().any(|mark| *mark != owner) {
            return Err(UsageError::ClickHouse(format!(
                "the tables {}_* belong to another mesh; set another `table` or `database` in [usage.clickhouse]",
                self.store.config.table
            )));
        }
        Ok(())
    }

    async fn marks(&self) -> Result<Vec<u64>, UsageError> {
        let query = format!("SELECT DISTINCT owner FROM {} LIMIT 2", self.name(Table::Owner));
        let mut rows = self.select(query).await?;
        let mut marks = Vec::new();
        while rows.has_more() {
            marks.push(rows.number()?);
        }
        Ok(marks)
    }
}
