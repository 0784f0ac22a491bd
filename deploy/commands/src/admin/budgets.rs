//! `portolan budgets`: balances and manual corrections.

use base::{Amount, Name, Unit, WallMs, WindowId};
use central_api::{CorrectionRequest, routes};
use settings::decimal;
use wire::catalog::Window;

use super::decisions::print_decision;
use super::status::{amount, window};
use crate::args::CorrectArgs;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out;
use crate::out::utc;

/// The columns about the credit that edges hold.
pub(crate) const LEASE_COLUMNS: [&str; 4] = ["at edges", "reserved", "debt", "held by"];

/// Prints each budget's limit, spend and remainder.
pub async fn list(admin: &AdminClient, only: Option<&Name>, as_json: bool) -> CliResult {
    print(admin, only, as_json, &LEASE_COLUMNS).await
}

/// As [`list`], with the credit that edges hold.
pub async fn show(admin: &AdminClient, only: Option<&Name>, as_json: bool) -> CliResult {
    print(admin, only, as_json, &[]).await
}

async fn print(admin: &AdminClient, only: Option<&Name>, as_json: bool, omitted: &[&str]) -> CliResult {
    let mut budgets = admin.call(routes::LIST_BUDGET_ACCOUNTS).await?;
    budgets.budgets.retain(|row| only.is_none_or(|name| row.budget == *name));
    if let Some(name) = only.filter(|_| budgets.budgets.is_empty()) {
        return Err(no_budget(name));
    }
    out::report(as_json, &budgets, || {
        out::Table::of(&budgets.budgets)
            .column("budget", |row| &row.budget)
            .column("pays for", |row| &row.scope)
            .column("window", |row| match (row.window, row.until) {
                (Window::Rolling { seconds }, _) => format!("rolling {seconds}s"),
                (_, Some(end)) => format!("until {}", utc(end)),
                (_, None) => window(row.since),
            })
            .column("limit", |row| match row.total_limit {
                Some(total) if total.0 != row.limit.0.saturating_mul(row.accounts) => {
                    format!("{} in all", amount(row.unit, total))
                }
                _equal if row.accounts > 1 => format!("{} × {}", row.accounts, amount(row.unit, row.limit)),
                _single => amount(row.unit, row.limit),
            })
            .column("spent", |row| amount(row.unit, row.spent))
            .column("at edges", |row| amount(row.unit, row.held.saturating_sub(row.reserved)))
            .column("remaining", |row| amount(row.unit, row.unspent.unwrap_or(row.remaining)))
            .column("reserved", |row| amount(row.unit, row.reserved))
            .column("debt", |row| amount(row.unit, row.debt))
            .column("held by", |row| {
                let of = |value: Amount| amount(row.unit, value);
                let holders = row.holders.iter().filter(|holder| holder.held > Amount::ZERO);
                let holders: Vec<_> = holders
                    .map(|holder| {
                        let ended = if holder.lives {
                            String::new()
                        } else {
                            format!(" (life {}, ended)", holder.life.0)
                        };
                        format!("{} {}{ended}", holder.edge, of(holder.held))
                    })
                    .collect();
                holders.join(", ")
            })
            .build()
            .without(omitted)
            .print_or("no budgets");
    })
}

pub async fn correct(admin: &AdminClient, options: &CorrectArgs) -> CliResult {
    let budgets = admin.call(routes::LIST_BUDGET_ACCOUNTS).await?;
    let known = budgets.budgets.iter().find(|row| row.budget == options.budget);
    let unit = known.map(|row| row.unit).ok_or_else(|| no_budget(&options.budget))?;
    let of = |text: &Option<String>| text.as_deref().map(|text| parse_amount(unit, text)).transpose();
    let correction = CorrectionRequest {
        reason: options.reason.clone(),
        user: options.user.clone(),
        window: options.window.as_deref().map(parse_window).transpose()?,
        charge: of(&options.charge)?,
        credit: of(&options.credit)?,
        id: options.id.clone(),
    };
    let decided = admin.send(routes::CORRECT_BUDGET.at(&options.budget), &correction).await?;
    print_decision(&decided, options.report.json)
}

fn no_budget(name: &Name) -> CliError {
    CliError::new(ExitReason::Refused, format!("unknown budget {name}"))
        .hint("`portolan budgets list` shows them")
}

fn usage_error(message: impl std::fmt::Display) -> CliError {
    CliError::new(ExitReason::Usage, message)
}

/// Parses an amount in the budget's unit. Money is given in dollars.
fn parse_amount(unit: Unit, text: &str) -> Result<Amount, CliError> {
    match unit {
        Unit::NanoUsd => decimal::dollars(text).map(|money| Amount(money.0)).map_err(usage_error),
        Unit::Tokens | Unit::InputTokens | Unit::OutputTokens | Unit::Requests => {
            text.parse().map(Amount).map_err(|_bad| usage_error(format!("{text:?} is not a whole number")))
        }
    }
}

/// Parses a window's start: Unix milliseconds, as in JSON output, or an RFC 3339 timestamp.
fn parse_window(text: &str) -> Result<WindowId, CliError> {
    let instant = || Some(WallMs::parse(text)?.as_millis() / 1_000 * 1_000);
    text.parse().ok().or_else(instant).map(WindowId).ok_or_else(|| {
        usage_error(format!(
            "{text:?} is not a valid window; give its start time, such as 2026-01-31T00:00:00Z"
        ))
    })
}
