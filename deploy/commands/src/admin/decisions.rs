//! Manual ledger decisions: `portolan budgets leases lost`, and `portolan budgets ledger crashes`, `refund` and `decisions`.

use base::{Incarnation, Name, Unit};
use central_api::{
    CrashRefundRequest, DecisionAction, DecisionResponse, DecisionRow, LostEdgeRequest, routes,
};

use super::status::{amount, window};
use crate::args::RefundCrashArgs;
use crate::client::AdminClient;
use crate::failure::CliResult;
use crate::out;
use crate::out::utc;

pub(super) async fn lost(
    admin: &AdminClient,
    edge: &Name,
    request: &LostEdgeRequest,
    as_json: bool,
) -> CliResult {
    let decided = admin.send(routes::DECLARE_EDGE_LOST.at(edge), request).await?;
    print_decision(&decided, as_json)
}

pub(super) fn request(reason: &str, refund: bool, life: Option<u32>, id: Option<String>) -> LostEdgeRequest {
    LostEdgeRequest { reason: reason.to_owned(), refund, life: life.map(Incarnation), id }
}

pub(crate) async fn crashes(admin: &AdminClient, as_json: bool) -> CliResult {
    let listed = admin.call(routes::LIST_CRASHES).await?;
    if as_json {
        return super::print_json(&listed);
    }
    let mut table = out::Table::new(&["when", "edge", "life", "receipts", "cost", "refunded"]);
    for crash in &listed.crashes {
        table.row(vec![
            utc(crash.at.as_millis()),
            crash.edge.to_string(),
            crash.life.0.to_string(),
            crash.receipts.to_string(),
            amount(Unit::NanoUsd, crash.cost.0.into()),
            crash.refunded.map(|at| utc(at.as_millis())).unwrap_or_default(),
        ]);
    }
    if table.is_empty() {
        out::line("no crashes have been charged");
    } else {
        table.print(0);
    }
    Ok(())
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
    if as_json {
        return super::print_json(&decisions);
    }
    let mut table = out::Table::new(&["when", "by", "action", "budget", "window", "amount", "reason", "id"]);
    for decided in &decisions.decisions {
        let what = action_label(decided);
        let start = [utc(decided.at.as_millis()), decided.by.clone(), what];
        let end = [decided.reason.clone(), decided.id.clone()];
        let nothing = ["nothing", "", ""].map(str::to_owned);
        let rows: Vec<_> = decided.rows.iter().map(account_cells).collect();
        let rows = if rows.is_empty() { vec![nothing] } else { rows };
        for row in rows {
            table.row([start.as_slice(), &row, &end].concat());
        }
    }
    if table.is_empty() {
        out::line("no decisions have been recorded");
    } else {
        table.print(0);
    }
    Ok(())
}

/// Prints a decision and the accounts that it changed.
pub(crate) fn print_decision(decided: &DecisionResponse, as_json: bool) -> CliResult {
    if as_json {
        return super::print_json(decided);
    }
    out::line(format_args!("{} (decision {})", action_label(decided), decided.id));
    if decided.rows.is_empty() {
        out::line("no account changed");
    }
    for row in &decided.rows {
        let [budget, window, amount] = account_cells(row);
        out::line(format_args!("  {amount} of {budget}, {window}"));
    }
    Ok(())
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

fn account_cells(row: &DecisionRow) -> [String; 3] {
    let user_suffix = row.user.as_ref().map(|user| format!(", user {user}")).unwrap_or_default();
    [format!("{}{user_suffix}", row.budget), window(row.window), amount(row.unit, row.amount.0.into())]
}
