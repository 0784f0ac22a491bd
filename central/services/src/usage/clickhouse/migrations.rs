//! The versions of the tables in ClickHouse, and the migrations between them. The export and the store each have a list.
//!
//! Tables are created at version 1, which has no marker. A migration adds columns to one table. The same `ALTER` adds
//! its marker, an empty column such as `schema_v2_min_v1`, so a migration is applied once and whole, and its version
//! reaches each replica and backup together with its columns. A comment would not: ClickHouse does not replicate those.

use std::collections::BTreeSet;
use std::time::Duration;

use base::Mono;
use runtime::Host;

use super::ClickHouseConfig;
use super::server::{ClickHouseError, ClickHouseServer, MAX_MESSAGE_CHARS};

/// The version of tables without a marker.
const FIRST_VERSION: usize = 1;
/// Maximum size of a list of columns, in bytes.
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;
/// Receipts wait this long for a migration. ClickHouse 18 applies one at once, but waits a minute for a lost replica.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a migration that failed.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// The step from one version to the next. The user may lack the right to apply it, so the tables must work without it.
#[derive(Debug)]
pub(in crate::usage) struct Migration {
    /// The format level from which the leader applies it. Until then, a node may return to an earlier release.
    pub(in crate::usage) level: u16,
    /// The version that a release must know to use the tables afterwards.
    pub(in crate::usage) min_version: usize,
    /// The end of the table's name, after the configured `table`.
    pub(in crate::usage) suffix: &'static str,
    /// The names and types of the new columns.
    pub(in crate::usage) columns: &'static [(&'static str, &'static str)],
}

/// Tables that have one version.
#[derive(Clone, Copy, Debug)]
pub(in crate::usage) struct Schema {
    /// The ends of their names.
    pub(in crate::usage) suffixes: &'static [&'static str],
    /// The first leads to version 2.
    pub(in crate::usage) migrations: &'static [Migration],
}

/// The tables of a [`Schema`] as one server has them.
#[derive(Debug)]
pub(in crate::usage) struct SchemaState {
    /// The newest version that they have and this release knows.
    pub(in crate::usage) version: usize,
    /// The suffix of each column's table, and its name.
    columns: BTreeSet<(String, String)>,
}

/// Limits how long and how often a leader tries to migrate.
#[derive(Debug, Default)]
pub(in crate::usage) struct MigrationAttempts {
    next: Mono,
}

impl Schema {
    /// Reads the tables' version. It fails if they are too new for this release.
    pub(in crate::usage) async fn read(
        self,
        server: &ClickHouseServer,
    ) -> Result<SchemaState, ClickHouseError> {
        let ClickHouseConfig { database, table, .. } = server.config();
        let names: Vec<_> = self.suffixes.iter().map(|suffix| format!("'{table}{suffix}'")).collect();
        let query = format!(
            "SELECT table, name FROM system.columns WHERE database = '{database}' AND table IN ({}) \
             FORMAT TabSeparated",
            names.join(", ")
        );
        let response = server.post("/?wait_end_of_query=1", query.into(), MAX_RESPONSE_BYTES).await?;
        self.parse(table, &String::from_utf8_lossy(&response))
    }

    /// Whether tables at `version` lack a migration that the mesh's `level` allows.
    pub(in crate::usage) fn is_due(self, version: usize, level: u16) -> bool {
        self.after(version).next().is_some_and(|(_version, migration)| migration.level <= level)
    }

    /// Applies the migrations that are due, in order. If another node applies one meanwhile, the server refuses it.
    pub(in crate::usage) async fn migrate(
        self,
        server: &ClickHouseServer,
        level: u16,
    ) -> Result<(), ClickHouseError> {
        let state = self.read(server).await?;
        for (version, migration) in self.after(state.version).take_while(|(_version, one)| one.level <= level)
        {
            let mut columns = migration.columns_with_marker(version);
            columns.retain(|(name, _type)| !state.has_column(migration.suffix, name));
            // A replicated table passes this on to its other replicas, so it needs no `ON CLUSTER`.
            let statement = migration.statement(server.config(), "ADD COLUMN", &columns);
            if let Err(why) = server.post("/", statement.clone().into(), MAX_RESPONSE_BYTES).await {
                return Err(ClickHouseError::Migration { statement, why: Box::new(why) });
            }
            tracing::info!(statement, version, "migrated a table in ClickHouse");
        }
        Ok(())
    }

    /// The statements of all migrations, for an administrator. ClickHouse 18 has no `IF NOT EXISTS` for columns.
    pub(in crate::usage) fn statements(self, config: &ClickHouseConfig, is_modern: bool) -> Vec<String> {
        let action = if is_modern { "ADD COLUMN IF NOT EXISTS" } else { "ADD COLUMN" };
        self.after(FIRST_VERSION)
            .map(|(version, one)| one.statement(config, action, &one.columns_with_marker(version)))
            .collect()
    }

    pub(super) const fn newest_version(self) -> usize {
        FIRST_VERSION + self.migrations.len()
    }

    /// The migrations that follow `version`, each with the version that it leads to.
    fn after(self, version: usize) -> impl Iterator<Item = (usize, &'static Migration)> {
        (FIRST_VERSION + 1..).zip(self.migrations).filter(move |(next, _migration)| *next > version)
    }

    /// `rows` has a table's name and a column's on each line. Each table's name begins with `prefix`.
    fn parse(self, prefix: &str, rows: &str) -> Result<SchemaState, ClickHouseError> {
        let mut state = SchemaState { version: FIRST_VERSION, columns: BTreeSet::new() };
        let known = self.newest_version();
        for row in rows.lines() {
            let unexpected =
                || ClickHouseError::UnexpectedResponse(row.chars().take(MAX_MESSAGE_CHARS).collect());
            let (suffix, column) =
                row.strip_prefix(prefix).and_then(|rest| rest.split_once('\t')).ok_or_else(unexpected)?;
            if let Some((version, min_version)) = parse_marker(column)
                && min_version > known
            {
                return Err(ClickHouseError::SchemaTooNew {
                    table: format!("{prefix}{suffix}"),
                    version,
                    known,
                });
            }
            state.columns.insert((suffix.to_owned(), column.to_owned()));
        }
        let applied = self
            .after(FIRST_VERSION)
            .take_while(|(version, one)| state.has_column(one.suffix, &one.marker(*version)))
            .count();
        state.version += applied;
        Ok(state)
    }
}

impl SchemaState {
    pub(super) fn has_column(&self, suffix: &str, name: &str) -> bool {
        self.columns.contains(&(suffix.to_owned(), name.to_owned()))
    }
}

impl MigrationAttempts {
    /// Runs `migration` unless one has failed lately, and returns whether it did. A failure is only logged.
    pub(in crate::usage) async fn run(
        &mut self,
        host: &Host,
        migration: impl Future<Output = Result<(), ClickHouseError>>,
    ) -> bool {
        if host.now() < self.next {
            return false;
        }
        let why = match host.timeout(MIGRATION_TIMEOUT, migration).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(_late) => format!("ClickHouse did not confirm it within {} s", MIGRATION_TIMEOUT.as_secs()),
        };
        tracing::warn!(why, "cannot migrate a table in ClickHouse; it stays in use without the new columns");
        self.next = host.now() + RETRY_DELAY;
        true
    }
}

impl Migration {
    fn marker(&self, version: usize) -> String {
        format!("schema_v{version}_min_v{}", self.min_version)
    }

    /// An alias takes no space, and neither `SELECT *` nor an insert includes it.
    fn columns_with_marker(&self, version: usize) -> Vec<(String, &'static str)> {
        let columns = self.columns.iter().map(|(name, kind)| ((*name).to_owned(), *kind));
        columns.chain([(self.marker(version), "UInt8 ALIAS 0")]).collect()
    }

    fn statement(&self, config: &ClickHouseConfig, action: &str, columns: &[(String, &str)]) -> String {
        let actions: Vec<_> =
            columns.iter().map(|(name, kind)| format!("{action} `{name}` {kind}")).collect();
        format!("ALTER TABLE `{}`.`{}{}` {}", config.database, config.table, self.suffix, actions.join(", "))
    }
}

/// The version and the minimum version in the name of a marker.
fn parse_marker(column: &str) -> Option<(usize, usize)> {
    let (version, min_version) = column.strip_prefix("schema_v")?.split_once("_min_v")?;
    Some((version.parse().ok()?, min_version.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA: Schema = Schema {
        suffixes: &["_a", "_b"],
        migrations: &[
            Migration { level: 4, min_version: 1, suffix: "_a", columns: &[("x", "UInt64")] },
            Migration { level: 5, min_version: 1, suffix: "_b", columns: &[("y", "String")] },
        ],
    };

    #[test]
    fn the_version_ends_before_the_first_missing_marker_and_only_a_higher_minimum_is_refused() {
        for (rows, expected) in [
            ("", Ok(1)),
            ("t_a\tx\n", Ok(1)),
            ("t_a\tschema_v2_min_v1\n", Ok(2)),
            ("t_b\tschema_v3_min_v1\n", Ok(1)),
            ("t_a\tschema_v2_min_v1\nt_b\tschema_v3_min_v1\nt_b\tschema_v9_min_v3\n", Ok(3)),
            ("t_b\tschema_v9_min_v4\n", Err("t_b has schema version 9")),
            ("<html>", Err("unexpected response")),
        ] {
            match (SCHEMA.parse("t", rows), expected) {
                (Ok(state), Ok(version)) => assert_eq!(state.version, version, "{rows}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (found, _expected) => panic!("{rows}: {found:?}"),
            }
        }
    }

    #[test]
    fn a_migration_is_due_from_its_level() {
        let due =
            [(1, 3), (1, 4), (2, 4), (2, 5), (3, 9)].map(|(version, level)| SCHEMA.is_due(version, level));
        assert_eq!(due, [false, true, false, true, false]);
    }

    #[test]
    fn no_response_yields_a_version_that_is_not_known() {
        fuzzing::check_text(
            &["t_a\tschema_v2_min_v1\nt_b\tschema_v3_min_v1\nt_b\tschema_v4_min_v2\n"],
            |rows| {
                assert!(SCHEMA.parse("t", rows).ok().is_none_or(|state| (1..=3).contains(&state.version)));
            },
        );
    }
}
