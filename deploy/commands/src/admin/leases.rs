//! `portolan budgets leases`: the credit that each edge holds from each budget.

use base::Amount;
use central_api::{LeaseRow, routes};

use super::status::{amount, window};
use crate::args;
use crate::client::AdminClient;
use crate::failure::CliResult;
use crate::out;

pub(super) async fn leases(admin: &AdminClient, options: &args::Leases) -> CliResult {
    let mut leases = admin.call(routes::LIST_LEASES).await?;
    leases.rows.retain(|row| {
        options.budget.as_ref().is_none_or(|name| row.budget.as_str() == name)
            && options.edge.as_ref().is_none_or(|name| row.edge.as_str() == name)
            && (options.all || row.unspent > Amount::ZERO || row.waiting > Amount::ZERO)
    });
    if options.report.json {
        return super::print_json(&leases);
    }
    let heading = [
        "budget", "window", "edge", "life", "granted", "spent", "returned", "unspent", "demand", "waiting",
        "",
    ];
    let mut table = out::Table::new(&heading);
    for row in &leases.rows {
        table.row(cells(row));
    }
    if table.is_empty() {
        out::line("no edge holds credit, and none is waiting for credit");
    } else {
        table.print(0);
    }
    Ok(())
}

fn cells(row: &LeaseRow) -> Vec<String> {
    let of = |value: Amount| amount(row.unit, value.0.into());
    vec![
        match &row.user {
            Some(user) => format!("{} (user {user})", row.budget),
            None => row.budget.to_string(),
        },
        window(row.window),
        row.edge.to_string(),
        row.incarnation.to_string(),
        of(row.granted),
        of(row.spent),
        of(row.returned),
        of(row.unspent),
        of(row.want),
        of(row.waiting),
        lease_state(row).to_owned(),
    ]
}

const fn lease_state(row: &LeaseRow) -> &'static str {
    match (row.lives, row.lost, row.refunded.0 > 0) {
        (true, _, _) => "",
        (false, true, false) => "lost, written off",
        (false, true, true) => "lost, refunded",
        (false, false, _) => "ended without a final report",
    }
}
