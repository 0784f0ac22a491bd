//! The results of model verification, and the readings of providers' status feeds.

use base::WallMs;
use central_api::{StatusFeedRow, VerificationRow, status_name};

use super::{or_dash, yes_no};
use crate::out::{Table, utc};

pub(super) fn table(models: &[VerificationRow]) -> Table {
    Table::of(models)
        .column("model", |row| &row.model)
        .column("required", |row| yes_no(row.required))
        .column("blocked", |row| yes_no(row.blocked))
        .column("result", |row| or_dash(row.status.map(status_name)))
        .column("verified", |row| date(row.at))
        .column("next", |row| {
            let next = row.next.map(|at| if at == WallMs::default() { "now".to_owned() } else { utc(at) });
            or_dash(next)
        })
        .column("problem", |row| {
            or_dash(row.problems.first().map(|first| format!("{}: {}", first.check.as_str(), first.detail)))
        })
        .build()
}

pub(super) fn feeds_table(feeds: &[StatusFeedRow]) -> Table {
    Table::of(feeds)
        .column("provider", |row| &row.provider)
        .column("outage", |row| {
            let none = if row.since.is_some() && row.error.is_none() { "none" } else { "unknown" };
            row.outage.clone().unwrap_or_else(|| none.to_owned())
        })
        .column("since", |row| date(row.since))
        .column("feed error", |row| or_dash(row.error.as_ref()))
        .build()
}

fn date(at: Option<WallMs>) -> String {
    or_dash(at.map(utc))
}
