//! The admin handler for spend reports, as JSON or CSV.

mod calendar;
mod statement;

use std::ops::Range;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::{NanoUsd, WallMs};
use central_core::access::Permission;
use central_core::events::DisplayCurrency;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderName};
use settings::decimal;
use usage_store::{Dimension, HOUR_MS, PeriodTotals, ReceiptTotal, SpendGroup, SpendPage, SpendQuery};

use super::{DAY_MS, UsageParams, describe_filters, non_empty, page_limit};
use crate::admin::http::error::AdminError;
use crate::admin::http::extract::QueryParams;
use crate::admin::http::routes::Routes;
use crate::admin::{ActorExtension, Json, SharedState, currency};
use crate::api;
use crate::usage::Freshness;

/// Default and maximum number of rows per page.
const ROW_LIMITS: (usize, usize) = (50, 1_000);
/// The rows of a page that get their cost per step.
const CHARTED_ROWS: usize = 10;
const DEFAULT_PERIOD_MS: u64 = 7 * DAY_MS;
/// The longest period, in days, which is the longest retention.
const MAX_PERIOD_DAYS: u64 = 3_660;
/// The whole hours that a CSV file covers, as an ISO 8601 interval.
const PERIOD: HeaderName = HeaderName::from_static("x-portolan-period");
/// The parameters that other queries of usage lack.
const OWN_PARAMETERS: [&str; 4] = ["step", "format", "period", "time_zone"];

pub(super) fn routes(routes: &mut Routes) {
    let route = routes
        .get("/v1/spend", spend, Permission::ReadUsage)
        .describe("get_spend", "Returns spend by one dimension and over time, with the period before.")
        .query::<String>("by", "The dimension of the rows, which is not a period; `model` by default.")
        .query::<String>("step", "`hour`, `day`, `week` or `month`; by default it depends on the period.")
        .query::<String>(
            "format",
            "`json`; or all rows as `text/csv`: `statement` in dollars with the period, or `csv`, whose period is in the header `x-portolan-period`.",
        )
        .query::<String>(
            "period",
            "`today`, `yesterday`, `this-month`, `last-month` or a month such as `2026-01`.",
        )
        .query::<String>("time_zone", "The IANA zone in which days and months begin; UTC by default.")
        .page_limit(ROW_LIMITS)
        .status(http::StatusCode::UNPROCESSABLE_ENTITY)
        .returns::<api::SpendReport>();
    describe_filters(route);
}

async fn spend(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    let now = admin.host.wall();
    let option = |name: &str| calendar::parameter(&pairs, name);
    let (is_csv, is_statement) = match option("format") {
        None | Some("json") => (false, false),
        Some("csv") => (true, false),
        Some("statement") => (true, true),
        Some(_other) => return Err(AdminError::unprocessable("format: must be json, csv or statement")),
    };
    let shared: Vec<_> =
        pairs.iter().filter(|(name, _)| !OWN_PARAMETERS.contains(&name.as_str())).cloned().collect();
    let mut params = UsageParams::parse(&shared, now).map_err(AdminError::into_unprocessable)?;
    let zone = calendar::localize(&pairs, &mut params.filter, now).map_err(AdminError::unprocessable)?;
    let catalog = admin.consensus.read(central_core::ReplicatedState::shared_catalog);
    let params = params.authorized(&by.grants.reach(Permission::ReadUsage), &catalog)?;
    let partial = params.partial;
    let mut query = spend_query(params, option("step"), now).map_err(AdminError::into_unprocessable)?;
    query.zone = (!zone.offsets.is_empty()).then(|| zone.clone());
    if is_csv {
        (query.ranks, query.charted) = (0..usize::MAX, 0);
    }
    let usage = admin.usage.queries(&admin.consensus, Freshness::partial_if(partial));
    let start = |hour: u64| Some(WallMs::from_millis(hour.saturating_mul(HOUR_MS)));
    let period = (start(query.hours.start), start(query.hours.end));
    let page = usage.during(period).spend(query.clone()).await?;
    let kept_from = page.kept_from.unwrap_or_default().max(admin.usage.hours_kept_from(now));
    let shown = admin.consensus.read(|state| state.events().currency.clone());
    // The report compares with the period before.
    let earlier = start(query.hours.start.saturating_mul(2).saturating_sub(query.hours.end));
    let missing_entries = usage.during((earlier, period.1)).missing_entries();
    admin
        .compute(move || {
            let currency = shown.as_ref().map(currency::row);
            let mut report =
                api::SpendReport { missing_entries, currency, ..report(&query, page, kept_from) };
            for row in report.rows.iter_mut().filter(|_row| query.by == Dimension::User) {
                row.person = row
                    .value
                    .as_deref()
                    .and_then(|user| central_core::keys::personal::name_of(&catalog, user));
            }
            if !is_csv {
                return Json(report).into_response();
            }
            let (name, text) = if is_statement {
                (statement::file_name(&report, &zone), statement::csv(&report, &zone, shown.as_ref()))
            } else {
                ("spend.csv".to_owned(), csv(&report, shown.as_ref()))
            };
            let file = (CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\""));
            let bounds =
                [report.since, report.until].map(|at| calendar::local_time(at, &zone).unwrap_or_default());
            ([(CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()), file, (PERIOD, bounds.join("/"))], text)
                .into_response()
        })
        .await
}

fn spend_query(params: UsageParams, step: Option<&str>, now: WallMs) -> Result<SpendQuery, AdminError> {
    if params.request.is_some() {
        return Err(AdminError::bad_request("request is only valid for GET /v1/receipts"));
    }
    let by = match params.by.as_slice() {
        [] => Dimension::Model,
        [one] if !one.is_time() => *one,
        _others => return Err(AdminError::bad_request("by: name one dimension that is not a period")),
    };
    let hours = period(params.filter.since, params.filter.until, now)?;
    let step = match (step, (hours.end - hours.start) / 24) {
        (Some(step), _days) => {
            (step.parse().ok().filter(|step: &Dimension| step.is_time() && *step != Dimension::Minute))
                .ok_or_else(|| AdminError::bad_request("step: must be hour, day, week or month"))?
        }
        (None, ..=3) => Dimension::Hour,
        (None, ..=120) => Dimension::Day,
        (None, _longer) => Dimension::Week,
    };
    let first = params.cursor.as_deref().map_or(Ok(0), str::parse::<usize>);
    let first =
        first.map_err(|_bad| AdminError::bad_request("invalid cursor; use `next` of the last response"))?;
    let ranks = first..first.saturating_add(page_limit(params.limit, ROW_LIMITS)?);
    Ok(SpendQuery { by, hours, step, zone: None, filter: params.filter, ranks, charted: CHARTED_ROWS })
}

/// The whole hours that cover a period, counted from the Unix epoch.
fn period(since: Option<WallMs>, until: Option<WallMs>, now: WallMs) -> Result<Range<u64>, AdminError> {
    let until = until.map_or_else(|| now.as_millis().saturating_add(1), WallMs::as_millis);
    let since = since.map_or_else(|| until.saturating_sub(DEFAULT_PERIOD_MS), WallMs::as_millis);
    if since >= until || until - since > MAX_PERIOD_DAYS * DAY_MS {
        return Err(AdminError::bad_request(format!(
            "since: must be before until, by at most {MAX_PERIOD_DAYS} days"
        )));
    }
    Ok(since / HOUR_MS..until.div_ceil(HOUR_MS))
}

/// Usage from before `kept_from` may have been pruned.
fn report(query: &SpendQuery, page: SpendPage, kept_from: WallMs) -> api::SpendReport {
    let at = |hour: u64| WallMs::from_millis(hour.saturating_mul(HOUR_MS));
    let Range { start, end } = query.hours;
    let previous_since = at(start.saturating_sub(end - start));
    let previous = |totals: &PeriodTotals| (previous_since >= kept_from).then_some(totals.previous);
    let step = |(start, totals): &(WallMs, PeriodTotals)| api::SpendStep {
        start: *start,
        sums: totals.current,
        previous_cost: previous(totals).map(|sums| sums.cost),
    };
    let row = |group: SpendGroup| api::SpendRow {
        value: non_empty(&group.value),
        person: None,
        total: total(group.totals.current),
        previous: previous(&group.totals).map(total),
        costs: group.costs,
    };
    api::SpendReport {
        by: query.by,
        since: at(start),
        until: at(end),
        previous_since,
        step: query.step,
        total: total(page.totals.current),
        previous: previous(&page.totals).map(total),
        steps: page.steps.iter().map(step).collect(),
        rows: page.groups.into_iter().map(row).collect(),
        row_count: page.group_count as u64,
        next: (query.ranks.end < page.group_count).then(|| query.ranks.end.to_string()),
        missing_entries: 0,
        kept_from: (at(start) < kept_from).then_some(kept_from),
        currency: None,
    }
}

fn total(sums: ReceiptTotal) -> api::SpendTotal {
    api::SpendTotal { sums, cached_share: sums.cached_share() }
}

/// One line for each row. An unknown figure is an empty cell.
fn csv(report: &api::SpendReport, currency: Option<&DisplayCurrency>) -> String {
    let converted = currency.map(|to| format!(",cost_{}", to.code.to_ascii_lowercase())).unwrap_or_default();
    let has_savings = report.total.sums.saved.0 > 0;
    let savings = if has_savings { ",saved_usd" } else { "" };
    let has_caching = report.rows.iter().any(|row| row.total.sums.prompt_cache_saved.0 != 0);
    let caching = if has_caching { ",cached_share,prompt_cache_saved_usd" } else { "" };
    let by = report.by.to_string();
    let mut text = format!(
        "{},calls,attempts,estimated,input,cached_input,output,cost,cost_usd,previous_cost_usd{converted}{savings}{caching}\n",
        if by.contains(['"', ';']) { text_cell(&by) } else { by }
    );
    text.extend(report.rows.iter().map(|row| {
        let ReceiptTotal { calls, attempts, estimated, input, cached_input, output, cost, saved, .. } = row.total.sums;
        let caching = if has_caching { prompt_cache_cells(&row.total) } else { String::new() };
        let saved = if has_savings { format!(",{}", decimal::text(NanoUsd(saved.0))) } else { String::new() };
        let value = text_cell(row.person.as_deref().or(row.value.as_deref()).unwrap_or_default());
        let dollars = decimal::text(NanoUsd(cost));
        let previous = row.previous.map(|total| decimal::text(NanoUsd(total.sums.cost))).unwrap_or_default();
        let converted = currency.map(|to| format!(",{}", convert(cost, to))).unwrap_or_default();
        format!(
            "{value},{calls},{attempts},{estimated},{input},{cached_input},{output},{cost},{dollars},{previous}{converted}{saved}{caching}\n"
        )
    }));
    text
}

fn prompt_cache_cells(total: &api::SpendTotal) -> String {
    let share = total.cached_share.map(|share| format!("{share:.4}")).unwrap_or_default();
    let saved = total.sums.prompt_cache_saved.0;
    format!(",{share},{}{}", if saved < 0 { "-" } else { "" }, decimal::text(NanoUsd(saved.unsigned_abs())))
}

/// Converts nano-dollars to a decimal with six places, rounded half up.
fn convert(cost: u64, currency: &DisplayCurrency) -> String {
    const PER_MILLIONTH: u128 = 1_000_000_000_000;
    let millionths =
        (u128::from(cost) * u128::from(currency.nanos_per_usd) + PER_MILLIONTH / 2) / PER_MILLIONTH;
    format!("{}.{:06}", millionths / 1_000_000, millionths % 1_000_000)
}

/// Quotes a cell, and keeps spreadsheets from reading it as a formula.
fn text_cell(value: &str) -> String {
    let is_formula = value.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    format!("\"{}{}\"", if is_formula { "'" } else { "" }, value.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMs = WallMs::from_millis(480_000 * HOUR_MS + 5);

    fn query(pairs: &[(&str, &str)], step: Option<&str>) -> Result<SpendQuery, String> {
        let pairs: Vec<_> =
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let params = UsageParams::parse(&pairs, NOW);
        params.and_then(|params| spend_query(params, step, NOW)).map_err(|error| error.message())
    }

    fn page() -> SpendPage {
        let current = ReceiptTotal {
            calls: 2,
            input: 8,
            cached_input: 2,
            cost: 1_500_000_000,
            ..ReceiptTotal::default()
        };
        let totals = PeriodTotals { current, previous: ReceiptTotal { cost: 250_000_000, ..current } };
        let groups = vec![SpendGroup { value: "=A(\"b\")".to_owned(), totals, costs: Vec::new() }];
        SpendPage { totals, steps: vec![(NOW, totals)], groups, group_count: 60, kept_from: None }
    }

    #[test]
    fn a_query_has_defaults_and_names_what_is_wrong() {
        let usual = query(&[], None).unwrap();
        assert_eq!((usual.by, usual.step, usual.ranks), (Dimension::Model, Dimension::Day, 0..50));
        assert_eq!(usual.hours, 480_000 - 168..480_001);
        assert_eq!(query(&[("since", "24h")], None).unwrap().step, Dimension::Hour);
        assert_eq!(query(&[("cursor", "50"), ("limit", "5")], None).unwrap().ranks, 50..55);
        for (pair, step, expected) in [
            (("by", "day"), None, "by: name one"),
            (("by", "app,key"), None, "by: name one"),
            (("by", "app"), Some("tenant"), "step: must be"),
            (("since", "2999-01-01"), None, "since: must be before"),
            (("since", "9999d"), None, "at most 3660 days"),
            (("cursor", "x"), None, "invalid cursor"),
        ] {
            assert!(query(&[pair], step).unwrap_err().contains(expected), "{pair:?}");
        }
    }

    #[test]
    fn a_period_past_its_retention_is_unknown_and_not_zero() {
        let query = query(&[], None).unwrap();
        let days_ago = |days: u64| WallMs::from_millis(NOW.as_millis() - days * DAY_MS);
        let whole = report(&query, page(), days_ago(15));
        assert_eq!((whole.previous.unwrap().sums.cost, whole.kept_from), (250_000_000, None));
        assert_eq!((whole.total.cached_share, whole.next.as_deref()), (Some(0.25), Some("50")));
        let pruned = report(&query, page(), days_ago(10));
        assert_eq!(
            (pruned.previous, pruned.rows[0].previous, pruned.steps[0].previous_cost),
            (None, None, None)
        );
        assert_eq!(report(&query, page(), days_ago(3)).kept_from, Some(days_ago(3)));
    }

    #[test]
    fn steps_and_a_statement_follow_the_time_zone_across_a_change_of_clocks() {
        let zone = central_core::yaml::time_zone("Europe/Berlin").unwrap();
        let days = [("since", "2026-03-28T00:00:00+01:00"), ("until", "2026-03-31T00:00:00+02:00")];
        let query = SpendQuery { zone: Some(zone.clone()), ..query(&days, Some("day")).unwrap() };
        let starts = query.step_starts().unwrap();
        let hours: Vec<_> = starts.iter().map(|at| at.as_millis() / HOUR_MS - query.hours.start).collect();
        assert_eq!(hours, [0, 24, 47]);
        let report = report(&query, page(), WallMs::default());
        assert_eq!(statement::file_name(&report, &zone), "spend-2026-03-28-to-2026-03-30.csv");
        let text = statement::csv(&report, &zone, None);
        assert!(
            text.ends_with(&format!(",{},{},Europe/Berlin,2,8,2,0,1.5\n", days[0].1, days[1].1)),
            "{text}"
        );
    }

    #[test]
    fn csv_ends_with_the_savings_if_there_are_any() {
        let mut page = page();
        page.totals.current.saved.0 = 500_000_000;
        page.groups[0].totals = page.totals;
        let text = csv(&report(&query(&[], None).unwrap(), page, WallMs::default()), None);
        assert!(text.contains(",saved_usd\n") && text.ends_with(",0.25,0.5\n"), "{text}");
    }

    #[test]
    fn csv_shows_a_prompt_cache_that_cost_more_than_it_saved() {
        let mut page = page();
        page.groups[0].totals.current.prompt_cache_saved.0 = -500_000_000;
        let text = csv(&report(&query(&[], None).unwrap(), page, WallMs::default()), None);
        assert!(text.contains(",cached_share,prompt_cache_saved_usd\n"), "{text}");
        assert!(text.ends_with(",0.2500,-0.5\n"), "{text}");
    }

    #[test]
    fn csv_keeps_text_as_text_and_adds_the_display_currency() {
        let report = report(&query(&[], None).unwrap(), page(), WallMs::default());
        let euro = DisplayCurrency { code: "EUR".to_owned(), nanos_per_usd: 920_000_000, set_at: NOW };
        assert_eq!(
            csv(&report, Some(&euro)),
            "model,calls,attempts,estimated,input,cached_input,output,cost,cost_usd,previous_cost_usd,cost_eur\n\
             \"'=A(\"\"b\"\")\",2,0,0,8,2,0,1500000000,1.5,0.25,1.380000\n"
        );
    }
}
