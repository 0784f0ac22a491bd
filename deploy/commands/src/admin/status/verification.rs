//! The results of model verification, and the readings of providers' status feeds.

use base::WallMs;
use central_api::{StatusFeedRow, VerificationRow, status_name};

use super::{or_dash, yes_no};
use crate::out::{Table, utc};

pub(super) fn table(models: &[VerificationRow]) -> Table {
    let mut table = Table::new(&["model", "required", "blocked", "result", "verified", "next", "problem"]);
    for row in models {
        let next =
            row.next.map(|at| if at == WallMs::default() { "now".to_owned() } else { utc(at.as_millis()) });
        table.row(vec![
            row.model.to_string(),
            yes_no(row.required),
            yes_no(row.blocked),
            or_dash(row.status.map(status_name)),
            date(row.at),
            or_dash(next),
            or_dash(row.problems.first().map(|first| format!("{}: {}", first.check.as_str(), first.detail))),
        ]);
    }
    table
}

pub(super) fn feeds_table(feeds: &[StatusFeedRow]) -> Table {
    let mut table = Table::new(&["provider", "outage", "since", "feed error"]);
    for row in feeds {
        let none = if row.since.is_some() && row.error.is_none() { "none" } else { "unknown" };
        let outage = row.outage.clone().unwrap_or_else(|| none.to_owned());
        table.row(vec![row.provider.to_string(), outage, date(row.since), or_dash(row.error.as_ref())]);
    }
    table
}

fn date(at: Option<WallMs>) -> String {
    or_dash(at.map(|at| utc(at.as_millis())))
}
