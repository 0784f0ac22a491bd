//! Manual ledger decisions: `portolan budgets leases lost`, and `portolan budgets ledger crashes`, `refund` and `decisions`.

use base::Name;
use central_api::{CrashRefundRequest, DecisionAction, DecisionResponse, DecisionRow, routes};

use super::status::{amount, dollars, window};
use crate::args::RefundCrashArgs;
use crate::client::AdminClient;
use crate::failure::CliResult;
use crate::out;
use crate::out::utc;

pub(crate) async fn crashes(admin: &AdminClient, as_json: bool) -> CliResult {
    let listed = admin.call(routes::LIST_CRASHES).await?;
    out::report(as_json, &listed, || {
        out::Table::of(&listed.crashes)
            .column("when", |crash| utc(crash.at))
            .column("edge", |crash| &crash.edge)
            .column("life", |crash| &crash.life.0)
            .column("receipts", |crash| &crash.receipts)
            .column("cost", |crash| dollars(crash.cost))
            .column("refunded", |crash| crash.refunded.map(utc).unwrap_or_default())
            .build()
            .print_or("no crashes have been charged");
    })
}

pub(crate) async fn refund(admin: &AdminClient, request: &RefundCrashArgs) -> CliResult {
    let refund = CrashRefundRequest { reason: request.reason.clone(), id: request.id.clone() };
    print_decision(
        &admin.send(routes::REFUND_CRASH.at(&request.edge).at(request.life), &refund).await?,
        request.report.json,
    )
}

pub(super) async fn list(admin: &AdminClient, as_json: bool) -> CliResult {
    let decisions = admin.call(routes::LIST_DECISIONS).await?;
    out::report(as_json, &decisions, || {
        // A decision has a row for each account that it changed, or else one.
        let rows = decisions.decisions.iter().flat_map(|decided| {
            let accounts = decided.rows.iter().map(Some).chain(decided.rows.is_empty().then_some(None));
            accounts.map(move |account| (decided, account))
        });
        out::Table::of(rows)
            .column("when", |(decided, _)| utc(decided.at))
            .column("by", |(decided, _)| &decided.by)
            .column("action", |(decided, _)| action_label(decided))
            .column("budget", |(_, row)| row.map_or_else(|| "nothing".to_owned(), account_name))
            .column("window", |(_, row)| row.map(|row| window(row.window)).unwrap_or_default())
            .column("amount", |(_, row)| row.map(|row| amount(row.unit, row.amount)).unwrap_or_default())
            .column("reason", |(decided, _)| &decided.reason)
            .column("id", |(decided, _)| &decided.id)
            .build()
            .print_or("no decisions have been recorded");
    })
}

/// Prints a decision and the accounts that it changed.
pub(crate) fn print_decision(decided: &DecisionResponse, as_json: bool) -> CliResult {
    out::report(as_json, decided, || {
        out::line(format_args!("{} (decision {})", action_label(decided), decided.id));
        if decided.rows.is_empty() {
            out::line("no account changed");
        }
        for row in &decided.rows {
            let amount = amount(row.unit, row.amount);
            out::line(format_args!("  {amount} of {}, {}", account_name(row), window(row.window)));
        }
    })
}

fn action_label(decided: &DecisionResponse) -> String {
    let edge = decided.edge.as_ref().map(Name::as_str).unwrap_or_default();
    match decided.action {
        DecisionAction::Reserve => format!("{edge} is lost: reserved"),
        DecisionAction::WriteOff => format!("{edge} is lost: written off"),
        DecisionAction::Refund => format!("{edge} is lost: refunded"),
        DecisionAction::RefundCrash => format!("crash of {edge}: refunded"),
        DecisionAction::Reprice => "repriced".to_owned(),
        DecisionAction::Charge => "charged".to_owned(),
        DecisionAction::Credit => "credited".to_owned(),
    }
}

fn account_name(row: &DecisionRow) -> String {
    let user_suffix = row.user.as_ref().map(|user| format!(", user {user}")).unwrap_or_default();
    format!("{}{user_suffix}", row.budget)
}
