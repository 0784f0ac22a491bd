//! `portolan usage bills check`: compares a provider's bill with the totals of central's receipts.

use std::collections::BTreeMap;

use base::Name;
use central_api::{CatalogResponse, UsageReport, routes};
use serde_json::{Value, json};
use settings::{decimal, list_faults};
use usage_store::Dimension;

use super::usage::{self, QueryString};
use crate::args::{BillsCheckArgs, OutputFormat};
use crate::bills::{
    AmountComparison, Bill, ColumnMapping, ComparedLine, Granularity, LineKey, MatchState, ModelNameMap,
    Quantity, RecordedUsage, Tolerance, is_standard_name, reconcile,
};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{files, out};

const MAX_BILL_BYTES: u64 = 64 * 1024 * 1024;
/// Days or hours covered by one usage query, because central limits the groups in a response.
const PERIODS_PER_QUERY: i64 = 24;

/// A bill compared with the usage recorded in `since..until`.
struct BillComparison {
    bill: Bill,
    since: i64,
    until: i64,
    /// Number of lines in the bill outside that range.
    outside: usize,
    lines: Vec<ComparedLine>,
}

pub async fn check(admin: &AdminClient, options: &BillsCheckArgs) -> CliResult {
    let text = files::read_limited(&options.file, MAX_BILL_BYTES)?;
    let columns = ColumnMapping {
        renamed: pairs(&options.column)?.into_iter().map(|(ours, theirs)| (theirs, ours)).collect(),
        ignored: options.ignore.iter().cloned().collect(),
        date_order: options.date_order,
        decimal_mark: options.decimal,
    };
    if let Some(ours) = columns.renamed.values().find(|ours| !is_standard_name(ours)) {
        let message = format!("--column: {ours:?} is not a standard column");
        return Err(CliError::new(ExitReason::Invalid, message)
            .hint("put the standard name first, as in cost=Amount"));
    }
    let file = options.file.display().to_string();
    let bill = Bill::parse(&file, &text, &columns).map_err(|faults| {
        CliError::new(ExitReason::Invalid, format!("the bill is invalid:\n{}", list_faults(&faults)))
    })?;
    describe(&bill);
    let names = names(admin, &options.provider, pairs(&options.model)?.into_iter().collect()).await?;
    let compared = compare(admin, options, bill, &names).await?;
    match options.format() {
        OutputFormat::Json => super::print_json(&compared.json(options))?,
        OutputFormat::Csv => out::raw(&compared.table(csv_cells, csv_heading, true).csv()),
        OutputFormat::Table => compared.show(),
    }
    let mismatches = compared.lines.iter().filter(|line| line.state != MatchState::Agrees).count();
    if mismatches == 0 {
        return Ok(());
    }
    let message = format!("{mismatches} of {} lines do not agree", compared.lines.len());
    if compared.count(MatchState::NotOurs) > 0 && compared.count(MatchState::NotBilled) > 0 {
        let hint = "if the bill has another name for a model, map it with --model THEIRS=OURS";
        return Err(CliError::new(ExitReason::CheckFailed, message).hint(hint));
    }
    Err(CliError::new(ExitReason::CheckFailed, message).hint(
        "`portolan usage receipts --provider NAME --since TIME --until TIME` lists the requests; add `--kind overhead` for failed attempts, which were already charged to budgets; `portolan budgets correct` charges or credits a budget",
    ))
}

/// Reports how the file was read.
fn describe(bill: &Bill) {
    if let Some(export) = bill.export {
        out::stderr_line(format_args!("reading the bill as {}", export.as_str()));
    }
    for (reason, lines) in &bill.skipped {
        let first = lines.first().copied().unwrap_or_default();
        out::stderr_line(format_args!(
            "lines skipped as {}: {}, from line {first}",
            reason.as_str(),
            lines.len()
        ));
    }
}

/// Parses `A=B` option values.
fn pairs(given: &[String]) -> Result<Vec<(String, String)>, CliError> {
    let pair = |text: &String| {
        let split = text.split_once('=').map(|(one, other)| (one.to_owned(), other.to_owned()));
        split
            .ok_or_else(|| CliError::new(ExitReason::Usage, format!("{text:?} is not of the form NAME=NAME")))
    };
    given.iter().map(pair).collect()
}

/// Fetches the catalog's names for the provider's models.
async fn names(
    admin: &AdminClient,
    provider: &Name,
    given: BTreeMap<String, String>,
) -> Result<ModelNameMap, CliError> {
    let CatalogResponse { catalog, .. } = admin.call(routes::GET_CATALOG).await?;
    let all = |kind: &str| catalog.get(kind).and_then(Value::as_array).cloned().unwrap_or_default();
    let text = |object: &Value, field: &str| object.get(field).and_then(Value::as_str).map(str::to_owned);
    if !all("providers").iter().any(|one| text(one, "name").as_deref() == Some(provider.as_str())) {
        out::stderr_line(format!(
            "provider {provider} is not configured; matching models by their former catalog names"
        ));
    }
    let ours =
        all("models").into_iter().filter(|one| text(one, "provider").as_deref() == Some(provider.as_str()));
    let theirs = ours.filter_map(|one| {
        let name = text(&one, "name")?;
        Some((name.clone(), text(&one, "upstream_model").unwrap_or(name)))
    });
    Ok(ModelNameMap::new(theirs.collect(), given))
}

async fn compare(
    admin: &AdminClient,
    options: &BillsCheckArgs,
    bill: Bill,
    names: &ModelNameMap,
) -> Result<BillComparison, CliError> {
    let read = |text: &Option<String>| text.as_deref().map(|text| bill.granularity.parse(text)).transpose();
    let usage_error = |message| CliError::new(ExitReason::Usage, message);
    let since = read(&options.since).map_err(usage_error)?;
    let until = read(&options.until).map_err(usage_error)?;
    let first = bill.lines.first_key_value().map(|(subject, _billed)| subject.period);
    let last = bill.lines.last_key_value().map(|(subject, _billed)| subject.period.saturating_add(1));
    let (Some(since), Some(until)) = (since.or(first), until.or(last)) else {
        return Err(usage_error(
            "the bill has no lines; give the time range with --since and --until".to_owned(),
        ));
    };
    if until <= since {
        return Err(usage_error("--until must be later than --since".to_owned()));
    }
    let before = bill.lines.len();
    let mut bill = bill;
    bill.lines.retain(|subject, _billed| (since..until).contains(&subject.period));
    let outside = before.saturating_sub(bill.lines.len());
    let counted = counted(admin, options, &bill, names, since, until).await?;
    let bill = bill.with_provider_names(&names.with_used(counted.keys().map(|line| line.model.as_str())));
    let lines = reconcile(&bill, &counted, options.tolerance);
    Ok(BillComparison { bill, since, until, outside, lines })
}

/// Fetches the recorded usage of the provider, shadow copies included. Failed attempts are excluded, because only an upper bound is known for
/// them.
async fn counted(
    admin: &AdminClient,
    options: &BillsCheckArgs,
    bill: &Bill,
    names: &ModelNameMap,
    since: i64,
    until: i64,
) -> Result<BTreeMap<LineKey, RecordedUsage>, CliError> {
    let grain = bill.granularity;
    let instant = |at: i64| match grain {
        Granularity::Hour => grain.format(at),
        Granularity::Day => format!("{}T00:00:00Z", grain.format(at)),
    };
    let mut counted = BTreeMap::<LineKey, RecordedUsage>::new();
    let mut from = since;
    let per_day = if grain == Granularity::Day { 1 } else { 24 };
    let days = days_with_usage(admin, &options.provider, (instant(since), instant(until))).await;
    for day in days {
        from = from.max(day.saturating_mul(per_day));
        if from >= until.min(day.saturating_add(1).saturating_mul(per_day)) {
            continue;
        }
        let to = from.saturating_add(PERIODS_PER_QUERY).min(until);
        let mut query = QueryString::default();
        query.put("by", &format!("{},model,provider_key,outcome,kind", grain.as_str()));
        query.put("provider", options.provider.as_str());
        query.put("since", &instant(from));
        query.put("until", &instant(to));
        add(&mut counted, bill, names, usage::fetch(admin, &query, usize::MAX).await?)?;
        from = to;
    }
    Ok(counted)
}

/// The days of a range on which the provider may have usage, in order, so that empty years take no queries.
async fn days_with_usage(admin: &AdminClient, provider: &Name, (since, until): (String, String)) -> Vec<i64> {
    let mut query = QueryString::default();
    query.put("by", "day");
    query.put("provider", provider.as_str());
    query.put("since", &since);
    query.put("until", &until);
    let listed = usage::fetch(admin, &query, usize::MAX).await.ok().and_then(|report| {
        let days = report.rows.into_iter().map(|mut row| row.values.remove(&Dimension::Day).flatten());
        days.map(|day| Granularity::Day.parse(&day?).ok()).collect::<Option<Vec<i64>>>()
    });
    // The range may be too large for one query. Any other error recurs in the queries of its days.
    listed.unwrap_or_else(|| {
        let today = i64::try_from(runtime::Host::real().wall().as_millis() / 86_400_000).unwrap_or_default();
        (0..=today + 1).collect()
    })
}

fn add(
    counted: &mut BTreeMap<LineKey, RecordedUsage>,
    bill: &Bill,
    names: &ModelNameMap,
    mut report: UsageReport,
) -> Result<(), CliError> {
    // A credit is subtracted from the usage that it corrects.
    report.rows.sort_by_key(|row| row.correction);
    let time = if bill.granularity == Granularity::Day { Dimension::Day } else { Dimension::Hour };
    for mut row in report.rows {
        let mut value = |by| row.values.remove(&by).flatten().unwrap_or_default();
        let model = value(Dimension::Model);
        let is_billed = match value(Dimension::Kind).as_str() {
            "call" | "shadow" => value(Dimension::Outcome) != "failed",
            // A correction for one of the provider's models is a repricing.
            kind => kind == usage_store::CORRECTION_KIND && !model.is_empty(),
        };
        if !is_billed {
            continue;
        }
        let period = bill.granularity.parse(&value(time)).map_err(CliError::local)?;
        let model = names.for_catalog_model(&model);
        let key = bill.has_keys.then(|| value(Dimension::ProviderKey));
        counted.entry(LineKey { period, model, key }).or_default().add(&row.total);
    }
    Ok(())
}

impl BillComparison {
    fn count(&self, state: MatchState) -> usize {
        self.lines.iter().filter(|line| line.state == state).count()
    }

    /// Sums each quantity over all lines.
    fn totals(&self) -> BTreeMap<Quantity, AmountComparison> {
        let mut totals = BTreeMap::<Quantity, AmountComparison>::new();
        for (figure, one) in self.lines.iter().flat_map(|line| &line.quantities) {
            let total = totals.entry(*figure).or_default();
            total.billed = total.billed.saturating_add(one.billed);
            total.counted = total.counted.saturating_add(one.counted);
        }
        totals
    }

    fn json(&self, options: &BillsCheckArgs) -> Value {
        let Tolerance(millionths) = options.tolerance;
        let states: BTreeMap<&str, usize> =
            MatchState::ALL.into_iter().map(|state| (state.as_str(), self.count(state))).collect();
        json!({
            "provider": options.provider,
            "by": self.bill.granularity.as_str(),
            "since": self.bill.granularity.format(self.since),
            "until": self.bill.granularity.format(self.until),
            "tolerance_millionths": millionths,
            "lines_outside": self.outside,
            "lines_skipped": self.bill.skipped.values().map(Vec::len).sum::<usize>(),
            "states": states,
            "totals": figures_json(&self.totals()),
            "rows": self.lines.iter().map(|line| json!({
                "state": line.state.as_str(),
                "lines": line.lines,
                self.bill.granularity.as_str(): self.bill.granularity.format(line.subject.period),
                "model": line.subject.model,
                "key": line.subject.key,
                "estimated": line.estimated,
                "figures": figures_json(&line.quantities),
            })).collect::<Vec<_>>(),
        })
    }

    fn table(
        &self,
        cells: impl Fn(Option<&AmountComparison>, Quantity) -> Vec<String>,
        heading: impl Fn(Quantity) -> Vec<String>,
        adds_dollars: bool,
    ) -> out::Table {
        let figures = &self.bill.quantities;
        let mut first =
            vec!["state".to_owned(), "line".to_owned(), self.bill.granularity.as_str().to_owned()];
        first.extend(["model", "key", "estimated"].map(str::to_owned));
        let text_columns = first.len();
        first.extend(figures.iter().flat_map(|figure| heading(*figure)));
        let adds_dollars = adds_dollars && figures.contains(&Quantity::Cost);
        if adds_dollars {
            first.extend(["cost_billed_usd", "cost_counted_usd", "cost_more_usd"].map(str::to_owned));
        }
        let mut table =
            out::Table::new(&first.iter().map(String::as_str).collect::<Vec<_>>()).text_columns(text_columns);
        for line in &self.lines {
            let numbers: Vec<_> = line.lines.iter().map(ToString::to_string).collect();
            let mut row = vec![
                line.state.as_str().to_owned(),
                numbers.join(" "),
                self.bill.granularity.format(line.subject.period),
                line.subject.model.clone(),
                line.subject.key.clone().unwrap_or_default(),
                line.estimated.to_string(),
            ];
            row.extend(figures.iter().flat_map(|figure| cells(line.quantities.get(figure), *figure)));
            if adds_dollars {
                row.extend(line.quantities.get(&Quantity::Cost).map(dollar_cells).unwrap_or_default());
            }
            table.row(row);
        }
        table
    }

    fn show(&self) {
        if self.lines.is_empty() {
            out::line("no billed or recorded usage in this time range");
        } else {
            self.table(table_cells, |figure| vec![figure.as_str().to_owned()], false).print(0);
        }
        for (figure, total) in self.totals() {
            out::line(format!("{}: {}", figure.as_str(), format_amounts(&total, figure)));
        }
        let states = MatchState::ALL.map(|state| format!("{} {}", self.count(state), state.as_str()));
        out::line(states.join(", "));
        if self.outside > 0 {
            out::stderr_line(format!(
                "{} lines of the bill are outside the requested time range",
                self.outside
            ));
        }
    }
}

fn figures_json(figures: &BTreeMap<Quantity, AmountComparison>) -> Value {
    let of = |(figure, one): (&Quantity, &AmountComparison)| {
        let value = json!({
            "billed": one.billed,
            "counted": one.counted,
            "more": i64::try_from(one.excess()).unwrap_or(i64::MAX),
            "percent": one.percent(),
        });
        (figure.as_str().to_owned(), value)
    };
    Value::Object(figures.iter().map(of).collect())
}

fn csv_heading(figure: Quantity) -> Vec<String> {
    ["billed", "counted", "more", "percent"].map(|part| format!("{}_{part}", figure.as_str())).into()
}

fn csv_cells(one: Option<&AmountComparison>, _figure: Quantity) -> Vec<String> {
    let Some(one) = one else { return vec![String::new(); 4] };
    vec![
        one.billed.to_string(),
        one.counted.to_string(),
        one.excess().to_string(),
        one.percent().unwrap_or_default(),
    ]
}

/// A billed cost, the recorded cost and their difference, in dollars.
fn dollar_cells(cost: &AmountComparison) -> [String; 3] {
    [cost.billed.into(), cost.counted.into(), cost.excess()].map(|nano| dollars(nano, ""))
}

/// Formats nano-dollars, with `unit` after the sign.
fn dollars(nano: i128, unit: &str) -> String {
    let size = base::NanoUsd(u64::try_from(nano.unsigned_abs()).unwrap_or(u64::MAX));
    format!("{}{unit}{}", if nano < 0 { "-" } else { "" }, decimal::text(size))
}

fn table_cells(one: Option<&AmountComparison>, figure: Quantity) -> Vec<String> {
    vec![one.map(|one| format_amounts(one, figure)).unwrap_or_default()]
}

/// Formats the billed amount, followed by the recorded amount and the difference if they differ.
fn format_amounts(one: &AmountComparison, figure: Quantity) -> String {
    let amount = |amount: i128| match figure {
        Quantity::Cost => dollars(amount, "$"),
        _count => amount.to_string(),
    };
    if one.excess() == 0 {
        return amount(one.billed.into());
    }
    let sign = if one.excess() < 0 { '-' } else { '+' };
    let difference = amount(one.excess().abs());
    let percent = one.percent().map(|percent| format!(", {percent} %")).unwrap_or_default();
    format!(
        "{} billed, {} recorded ({sign}{difference}{percent})",
        amount(one.billed.into()),
        amount(one.counted.into())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_also_given_in_dollars_with_the_sign_of_the_difference() {
        let cost = AmountComparison { billed: 1_250_000_000, counted: 2_000_000_001, agrees: false };
        assert_eq!(dollar_cells(&cost), ["1.25", "2.000000001", "-0.750000001"]);
    }
}
