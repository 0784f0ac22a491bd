//! A spend report as a CSV file for accounting: amounts in dollars, and the period in every row and in the file's name.

use base::{NanoUsd, WallMs};
use central_core::events::DisplayCurrency;
use settings::decimal;
use usage_store::{HOUR_MS, ReceiptTotal};
use wire::calendar::BudgetTimeZone;

use super::calendar::local_time;
use super::{convert, text_cell};
use crate::api::SpendReport;

/// The name of the file, with the first and the last day.
pub(super) fn file_name(report: &SpendReport, zone: &BudgetTimeZone) -> String {
    let [first, last] = [report.since.as_millis() + HOUR_MS, report.until.as_millis()].map(|end| {
        let time = local_time(WallMs::from_millis(end.saturating_sub(1)), zone).unwrap_or_default();
        time.split('T').next().unwrap_or_default().to_owned()
    });
    format!("spend-{first}-to-{last}.csv")
}

/// One line for each value with usage in the period.
pub(super) fn csv(report: &SpendReport, zone: &BudgetTimeZone, currency: Option<&DisplayCurrency>) -> String {
    let converted = currency.map(|to| format!(",cost_{}", to.code.to_ascii_lowercase())).unwrap_or_default();
    let has_estimates = report.total.sums.estimated > 0;
    let marked = if has_estimates { ",requests_with_estimated_or_unknown_cost" } else { "" };
    let mut text = format!(
        "{},since,until,time_zone,requests,input_tokens,cached_input_tokens,output_tokens,cost_usd{converted}{marked}\n",
        text_cell(&report.by.to_string())
    );
    let [since, until] = [report.since, report.until].map(|at| local_time(at, zone).unwrap_or_default());
    let zone = if zone.name.is_empty() { "UTC" } else { zone.name.as_str() };
    text.extend(report.rows.iter().filter(|row| row.total.sums != ReceiptTotal::default()).map(|row| {
        let ReceiptTotal { calls, estimated, input, cached_input, output, cost, .. } = row.total.sums;
        let value = text_cell(row.person.as_deref().or(row.value.as_deref()).unwrap_or_default());
        let marked = if has_estimates { format!(",{estimated}") } else { String::new() };
        let dollars = decimal::text(NanoUsd(cost));
        let converted = currency.map(|to| format!(",{}", convert(cost, to))).unwrap_or_default();
        format!(
            "{value},{since},{until},{zone},{calls},{input},{cached_input},{output},{dollars}{converted}{marked}\n"
        )
    }));
    text
}
