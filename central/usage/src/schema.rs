//! The database schema, its migrations, and connection setup.
//!
//! Numbers are signed 64-bit integers. Money is in nano-dollars and times are Unix milliseconds. A receipt's `place` is
//! its entry's log index times 2²⁰ plus its order in the entry, so inserts only append to the table.

use rusqlite::Connection;

use crate::UsageStoreError;

/// The format that this build writes.
pub(crate) const FORMAT: i64 = 10;

/// The bits of a `place` that number the receipts of one entry. An entry is smaller than 16 MiB, a receipt larger than
/// 16 bytes.
pub(crate) const PLACE_BITS: u32 = 20;

/// How long a connection waits for another's lock, in milliseconds. Only checkpoints and recovery take one.
const BUSY_MS: u64 = 5_000;

/// `dims` holds each combination of dimensions once. `hours` holds the totals, `base` the part of them whose receipts
/// were pruned, and `incoming` another node's `base` during a backfill.
const TABLES: &str = "
CREATE TABLE meta (id INTEGER PRIMARY KEY CHECK (id = 0), head INTEGER NOT NULL, pruned INTEGER NOT NULL);
INSERT INTO meta VALUES (0, 0, 0);
CREATE TABLE missing (after INTEGER PRIMARY KEY, upto INTEGER NOT NULL);
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL,
    UNIQUE (tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind)
);
CREATE TABLE edges (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE);
CREATE TABLE receipts (
    place INTEGER PRIMARY KEY,
    taken INTEGER NOT NULL, at INTEGER NOT NULL, request BLOB NOT NULL, edge INTEGER NOT NULL, dims INTEGER NOT NULL,
    attempts INTEGER NOT NULL, estimated INTEGER NOT NULL, input INTEGER NOT NULL, cached_input INTEGER NOT NULL,
    output INTEGER NOT NULL, cost INTEGER NOT NULL, charges TEXT NOT NULL
);
CREATE INDEX receipts_at ON receipts (at);
CREATE INDEX receipts_request ON receipts (request);
";

/// Migration from format 1 to 2: token kinds, per-piece usage, and the price version of a receipt. They are unknown for
/// older receipts.
const KINDS: &str = "
ALTER TABLE receipts ADD COLUMN cache_write INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN audio_input INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN reasoning INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN audio_output INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN images INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN busy_ms INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN price_from INTEGER;
";

/// Migration from format 2 to 3: the provider key becomes a dimension, empty for older receipts. The table is rebuilt
/// because its unique constraint cannot be altered in place.
const PROVIDER_KEYS: &str = "
ALTER TABLE dims RENAME TO dims_2;
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL, provider_key TEXT NOT NULL,
    UNIQUE (tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind, provider_key)
);
INSERT INTO dims SELECT *, '' FROM dims_2;
DROP TABLE dims_2;
";

/// Migration from format 3 to 4: the scenario becomes a dimension, and receipts record the end user.
const SCENARIOS: &str = "
ALTER TABLE dims RENAME TO dims_3;
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL, provider_key TEXT NOT NULL, scenario TEXT NOT NULL,
    UNIQUE (tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind, provider_key, scenario)
);
INSERT INTO dims SELECT *, '' FROM dims_3;
DROP TABLE dims_3;
ALTER TABLE receipts ADD COLUMN user INTEGER;
CREATE INDEX receipts_user ON receipts (user, at) WHERE user IS NOT NULL;
";

/// Migration from format 4 to 5: the requested model becomes a dimension, and receipts get more priced kinds of usage.
const REQUESTED_MODELS: &str = "
ALTER TABLE dims RENAME TO dims_4;
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL, provider_key TEXT NOT NULL, scenario TEXT NOT NULL,
    requested_model TEXT NOT NULL,
    UNIQUE (
        tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind, provider_key, scenario,
        requested_model
    )
);
INSERT INTO dims SELECT *, '' FROM dims_4;
DROP TABLE dims_4;
ALTER TABLE receipts ADD COLUMN cache_write_1h INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN image_output INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN web_searches INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN service_tier TEXT;
";

/// Migration from format 5 to 6: the routing rule, the rollout and its arm become dimensions.
const ROUTING: &str = "
ALTER TABLE dims RENAME TO dims_5;
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL, provider_key TEXT NOT NULL, scenario TEXT NOT NULL,
    requested_model TEXT NOT NULL, rule TEXT NOT NULL, rollout TEXT NOT NULL, arm TEXT NOT NULL,
    UNIQUE (
        tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind, provider_key, scenario,
        requested_model, rule, rollout, arm
    )
);
INSERT INTO dims SELECT *, '', '', '' FROM dims_5;
DROP TABLE dims_5;
";

/// Migration from format 6 to 7: packs, and the queue of hours to pack, which starts with every hour that has totals.
/// `changed` is the log's time of an hour's last change. `after_key` and `after_place` locate its last packed row.
const PACKS: &str = "
CREATE TABLE packs (
    hour INTEGER NOT NULL, source INTEGER NOT NULL, part INTEGER NOT NULL, data BLOB NOT NULL,
    UNIQUE (hour, source, part)
);
CREATE TABLE pack_queue (
    hour INTEGER NOT NULL, source INTEGER NOT NULL, changed INTEGER NOT NULL DEFAULT 0,
    parts INTEGER NOT NULL DEFAULT 0, after_key INTEGER NOT NULL DEFAULT -1, after_place INTEGER NOT NULL DEFAULT -1,
    PRIMARY KEY (hour, source)
) WITHOUT ROWID;
WITH RECURSIVE used (hour) AS (
    SELECT min(hour) FROM hours
    UNION ALL SELECT (SELECT min(hour) FROM hours WHERE hours.hour > used.hour) FROM used WHERE used.hour IS NOT NULL
)
INSERT INTO pack_queue (hour, source) SELECT hour, column1 FROM used, (VALUES (0), (1)) WHERE hour IS NOT NULL;
";

/// Migration from format 7 to 8: the MCP tool and cache hits become dimensions, and the amount saved is summed. Packs
/// stay valid.
const SAVINGS: &str = "
ALTER TABLE dims RENAME TO dims_7;
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL, provider_key TEXT NOT NULL, scenario TEXT NOT NULL,
    requested_model TEXT NOT NULL, rule TEXT NOT NULL, rollout TEXT NOT NULL, arm TEXT NOT NULL,
    tool TEXT NOT NULL, cache TEXT NOT NULL,
    UNIQUE (
        tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind, provider_key, scenario,
        requested_model, rule, rollout, arm, tool, cache
    )
);
INSERT INTO dims SELECT *, '', '' FROM dims_7;
DROP TABLE dims_7;
ALTER TABLE receipts ADD COLUMN saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE hours ADD COLUMN saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE base ADD COLUMN saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE incoming ADD COLUMN saved INTEGER NOT NULL DEFAULT 0;
";

/// Migration from format 8 to 9: the savings of upstreams' prompt caches, which are 0 for older receipts. Packs stay valid.
/// The environment, labels and tags become dimensions. `lost` has the gaps that no member can fill.
/// Receipts gain the uses of hosted tools, as JSON, and a reported cost.
const PROMPT_CACHES: &str = "
ALTER TABLE dims RENAME TO dims_8;
CREATE TABLE dims (
    id INTEGER PRIMARY KEY,
    kind TEXT NOT NULL, tenant TEXT NOT NULL, app TEXT NOT NULL, key TEXT NOT NULL, model TEXT NOT NULL,
    provider TEXT NOT NULL, region TEXT NOT NULL, served_by TEXT NOT NULL, operation TEXT NOT NULL,
    outcome TEXT NOT NULL, code TEXT NOT NULL, provider_key TEXT NOT NULL, scenario TEXT NOT NULL,
    requested_model TEXT NOT NULL, rule TEXT NOT NULL, rollout TEXT NOT NULL, arm TEXT NOT NULL,
    tool TEXT NOT NULL, cache TEXT NOT NULL, environment TEXT NOT NULL, labels TEXT NOT NULL, tags TEXT NOT NULL,
    UNIQUE (
        tenant, app, key, model, provider, region, served_by, operation, outcome, code, kind, provider_key, scenario,
        requested_model, rule, rollout, arm, tool, cache, environment, labels, tags
    )
);
INSERT INTO dims SELECT *, '', '', '' FROM dims_8;
DROP TABLE dims_8;
ALTER TABLE receipts ADD COLUMN prompt_cache_saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN tool_uses TEXT;
ALTER TABLE receipts ADD COLUMN reported_cost INTEGER;
ALTER TABLE hours ADD COLUMN prompt_cache_saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE base ADD COLUMN prompt_cache_saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE incoming ADD COLUMN prompt_cache_saved INTEGER NOT NULL DEFAULT 0;
ALTER TABLE meta ADD COLUMN upgraded INTEGER NOT NULL DEFAULT 0;
UPDATE meta SET upgraded = head > 0;
CREATE TABLE lost (after INTEGER PRIMARY KEY, upto INTEGER NOT NULL, since INTEGER NOT NULL, until INTEGER NOT NULL);
";

/// Migration from format 9 to 10: receipts gain tokens of media, the mark of a model without a price, and the tags that their
/// dimensions lack.
const MEDIA: &str = "
ALTER TABLE receipts ADD COLUMN image_input INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN video_input INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN cached_audio INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN cached_image INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN unpriced INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts ADD COLUMN all_tags TEXT NOT NULL DEFAULT '';
";

/// The migrations from each format to the next.
const MIGRATIONS: [&str; 9] =
    [KINDS, PROVIDER_KEYS, SCENARIOS, REQUESTED_MODELS, ROUTING, PACKS, SAVINGS, PROMPT_CACHES, MEDIA];

const SUMS: [&str; 3] = ["hours", "base", "incoming"];

/// Creates the tables of a new database or migrates an older one. Rejects a database from a newer build.
pub(crate) fn prepare(connection: &mut Connection) -> Result<(), UsageStoreError> {
    let found: i64 = connection.query_row("PRAGMA user_version", (), |row| row.get(0))?;
    if found == FORMAT {
        return Ok(());
    }
    let applied = usize::try_from(found.max(1) - 1).ok().filter(|_known| found < FORMAT);
    let applied = applied.ok_or(UsageStoreError::Newer { found, known: FORMAT })?;
    let transaction = connection.transaction()?;
    if found == 0 {
        create_tables(&transaction)?;
    }
    for step in MIGRATIONS.iter().skip(applied) {
        transaction.execute_batch(step)?;
    }
    transaction.pragma_update(None, "user_version", FORMAT)?;
    transaction.commit()?;
    Ok(())
}

/// Creates the tables of format 1.
fn create_tables(connection: &Connection) -> Result<(), UsageStoreError> {
    connection.execute_batch(TABLES)?;
    for table in SUMS {
        connection.execute_batch(&format!(
            "CREATE TABLE {table} (
                 hour INTEGER NOT NULL, dims INTEGER NOT NULL, last INTEGER NOT NULL,
                 calls INTEGER NOT NULL, attempts INTEGER NOT NULL, estimated INTEGER NOT NULL,
                 input INTEGER NOT NULL, cached_input INTEGER NOT NULL, output INTEGER NOT NULL, cost INTEGER NOT NULL,
                 PRIMARY KEY (hour, dims)
             ) WITHOUT ROWID;"
        ))?;
    }
    connection.execute_batch("CREATE INDEX hours_dims ON hours (dims);")?;
    Ok(())
}

/// Configures a writing connection. Each transaction is durable once committed, which on macOS needs `fullfsync`.
pub(crate) fn for_writing(connection: &Connection) -> Result<(), UsageStoreError> {
    connection.busy_timeout(std::time::Duration::from_millis(BUSY_MS))?;
    connection.execute_batch(
        "PRAGMA fullfsync = ON; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA cache_size = -16384;
         PRAGMA temp_store = MEMORY; PRAGMA wal_autocheckpoint = 4000; PRAGMA journal_size_limit = 67108864;",
    )?;
    Ok(())
}

/// Configures a read-only connection. Its cache lasts for one query, and adds to the node's memory meanwhile, so it is
/// small. A spend report that follows an index reads pages again from the system's cache, which can double its SQL time.
pub(crate) fn for_reading(connection: &Connection) -> Result<(), UsageStoreError> {
    connection.busy_timeout(std::time::Duration::from_millis(BUSY_MS))?;
    connection
        .execute_batch("PRAGMA query_only = ON; PRAGMA cache_size = -256; PRAGMA temp_store = MEMORY;")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stores_totals_and_receipts_of_the_format_before_stay_what_they_were() {
        let mut connection = Connection::open_in_memory().unwrap();
        create_tables(&connection).unwrap();
        MIGRATIONS.iter().take(2).for_each(|step| connection.execute_batch(step).unwrap());
        connection
            .execute_batch(
                "INSERT INTO dims VALUES (7, 'call', 't', 'a', 'k', 'm', 'p', 'r', 's', 'chat', 'complete', '', 'one');
                 INSERT INTO edges VALUES (1, 'e');
                 INSERT INTO hours VALUES (3, 7, 2, 1, 1, 0, 9, 4, 5, 6);
                 INSERT INTO receipts VALUES (1, 2, 3, zeroblob(16), 1, 7, 1, 0, 9, 4, 5, 6, '[]', 0, 0, 0, 0, 0, 0, NULL);
                 PRAGMA user_version = 3;",
            )
            .unwrap();
        prepare(&mut connection).unwrap();
        let view = crate::UsageReader(connection);
        let (edge, receipt) = view.receipts_of(base::RequestId(0), 9).unwrap().remove(0);
        assert_eq!((edge.as_str(), receipt.scenario, receipt.user), ("e", None, None));
        assert_eq!(receipt.provider_key, Some("one".parse().unwrap()));
        let by = vec![crate::Dimension::Tenant, crate::Dimension::ProviderKey, crate::Dimension::Scenario];
        let totals = view.totals(&crate::UsageQuery { by, ..crate::UsageQuery::default() }).unwrap();
        assert_eq!(totals.groups[0].values, ["t", "one", ""]);
        assert_eq!((totals.groups[0].total.calls, totals.groups[0].total.cost), (1, 6));
        let newer = Connection::open_in_memory().unwrap();
        newer.pragma_update(None, "user_version", FORMAT + 1).unwrap();
        assert_eq!(prepare(&mut { newer }), Err(UsageStoreError::Newer { found: FORMAT + 1, known: FORMAT }));
    }

    #[test]
    fn a_store_of_format_4_keeps_its_rows_which_have_no_requested_model_and_no_arm() {
        let mut connection = Connection::open_in_memory().unwrap();
        create_tables(&connection).unwrap();
        MIGRATIONS.iter().take(3).for_each(|step| connection.execute_batch(step).unwrap());
        connection
            .execute_batch(
                "INSERT INTO dims VALUES (7, 'call', 't', 'a', 'k', 'm', 'p', 'r', 's', 'chat', 'complete', '', 'one', 'two');
                 INSERT INTO edges VALUES (1, 'e');
                 INSERT INTO hours VALUES (3, 7, 2, 1, 1, 0, 9, 4, 5, 6);
                 INSERT INTO receipts VALUES (1, 2, 3, zeroblob(16), 1, 7, 1, 0, 9, 0, 5, 6, '[]', 0, 0, 0, 0, 0, 0, NULL, 8);
                 PRAGMA user_version = 4;",
            )
            .unwrap();
        prepare(&mut connection).unwrap();
        let view = crate::UsageReader(connection);
        let (_edge, receipt) = view.receipts_of(base::RequestId(0), 9).unwrap().remove(0);
        assert_eq!(receipt.usage, base::Usage::of_text(base::Tokens(9), base::Tokens(5)));
        assert_eq!((receipt.requested_model, receipt.user), (None, Some(base::UserHash(8))));
        let by = vec![crate::Dimension::Scenario, crate::Dimension::Model, crate::Dimension::RequestedModel];
        let totals = view.totals(&crate::UsageQuery { by, ..crate::UsageQuery::default() }).unwrap();
        assert_eq!(totals.groups[0].values, ["two", "m", ""]);
        assert_eq!(totals.groups[0].total.cost, 6);
        assert_eq!(receipt.routing, wire::ledger::ReceiptRouting::default());
        let by = vec![crate::Dimension::Rule, crate::Dimension::Rollout, crate::Dimension::Arm];
        let totals = view.totals(&crate::UsageQuery { by, ..crate::UsageQuery::default() }).unwrap();
        assert_eq!(totals.groups[0].values, ["", "", ""]);
        assert_eq!((totals.groups[0].total.calls, totals.groups[0].total.cost), (1, 6));
        let by = vec![crate::Dimension::User, crate::Dimension::Month];
        let totals = view.totals(&crate::UsageQuery { by, ..crate::UsageQuery::default() }).unwrap();
        assert_eq!(totals.groups[0].values, ["0000000000000008", "0000000000"]);
        assert_eq!(totals.groups[0].total.cost, 6);
    }

    #[test]
    fn stores_of_formats_4_to_9_report_the_same_spend_before_and_after_packing() {
        for format in 4..FORMAT {
            let mut connection = Connection::open_in_memory().unwrap();
            create_tables(&connection).unwrap();
            MIGRATIONS.iter().take(3).for_each(|step| connection.execute_batch(step).unwrap());
            connection
                .execute_batch(
                    "INSERT INTO dims VALUES (7, 'call', 't', 'a', 'k', 'm', 'p', 'r', 's', 'chat', 'complete', '', '', '');
                     INSERT INTO hours VALUES (0, 7, 2, 1, 1, 0, 9, 4, 5, 6), (3, 7, 2, 1, 1, 0, 9, 4, 5, 20);
                     INSERT INTO receipts VALUES (1, 2, 3, zeroblob(16), 1, 7, 1, 0, 9, 0, 5, 6, '[]', 0, 0, 0, 0, 0, 0, NULL, 8);",
                )
                .unwrap();
            let later = &MIGRATIONS[3..usize::try_from(format).unwrap() - 1];
            later.iter().for_each(|step| connection.execute_batch(step).unwrap());
            connection.pragma_update(None, "user_version", format).unwrap();
            prepare(&mut connection).unwrap();
            let view = crate::UsageReader(connection);
            let reports = || {
                [crate::Dimension::Model, crate::Dimension::User].map(|by| {
                    let by = vec![by, crate::Dimension::Hour];
                    let totals =
                        view.totals(&crate::UsageQuery { by, ..crate::UsageQuery::default() }).unwrap();
                    totals.groups.iter().map(|group| group.total.cost).collect::<Vec<_>>()
                })
            };
            let before = reports();
            assert_eq!(before, [vec![6, 20], vec![6]]);
            assert!(!crate::packs::Packer::default().step(&view.0, i64::MAX, 0).unwrap());
            assert_eq!(view.0.query_row("SELECT count(*) FROM packs", (), |row| row.get(0)), Ok(3));
            assert_eq!(reports(), before);
            let by = vec![crate::Dimension::Tool, crate::Dimension::Cache];
            let totals = view.totals(&crate::UsageQuery { by, ..crate::UsageQuery::default() }).unwrap();
            assert_eq!(totals.groups[0].values, ["", ""]);
            assert_eq!((totals.groups[0].total.cost, totals.groups[0].total.saved), (26, 0));
            let total = totals.groups[0].total;
            assert_eq!((total.cached_input, total.prompt_cache_saved), (8, 0));
        }
    }

    #[test]
    fn an_older_stores_receipts_are_kept_and_know_nothing_of_what_is_new() {
        let mut connection = Connection::open_in_memory().unwrap();
        create_tables(&connection).unwrap();
        connection
            .execute_batch(
                "INSERT INTO dims VALUES (1, 'call', 't', 'a', 'k', 'm', 'p', 'r', 's', 'chat', 'complete', '');
                 INSERT INTO receipts VALUES (1, 2, 3, x'00', 1, 1, 1, 0, 9, 4, 5, 6, '[]'); PRAGMA user_version = 1;",
            )
            .unwrap();
        prepare(&mut connection).unwrap();
        prepare(&mut connection).unwrap();
        let read = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get(2)?));
        let found: (i64, i64, Option<i64>) =
            connection.query_row("SELECT input, reasoning, price_from FROM receipts", (), read).unwrap();
        assert_eq!(found, (9, 0, None));
        let dims = "SELECT tenant, provider_key FROM dims JOIN receipts ON dims.id = receipts.dims";
        let read = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?));
        let found: (String, String) = connection.query_row(dims, (), read).unwrap();
        assert_eq!(found, ("t".to_owned(), String::new()));
    }
}
