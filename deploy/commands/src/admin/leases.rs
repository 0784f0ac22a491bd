//! `portolan budgets leases`: the credit that each edge holds from each budget.

use base::{Amount, Incarnation};
use central_api::{LeaseRow, LostEdgeRequest, routes};

use super::decisions::print_decision;
use super::status::{amount, window};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::{args, out};

pub fn run(options: &args::Leases) -> CliResult {
    let Some(args::LeasesCommand::Lost { edge, refund, life, reason, id, confirm: ask, report }) =
        &options.command
    else {
        return options.report.run(async |admin| list(admin, options).await);
    };
    report.run(async |admin| {
        let effect = if *refund { "release its credit" } else { "count its credit as spent" };
        confirm(
            &format!("Declare {edge} permanently lost in the mesh at {}, and {effect}?", admin.address()),
            ask.yes,
        )?;
        let lost = LostEdgeRequest {
            reason: reason.clone(),
            refund: *refund,
            life: life.map(Incarnation),
            id: id.clone(),
        };
        print_decision(&admin.send(routes::DECLARE_EDGE_LOST.at(edge), &lost).await?, report.json)
    })
}

async fn list(admin: &AdminClient, options: &args::Leases) -> CliResult {
    let mut leases = admin.call(routes::LIST_LEASES).await?;
    leases.rows.retain(|row| {
        options.budget.as_ref().is_none_or(|name| row.budget.as_str() == name)
            && options.edge.as_ref().is_none_or(|name| row.edge.as_str() == name)
            && (options.all || row.unspent > Amount::ZERO || row.waiting > Amount::ZERO)
    });
    out::report(options.report.json, &leases, || {
        out::Table::of(&leases.rows)
            .column("budget", |row| match &row.user {
                Some(user) => format!("{} (user {user})", row.budget),
                None => row.budget.to_string(),
            })
            .column("window", |row| window(row.window))
            .column("edge", |row| &row.edge)
            .column("life", |row| &row.incarnation)
            .column("granted", |row| amount(row.unit, row.granted))
            .column("spent", |row| amount(row.unit, row.spent))
            .column("returned", |row| amount(row.unit, row.returned))
            .column("unspent", |row| amount(row.unit, row.unspent))
            .column("demand", |row| amount(row.unit, row.want))
            .column("waiting", |row| amount(row.unit, row.waiting))
            .column("", |row| lease_state(row))
            .build()
            .print_or("no edge holds credit, and none is waiting for credit");
    })
}

const fn lease_state(row: &LeaseRow) -> &'static str {
    match (row.lives, row.lost, row.refunded.0 > 0) {
        (true, _, _) => "",
        (false, true, false) => "lost, written off",
        (false, true, true) => "lost, refunded",
        (false, false, _) => "ended without a final report",
    }
}
