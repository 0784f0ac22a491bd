//! Decides which threshold an account of a budget has reached, and describes the budget in events.

use std::time::Duration;

use base::{Amount, NanoUsd, Unit, WallMs};
use central_core::events::Occurrence;
use central_core::ledger::Utilization;
use serde_json::{Value, json};
use wire::catalog::{Budget, Catalog, Window};

/// The shares of its limit at which every budget has an event, in thousandths. A strict budget rejects requests before
/// it reaches its whole limit.
const DEFAULT_THRESHOLDS: [u16; 3] = [800, 950, 1_000];
/// A rolling budget has events again after falling below this share of its burst, in thousandths.
const REARM_BELOW: u16 = 500;
/// The minimum time from a rolling budget's first event until it has events again. A short one refills in seconds.
const REARM_AFTER: Duration = Duration::from_secs(3_600);

/// The occurrence to record for an account, given the recorded one; `None` if no threshold applies.
pub(super) fn reached(
    budget: &Budget,
    used: &Utilization,
    recorded: Option<Occurrence>,
    now: WallMs,
) -> Option<Occurrence> {
    if used.capacity == Amount::ZERO {
        return None;
    }
    let is_reached =
        |level: u16| u128::from(used.spent.0) * 1_000 >= u128::from(used.capacity.0) * u128::from(level);
    let thresholds =
        budget.thresholds.iter().map(|threshold| threshold.at_per_mille).chain(DEFAULT_THRESHOLDS);
    let level = thresholds.filter(|level| is_reached(*level)).max();
    if !is_rolling(budget) {
        return level.map(|level| Occurrence { id: used.window.0, level });
    }
    match recorded {
        Some(before)
            if is_reached(REARM_BELOW) || now.since(WallMs::from_millis(before.id)) < REARM_AFTER =>
        {
            Some(Occurrence { id: before.id, level: before.level.max(level.unwrap_or_default()) })
        }
        _rearmed => level.map(|level| Occurrence { id: now.as_millis(), level }),
    }
}

const fn is_rolling(budget: &Budget) -> bool {
    matches!(budget.window, Window::Rolling { .. })
}

/// A threshold in percent.
pub(super) fn percent(level: u16) -> f64 {
    f64::from(level) / 10.0
}

/// The words after "has reached", such as `80 %: 8 tokens of 10 tokens spent`.
pub(super) fn describe(budget: &Budget, used: &Utilization, level: u16) -> String {
    let amount = |amount: Amount| match budget.unit {
        Unit::NanoUsd => NanoUsd(amount.0).to_string(),
        unit => format!("{} {}", amount.0, unit.as_str().replace('_', " ")),
    };
    let of = if is_rolling(budget) { " of its burst" } else { "" };
    format!("{} %{of}: {} of {} spent", percent(level), amount(used.spent), amount(used.capacity))
}

/// An event's `data`: the fields of the budget, and those of the object `more`.
pub(super) fn event_data(catalog: &Catalog, budget: &Budget, used: &Utilization, more: Value) -> Value {
    let mut data = json!({
        "budget": budget.name, "scope": crate::status::scope(&budget.scope), "unit": budget.unit.as_str(),
        "limit": budget.limit_of(used.account.user()).0, "burst": is_rolling(budget).then_some(used.capacity.0),
        "tenant": central_core::access::tenant_of_budget(catalog, budget),
        "window_start": used.window.0, "window_end": budget.window_end(used.window),
    });
    if let (Value::Object(fields), Value::Object(more)) = (&mut data, more) {
        fields.extend(more);
    }
    data
}
