//! The rows that corrections add to a report, and whether its period is final.

use std::collections::BTreeMap;

use base::{Name, WallMs};
use central_api as api;
use central_core::ReplicatedState;
use central_services::usage::ReportedModels;
use usage_store::{CORRECTION_KIND, Dimension, Dimensions, MINUTE_MS, UsageQuery};
use wire::ledger::Receipt;

use super::report::ReportRow;
use crate::AdminState;

/// The time that an attached edge gets to deliver a receipt.
const DELIVERY_MS: u64 = 10 * MINUTE_MS;

/// The sums of the corrections that a query selects, sorted by their values.
pub(super) fn rows(state: &ReplicatedState, query: &UsageQuery) -> Vec<ReportRow> {
    let filter = &query.filter;
    let is_in_period = |at: WallMs| filter.since <= Some(at) && filter.until.is_none_or(|until| at < until);
    let mut models = None;
    let mut sums: BTreeMap<Vec<String>, i64> = BTreeMap::new();
    for row in state.corrections().rows().filter(|row| is_in_period(row.like.at)) {
        let models = models.get_or_insert_with(|| ReportedModels::of(state.catalog()));
        let value = values_of(state, query, &row.like, models);
        let is_selected =
            filter.tenants.as_ref().is_none_or(|tenants| tenants.contains(&row.like.tenant_id()))
                && (filter.users.is_empty()
                    || row.like.user.is_some_and(|user| filter.users.contains(&user)))
                && filter.equal.iter().all(|(dimension, required)| match dimension {
                    Dimension::Model => value(Dimension::Model) == models.name(required),
                    other => value(*other) == *required,
                });
        let values: Vec<String> = query.by.iter().map(|by| value(*by)).collect();
        let is_wanted =
            query.only.as_ref().zip(values.first()).is_none_or(|(only, first)| only.contains(first));
        if is_selected && is_wanted {
            let sum = sums.entry(values).or_default();
            *sum = sum.saturating_add(row.amount);
        }
    }
    let row = |(values, cost)| {
        let total = api::SpendTotal { cost, ..api::SpendTotal::default() };
        ReportRow { values, is_correction: true, total, failed: 0 }
    };
    sums.into_iter().map(row).collect()
}

/// A correction's value of each dimension. It has no tags, so that is only one.
fn values_of<'a>(
    state: &'a ReplicatedState,
    query: &'a UsageQuery,
    like: &'a Receipt,
    models: &'a ReportedModels,
) -> impl Fn(Dimension) -> String + 'a {
    let dims = Dimensions::of(like);
    move |dimension| match dimension {
        Dimension::Kind => CORRECTION_KIND.to_owned(),
        Dimension::Outcome => String::new(),
        Dimension::User => like.user.map(|user| user.to_string()).unwrap_or_default(),
        // The budget of a department has its label, but no tenant.
        Dimension::Label(_) if !dims.attributes().labels.is_empty() => {
            dimension.values_in(dims.stored(dimension)).next().unwrap_or_default().to_owned()
        }
        Dimension::Model => models.name(dims.text(Dimension::Model)),
        Dimension::Region => state.renamed_regions().get(&like.region).unwrap_or(&like.region).to_string(),
        period if period.is_time() => format!("{:010}", query.period_number(period, like.at.as_millis())),
        other => dims.text(other).to_owned(),
    }
}

/// The edges that may still have receipts from before `until`; `None` if any edge may, because that time is too recent, such
/// receipts are arriving, or this node takes none.
pub(super) async fn awaited_edges(admin: &AdminState, until: Option<WallMs>) -> Option<Vec<Name>> {
    let until = until?;
    let now = admin.host.wall();
    let delivered = WallMs::from_millis(until.as_millis().saturating_add(DELIVERY_MS));
    if now < delivered
        || admin.usage.refuses_receipts()
        || admin.usage.meter().lock().is_receiving(until, now)
    {
        return None;
    }
    let mut edges = admin.consensus.read(|state| state.ledger().edges_silent_at(delivered));
    let status = admin.overview.status(&central_services::regions::EdgeReports::default()).await;
    let detached =
        status.edges.into_iter().filter(|edge| edge.attached_to.is_none() && !edge.left && !edge.expired);
    edges.extend(detached.map(|edge| edge.name));
    Some(edges.into_iter().collect())
}
