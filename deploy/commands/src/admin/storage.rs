//! `portolan nodes storage`.

use base::disk::DiskOutlook;
use base::{Name, WallMs};
use central_api::{AcceptGapsRequest, GapRow, GapState, StorageResponse, routes};

use crate::args::StorageCommand;
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult};
use crate::out::{self, Table, utc};

pub fn run(command: &StorageCommand) -> CliResult {
    let (StorageCommand::Show(report) | StorageCommand::AcceptGaps { report, .. }) = command;
    report.run(async |admin| {
        let mut storage = admin.call(routes::GET_STORAGE).await?;
        if let StorageCommand::AcceptGaps { confirm: ask, .. } = command {
            storage = accept(admin, storage, ask.yes).await?;
        }
        out::report(report.json, &storage, || print(&storage))
    })
}

async fn accept(
    admin: &AdminClient,
    storage: StorageResponse,
    yes: bool,
) -> Result<StorageResponse, CliError> {
    let lost = storage.gaps(GapState::Lost);
    let Some(last_entry) = lost.last().map(|gap| gap.last_entry) else {
        out::stderr_line(
            "warning: there is no lost gap; one is lost once every central node has reported that it lacks it",
        );
        return Ok(storage);
    };
    let periods: Vec<String> = lost.into_iter().map(describe_gap).collect();
    confirm(&format!("Report usage without {}?", periods.join(", and without ")), yes)?;
    admin.send(routes::ACCEPT_GAPS, &AcceptGapsRequest { last_entry }).await
}

fn print(storage: &StorageResponse) {
    let mut table = Table::new(&["NODE", "DISK", "FREE", "FULL IN", "STORE", "LIMIT", "RECEIPTS FROM"]);
    let mut add = |name: &Name, disk: Option<DiskOutlook>, store: [Option<String>; 3]| {
        let size = disk.map(|disk| mib(disk.size_bytes));
        let free = disk.map(|disk| mib(disk.free_bytes));
        let days = disk
            .filter(|disk| disk.full_in_s.is_some())
            .map(|disk| format!("{:.1} days", disk.full_in_days()));
        let cells = [Some(name.to_string()), size, free, days].into_iter().chain(store);
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect());
    };
    for member in &storage.members {
        let from = member.receipts_from.map(utc);
        add(&member.name, member.disk, [member.stored_bytes.map(mib), member.limit_bytes.map(mib), from]);
    }
    for edge in &storage.edges {
        add(&edge.name, Some(edge.disk), [None, None, None]);
    }
    table.print(0);
    for member in &storage.members {
        if let Some(why) = &member.refusal {
            out::line(format_args!("{} takes no receipts: {why}", member.name));
        }
        for gap in member.gaps.iter().filter(|gap| gap.state == GapState::Fetching) {
            out::line(format_args!("{} is fetching {}", member.name, describe_gap(gap)));
        }
    }
    for (state, label) in [(GapState::Lost, "lost"), (GapState::Accepted, "lost and accepted")] {
        for gap in storage.gaps(state) {
            out::line(format_args!("{label}: {}", describe_gap(gap)));
        }
    }
}

/// Names a gap's entries, and its period as far as it is known.
fn describe_gap(gap: &GapRow) -> String {
    let time =
        |word: &str, at: Option<WallMs>| at.map(|at| format!(" {word} {}", utc(at))).unwrap_or_default();
    let since = time("from", gap.since);
    let until = time("until", gap.until);
    format!("the receipts{since}{until} (log entries {} to {})", gap.first_entry, gap.last_entry)
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}
