//! The report of spending: totals of any period by any dimensions, as JSON or CSV.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::{Name, WallMs};
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::{Permission, Reach};
use central_core::keys::personal;
use central_services::usage::Freshness;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderName};
use usage_store::{CORRECTION_KIND, Dimension, HOUR_MS, MAX_GROUPS, TimeRange, UsageQuery};
use wire::catalog::Catalog;

use super::{
    UsageParams, calendar, corrections, describe_filters, filters, lifetime_totals, non_empty, page_limit,
};
use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::routes::RouteTable;
use crate::{ActorExtension, AdminState, Json, SharedState, currency};

/// Default and maximum number of rows per page. Each page takes as long as the whole report.
const ROW_LIMITS: (usize, usize) = (MAX_GROUPS, MAX_GROUPS);
/// The period that a CSV file covers, as an ISO 8601 interval.
const PERIOD: HeaderName = HeaderName::from_static("x-portolan-period");

/// The total of one combination of values, which are as in [`usage_store::GroupTotal`].
#[derive(Clone, Debug)]
pub(super) struct ReportRow {
    pub(super) values: Vec<String>,
    pub(super) is_correction: bool,
    pub(super) total: api::SpendTotal,
    pub(super) failed: u64,
}

impl ReportRow {
    /// The row's position in the order of rows. A correction follows the usage that has its values.
    fn position(&self) -> impl Iterator<Item = &str> {
        self.values.iter().map(String::as_str).chain(self.is_correction.then_some(CORRECTION_KIND))
    }
}

/// The rows of a query, sorted by their values.
#[derive(Clone, Debug, Default)]
pub(super) struct ReportRows {
    pub(super) rows: Vec<ReportRow>,
    /// Set if the rows may be too low, because they need usage from before this time, which is not retained.
    pub(super) kept_from: Option<WallMs>,
}

/// Answers the queries of one request.
#[derive(Clone, Copy)]
pub(super) struct Reporter<'a> {
    pub(super) admin: &'a AdminState,
    /// Whether incomplete results are acceptable.
    pub(super) partial: bool,
}

pub(super) fn routes(table: &mut RouteTable) {
    let route = table
        .add(routes::GET_USAGE, usage, Permission::ReadUsage)
        .query::<String>(
            "by",
            "Dimensions to group by, separated by commas. Without any, there is one total.",
        )
        .query::<String>("format", "`json`, or `csv` for all rows as `text/csv`.")
        .page_limit(ROW_LIMITS);
    describe_filters(route);
}

async fn usage(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(mut pairs): QueryParams,
) -> Result<Response, AdminError> {
    let reach = by.grants.reach(Permission::ReadUsage);
    if pairs.is_empty() {
        return Ok(Json(api::UsageResponse::Lifetime(lifetime_totals(&admin, &reach).await?)).into_response());
    }
    let is_csv = take_format(&mut pairs)?;
    respond(&admin, parse(&admin, &pairs)?, &reach, is_csv).await
}

/// The report that these query parameters ask for.
pub(crate) async fn totals(
    admin: &AdminState,
    reach: &Reach,
    pairs: &[(String, String)],
) -> Result<api::UsageReport, AdminError> {
    page(admin, parse(admin, pairs)?, reach).await
}

/// Parses the parameters. A report by the minute covers one hour by default.
fn parse(admin: &AdminState, pairs: &[(String, String)]) -> Result<UsageParams, AdminError> {
    let now = admin.host.wall();
    let mut params = UsageParams::parse(pairs, now)?;
    if params.by.contains(&Dimension::Minute) {
        let until = params.filter.until.unwrap_or(now);
        let hour_before = WallMs::from_millis(until.as_millis().saturating_sub(HOUR_MS));
        params.filter.since.get_or_insert(hour_before);
    }
    Ok(params)
}

/// Removes the parameter `format`, and returns whether it asks for CSV.
pub(super) fn take_format(pairs: &mut Vec<(String, String)>) -> Result<bool, AdminError> {
    match super::take(pairs, "format").as_deref() {
        None | Some("json") => Ok(false),
        Some("csv" | "statement") => Ok(true),
        Some(_other) => Err(AdminError::bad_request("format: must be json or csv")),
    }
}

/// Responds with one page of the report as JSON, or with all of it as CSV.
pub(super) async fn respond(
    admin: &AdminState,
    params: UsageParams,
    reach: &Reach,
    is_csv: bool,
) -> Result<Response, AdminError> {
    if is_csv {
        let report = page(admin, UsageParams { limit: None, cursor: None, ..params }, reach).await?;
        return admin.compute(move || csv_file(&report)).await;
    }
    let report = page(admin, params, reach).await?;
    admin.compute(move || Json(api::UsageResponse::Report(Box::new(report))).into_response()).await
}

async fn page(
    admin: &AdminState,
    params: UsageParams,
    reach: &Reach,
) -> Result<api::UsageReport, AdminError> {
    let reporter = Reporter { admin, partial: params.partial };
    let catalog = reporter.catalog();
    let params = params.authorized(reach, &catalog)?;
    let query = UsageQuery { counts_failures: true, ..params.query()? };
    let limit = page_limit(params.limit, ROW_LIMITS)?;
    let after = params.cursor.as_deref().map(serde_json::from_str).transpose();
    let after: Option<Vec<String>> = after.map_err(|_bad| super::invalid_cursor())?;
    let ReportRows { rows, kept_from } = Box::pin(reporter.exact_rows(query.clone())).await?;
    let suspects = if after.is_none() && rows.is_empty() { query.filter.equal.clone() } else { Vec::new() };
    let missing_entries = reporter.missing_entries(query.filter.period());
    let awaited = Box::pin(corrections::awaited_edges(admin, query.filter.until)).await;
    let mut report = api::UsageReport {
        by: query.by.clone(),
        since: query.filter.since,
        until: query.filter.until,
        time_zone: if query.zone.name.is_empty() { api::utc() } else { query.zone.name.clone() },
        is_final: is_final(awaited.as_deref(), missing_entries, kept_from),
        awaited_edges: awaited.filter(|_edges| *reach == Reach::Mesh).unwrap_or_default(),
        missing_entries,
        kept_from,
        currency: reporter.currency(),
        rows: Vec::new(),
        next: None,
        unknown: filters::unknown(admin, reach, suspects).await?,
    };
    let paging = admin.compute(move || {
        let is_shown = |row: &ReportRow| {
            after.as_ref().is_some_and(|last| row.position().le(last.iter().map(String::as_str)))
        };
        let mut remaining = rows.into_iter().skip_while(is_shown);
        let page: Vec<ReportRow> = remaining.by_ref().take(limit).collect();
        let last = remaining.next().and_then(|_more| page.last());
        report.next = last.and_then(|row| serde_json::to_string(&row.position().collect::<Vec<_>>()).ok());
        report.rows = page.into_iter().map(|row| group(&catalog, &query, row)).collect();
        report
    });
    paging.await
}

impl Reporter<'_> {
    pub(super) async fn rows(self, query: UsageQuery) -> Result<ReportRows, AdminError> {
        let Self { admin, partial } = self;
        let usage = admin.usage.queries(&admin.consensus, Freshness::partial_if(partial));
        let totals = Box::pin(usage.during(query.filter.period()).totals(query.clone())).await?;
        let state = admin.consensus.read(ReplicatedState::clone);
        let merging = admin.compute(move || {
            let of_receipts = totals.groups.into_iter().map(|group| ReportRow {
                values: group.values,
                is_correction: false,
                total: group.total.into(),
                failed: group.failed,
            });
            let mut rows: Vec<ReportRow> = of_receipts.chain(corrections::rows(&state, &query)).collect();
            rows.sort_by(|one, other| one.position().cmp(other.position()));
            ReportRows { rows, kept_from: totals.kept_from }
        });
        merging.await
    }

    /// Like [`Self::rows`], but refuses a bounded period whose receipts are needed and gone, unless `partial` is set.
    /// `kept_from` also tells if the period begins before the retention of totals.
    pub(super) async fn exact_rows(self, query: UsageQuery) -> Result<ReportRows, AdminError> {
        let (since, until) = query.filter.period();
        let found = self.rows(query).await?;
        if let Some(from) = found.kept_from.filter(|_from| !self.partial && since.or(until).is_some()) {
            let from = api::local_time(from, &wire::calendar::BudgetTimeZone::default()).unwrap_or_default();
            return Err(AdminError::bad_request(format!(
                "this report needs receipts from before {from}, which are no longer retained. Hourly totals have no parts \
                 of an hour, no end users, and no tags beyond their limits. Give since and until as whole hours of UTC \
                 and leave those out, choose a later period, or accept totals that are too low with partial=true"
            )));
        }
        let of_totals = Some(self.totals_kept_from()).filter(|from| since.is_some_and(|since| since < *from));
        Ok(ReportRows { kept_from: found.kept_from.max(of_totals), ..found })
    }

    pub(super) fn totals_kept_from(self) -> WallMs {
        self.admin.usage.hours_kept_from(self.admin.host.wall())
    }

    pub(super) fn missing_entries(self, period: TimeRange) -> u64 {
        let usage = self.admin.usage.queries(&self.admin.consensus, Freshness::partial_if(self.partial));
        usage.during(period).missing_entries()
    }

    pub(super) fn currency(self) -> Option<api::Currency> {
        self.admin.consensus.read(|state| state.events().currency.as_ref().map(currency::row))
    }

    pub(super) fn catalog(self) -> Arc<Catalog> {
        self.admin.consensus.read(ReplicatedState::shared_catalog)
    }
}

/// Whether a report lacks no receipt, and none is still to come.
pub(super) fn is_final(awaited: Option<&[Name]>, missing_entries: u64, kept_from: Option<WallMs>) -> bool {
    awaited.is_some_and(<[Name]>::is_empty) && missing_entries == 0 && kept_from.is_none()
}

fn group(catalog: &Catalog, query: &UsageQuery, row: ReportRow) -> api::UsageGroup {
    let user = query.by.iter().zip(&row.values).find(|(by, _value)| **by == Dimension::User);
    let person = user.and_then(|(_by, user)| personal::name_of(catalog, user));
    let value = |(by, value): (&Dimension, String)| match by.is_time() {
        true => (*by, api::local_time(calendar::start_of(*by, &value, &query.zone), &query.zone)),
        false => (*by, non_empty(value)),
    };
    let values = query.by.iter().zip(row.values).map(value).collect();
    api::UsageGroup { values, person, correction: row.is_correction, total: row.total, failed: row.failed }
}

/// The file's name has the first and the last day of a bounded period.
fn csv_file(report: &api::UsageReport) -> Response {
    let zone = central_core::yaml::time_zone(&report.time_zone).unwrap_or_default();
    let day = |at: WallMs| Some(api::local_time(at, &zone)?.split_once('T')?.0.to_owned());
    let last = report.until.map(|until| WallMs::from_millis(until.as_millis().saturating_sub(1)));
    let days = report.since.and_then(day).zip(last.and_then(day));
    let days = days.map(|(first, last)| format!("-{first}-to-{last}")).unwrap_or_default();
    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"spend{days}.csv\"")),
        (PERIOD, report.local_period().join("/")),
    ];
    (headers, report.csv()).into_response()
}
