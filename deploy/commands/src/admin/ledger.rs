//! `portolan budgets ledger check`: verifies, for each budget and window, that all credit granted and not returned is accounted
//! for.

use base::{Amount, Unit};
use central_api::{LedgerResponse, LedgerRow, routes};
use serde_json::{Value, json};

use super::status::{amount, window};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out;

pub(super) async fn check(admin: &AdminClient, as_json: bool) -> CliResult {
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

/// `portolan budgets ledger accept-time`.
pub(crate) async fn accept_time(admin: &AdminClient, as_json: bool) -> CliResult {
    let clocks = admin.call(routes::ACCEPT_TIME).await?;
    if as_json {
        return super::print_json(&clocks);
    }
    out::line("budget windows and retention follow the present time");
    Ok(())
}

fn show(ledger: &LedgerResponse) {
    let heading = [
        "budget",
        "window",
        "limit",
        "granted",
        "returned",
        "receipts",
        "crash",
        "settling",
        "at edges",
        "reserved",
        "written off",
        "overrun",
        "corrected",
        "grantable",
        "",
    ];
    let mut table = out::Table::new(&heading);
    for row in &ledger.rows {
        let of = |value: Amount| amount(row.unit, value.0.into());
        table.row(vec![
            row.budget.to_string(),
            window(row.window),
            of(row.limit),
            amount(row.unit, row.granted),
            amount(row.unit, row.returned),
            of(row.receipts),
            of(row.crash),
            of(row.settling),
            of(row.outstanding),
            of(row.orphaned),
            of(row.written_off),
            of(row.overrun),
            signed(row.unit, row.corrected),
            of(row.left),
            if row.balanced { "balances" } else { "DOES NOT BALANCE" }.to_owned(),
        ]);
    }
    if table.is_empty() {
        return out::line("no credit has been granted from any budget yet");
    }
    table.print(0);
}

fn signed(unit: Unit, value: i128) -> String {
    let sign = if value < 0 { "-" } else { "" };
    format!("{sign}{}", amount(unit, value.unsigned_abs()))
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
