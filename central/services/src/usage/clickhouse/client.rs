//! The statements of the export. Rows are JSON lines.

use base::Era;
use bytes::Bytes;
use egress::UpstreamTls;
use runtime::Host;
use usage_store::ExportBatch;

use super::migrations::{MigrationAttempts, Schema, SchemaState};
use super::server::{ClickHouseError, ClickHouseServer, MAX_MESSAGE_CHARS};
use super::{ClickHouseConfig, row};

/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// The table and its view.
pub(super) const SCHEMA: Schema = Schema {
    suffixes: &["", "_once"],
    migrations: &[super::migrations::Migration {
        level: 4,
        min_version: 1,
        suffix: "",
        columns: &[
            ("image_input", "UInt32"),
            ("video_input", "UInt32"),
            ("cached_audio", "UInt32"),
            ("cached_image", "UInt32"),
            ("unpriced", "UInt8"),
        ],
    }],
};
/// Creates the table at version 1, and its deduplicating view.
pub(super) const TABLES: &str = include_str!("receipts.sql");
/// Brings a table of release 0.1 or 0.2 to version 1.
const UPGRADE: &str = include_str!("upgrade.sql");
/// Gives the view all of the table's columns.
const REPLACE_VIEW: &str = "CREATE OR REPLACE VIEW {view} AS SELECT * FROM {table} FINAL";
/// The start of the server's message about a statement that it cannot parse.
const SYNTAX_ERROR: &str = "Code: 62";

/// A client of one server.
pub(super) struct ClickHouseClient {
    host: Host,
    server: ClickHouseServer,
    pub(super) schema: Schema,
    pub(super) migration_attempts: MigrationAttempts,
    /// Whether the table was created or upgraded since this node became the leader.
    is_created: bool,
    /// Whether the view has existed. A restricted user may have none, or no right to see it.
    has_seen_view: bool,
    /// Whether the server supports insert deduplication tokens.
    supports_dedup_tokens: bool,
    /// Whether the table may lack columns, whose values inserts then skip.
    lacks_columns: bool,
}

impl ClickHouseClient {
    pub(super) fn new(host: &Host, options: ClickHouseConfig, tls: Option<UpstreamTls>) -> Self {
        Self {
            host: host.clone(),
            server: ClickHouseServer::new(host, options, tls),
            schema: SCHEMA,
            migration_attempts: MigrationAttempts::default(),
            is_created: false,
            has_seen_view: false,
            supports_dedup_tokens: false,
            lacks_columns: false,
        }
    }

    /// Forgets the state of the table, while another node leads.
    pub(super) fn reset(&mut self) {
        self.is_created = false;
        self.migration_attempts = MigrationAttempts::default();
    }

    /// Makes the table ready for a batch of a mesh at `level`. It fails if the table is too new for this release.
    pub(super) async fn prepare(&mut self, level: u16) -> Result<(), ClickHouseError> {
        let state = self.schema.read(&self.server).await?;
        self.has_seen_view |= state.has_column("_once", "place");
        if !self.is_created {
            self.create().await?;
            self.is_created = true;
        }
        self.lacks_columns |= state.version < self.schema.newest_version();
        if self.schema.is_due(state.version, level) || self.is_view_stale(&state) {
            let mut attempts = std::mem::take(&mut self.migration_attempts);
            attempts.run(&self.host, Box::pin(self.migrate(level))).await;
            self.migration_attempts = attempts;
        }
        Ok(())
    }

    async fn migrate(&self, level: u16) -> Result<(), ClickHouseError> {
        self.schema.migrate(&self.server, level).await?;
        match self.execute(REPLACE_VIEW).await {
            Err(ClickHouseError::Refused { message, .. }) if message.starts_with(SYNTAX_ERROR) => {
                self.recreate_view().await
            }
            result => result,
        }
    }

    /// Whether the view lacks a column which a migration has added to the table. At ClickHouse 18, an interrupted
    /// migration may have dropped the view.
    fn is_view_stale(&self, state: &SchemaState) -> bool {
        let mut added = self.schema.migrations.iter().flat_map(|migration| migration.columns);
        self.has_seen_view
            && added.any(|(name, _type)| state.has_column("", name) && !state.has_column("_once", name))
    }

    /// Creates or upgrades the table and detects the server's features. A rejected upgrade does not stop the export.
    async fn create(&mut self) -> Result<(), ClickHouseError> {
        // The right to create is checked even with `IF NOT EXISTS`.
        if !self.has_column("", "place").await? {
            self.execute(TABLES).await?;
        }
        self.lacks_columns = match self.upgrade().await {
            Ok(()) => false,
            Err(why @ ClickHouseError::Refused { .. }) => {
                tracing::warn!(%why, "the ClickHouse table or its view cannot be upgraded; receipts go without any column that the table lacks");
                true
            }
            Err(other) => return Err(other),
        };
        let known = "SELECT count() FROM system.settings WHERE name = 'insert_deduplication_token' FORMAT TabSeparated";
        self.supports_dedup_tokens = self.query_number(known.into()).await? > 0;
        Ok(())
    }

    /// The view is replaced last, so its newest column shows a finished upgrade.
    async fn upgrade(&self) -> Result<(), ClickHouseError> {
        if self.has_column("_once", "tags").await? {
            return Ok(());
        }
        match self.execute(UPGRADE).await {
            Err(ClickHouseError::Refused { message, .. }) if message.starts_with(SYNTAX_ERROR) => {
                self.upgrade_by_column().await
            }
            result => result,
        }
    }

    /// The upgrade for ClickHouse 18, which has neither `ADD COLUMN IF NOT EXISTS` nor `CREATE OR REPLACE VIEW`.
    async fn upgrade_by_column(&self) -> Result<(), ClickHouseError> {
        let columns = UPGRADE.lines().filter_map(|line| {
            line.trim()
                .strip_prefix("ADD COLUMN IF NOT EXISTS ")?
                .trim_end_matches([',', ';'])
                .split_once(' ')
        });
        for (name, kind) in columns.collect::<Vec<_>>() {
            if !self.has_column("", name).await? {
                self.execute(&format!("ALTER TABLE {} ADD COLUMN {name} {kind}", self.table(""))).await?;
            }
        }
        self.recreate_view().await
    }

    /// Replaces the view at ClickHouse 18.
    async fn recreate_view(&self) -> Result<(), ClickHouseError> {
        self.execute(&format!("DROP TABLE IF EXISTS {}", self.table("_once"))).await?;
        self.execute(TABLES).await
    }

    /// Whether the table, whose name has this `end`, has the column.
    async fn has_column(&self, end: &str, column: &str) -> Result<bool, ClickHouseError> {
        let ClickHouseConfig { database, table, .. } = self.server.config();
        let query = format!(
            "SELECT count() FROM system.columns WHERE database = '{database}' AND table = '{table}{end}' \
             AND name = '{column}' FORMAT TabSeparated"
        );
        Ok(self.query_number(query).await? > 0)
    }

    async fn execute(&self, script: &str) -> Result<(), ClickHouseError> {
        let script = script.replace("{table}", &self.table("")).replace("{view}", &self.table("_once"));
        for statement in script.split(";\n").filter(|statement| !statement.trim().is_empty()) {
            self.post("/", statement.to_owned().into()).await?;
        }
        Ok(())
    }

    /// Counts the batch's receipts that the server already has.
    pub(super) async fn count(&self, era: Era, export: &ExportBatch) -> Result<u64, ClickHouseError> {
        let days = export.receipts.iter().map(|placed| row::day(placed.receipt.at));
        let (Some(first), Some(last)) = (days.clone().min(), days.max()) else { return Ok(0) };
        let table = self.table("");
        let after = export.after;
        let upto = export.upto;
        self.query_number(format!(
            "SELECT uniqExact(place) FROM {table} WHERE day >= '{first}' AND day <= '{last}' AND era = {era} \
             AND place > {after} AND place <= {upto} FORMAT TabSeparated"
        ))
        .await
    }

    /// Inserts a batch.
    pub(super) async fn insert(&self, era: Era, export: &ExportBatch) -> Result<(), ClickHouseError> {
        let batch = format!("{era}-{}-{}", export.after, export.upto);
        let mut body = format!("INSERT INTO {} FORMAT JSONEachRow\n", self.table("")).into_bytes();
        for placed in &export.receipts {
            row::write(&mut body, era, &batch, placed)?;
        }
        let token = self.supports_dedup_tokens.then(|| format!("insert_deduplication_token={batch}"));
        let skip = self.lacks_columns.then(|| "input_format_skip_unknown_fields=1".to_owned());
        let settings: Vec<String> = token.into_iter().chain(skip).collect();
        let path = if settings.is_empty() { "/".to_owned() } else { format!("/?{}", settings.join("&")) };
        self.post(&path, body.into()).await.map(drop)
    }

    async fn query_number(&self, query: String) -> Result<u64, ClickHouseError> {
        let response = self.post("/", query.into()).await?;
        let text = String::from_utf8_lossy(&response);
        text.trim().parse().map_err(|_bad| {
            ClickHouseError::UnexpectedResponse(text.chars().take(MAX_MESSAGE_CHARS).collect())
        })
    }

    fn table(&self, end: &str) -> String {
        let ClickHouseConfig { database, table, .. } = self.server.config();
        format!("`{database}`.`{table}{end}`")
    }

    async fn post(&self, path: &str, body: Bytes) -> Result<Bytes, ClickHouseError> {
        self.server.post(path, body, MAX_RESPONSE_BYTES).await
    }
}
