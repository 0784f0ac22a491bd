//! `portolan usage`: totals of calls, tokens and cost, optionally filtered and grouped.

use base::{NanoUsd, Unit};
use central::api::{UnknownFilter, UsageGroup, UsageReport, UsageRow};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::status::amount;
use crate::args::{OutputFormat, Usage, UsageFilterArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::import::bills;
use crate::out;
use crate::out::utc;

/// Shown in the model column for credit that was charged because of a crash.
const CRASH: &str = "(crash charges)";
/// Rows per request.
const PAGE_SIZE: usize = 10_000;

pub(super) async fn show(admin: &AdminClient, options: &Usage) -> CliResult {
    if let Some(period) = &options.period {
        return super::spend::show(admin, options, period).await;
    }
    let mut query = QueryString::from_filter(&options.chosen);
    if !options.by.is_empty() {
        query.put("by", &options.by.join(","));
    }
    let format = options.chosen.format();
    if query.is_empty() {
        return show_all_time(admin, format).await;
    }
    let report = fetch(admin, &query, options.chosen.limit).await?;
    check_filters(&report.unknown)?;
    if format != OutputFormat::Json && report.since.or(report.until).is_some() {
        let since = report.since.map_or_else(|| "the start".to_owned(), |since| utc(since.as_millis()));
        let until = report.until.map_or_else(|| "now".to_owned(), |until| utc(until.as_millis()));
        out::stderr_line(format!("requests that ended from {since} until {until}"));
    }
    if report.missing_entries > 0 {
        out::stderr_line(missing_receipts_warning(report.missing_entries));
    }
    if report.next.is_some() {
        out::stderr_line(limit_warning(options.chosen.limit));
    }
    if let count @ 1.. = report.rows.iter().map(|row| row.total.estimated).fold(0, u64::saturating_add) {
        out::stderr_line(format!(
            "requests with an estimated or unknown cost, for lack of a price or of reported usage: {count}"
        ));
    }
    if let Some(from) = report.kept_from {
        let from = utc(from.as_millis());
        out::stderr_line(format!(
            "these totals are computed from receipts; receipts from before {from} are no longer retained"
        ));
    }
    match format {
        OutputFormat::Json => super::print_json(&report),
        OutputFormat::Csv => {
            out::raw(&table(&report, format).csv());
            Ok(())
        }
        OutputFormat::Table => {
            if report.rows.is_empty() {
                out::line("no matching usage");
            } else {
                table(&report, format).print(0);
            }
            Ok(())
        }
    }
}

/// Fails if a filter's value is unknown, because an empty report would look like no usage.
pub(super) fn check_filters(unknown: &[UnknownFilter]) -> CliResult {
    let Some(UnknownFilter { dimension, value, suggestion }) = unknown.first() else { return Ok(()) };
    let hint = match suggestion {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("`portolan usage --by {dimension}` lists the values that have usage"),
    };
    let message = format!("unknown {dimension} {value:?}: it is not configured and has no recorded usage");
    Err(CliError::new(ExitReason::Refused, message).hint(hint))
}

/// The heading of the number of requests. CSV has the field's name in the admin API.
fn count_heading(format: OutputFormat) -> &'static str {
    if format == OutputFormat::Csv { "calls" } else { "requests" }
}

/// The headings of the last columns, which hold the cost.
pub(super) fn cost_headings(format: OutputFormat) -> Vec<&'static str> {
    if format == OutputFormat::Csv { vec!["cost", "cost_usd"] } else { vec!["cost"] }
}

/// The cells under [`cost_headings`].
pub(super) fn cost_cells(format: OutputFormat, cost: NanoUsd) -> Vec<String> {
    if format == OutputFormat::Csv {
        vec![cost.0.to_string(), settings::decimal::text(cost)]
    } else {
        vec![amount(Unit::NanoUsd, cost.0.into())]
    }
}

/// The heading of the amount that cache hits saved.
pub(super) fn saved_heading(format: OutputFormat) -> &'static str {
    if format == OutputFormat::Csv { "saved_usd" } else { "saved" }
}

/// The cell under [`saved_heading`], in dollars.
pub(super) fn saved_cell(format: OutputFormat, saved: NanoUsd) -> String {
    cost_cells(format, saved).pop().unwrap_or_default()
}

/// The warning for results that are missing receipts.
pub(super) fn missing_receipts_warning(entries: u64) -> String {
    format!("incomplete result: the queried node is missing the receipts of {entries} log entries")
}

/// The warning for results that `--limit` cut short.
pub(super) fn limit_warning(limit: usize) -> String {
    format!("the result stops at --limit {limit}, and may be incomplete; raise it, or narrow the query")
}

/// Fetches all pages, up to `limit` rows.
pub(super) async fn fetch(
    admin: &AdminClient,
    query: &QueryString,
    limit: usize,
) -> Result<UsageReport, CliError> {
    let mut all: Option<UsageReport> = None;
    loop {
        let have = all.as_ref().map_or(0, |report| report.rows.len());
        let mut page = query.clone();
        page.put("limit", &limit.saturating_sub(have).clamp(1, PAGE_SIZE).to_string());
        if let Some(cursor) = all.as_ref().and_then(|report| report.next.as_deref()) {
            page.put("cursor", cursor);
        }
        let mut report: UsageReport = admin.get(&page.path("/v1/usage")).await?;
        if let Some(before) = all.take() {
            report.rows = before.rows.into_iter().chain(report.rows).collect();
        }
        if report.next.is_none() || report.rows.len() >= limit {
            return Ok(report);
        }
        all = Some(report);
    }
}

fn table(report: &UsageReport, format: OutputFormat) -> out::Table {
    let has_savings = report.rows.iter().any(|row| row.total.saved.0 > 0);
    let has_caching =
        report.rows.iter().any(|row| row.total.cached_input > 0 || row.total.prompt_cache_saved.0 != 0);
    let saved = if format == OutputFormat::Csv { "prompt_cache_saved_usd" } else { "prompt_cache_saved" };
    let sums = [count_heading(format), "attempts", "estimated", "input", "cached_input", "output"];
    let names: Vec<String> = report.by.iter().map(ToString::to_string).collect();
    let heading: Vec<&str> = names
        .iter()
        .map(String::as_str)
        .chain(sums)
        .chain(cost_headings(format))
        .chain(has_savings.then(|| saved_heading(format)))
        .chain(["cached_share", saved].into_iter().filter(|_| has_caching))
        .collect();
    let mut table = out::Table::new(&heading).text_columns(report.by.len());
    for row @ UsageGroup { values, total, .. } in &report.rows {
        let values = report.by.iter().map(|by| {
            let person = row.person.clone().filter(|_name| by.as_str() == "user");
            person.or_else(|| values.get(by).cloned().flatten()).unwrap_or_default()
        });
        let sums =
            [total.calls, total.attempts, total.estimated, total.input, total.cached_input, total.output];
        let sums = sums.into_iter().map(|sum| sum.to_string());
        let saved = has_savings.then(|| saved_cell(format, NanoUsd(total.saved.0)));
        let caching = prompt_cache_cells(format, row).into_iter().filter(|_| has_caching);
        table.row(
            values
                .chain(sums)
                .chain(cost_cells(format, NanoUsd(total.cost)))
                .chain(saved)
                .chain(caching)
                .collect(),
        );
    }
    table
}

/// The cached share of the input, and the dollars that it saved.
fn prompt_cache_cells(format: OutputFormat, UsageGroup { total, .. }: &UsageGroup) -> [String; 2] {
    let share = total.cached_share().map(|share| {
        if format == OutputFormat::Csv { format!("{share:.4}") } else { format!("{:.0}%", share * 100.0) }
    });
    let saved = total.prompt_cache_saved.0;
    let sign = if saved < 0 { "-" } else { "" };
    [share.unwrap_or_default(), format!("{sign}{}", saved_cell(format, NanoUsd(saved.unsigned_abs())))]
}

async fn show_all_time(admin: &AdminClient, format: OutputFormat) -> CliResult {
    let rows: Vec<UsageRow> = admin.get("/v1/usage").await?;
    if format == OutputFormat::Json {
        return super::print_json(&rows);
    }
    let heading = [
        vec!["tenant", "app", "key", "model", count_heading(format), "input", "output"],
        cost_headings(format),
    ]
    .concat();
    let mut table = out::Table::new(&heading).text_columns(4);
    for row in rows {
        let cells = vec![
            row.tenant.to_string(),
            row.app.to_string(),
            row.key.to_string(),
            row.model.map_or_else(|| CRASH.to_owned(), |model| model.to_string()),
            row.calls.to_string(),
            row.input.0.to_string(),
            row.output.0.to_string(),
        ];
        table.row([cells, cost_cells(format, row.cost)].concat());
    }
    match format {
        OutputFormat::Csv => out::raw(&table.csv()),
        OutputFormat::Table | OutputFormat::Json if table.is_empty() => {
            out::line("no usage has been recorded yet");
        }
        OutputFormat::Table | OutputFormat::Json => table.print(0),
    }
    Ok(())
}

/// A URL query string.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryString(String);

impl QueryString {
    /// Builds the query for the given filters.
    pub(super) fn from_filter(filter: &UsageFilterArgs) -> Self {
        let given = [
            ("since", &filter.since.as_deref().map(bills::as_rfc3339)),
            ("until", &filter.until.as_deref().map(bills::as_rfc3339)),
            ("tenant", &filter.tenant),
            ("app", &filter.app),
            ("key", &filter.key),
            ("scenario", &filter.scenario),
            ("environment", &filter.environment),
            ("user", &filter.user),
            ("user_hash", &filter.user_hash),
            ("model", &filter.model),
            ("requested_model", &filter.requested_model),
            ("provider", &filter.provider),
            ("provider_key", &filter.provider_key),
            ("region", &filter.region),
            ("outcome", &filter.outcome),
            ("kind", &filter.kind),
            ("rule", &filter.rule),
            ("rollout", &filter.rollout),
            ("arm", &filter.arm),
            ("tool", &filter.tool),
            ("cache", &filter.cache),
        ];
        let mut query = Self::default();
        for (name, value) in given {
            if let Some(value) = value {
                query.put(name, value);
            }
        }
        for (name, value) in &filter.labels {
            query.put("label", &format!("{name}={value}"));
        }
        for tag in &filter.tags {
            query.put("tag", tag);
        }
        if filter.partial {
            query.put("partial", "true");
        }
        query
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn put(&mut self, name: &str, value: &str) {
        let join = if self.0.is_empty() { "?" } else { "&" };
        self.0 = format!("{}{join}{name}={}", self.0, utf8_percent_encode(value, NON_ALPHANUMERIC));
    }

    pub(super) fn path(&self, path: &str) -> String {
        format!("{path}{}", self.0)
    }
}
