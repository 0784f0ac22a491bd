//! `portolan budgets ledger check`: verifies, for each budget and window, that all credit granted and not returned is accounted
//! for.

use base::Unit;
use central_api::{LedgerResponse, LedgerRow, routes};
use serde_json::{Value, json};

use super::decisions;
use super::status::{amount, wide_amount, window};
use crate::args::LedgerCommand;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out;

pub fn run(command: &LedgerCommand) -> CliResult {
    match command {
        LedgerCommand::Check(report) => report.run(async |admin| check(admin, report.json).await),
        LedgerCommand::AcceptTime(report) => report.run(async |admin| {
            let clocks = admin.call(routes::ACCEPT_TIME).await?;
            out::report(report.json, &clocks, || {
                out::line("budget windows and retention follow the present time");
            })
        }),
        LedgerCommand::Crashes(report) => {
            report.run(async |admin| decisions::crashes(admin, report.json).await)
        }
        LedgerCommand::Refund(options) => {
            options.report.run(async |admin| decisions::refund(admin, options).await)
        }
        LedgerCommand::Decisions(report) => {
            report.run(async |admin| decisions::list(admin, report.json).await)
        }
    }
}

async fn check(admin: &AdminClient, as_json: bool) -> CliResult {
    let ledger = admin.call(routes::GET_LEDGER).await?;
    if as_json {
        let rows: Vec<_> = ledger.rows.iter().map(row).collect();
        super::print_json(&json!({ "balanced": ledger.balanced, "rows": rows }))?;
    } else {
        show(&ledger);
    }
    if ledger.balanced {
        return Ok(());
    }
    let message = "the ledger does not balance: granted − returned ≠ receipts + crash charges + settling + at edges + written off";
    Err(CliError::new(ExitReason::CheckFailed, message)
        .hint("save the logs of every central node and report this as a bug"))
}

fn show(ledger: &LedgerResponse) {
    out::Table::of(&ledger.rows)
        .column("budget", |row| &row.budget)
        .column("window", |row| window(row.window))
        .column("limit", |row| amount(row.unit, row.limit))
        .column("granted", |row| wide_amount(row.unit, row.granted))
        .column("returned", |row| wide_amount(row.unit, row.returned))
        .column("receipts", |row| amount(row.unit, row.receipts))
        .column("crash", |row| amount(row.unit, row.crash))
        .column("settling", |row| amount(row.unit, row.settling))
        .column("at edges", |row| amount(row.unit, row.outstanding))
        .column("reserved", |row| amount(row.unit, row.orphaned))
        .column("written off", |row| amount(row.unit, row.written_off))
        .column("overrun", |row| amount(row.unit, row.overrun))
        .column("corrected", |row| signed(row.unit, row.corrected))
        .column("grantable", |row| amount(row.unit, row.left))
        .column("", |row| if row.balanced { "balances" } else { "DOES NOT BALANCE" })
        .build()
        .print_or("no credit has been granted from any budget yet");
}

fn signed(unit: Unit, value: i128) -> String {
    let sign = if value < 0 { "-" } else { "" };
    format!("{sign}{}", wide_amount(unit, value.unsigned_abs()))
}

fn row(row: &LedgerRow) -> Value {
    json!({
        "id": row.id,
        "name": row.budget,
        "unit": row.unit,
        "window": row.window,
        "open": row.open,
        "limit": row.limit,
        "granted": row.granted,
        "returned": row.returned,
        "receipts": row.receipts,
        "crash": row.crash,
        "settling": row.settling,
        "at_edges": row.outstanding,
        "orphaned": row.orphaned,
        "written_off": row.written_off,
        "overrun": row.overrun,
        "corrected": row.corrected,
        "left": row.left,
        "balanced": row.balanced,
    })
}
