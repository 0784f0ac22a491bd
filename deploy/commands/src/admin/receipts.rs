//! `portolan usage receipts`: the billing records of individual calls.

use central_api::{ReceiptRow, ReceiptsResponse, routes};
use usage_store::Dimension;

use super::usage::{
    QueryString, check_filters, cost_cells, cost_headings, limit_warning, missing_receipts_warning,
    saved_cell, saved_heading,
};
use crate::args::{self, OutputFormat, UsageFilterArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out;
use crate::out::utc;

/// Receipts per request.
const PAGE_SIZE: usize = 1_000;

/// The dimensions shown as columns.
const COLUMNS: [Dimension; 10] = [
    Dimension::Kind,
    Dimension::Tenant,
    Dimension::App,
    Dimension::Key,
    Dimension::Scenario,
    Dimension::Model,
    Dimension::Region,
    Dimension::ServedBy,
    Dimension::Outcome,
    Dimension::Code,
];

pub async fn show(admin: &AdminClient, options: &args::Receipts) -> CliResult {
    let mut query = QueryString::from_filter(&options.chosen);
    if let Some(request) = &options.request {
        query.put("request", request);
    }
    let found = fetch(admin, &query, &options.chosen).await?;
    if found.missing_entries > 0 {
        out::stderr_line(missing_receipts_warning(found.missing_entries));
    }
    if found.next.is_some() {
        out::stderr_line(limit_warning(options.chosen.limit));
    }
    if found.receipts.is_empty() && options.request.is_some() {
        let message = "no receipt was found for that request";
        return Err(CliError::new(ExitReason::Refused, message).hint(
            "receipts arrive up to a second after a request ends; rejected requests have none; for an idempotent replay, use the ID in its x-portolan-original-request header",
        ));
    }
    match options.chosen.format() {
        OutputFormat::Json => return super::print_json(&found),
        OutputFormat::Csv => out::raw(&table(&found.receipts, OutputFormat::Csv).csv()),
        OutputFormat::Table if found.receipts.is_empty() => out::line("no receipts"),
        OutputFormat::Table => table(&found.receipts, OutputFormat::Table).print(0),
    }
    Ok(())
}

/// Fetches all pages, up to `--limit`.
async fn fetch(
    admin: &AdminClient,
    query: &QueryString,
    filter: &UsageFilterArgs,
) -> Result<ReceiptsResponse, CliError> {
    let mut all =
        ReceiptsResponse { missing_entries: 0, receipts: Vec::new(), next: None, unknown: Vec::new() };
    loop {
        let mut page = query.clone();
        let more = filter.limit.saturating_sub(all.receipts.len());
        page.put("limit", &more.clamp(1, PAGE_SIZE).to_string());
        if let Some(cursor) = &all.next {
            page.put("cursor", cursor);
        }
        let found = admin.call(routes::LIST_RECEIPTS.query(&page)).await?;
        check_filters(&found.unknown)?;
        all.missing_entries = all.missing_entries.max(found.missing_entries);
        all.receipts.extend(found.receipts);
        all.next = found.next;
        if all.next.is_none() || all.receipts.len() >= filter.limit {
            return Ok(all);
        }
    }
}

pub(super) fn table(receipts: &[ReceiptRow], format: OutputFormat) -> out::Table {
    let has_routing = receipts.iter().any(|receipt| receipt.rule.is_some() || receipt.rollout.is_some());
    let has_tools = receipts.iter().any(|receipt| receipt.tool.is_some());
    let has_hits = receipts.iter().any(|receipt| receipt.saved.is_some());
    let has_attributes = receipts.iter().flat_map(attribute_cells).any(|cell| !cell.is_empty());
    let shown = COLUMNS.iter().map(|one| one.as_str());
    let heading: Vec<&str> = ["ended", "request", "edge", "user"]
        .into_iter()
        .chain(shown)
        .chain(["input", "output"])
        .chain(cost_headings(format))
        .chain(["rule", "rollout", "arm"].into_iter().filter(|_| has_routing))
        .chain(has_tools.then_some("tool"))
        .chain(has_hits.then(|| saved_heading(format)))
        .chain(["environment", "labels", "tags"].into_iter().filter(|_| has_attributes))
        .collect();
    let mut table = out::Table::new(&heading).text_columns(heading.len());
    for receipt in receipts {
        let who = [utc(receipt.at), receipt.request.clone(), receipt.edge.to_string()];
        let user = receipt.user.clone().unwrap_or_default();
        let values = COLUMNS.iter().map(|one| receipt.values.get(one).cloned().flatten().unwrap_or_default());
        let sums = [receipt.input.0.to_string(), receipt.output.0.to_string()];
        let mut cost = cost_cells(format, receipt.cost);
        if receipt.estimated && format == OutputFormat::Table {
            cost.iter_mut().for_each(|cell| {
                cell.push_str(if receipt.unpriced { " (no price)" } else { " (estimated)" });
            });
        }
        let names = [&receipt.rule, &receipt.rollout].map(|name| name.as_ref().map(base::Name::as_str));
        let routing = names.into_iter().chain([receipt.arm.map(wire::rollout::Arm::as_str)]);
        let routing = routing.filter(|_| has_routing).map(|text| text.unwrap_or_default().to_owned());
        let tool = has_tools.then(|| receipt.tool.clone().unwrap_or_default());
        let saved =
            has_hits.then(|| receipt.saved.map(|saved| saved_cell(format, saved)).unwrap_or_default());
        let optional = routing
            .chain(tool)
            .chain(saved)
            .chain(attribute_cells(receipt).into_iter().filter(|_| has_attributes));
        table.row(
            who.into_iter().chain([user]).chain(values).chain(sums).chain(cost).chain(optional).collect(),
        );
    }
    table
}

/// The environment, the labels and the tags.
fn attribute_cells(receipt: &ReceiptRow) -> [String; 3] {
    let labels: Vec<_> = receipt.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    [
        receipt.environment.as_ref().map(ToString::to_string).unwrap_or_default(),
        labels.join(","),
        receipt.tags.join(","),
    ]
}
