//! `portolan usage store`: shows the usage store, moves usage to ClickHouse, and prints its tables.

use std::time::Duration;

use central_api::{MigrationState, UsageStoreResponse, routes};
use runtime::Host;

use crate::args::MigrationCommand;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A migration that fails for this many polls ends the command. A change of leader takes fewer.
const MAX_FAILED_POLLS: u32 = 20;
/// The same for one that reports no failure and makes no progress.
const MAX_IDLE_POLLS: u32 = 600;

pub fn run(command: &MigrationCommand) -> CliResult {
    match command {
        MigrationCommand::Status(report) => {
            report.run(async |admin| print(&admin.call(routes::GET_USAGE_STORE).await?, report.json))
        }
        MigrationCommand::Migrate(report) => {
            report.run(async |admin| print(&migrate(admin).await?, report.json))
        }
        MigrationCommand::Cancel(report) => {
            report.run(async |admin| print(&admin.call(routes::CANCEL_USAGE_MIGRATION).await?, report.json))
        }
    }
}

/// Starts the migration, which the leader carries out, and follows it to its end.
async fn migrate(admin: &AdminClient) -> Result<UsageStoreResponse, CliError> {
    let host = runtime::current().unwrap_or_else(Host::real);
    let mut store = admin.call(routes::MIGRATE_USAGE_STORE).await?;
    let mut shown = String::new();
    let mut idle = 0;
    let mut failed = 0;
    while store.migration != MigrationState::Done {
        if summary(&store) != shown {
            (shown, idle) = (summary(&store), 0);
            out::stderr_line(&shown);
        }
        (idle, failed) = (idle + 1, if store.problem.is_some() { failed + 1 } else { 0 });
        if failed > MAX_FAILED_POLLS || idle > MAX_IDLE_POLLS {
            let why = store.problem.as_deref().unwrap_or("check that the leader has store = \"clickhouse\"");
            return Err(CliError::new(
                ExitReason::Refused,
                format!("the migration makes no progress: {why}"),
            )
            .hint(
                "nothing is lost, and it resumes once that is corrected; run this command again to follow it",
            ));
        }
        host.sleep(POLL_INTERVAL).await;
        match admin.call(routes::GET_USAGE_STORE).await {
            Ok(now) => store = now,
            Err(failure) => store.problem = Some(failure.message().to_owned()),
        }
    }
    Ok(store)
}

fn summary(store: &UsageStoreResponse) -> String {
    let UsageStoreResponse { history, written, waiting, .. } = *store;
    match store.migration {
        MigrationState::NotStarted => "usage is in SQLite".to_owned(),
        MigrationState::Preparing => {
            "usage is in SQLite; the leader prepares the tables in ClickHouse".to_owned()
        }
        MigrationState::Copying => {
            let all = history.max(written.saturating_add(waiting));
            let percent = written.saturating_mul(100) / all.max(1);
            format!("usage is in SQLite; copied {written} of {all} receipts to ClickHouse ({percent} %)")
        }
        MigrationState::Done => {
            format!("usage is in ClickHouse; receipts written: {written}, waiting: {waiting}")
        }
    }
}

fn print(store: &UsageStoreResponse, as_json: bool) -> CliResult {
    out::report(as_json, store, || {
        out::line(summary(store));
        if let Some(why) = &store.problem {
            out::line(format_args!("problem: {why}"));
        }
    })
}
