//! `portolan usage --period`: the spend of a calendar period in a time zone, in dollars.

use serde_json::Value;

use super::print_json;
use super::usage::{QueryString, limit_warning};
use crate::args::{OutputFormat, Usage};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::out::{self, Table};

pub(super) async fn show(admin: &AdminClient, options: &Usage, period: &str) -> CliResult {
    let mut query = QueryString::from_filter(&options.chosen);
    query.put("period", period);
    query.put("by", &if options.by.is_empty() { "tenant".to_owned() } else { options.by.join(",") });
    options.time_zone.iter().for_each(|zone| query.put("time_zone", zone));
    query.put("format", "statement");
    let mut download = admin.download(&query.path("/v1/spend")).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = download.chunk().await? {
        bytes.extend_from_slice(&chunk);
    }
    let mut reader = csv::Reader::from_reader(bytes.as_slice());
    let heading = reader.headers().map_err(CliError::local)?.clone();
    let rows = reader
        .records()
        .take(options.chosen.limit)
        .collect::<Result<Vec<_>, _>>()
        .map_err(CliError::local)?;
    if reader.records().next().is_some() {
        out::stderr_line(limit_warning(options.chosen.limit));
    }
    let mut table = Table::new(&heading.iter().collect::<Vec<_>>());
    rows.iter().for_each(|row| table.row(row.iter().map(str::to_owned).collect()));
    match options.chosen.format() {
        OutputFormat::Csv => out::raw(&table.csv()),
        OutputFormat::Table if table.is_empty() => out::line("no matching usage"),
        OutputFormat::Table => table.print(0),
        OutputFormat::Json => {
            let objects = rows.iter().map(|row| heading.iter().zip(row).collect::<Value>());
            return print_json(&objects.collect::<Vec<_>>());
        }
    }
    Ok(())
}
