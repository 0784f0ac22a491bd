//! The report as the console shows it: ranked by cost, over time, and beside the period before.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::WallMs;
use central_api::{self as api, routes};
use central_core::access::Permission;
use central_core::keys::personal;
use futures_util::future::try_join;
use usage_store::{DAY_MS, Dimension, HOUR_MS, UsageQuery};

use super::report::{self, ReportRow, Reporter};
use super::{UsageParams, calendar, corrections, describe_filters, non_empty, page_limit};
use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::routes::RouteTable;
use crate::{ActorExtension, Json, SharedState};

/// Default and maximum number of rows per page.
const ROW_LIMITS: (usize, usize) = (50, 1_000);
/// The rows of a page that get their cost per step.
const CHARTED_ROWS: usize = 10;
const DEFAULT_PERIOD_MS: u64 = 7 * DAY_MS;
/// The longest period, in days, which is the longest retention.
const MAX_PERIOD_DAYS: u64 = 3_660;
const MAX_STEPS: usize = 1_000;

/// A request for one page.
#[derive(Debug)]
struct SpendView {
    /// The query for the rows, by `by` alone.
    query: UsageQuery,
    by: Dimension,
    period: Range<WallMs>,
    step: Dimension,
    step_starts: Vec<WallMs>,
    ranks: Range<usize>,
}

/// A period's rows, and its totals by the hour.
type PeriodRows = (Vec<ReportRow>, Vec<ReportRow>);

pub(super) fn routes(table: &mut RouteTable) {
    let route = table
        .add(routes::GET_SPEND, spend, Permission::ReadUsage)
        .query::<String>("by", "The dimension of the rows, which is not a period; `model` by default.")
        .query::<String>("step", "`hour`, `day`, `week` or `month`; by default it depends on the period.")
        .query::<String>(
            "format",
            "`json`; or `csv` or `statement` for the CSV of `GET /v1/usage`, by any dimensions.",
        )
        .page_limit(ROW_LIMITS)
        .status(http::StatusCode::UNPROCESSABLE_ENTITY);
    describe_filters(route);
}

async fn spend(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(mut pairs): QueryParams,
) -> Result<Response, AdminError> {
    let reach = by.grants.reach(Permission::ReadUsage);
    let is_csv = report::take_format(&mut pairs).map_err(AdminError::into_unprocessable)?;
    let step = super::take(&mut pairs, "step");
    let params = parse(&pairs, admin.host.wall()).map_err(AdminError::into_unprocessable)?;
    if is_csv {
        return report::respond(&admin, params, &reach, true).await;
    }
    let reporter = Reporter { admin: &admin, partial: params.partial };
    let params = params.authorized(&reach, &reporter.catalog())?;
    let view = SpendView::new(&params, step.as_deref()).map_err(AdminError::into_unprocessable)?;
    let report = Box::pin(view.report(reporter)).await?;
    Ok(Json(report).into_response())
}

/// Parses the parameters, with this route's defaults for the dimension and the period.
fn parse(pairs: &[(String, String)], now: WallMs) -> Result<UsageParams, AdminError> {
    let mut params = UsageParams::parse(pairs, now)?;
    if params.by.is_empty() {
        params.by.push(Dimension::Model);
    }
    let end_of_hour = WallMs::from_millis((now.as_millis() / HOUR_MS + 1) * HOUR_MS);
    let until = *params.filter.until.get_or_insert(end_of_hour);
    let since = *params.filter.since.get_or_insert_with(|| earlier(until, DEFAULT_PERIOD_MS));
    if since >= until || since < earlier(until, MAX_PERIOD_DAYS * DAY_MS) {
        return Err(AdminError::bad_request(format!(
            "since: must be before until, by at most {MAX_PERIOD_DAYS} days"
        )));
    }
    Ok(params)
}

const fn earlier(at: WallMs, ms: u64) -> WallMs {
    WallMs::from_millis(at.as_millis().saturating_sub(ms))
}

impl SpendView {
    fn new(params: &UsageParams, step: Option<&str>) -> Result<Self, AdminError> {
        let query = params.query()?;
        let by = match query.by.as_slice() {
            [one] if !one.is_time() => *one,
            _others => {
                return Err(AdminError::bad_request(
                    "by: name one dimension that is not a period; GET /v1/usage takes any",
                ));
            }
        };
        let period = query.filter.since.unwrap_or_default()..query.filter.until.unwrap_or_default();
        let step = match (step, period.end.as_millis().saturating_sub(period.start.as_millis()) / DAY_MS) {
            (Some(step), _days) => {
                (step.parse().ok().filter(|step: &Dimension| step.is_time() && *step != Dimension::Minute))
                    .ok_or_else(|| AdminError::bad_request("step: must be hour, day, week or month"))?
            }
            (None, ..=3) => Dimension::Hour,
            (None, ..=120) => Dimension::Day,
            (None, _longer) => Dimension::Week,
        };
        let step_starts: Vec<_> =
            calendar::step_starts(step, &period, &query.zone).take(MAX_STEPS + 1).collect();
        if step_starts.len() > MAX_STEPS {
            return Err(AdminError::bad_request(format!(
                "step: the period has more than {MAX_STEPS} of them"
            )));
        }
        let first = params.cursor.as_deref().map_or(Ok(0), str::parse::<usize>);
        let first = first.map_err(|_bad| super::invalid_cursor())?;
        let ranks = first..first.saturating_add(page_limit(params.limit, ROW_LIMITS)?);
        Ok(Self { query, by, period, step, step_starts, ranks })
    }

    /// The whole hours, in milliseconds, by which the period before is earlier.
    const fn shift_ms(&self) -> u64 {
        self.period.end.as_millis().saturating_sub(self.period.start.as_millis()).next_multiple_of(HOUR_MS)
    }

    /// The query for the totals of each hour, in which a request with several tags counts once.
    fn hourly(query: &UsageQuery) -> UsageQuery {
        UsageQuery { by: vec![Dimension::Hour], ..query.clone() }
    }

    async fn report(self, reporter: Reporter<'_>) -> Result<api::SpendReport, AdminError> {
        let current =
            try_join(reporter.exact_rows(self.query.clone()), reporter.rows(Self::hourly(&self.query)));
        let ((current, hours), previous) = Box::pin(try_join(current, self.previous(reporter))).await?;
        let (previous_rows, previous_hours) = previous.unzip();
        let ranks = self.ranks.clone();
        let ranking = reporter.admin.compute(move || rank(current.rows, previous_rows, &ranks));
        let (mut rows, row_count) = ranking.await?;
        self.chart(reporter, &mut rows).await?;
        let catalog = reporter.catalog();
        for row in rows.iter_mut().filter(|_row| self.by == Dimension::User) {
            row.person = row.value.as_deref().and_then(|user| personal::name_of(&catalog, user));
        }
        let before = previous_hours.as_ref().map(|hours| self.steps(hours, self.shift_ms()));
        let steps = self.step_starts.iter().zip(self.steps(&hours.rows, 0)).enumerate().map(
            |(at, (start, total))| {
                let previous_cost = before.as_ref().and_then(|steps| Some(steps.get(at)?.cost));
                api::SpendStep { start: *start, total, previous_cost }
            },
        );
        let previous_since = earlier(self.period.start, self.shift_ms());
        let missing_entries = reporter.missing_entries((Some(previous_since), Some(self.period.end)));
        let awaited = Box::pin(corrections::awaited_edges(reporter.admin, Some(self.period.end))).await;
        Ok(api::SpendReport {
            by: self.by,
            since: self.period.start,
            until: self.period.end,
            previous_since,
            step: self.step,
            total: hours.rows.iter().map(|hour| hour.total).sum(),
            previous: previous_hours.map(|hours| hours.iter().map(|hour| hour.total).sum()),
            steps: steps.collect(),
            rows,
            row_count: row_count as u64,
            next: (self.ranks.end < row_count).then(|| self.ranks.end.to_string()),
            is_final: report::is_final(awaited.as_deref(), missing_entries, current.kept_from),
            missing_entries,
            kept_from: current.kept_from,
            currency: reporter.currency(),
        })
    }

    /// The period before; `None` if a part of it is no longer retained.
    async fn previous(&self, reporter: Reporter<'_>) -> Result<Option<PeriodRows>, AdminError> {
        let mut query = self.query.clone();
        query.filter.since = Some(earlier(self.period.start, self.shift_ms()));
        query.filter.until = Some(earlier(self.period.end, self.shift_ms()));
        if query.filter.since < Some(reporter.totals_kept_from()) {
            return Ok(None);
        }
        // A gap in the period before shows in `missing_entries`, and refuses nothing.
        let reporter = Reporter { partial: true, ..reporter };
        let (hours, found) =
            Box::pin(try_join(reporter.rows(Self::hourly(&query)), reporter.rows(query))).await?;
        Ok(found.kept_from.is_none().then_some((found.rows, hours.rows)))
    }

    /// Fills in the first rows' cost per step.
    async fn chart(&self, reporter: Reporter<'_>, rows: &mut [api::SpendRow]) -> Result<(), AdminError> {
        let value = |row: &api::SpendRow| row.value.clone().unwrap_or_default();
        let only: BTreeSet<String> = rows.iter().take(CHARTED_ROWS).map(value).collect();
        if only.is_empty() {
            return Ok(());
        }
        let query = UsageQuery { by: vec![self.by, Dimension::Hour], only: Some(only), ..self.query.clone() };
        let hours = reporter.rows(query).await?.rows;
        for row in rows.iter_mut().take(CHARTED_ROWS) {
            let value = value(row);
            let own = hours
                .iter()
                .filter(|hour| hour.values.first() == Some(&value) && hour.is_correction == row.correction);
            row.costs = self.steps(own, 0).iter().map(|step| step.cost).collect();
        }
        Ok(())
    }

    /// Sums rows whose last dimension is the hour into steps, as if they were `shift_ms` later.
    fn steps<'a>(
        &self,
        hours: impl IntoIterator<Item = &'a ReportRow>,
        shift_ms: u64,
    ) -> Vec<api::SpendTotal> {
        let mut steps = vec![api::SpendTotal::default(); self.step_starts.len()];
        for row in hours {
            let hour = row.values.get(usize::from(row.values.len() > 1)).map_or("", String::as_str);
            let start = calendar::start_of(Dimension::Hour, hour, &self.query.zone).as_millis() + shift_ms;
            let begun = self.step_starts.partition_point(|step| step.as_millis() <= start);
            if let Some(step) = steps.get_mut(begun.saturating_sub(1)) {
                step.add(&row.total);
            }
        }
        steps
    }
}

/// The rows of these ranks by descending cost, and the number of values with usage in either period.
fn rank(
    current: Vec<ReportRow>,
    previous: Option<Vec<ReportRow>>,
    ranks: &Range<usize>,
) -> (Vec<api::SpendRow>, usize) {
    let has_previous = previous.is_some();
    let mut both: BTreeMap<(Vec<String>, bool), (api::SpendTotal, api::SpendTotal)> = current
        .into_iter()
        .map(|row| ((row.values, row.is_correction), (row.total, api::SpendTotal::default())))
        .collect();
    for row in previous.into_iter().flatten() {
        both.entry((row.values, row.is_correction)).or_default().1 = row.total;
    }
    let mut ranked: Vec<_> = both.iter().collect();
    // Ties stay in the order of their values.
    ranked.sort_by_key(|(_values, (now, before))| Reverse((now.cost, now.calls, before.cost)));
    let page = ranked.into_iter().take(ranks.end).skip(ranks.start).map(
        |((values, correction), (total, before))| api::SpendRow {
            value: values.first().cloned().and_then(non_empty),
            person: None,
            correction: *correction,
            total: *total,
            previous: has_previous.then_some(*before),
            costs: Vec::new(),
        },
    );
    (page.collect(), both.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMs = WallMs::from_millis(480_000 * HOUR_MS + 5);

    fn view(pairs: &[(&str, &str)], step: Option<&str>) -> Result<SpendView, String> {
        let pairs: Vec<_> =
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        parse(&pairs, NOW).and_then(|params| SpendView::new(&params, step)).map_err(|error| error.message())
    }

    fn row(value: &str, cost: i64) -> ReportRow {
        let total = api::SpendTotal { cost, ..api::SpendTotal::default() };
        ReportRow { values: vec![value.to_owned()], is_correction: false, total, failed: 0 }
    }

    #[test]
    fn a_view_has_defaults_and_names_what_is_wrong() {
        let usual = view(&[], None).unwrap();
        assert_eq!((usual.by, usual.step, usual.ranks), (Dimension::Model, Dimension::Day, 0..50));
        assert_eq!(usual.query.whole_hours(), 480_001 - 168..480_001);
        assert_eq!(view(&[("since", "24h")], None).unwrap().step, Dimension::Hour);
        assert_eq!(view(&[("cursor", "50"), ("limit", "5")], None).unwrap().ranks, 50..55);
        for (pair, step, expected) in [
            (("by", "day"), None, "by: name one"),
            (("by", "app,key"), None, "by: name one"),
            (("by", "app"), Some("tenant"), "step: must be"),
            (("since", "50d"), Some("hour"), "more than 1000"),
            (("since", "2999-01-01"), None, "since: must be before"),
            (("since", "9999d"), None, "at most 3660 days"),
            (("cursor", "x"), None, "invalid cursor"),
        ] {
            assert!(view(&[pair], step).unwrap_err().contains(expected), "{pair:?}");
        }
    }

    #[test]
    fn the_hours_of_both_periods_fall_into_the_same_steps() {
        let view = view(&[("since", "90m")], None).unwrap();
        let costs = |first_hour: u64, shift_ms| {
            let hours =
                [1, 2, 4].map(|cost: i64| row(&(first_hour + u64::from(cost.ilog2())).to_string(), cost));
            view.steps(&hours, shift_ms).iter().map(|step| step.cost).collect::<Vec<_>>()
        };
        assert_eq!((costs(479_998, 0), costs(479_995, view.shift_ms())), (vec![1, 2, 4], vec![1, 2, 4]));
    }

    #[test]
    fn rows_are_ranked_by_cost_and_an_unknown_period_before_is_not_zero() {
        let current = || vec![row("a", 1), row("b", 5), row("c", 1)];
        let (rows, count) = rank(current(), Some(vec![row("c", 2), row("d", 9)]), &(1..9));
        let shown: Vec<_> =
            rows.iter().map(|row| (row.value.as_deref(), row.previous.unwrap().cost)).collect();
        assert_eq!((shown, count), (vec![(Some("c"), 2), (Some("a"), 0), (Some("d"), 9)], 4));
        assert_eq!(rank(current(), None, &(0..1)).0[0].previous, None);
    }
}
