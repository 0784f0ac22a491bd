//! `portolan usage`: totals of calls, tokens and cost, optionally filtered and grouped.

use base::NanoUsd;
use central_api::{UnknownFilter, UsageGroup, UsageReport, UsageRow, csv_dollars, routes};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::status::dollars;
use crate::args::{OutputFormat, Usage, UsageFilterArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::utc;
use crate::{bills, out};

/// Shown in the model column for credit that was charged because of a crash.
const CRASH: &str = "(crash charges)";
/// The largest page that central nodes of every release accept. Without a limit, each node uses its own default.
const MAX_PAGE_LIMIT: usize = 10_000;

pub async fn show(admin: &AdminClient, options: &Usage) -> CliResult {
    let mut query = QueryString::from_filter(&options.chosen);
    if !options.by.is_empty() {
        query.put("by", &options.by.join(","));
    } else if options.period.is_some() {
        query.put("by", "tenant");
    }
    options.period.iter().for_each(|period| query.put("period", period));
    options.time_zone.iter().for_each(|zone| query.put("time_zone", zone));
    let format = options.chosen.format();
    if query.is_empty() {
        return show_all_time(admin, format).await;
    }
    let mut report = fetch(admin, &query, options.chosen.limit).await?;
    check_filters(&report.unknown)?;
    if report.next.is_some() || report.rows.len() > options.chosen.limit {
        out::stderr_line(limit_warning(options.chosen.limit));
        report.rows.truncate(options.chosen.limit);
    }
    describe(&report, format);
    match format {
        OutputFormat::Json => return super::print_json(&report),
        OutputFormat::Csv => out::raw(&report.csv()),
        OutputFormat::Table if report.rows.is_empty() => out::line("no matching usage"),
        OutputFormat::Table => table(&report).print(0),
    }
    Ok(())
}

/// Says what the report covers, and where it is not exact.
fn describe(report: &UsageReport, format: OutputFormat) {
    if format != OutputFormat::Json && report.since.or(report.until).is_some() {
        let [since, until] = report.local_period();
        let since = if since.is_empty() { "the start" } else { &since };
        let until = if until.is_empty() { "now" } else { &until };
        let state = if report.is_final { "final" } else { "not final" };
        out::stderr_line(format!("requests that ended from {since} until {until}; {state}"));
    }
    for edge in &report.awaited_edges {
        out::stderr_line(format!(
            "{edge} may still have receipts of this period; start it, or run `portolan budgets leases lost {edge} --reason WHY`"
        ));
    }
    if report.missing_entries > 0 {
        out::stderr_line(missing_receipts_warning(report.missing_entries));
    }
    if let count @ 1.. = report.rows.iter().map(|row| row.total.estimated).fold(0, u64::saturating_add) {
        out::stderr_line(format!(
            "requests with an estimated or unknown cost, for lack of a price or of reported usage: {count}"
        ));
    }
    if let Some(from) = report.kept_from {
        let from = utc(from);
        out::stderr_line(format!(
            "these totals may be too low: they need usage from before {from}, which is no longer retained"
        ));
    }
}

/// Fails if a filter's value is unknown, because an empty report would look like no usage.
pub(crate) fn check_filters(unknown: &[UnknownFilter]) -> CliResult {
    let Some(UnknownFilter { dimension, value, suggestion }) = unknown.first() else { return Ok(()) };
    let hint = match suggestion {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("`portolan usage --by {dimension}` lists the values that have usage"),
    };
    let message = format!("unknown {dimension} {value:?}: it is not configured and has no recorded usage");
    Err(CliError::new(ExitReason::Refused, message).hint(hint))
}

/// The headings of the last columns, which hold the cost.
pub(crate) fn cost_headings(format: OutputFormat) -> Vec<&'static str> {
    if format == OutputFormat::Csv { vec!["cost", "cost_usd"] } else { vec!["cost"] }
}

/// The cells under [`cost_headings`].
pub(crate) fn cost_cells(format: OutputFormat, cost: NanoUsd) -> Vec<String> {
    if format == OutputFormat::Csv {
        vec![cost.0.to_string(), settings::decimal::text(cost)]
    } else {
        vec![dollars(cost)]
    }
}

/// The heading of the amount that cache hits saved.
pub(crate) fn saved_heading(format: OutputFormat) -> &'static str {
    if format == OutputFormat::Csv { "saved_usd" } else { "saved" }
}

/// The cell under [`saved_heading`], in dollars.
pub(crate) fn saved_cell(format: OutputFormat, saved: NanoUsd) -> String {
    cost_cells(format, saved).pop().unwrap_or_default()
}

/// The warning for results that are missing receipts.
pub(crate) fn missing_receipts_warning(entries: u64) -> String {
    format!("incomplete result: the queried node is missing the receipts of {entries} log entries")
}

/// The warning for results that `--limit` cut short.
pub(crate) fn limit_warning(limit: usize) -> String {
    format!("the result stops at --limit {limit}, and may be incomplete; raise it, or narrow the query")
}

/// Fetches pages until there are at least `limit` rows.
pub(super) async fn fetch(
    admin: &AdminClient,
    query: &QueryString,
    limit: usize,
) -> Result<UsageReport, CliError> {
    let mut query = query.clone();
    if limit <= MAX_PAGE_LIMIT {
        query.put("limit", &limit.max(1).to_string());
    }
    let mut report: UsageReport = admin.call(routes::GET_USAGE.query(&query).returning()).await?;
    while let Some(cursor) = report.next.as_deref().filter(|_cursor| report.rows.len() < limit) {
        let mut page = query.clone();
        page.put("cursor", cursor);
        let more: UsageReport = admin.call(routes::GET_USAGE.query(&page).returning()).await?;
        report.rows.extend(more.rows);
        report.next = more.next;
    }
    Ok(report)
}

/// The columns of the CSV, with amounts in dollars. Those that are zero throughout are left out from `saved` on.
fn table(report: &UsageReport) -> out::Table {
    let names: Vec<String> = report.by.iter().map(ToString::to_string).collect();
    let sums = ["requests", "attempts", "estimated", "input", "cached_input", "output", "cost"];
    let optional = ["saved", "cached_share", "prompt_cache_saved", "failed", "correction"];
    let heading: Vec<&str> = names.iter().map(String::as_str).chain(sums).chain(optional).collect();
    let mut table = out::Table::new(&heading);
    for row @ UsageGroup { total, .. } in &report.rows {
        let mut cells: Vec<String> = report.by.iter().map(|by| row.shown_value(*by).to_owned()).collect();
        let counts =
            [row.requests(), total.attempts, total.estimated, total.input, total.cached_input, total.output];
        cells.extend(counts.map(|count| count.to_string()));
        cells.extend([
            signed_dollars(total.cost),
            saved_cell(OutputFormat::Table, NanoUsd(total.saved)),
            total.cached_share.map(|share| format!("{:.0}%", share * 100.0)).unwrap_or_default(),
            signed_dollars(total.prompt_cache_saved),
            row.failed.to_string(),
            if row.correction { "yes" } else { "" }.to_owned(),
        ]);
        table.row(cells);
    }
    let has = |is_used: fn(&UsageGroup) -> bool| report.rows.iter().any(is_used);
    let has_caching = has(|row| row.total.cached_input > 0 || row.total.prompt_cache_saved != 0);
    let used = [
        has(|row| row.total.saved > 0),
        has_caching,
        has_caching,
        has(|row| row.failed > 0),
        has(|row| row.correction),
    ];
    let unused = optional.into_iter().zip(used).filter_map(|(name, is_used)| (!is_used).then_some(name));
    table.without(&unused.collect::<Vec<_>>())
}

pub(crate) fn signed_dollars(nanos: i64) -> String {
    format!("{}{}", if nanos < 0 { "-" } else { "" }, dollars(NanoUsd(nanos.unsigned_abs())))
}

async fn show_all_time(admin: &AdminClient, format: OutputFormat) -> CliResult {
    let rows: Vec<UsageRow> = admin.call(routes::GET_USAGE.returning()).await?;
    if format == OutputFormat::Json {
        return super::print_json(&rows);
    }
    let heading = [
        vec!["tenant", "app", "key", "model", "calls", "input", "output"],
        cost_headings(format),
        vec!["correction"],
    ]
    .concat();
    let mut table = out::Table::new(&heading).text_columns(4);
    let has_corrections = rows.iter().any(|row| row.correction);
    for row in rows {
        let without_model = if row.correction { "" } else { CRASH };
        let cells = vec![
            row.tenant.to_string(),
            row.app.to_string(),
            row.key.to_string(),
            row.model.map_or_else(|| without_model.to_owned(), |model| model.to_string()),
            row.calls.to_string(),
            row.input.0.to_string(),
            row.output.0.to_string(),
        ];
        let cost = match format {
            OutputFormat::Csv => {
                vec![row.cost.to_string(), csv_dollars(row.cost), row.correction.to_string()]
            }
            _ => vec![signed_dollars(row.cost), if row.correction { "yes" } else { "" }.to_owned()],
        };
        table.row([cells, cost].concat());
    }
    match format {
        OutputFormat::Csv => out::raw(&table.csv()),
        OutputFormat::Table | OutputFormat::Json if table.is_empty() => {
            out::line("no usage has been recorded yet");
        }
        OutputFormat::Table | OutputFormat::Json if has_corrections => table.print(0),
        OutputFormat::Table | OutputFormat::Json => table.without(&["correction"]).print(0),
    }
    Ok(())
}

/// A URL query string.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryString(String);

impl QueryString {
    /// Builds the query for the given filters.
    pub(crate) fn from_filter(filter: &UsageFilterArgs) -> Self {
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

    pub(crate) fn put(&mut self, name: &str, value: &str) {
        let join = if self.0.is_empty() { "" } else { "&" };
        self.0 = format!("{}{join}{name}={}", self.0, utf8_percent_encode(value, NON_ALPHANUMERIC));
    }
}

impl std::fmt::Display for QueryString {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
