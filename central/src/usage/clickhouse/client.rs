//! The statements of the export. Rows are JSON lines.

use base::Era;
use bytes::Bytes;
use egress::UpstreamTls;
use runtime::Host;
use usage_store::ExportBatch;

use super::ClickHouseConfig;
use super::row;
use super::server::{ClickHouseError, ClickHouseServer, MAX_MESSAGE_CHARS};

/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Creates the table and its deduplicating view.
const TABLES: &str = include_str!("receipts.sql");
/// Adds the columns that a table of the first release lacks.
const UPGRADE: &str = include_str!("upgrade.sql");
/// The start of the server's message about a statement that it cannot parse.
const SYNTAX_ERROR: &str = "Code: 62";

/// A client of one server.
pub(super) struct ClickHouseClient {
    server: ClickHouseServer,
    options: ClickHouseConfig,
    /// Whether the server supports insert deduplication tokens.
    supports_dedup_tokens: bool,
    /// Whether the table may lack columns, whose values inserts then skip.
    lacks_columns: bool,
}

impl ClickHouseClient {
    pub(super) fn new(host: &Host, options: ClickHouseConfig, tls: Option<UpstreamTls>) -> Self {
        let server = ClickHouseServer::new(host, options.clone(), tls);
        Self { server, options, supports_dedup_tokens: false, lacks_columns: false }
    }

    /// Creates or upgrades the table and detects the server's features. A rejected upgrade does not stop the export.
    pub(super) async fn prepare(&mut self) -> Result<(), ClickHouseError> {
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
        self.execute(&format!("DROP TABLE IF EXISTS {}", self.table("_once"))).await?;
        self.execute(TABLES).await
    }

    /// Whether the table, whose name has this `end`, has the column.
    async fn has_column(&self, end: &str, column: &str) -> Result<bool, ClickHouseError> {
        let ClickHouseConfig { database, table, .. } = &self.options;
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
        let (after, upto) = (export.after, export.upto);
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
        format!("`{}`.`{}{end}`", self.options.database, self.options.table)
    }

    async fn post(&self, path: &str, body: Bytes) -> Result<Bytes, ClickHouseError> {
        self.server.post(path, body, MAX_RESPONSE_BYTES).await
    }
}
