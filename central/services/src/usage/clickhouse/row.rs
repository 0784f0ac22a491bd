//! Encodes a receipt as a table row: one JSON line whose keys are the column names.

use base::{Era, ServiceTier, Usage, WallMs};
use serde::Serialize;
use usage_store::{Dimension, Dimensions, PositionedReceipt};
use wire::ledger::Charge;

/// One receipt as a table row; the field names are the column names.
#[derive(Serialize)]
struct ClickHouseRow<'a> {
    day: String,
    at: u64,
    at_ms: u64,
    taken_ms: u64,
    era: u32,
    place: u64,
    batch: &'a str,
    request: String,
    edge: &'a str,
    kind: &'a str,
    tenant: &'a str,
    app: &'a str,
    key: &'a str,
    scenario: &'a str,
    user: String,
    model: &'a str,
    provider: &'a str,
    provider_key: &'a str,
    region: &'a str,
    served_by: &'a str,
    operation: &'a str,
    outcome: &'a str,
    code: &'a str,
    attempts: u16,
    estimated: u8,
    unpriced: u8,
    #[serde(flatten, serialize_with = "counters")]
    usage: &'a Usage,
    price_from_ms: Option<u64>,
    cost_nano: u64,
    charges: String,
    requested_model: &'a str,
    service_tier: &'a str,
    rule: &'a str,
    rollout: &'a str,
    arm: &'a str,
    tool: &'a str,
    cache: &'a str,
    saved_nano: u64,
    prompt_cache_saved_nano: i64,
    tool_uses: String,
    reported_cost_nano: Option<u64>,
    environment: &'a str,
    labels: Vec<&'a str>,
    tags: Vec<&'a str>,
}

/// One element of the `charges` column.
#[derive(Serialize)]
struct ChargeColumn {
    budget: String,
    user: String,
    window: u64,
    amount: u64,
    overrun: u64,
}

/// Appends a receipt's JSON line to `out`.
pub(super) fn write(
    out: &mut Vec<u8>,
    era: Era,
    batch: &str,
    placed: &PositionedReceipt,
) -> Result<(), serde_json::Error> {
    let receipt = &placed.receipt;
    let usage = &placed.receipt.usage;
    let dimensions = Dimensions::of(receipt);
    let of = |dimension| dimensions.text(dimension);
    let charges: Vec<ChargeColumn> = receipt.charges.iter().map(charge_column).collect();
    let row = ClickHouseRow {
        day: day(receipt.at),
        at: receipt.at.as_millis() / 1_000,
        at_ms: receipt.at.as_millis(),
        taken_ms: placed.taken.as_millis(),
        era: era.0,
        place: placed.place,
        batch,
        request: receipt.request.to_string(),
        edge: placed.edge.as_str(),
        kind: of(Dimension::Kind),
        tenant: of(Dimension::Tenant),
        app: of(Dimension::App),
        key: of(Dimension::Key),
        scenario: of(Dimension::Scenario),
        user: receipt.user.map(|user| user.to_string()).unwrap_or_default(),
        model: of(Dimension::Model),
        provider: of(Dimension::Provider),
        provider_key: of(Dimension::ProviderKey),
        region: of(Dimension::Region),
        served_by: of(Dimension::ServedBy),
        operation: of(Dimension::Operation),
        outcome: of(Dimension::Outcome),
        code: of(Dimension::Code),
        attempts: receipt.attempts,
        estimated: receipt.has_estimated_cost().into(),
        unpriced: receipt.routing.unpriced.into(),
        usage,
        price_from_ms: receipt.price_from.map(WallMs::as_millis),
        cost_nano: receipt.cost.0,
        charges: serde_json::to_string(&charges)?,
        requested_model: of(Dimension::RequestedModel),
        service_tier: usage.service_tier.map_or("", ServiceTier::as_str),
        rule: of(Dimension::Rule),
        rollout: of(Dimension::Rollout),
        arm: of(Dimension::Arm),
        tool: of(Dimension::Tool),
        cache: of(Dimension::Cache),
        saved_nano: receipt.routing.saved.map_or(0, |saved| saved.0),
        prompt_cache_saved_nano: receipt.routing.prompt_cache_saved,
        tool_uses: serde_json::to_string(&usage.tool_uses)?,
        reported_cost_nano: usage.reported_cost.map(|cost| cost.0),
        environment: of(Dimension::Environment),
        labels: dimensions.attributes().labels.iter().collect(),
        tags: receipt.tags().iter().collect(),
    };
    serde_json::to_writer(&mut *out, &row)?;
    out.push(b'\n');
    Ok(())
}

fn counters<S: serde::Serializer>(usage: &Usage, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(Usage::COUNTERS.iter().map(|counter| (counter.name, (counter.get)(usage))))
}

fn charge_column(charge: &Charge) -> ChargeColumn {
    let user = charge.budget.user();
    ChargeColumn {
        budget: charge.budget.budget().to_string(),
        user: if user == 0 { String::new() } else { format!("{user:016x}") },
        window: charge.window.0,
        amount: charge.amount.0,
        overrun: charge.overrun.0,
    }
}

/// Formats the UTC date of an instant.
pub(in crate::usage) fn day(at: WallMs) -> String {
    at.timestamp().strftime("%F").to_string()
}
