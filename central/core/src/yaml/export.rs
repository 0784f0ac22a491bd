//! Export of configured objects in the file format, so that the output can be applied again. Secrets are never
//! exported: API keys show their hash, and providers show no credential.

use base::{Amount, Unit};
use serde_json::{Map, Value, json};
use settings::decimal;
use wire::catalog::{
    Budget, BudgetMode, BudgetScope, Catalog, CatalogObject, Owner, Provider, Threshold, ThresholdAction,
    Window,
};

use super::section::Section as _;
use super::{accounts, groups};

/// The whole configuration, as one file.
pub fn export(catalog: &Catalog) -> Value {
    let mut file = Map::new();
    for one in catalog.objects().filter(|one| !accounts::is_limit(one)) {
        let list = file.entry(one.kind().list_name()).or_insert_with(|| Value::Array(Vec::new()));
        if let Value::Array(items) = list {
            items.push(item(catalog, &one));
        }
    }
    Value::Object(file)
}

/// Like [`object`], with its owner and the fields that `catalog` stores as other objects.
pub fn item(catalog: &Catalog, one: &CatalogObject) -> Value {
    let form = match one {
        CatalogObject::Provider(provider) => with_limits(catalog, provider, object(one)),
        _other => object(one),
    };
    let owner = Some(catalog.owner(&one.id())).filter(|owner| *owner != Owner::Files);
    with_fields(form, json!({ "owner": owner }))
}

/// One object, as an item of its list.
pub fn object(object: &CatalogObject) -> Value {
    without_nulls(match object {
        CatalogObject::Tenant(tenant) => tenant.export(),
        CatalogObject::App(app) => app.export(),
        CatalogObject::Key(key) => key.export(),
        CatalogObject::Provider(provider) => provider.export(),
        CatalogObject::Model(model) => model.export(),
        CatalogObject::Group(group) => groups::to_json(group),
        CatalogObject::Route(route) => route.export(),
        CatalogObject::Budget(budget) => budget_json(budget),
        CatalogObject::Issuer(issuer) => issuer.export(),
        CatalogObject::RoleBinding(binding) => binding.export(),
        CatalogObject::Region(region) => region.export(),
        CatalogObject::Guardrail(guardrail) => super::guardrails::to_json(guardrail),
        CatalogObject::Prompt(prompt) => super::prompts::to_json(prompt),
        CatalogObject::DnsZone(zone) => zone.export(),
        CatalogObject::Integration(integration) => integration.export(),
    })
}

fn with_limits(catalog: &Catalog, provider: &Provider, mut form: Value) -> Value {
    if let (Value::Object(fields), limits @ Value::Object(_)) =
        (&mut form, accounts::to_json(catalog, provider))
    {
        fields.insert("limits".to_owned(), limits);
    }
    form
}

fn budget_json(budget: &Budget) -> Value {
    let mut form = match &budget.scope {
        BudgetScope::Tenant(tenant) => json!({ "tenant": tenant }),
        BudgetScope::App(tenant, app) => json!({ "tenant": tenant, "app": app }),
        BudgetScope::KeyModel((key, model)) => json!({ "key": key, "model": model }),
        BudgetScope::Key(key) => json!({ "key": key }),
        BudgetScope::Scenario(tenant, scenario) => json!({ "tenant": tenant, "scenario": scenario }),
        BudgetScope::Model(tenant, model) => json!({ "tenant": tenant, "model": model }),
        BudgetScope::Provider(provider) => json!({ "provider": provider }),
        BudgetScope::Overhead(provider) => json!({ "provider": provider, "overhead": true }),
        BudgetScope::Tenants(None) => json!({ "mesh": true }),
        BudgetScope::Tenants(Some((name, value))) => json!({ "tenant_label": { name: value } }),
        BudgetScope::Shadow(model) => json!({ "model": model, "shadow": true }),
        BudgetScope::EachUser(tenant, None) => json!({ "tenant": tenant, "each": "user" }),
        BudgetScope::EachUser(tenant, Some(app)) => json!({ "tenant": tenant, "app": app, "each": "user" }),
    };
    let window = match budget.window {
        Window::Minute => "minute".to_owned(),
        Window::Hour => "hour".to_owned(),
        Window::Day => "day".to_owned(),
        Window::Week => "week".to_owned(),
        Window::Month => "month".to_owned(),
        Window::Total => "total".to_owned(),
        Window::Rolling { seconds } => format!("rolling {seconds}s"),
    };
    let zone = &budget.zone.name;
    let when_short = budget.credit.when_short;
    let (mode, overdraft) = match budget.mode {
        BudgetMode::Strict => (None, None),
        BudgetMode::Soft { overdraft } => (Some("soft"), Some(amount(budget.unit, overdraft))),
    };
    let rest = json!({
        "name": budget.name,
        "unit": budget.unit.as_str(),
        "window": window,
        "time_zone": (!zone.is_empty()).then_some(zone),
        "limit": amount(budget.unit, budget.limit),
        "mode": mode,
        "overdraft": overdraft,
        "thresholds": budget.thresholds.iter().map(threshold_json).collect::<Vec<_>>(),
        "horizon_ms": budget.horizon_ms,
        "standing_ms": budget.credit.standing_ms,
        "when_short": (when_short != wire::catalog::WhenShort::Auto).then(|| when_short.as_str()),
    });
    if let (Value::Object(form), Value::Object(rest)) = (&mut form, rest) {
        form.extend(rest);
        if !budget.user_limits.is_empty() {
            let limits = budget
                .user_limits
                .iter()
                .map(|(user, limit)| (user.to_string(), amount(budget.unit, *limit)));
            form.insert("user_limits".to_owned(), limits.collect());
        }
    }
    form
}

fn amount(unit: Unit, amount: Amount) -> Value {
    match unit {
        Unit::NanoUsd => json!(decimal::text(base::NanoUsd(amount.0))),
        Unit::Tokens | Unit::InputTokens | Unit::OutputTokens | Unit::Requests => json!(amount),
    }
}

fn threshold_json(threshold: &Threshold) -> Value {
    let (action, output_cap, cheapest, off) = match &threshold.action {
        ThresholdAction::Warn => ("warn", None, None, None),
        ThresholdAction::Downgrade { output_cap, cheapest } => {
            ("downgrade", *output_cap, Some(cheapest), None)
        }
        ThresholdAction::Restrict { output_cap, cheapest, off } => {
            let off: Vec<_> = off.iter().map(|feature| feature.as_str()).collect();
            ("downgrade", *output_cap, Some(cheapest), Some(off))
        }
        ThresholdAction::Refuse => ("refuse", None, None, None),
    };
    json!({
        "at": decimal::text(base::NanoUsd(u64::from(threshold.at_per_mille) * 1_000_000)),
        "do": action,
        "output_cap": output_cap,
        "cheapest": cheapest,
        "features_off": off,
        "except_keys": threshold.except_keys,
        "except_tenants": threshold.except_tenants,
    })
}

/// Sets those of the fields of `more` in `form` that are not null.
pub(super) fn with_fields(mut form: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut form, more) {
        fields.extend(more.into_iter().filter(|(_name, value)| !value.is_null()));
    }
    form
}

pub(super) fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_name, value)| !value.is_null())
            .map(|(name, value)| (name, without_nulls(value)))
            .collect(),
        Value::Array(items) => Value::Array(items.into_iter().map(without_nulls).collect()),
        plain @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => plain,
    }
}
