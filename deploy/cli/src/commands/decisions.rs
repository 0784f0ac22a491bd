//! `portolan leases lost` and `portolan ledger crashes`, `refund` and `decisions`: what operators decide about credit.

use base::{Incarnation, Name, Unit};
use central::api::{Action, CrashRefund, Crashes, Decided, DecidedRow, Decisions, Lost};

use super::status::{amount, window};
use crate::args::RefundCrash;
use crate::client::Admin;
use crate::failure::Outcome;
use crate::out;
use crate::out::utc;

pub(super) async fn lost(admin: &Admin, edge: &Name, asked: &Lost) -> Outcome {
    let decided: Decided = admin.post(&format!("/v1/edges/{edge}/lost"), asked).await?;
    told(&decided);
    Ok(())
}

pub(super) fn asked(reason: &str, refund: bool, life: Option<u32>, id: Option<String>) -> Lost {
    Lost { reason: reason.to_owned(), refund, life: life.map(Incarnation), id }
}

pub(super) async fn crashes(admin: &Admin, as_json: bool) -> Outcome {
    let listed: Crashes = admin.get("/v1/crashes").await?;
    if as_json {
        return super::json(&listed);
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
        out::line("no crash was charged");
    } else {
        out::raw(&table.text(0));
    }
    Ok(())
}

pub(super) async fn refund(admin: &Admin, asked: &RefundCrash) -> Outcome {
    let refund = CrashRefund { reason: asked.reason.clone(), id: asked.id.clone() };
    let path = format!("/v1/edges/{}/crashes/{}/refund", asked.edge, asked.life);
    told(&admin.post(&path, &refund).await?);
    Ok(())
}

pub(super) async fn list(admin: &Admin, as_json: bool) -> Outcome {
    let decisions: Decisions = admin.get("/v1/decisions").await?;
    if as_json {
        return super::json(&decisions);
    }
    let mut table = out::Table::new(&["when", "by", "what", "budget", "window", "amount", "why", "id"]);
    for decided in &decisions.decisions {
        let what = what(decided);
        let start = [utc(decided.at.as_millis()), decided.by.clone(), what];
        let end = [decided.reason.clone(), decided.id.clone()];
        let nothing = ["nothing", "", ""].map(str::to_owned);
        let rows: Vec<_> = decided.rows.iter().map(account).collect();
        let rows = if rows.is_empty() { vec![nothing] } else { rows };
        for row in rows {
            table.row([start.as_slice(), &row, &end].concat());
        }
    }
    if table.is_empty() {
        out::line("nothing was decided yet");
    } else {
        out::raw(&table.text(0));
    }
    Ok(())
}

/// Tells what a decision came to.
pub(super) fn told(decided: &Decided) {
    out::line(format_args!("{} (decision {})", what(decided), decided.id));
    if decided.rows.is_empty() {
        out::line("no account changed");
    }
    for row in &decided.rows {
        let [budget, window, amount] = account(row);
        out::line(format_args!("  {amount} of {budget}, {window}"));
    }
}

fn what(decided: &Decided) -> String {
    let edge = decided.edge.as_ref().map(Name::as_str).unwrap_or_default();
    match decided.action {
        Action::WriteOff => format!("{edge} is lost: written off"),
        Action::Refund => format!("{edge} is lost: refunded"),
        Action::RefundCrash => format!("crash of {edge}: refunded"),
        Action::Charge => "charged".to_owned(),
        Action::Credit => "credited".to_owned(),
    }
}

fn account(row: &DecidedRow) -> [String; 3] {
    let whose = row.user.as_ref().map(|user| format!(", user {user}")).unwrap_or_default();
    [format!("{}{whose}", row.budget), window(row.window), amount(row.unit, row.amount.0.into())]
}
