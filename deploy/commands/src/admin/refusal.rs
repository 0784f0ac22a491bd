//! `portolan explain`: shows which edge rejected a call and why, with budget balances then and now.

use base::{Amount, Unit};
use central_api::{RefusalBudget, RefusalResponse};

use super::status::amount;
use crate::out;
use crate::out::utc;

pub(super) fn print(refusal: &RefusalResponse) {
    for line in lines(refusal) {
        out::line(&line);
    }
    if !refusal.budgets.is_empty() {
        out::raw(&table(&refusal.budgets).text(0));
    }
    for line in refusal.budgets.iter().filter_map(shortfall_note) {
        out::line(&line);
    }
}

fn lines(refusal: &RefusalResponse) -> Vec<String> {
    let RefusalResponse { edge, region, tenant, app, key, .. } = refusal;
    let asked = refusal.requested_model.as_ref().map(|asked| format!(" for {asked}")).unwrap_or_default();
    let central = if refusal.attached { "" } else { ", while disconnected from central," };
    let at = utc(refusal.at);
    let mut lines = vec![
        format!("{at}: {edge} ({region}){central} refused a request{asked} from {tenant}/{app}, key {key}"),
        format!("{}: {}", refusal.code.as_str(), refusal.message),
    ];
    lines.extend(refusal.limit.as_ref().map(|limit| format!("limit: {limit}")));
    lines.extend(refusal.budget.as_ref().map(|budget| format!("budget: {budget}")));
    lines
}

fn table(budgets: &[RefusalBudget]) -> out::Table {
    out::Table::of(budgets)
        .column("budget", |row| match &row.user {
            Some(user) => format!("{} (user {user})", row.budget),
            None => row.budget.to_string(),
        })
        .column("needed", |row| amount(row.unit.unwrap_or(Unit::Requests), row.needed))
        .column("free at edge", |row| amount(row.unit.unwrap_or(Unit::Requests), row.free))
        .column("held at edge", |row| amount(row.unit.unwrap_or(Unit::Requests), row.held))
        .column("spent, as edge knew", |row| {
            row.last_grant
                .map(|said| amount(row.unit.unwrap_or(Unit::Requests), said.spent))
                .unwrap_or_default()
        })
        .column("spent, now", |row| {
            let now = row.now.as_ref();
            now.map(|now| amount(row.unit.unwrap_or(Unit::Requests), now.spent)).unwrap_or_default()
        })
        .column("limit", |row| {
            let now = row.now.as_ref();
            now.map(|now| amount(row.unit.unwrap_or(Unit::Requests), now.limit)).unwrap_or_default()
        })
        .column("remaining", |row| {
            let now = row.now.as_ref();
            now.map(|now| amount(row.unit.unwrap_or(Unit::Requests), now.unspent.unwrap_or(now.remaining)))
                .unwrap_or_default()
        })
        .build()
}

/// Explains why the budget would still reject the call, or notes that it was removed.
fn shortfall_note(row: &RefusalBudget) -> Option<String> {
    let Some(now) = &row.now else { return Some(format!("{} is no longer configured", row.budget)) };
    let of = |value: Amount| amount(now.unit, value);
    let holders: Vec<String> = now
        .holders
        .iter()
        .filter(|holder| holder.held > Amount::ZERO)
        .map(|holder| format!("{} {}", holder.edge, of(holder.held)))
        .collect();
    // A soft budget rejects by its thresholds, which the message explains, and never by its remaining amount.
    if now.soft || row.needed <= now.remaining {
        return None;
    }
    let until = now.until.map(|end| format!("; the budget resets at {}", utc(end))).unwrap_or_default();
    let credit = if holders.is_empty() {
        "no edge holds any of its credit".to_owned()
    } else {
        format!("credit is leased to {}", holders.join(", "))
    };
    if now.reserved > Amount::ZERO && now.unspent.is_some_and(|unspent| row.needed <= unspent) {
        let reserved = of(now.reserved);
        return Some(format!(
            "{}: {reserved} of what remains is reserved for lost edges, and {credit}{until}",
            row.budget
        ));
    }
    let what =
        if now.unspent.is_some_and(|unspent| row.needed <= unspent) { "can be granted" } else { "remains" };
    Some(format!("{}: less {what} than the request needed, and {credit}{until}", row.budget))
}
