//! A usage report as CSV. The admin API and the command both write it with this module.

use base::{NanoUsd, WallMs};
use settings::{decimal, escape_controls};
use usage_store::Dimension;
use wire::calendar::BudgetTimeZone;

use super::{Currency, UsageGroup, UsageReport};

/// The columns after the dimensions. The last four have the names that accountants expect.
const COLUMNS: &str = "calls,attempts,estimated,input,cached_input,output,cost,cost_usd,saved_usd,cached_share,\
                       prompt_cache_saved_usd,failed,correction,since,until,time_zone,final,requests,input_tokens,\
                       cached_input_tokens,output_tokens";

impl UsageReport {
    /// The start and the end of the period in RFC 3339, in the report's zone; empty if unbounded.
    pub fn local_period(&self) -> [String; 2] {
        let zone = central_core::yaml::time_zone(&self.time_zone).unwrap_or_default();
        [self.since, self.until].map(|at| at.and_then(|at| local_time(at, &zone)).unwrap_or_default())
    }

    /// The heading and one line for each row (RFC 4180, but with LF line endings).
    pub fn csv(&self) -> String {
        let text = |value: &str| csv_cell(&escape_controls(value), true);
        let mut heading: Vec<String> = self.by.iter().map(|by| text(&by.to_string())).collect();
        heading.push(COLUMNS.to_owned());
        heading.extend(self.currency.iter().map(|to| format!("cost_{}", to.code.to_ascii_lowercase())));
        let [since, until] = self.local_period();
        let line = |row: &UsageGroup| {
            let total = &row.total;
            let tokens = format!("{},{},{}", total.input, total.cached_input, total.output);
            let mut cells: Vec<String> = self.by.iter().map(|by| text(row.shown_value(*by))).collect();
            cells.extend([
                format!("{},{},{},{tokens},{}", total.calls, total.attempts, total.estimated, total.cost),
                csv_dollars(total.cost),
                decimal::text(NanoUsd(total.saved)),
                total.cached_share.map(|share| format!("{share:.4}")).unwrap_or_default(),
                csv_dollars(total.prompt_cache_saved),
                format!("{},{}", row.failed, row.correction),
                format!("{since},{until},{},{},{},{tokens}", self.time_zone, self.is_final, row.requests()),
            ]);
            cells.extend(self.currency.iter().map(|to| convert(total.cost, to)));
            cells
        };
        [heading].into_iter().chain(self.rows.iter().map(line)).map(|cells| cells.join(",") + "\n").collect()
    }
}

impl UsageGroup {
    /// The calls that did not fail.
    pub const fn requests(&self) -> u64 {
        self.total.calls.saturating_sub(self.failed)
    }

    /// The value of a dimension, with a person's name in place of the hash; empty if it is absent.
    pub fn shown_value(&self, dimension: Dimension) -> &str {
        let person = self.person.as_deref().filter(|_name| dimension == Dimension::User);
        person.or_else(|| self.values.get(&dimension)?.as_deref()).unwrap_or_default()
    }
}

/// An instant in RFC 3339, with the zone's offset.
pub fn local_time(at: WallMs, zone: &BudgetTimeZone) -> Option<String> {
    let utc = at.as_millis().cast_signed();
    let local = zone.local(at.as_millis()).cast_signed();
    let offset = jiff::tz::Offset::from_seconds(i32::try_from((local - utc) / 1_000).ok()?).ok()?;
    let at = at.timestamp();
    Some(if offset.is_zero() { at.to_string() } else { at.display_with_offset(offset).to_string() })
}

const fn sign(amount: i64) -> &'static str {
    if amount < 0 { "-" } else { "" }
}

/// Nano-dollars as an exact decimal number of dollars.
pub fn csv_dollars(nanos: i64) -> String {
    format!("{}{}", sign(nanos), decimal::text(NanoUsd(nanos.unsigned_abs())))
}

/// Converts nano-dollars to a decimal with six places, rounded half away from zero.
fn convert(cost: i64, currency: &Currency) -> String {
    const PER_MILLIONTH: u128 = 1_000_000_000_000;
    let Ok(rate) = decimal::dollars(&currency.per_usd) else { return String::new() };
    let millionths =
        (u128::from(cost.unsigned_abs()) * u128::from(rate.0) + PER_MILLIONTH / 2) / PER_MILLIONTH;
    format!("{}{}.{:06}", sign(cost), millionths / 1_000_000, millionths % 1_000_000)
}

/// Puts an apostrophe before text that a spreadsheet would evaluate, and quotes separators. Some locales split at
/// semicolons and evaluate the full-width signs. A signed number stays as it is, unless the column `is_text`.
pub fn csv_cell(cell: &str, is_text: bool) -> String {
    let is_formula = cell.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let mark = if is_formula && (is_text || !is_signed_number(cell)) { "'" } else { "" };
    if cell.contains([',', ';', '"']) {
        format!("\"{mark}{}\"", cell.replace('"', "\"\""))
    } else {
        format!("{mark}{cell}")
    }
}

fn is_signed_number(cell: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    cell.strip_prefix(['+', '-']).is_some_and(|number| number.splitn(2, '.').all(is_digits))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn csv_keeps_text_as_text_and_has_the_period_and_the_display_currency() {
        let row = json!({
            "values": {"tag": "=A(\"b\")", "user": "07"}, "person": "Ann", "calls": 2, "attempts": 3, "estimated": 0,
            "input": 8, "cached_input": 2, "output": 1, "cost": 1_500_000_000, "saved": 250_000_000,
            "prompt_cache_saved": -500_000_000, "cached_share": 0.25, "failed": 1,
        });
        let report = json!({
            "by": ["tag", "user"], "since": 1_774_652_400_000_u64, "until": 1_774_908_000_000_u64, "missing_entries": 0,
            "time_zone": "Europe/Berlin", "currency": {"code": "EUR", "per_usd": "0.92", "set_at": 0}, "rows": [row],
        });
        assert_eq!(
            serde_json::from_value::<UsageReport>(report).unwrap().csv(),
            "tag,user,calls,attempts,estimated,input,cached_input,output,cost,cost_usd,saved_usd,cached_share,\
             prompt_cache_saved_usd,failed,correction,since,until,time_zone,final,requests,input_tokens,\
             cached_input_tokens,output_tokens,cost_eur\n\
             \"'=A(\"\"b\"\")\",Ann,2,3,0,8,2,1,1500000000,1.5,0.25,0.2500,-0.5,1,false,2026-03-28T00:00:00+01:00,\
             2026-03-31T00:00:00+02:00,Europe/Berlin,false,1,8,2,1,1.380000\n"
        );
    }
}
