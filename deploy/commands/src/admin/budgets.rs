//! `portolan budgets`: balances and manual corrections.

use base::{Amount, Name, Unit, WindowId};
use central_api::{BudgetAccount, CorrectionRequest, routes};
use settings::decimal;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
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
pub(super) async fn list(admin: &AdminClient, only: Option<&Name>, as_json: bool) -> CliResult {
    print(admin, only, as_json, &LEASE_COLUMNS).await
}

/// As [`list`], with the credit that edges hold.
pub(super) async fn show(admin: &AdminClient, only: Option<&Name>, as_json: bool) -> CliResult {
    print(admin, only, as_json, &[]).await
}

async fn print(admin: &AdminClient, only: Option<&Name>, as_json: bool, omitted: &[&str]) -> CliResult {
    let mut budgets = admin.call(routes::LIST_BUDGET_ACCOUNTS).await?;
    budgets.budgets.retain(|row| only.is_none_or(|name| row.budget == *name));
    if let Some(name) = only.filter(|_| budgets.budgets.is_empty()) {
        return Err(no_budget(name));
    }
    if as_json {
        return super::print_json(&budgets);
    }
    let heading = [
        "budget",
        "pays for",
        "window",
        "limit",
        "spent",
        "at edges",
        "remaining",
        "reserved",
        "debt",
        "held by",
    ];
    let mut table = out::Table::new(&heading);
    for row in &budgets.budgets {
        table.row(cells(row));
    }
    if table.is_empty() {
        out::line("no budgets");
    } else {
        table.without(omitted).print(0);
    }
    Ok(())
}

fn cells(row: &BudgetAccount) -> Vec<String> {
    let of = |value: Amount| amount(row.unit, value.0.into());
    let holders = row.holders.iter().filter(|holder| holder.held > Amount::ZERO);
    let holders: Vec<_> = holders
        .map(|holder| {
            let ended =
                if holder.lives { String::new() } else { format!(" (life {}, ended)", holder.life.0) };
            format!("{} {}{ended}", holder.edge, of(holder.held))
        })
        .collect();
    let span = match (row.window, row.until) {
        (Window::Rolling { seconds }, _) => format!("rolling {seconds}s"),
        (_, Some(end)) => format!("until {}", utc(end.as_millis())),
        (_, None) => window(row.since),
    };
    vec![
        row.budget.to_string(),
        row.scope.clone(),
        span,
        match row.total_limit {
            Some(total) if total.0 != row.limit.0.saturating_mul(row.accounts) => {
                format!("{} in all", of(total))
            }
            _equal if row.accounts > 1 => format!("{} × {}", row.accounts, of(row.limit)),
            _single => of(row.limit),
        },
        of(row.spent),
        of(row.held.saturating_sub(row.reserved)),
        of(row.unspent.unwrap_or(row.remaining)),
        of(row.reserved),
        of(row.debt),
        holders.join(", "),
    ]
}

pub(super) async fn correct(admin: &AdminClient, options: &CorrectArgs) -> CliResult {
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
    let instant = || {
        let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
        u64::try_from(at.unix_timestamp()).ok()?.checked_mul(1_000)
    };
    text.parse().ok().or_else(instant).map(WindowId).ok_or_else(|| {
        usage_error(format!(
            "{text:?} is not a valid window; give its start time, such as 2026-01-31T00:00:00Z"
        ))
    })
}
