//! Rate limits of a provider account (docs/design/limits.md). A rate in a provider's `limits` is stored as a
//! strict budget with a reserved name.

use base::{Amount, BudgetId, Name, Unit};
use serde_json::{Map, Value, json};
use settings::shape::Shape::Object;
use settings::shape::{INTEGER, Shape};
use settings::{FieldReader, whole};
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Catalog, CatalogObject, ObjectId, Provider, Window};

/// The account's rate fields and their units.
const RATES: [(&str, Unit); 2] = [("requests_per_min", Unit::Requests), ("tokens_per_min", Unit::Tokens)];

/// The limit holds for any span of 60 seconds.
const WINDOW: Window = Window::Rolling { seconds: 60 };

/// A rate limit refills by itself, so edges gain little from leasing further ahead.
const HORIZON_MS: u32 = 5_000;

pub(super) const SHAPE: Shape = Object(fields! {
    /// Requests per minute. Default: unlimited.
    "requests_per_min": INTEGER;
    /// Tokens per minute. Default: unlimited.
    "tokens_per_min": INTEGER;
});

/// Parses a provider's `limits` into budgets.
pub(super) fn read(fields: &mut FieldReader<'_, '_>, provider: Option<&Name>) -> Option<Vec<Budget>> {
    fields.reject_blank(&["limits"]);
    let rates = fields.mapping("limits", |limits| {
        limits.reject_blank(&RATES.map(|(field, _unit)| field));
        let rates: Vec<_> =
            RATES.into_iter().map(|(field, unit)| (limits.optional(field, whole), unit)).collect();
        rates.into_iter().map(|(rate, unit)| Some((rate?, unit))).collect::<Option<Vec<_>>>()
    });
    let rates = rates?.unwrap_or_default();
    let provider = provider?;
    let given = rates.into_iter().filter_map(|(rate, unit)| Some((rate?, unit)));
    let budgets: Option<Vec<Budget>> =
        given.map(|(rate, unit)| budget(provider, unit, Amount(rate))).collect();
    if budgets.is_none() {
        fields.invalid(
            "limits",
            "a provider whose name has more than 46 characters cannot have `limits`; shorten the name"
                .to_owned(),
        );
    }
    budgets
}

/// The IDs of the budgets that implement this provider's limits.
pub(crate) fn budgets_of(provider: &Name) -> impl Iterator<Item = ObjectId> {
    RATES.into_iter().filter_map(|(field, _unit)| name(provider, field)).map(ObjectId::Budget)
}

/// Whether the name is reserved for a provider's limit.
pub(super) fn is_reserved(name: &Name) -> bool {
    let of_rate = |(field, _unit): (&str, Unit)| {
        name.as_str().strip_suffix(field).is_some_and(|provider| provider.ends_with('.'))
    };
    RATES.into_iter().any(of_rate)
}

/// Whether the object is a budget that implements a provider's limit.
pub(crate) fn is_limit(object: &CatalogObject) -> bool {
    match object {
        CatalogObject::Budget(Budget { scope: BudgetScope::Provider(provider), name: given, .. }) => {
            RATES.into_iter().any(|(field, _unit)| name(provider, field).as_ref() == Some(given))
        }
        _other => false,
    }
}

/// Exports a provider's `limits`.
pub(super) fn to_json(catalog: &Catalog, provider: &Provider) -> Value {
    let rate = |(field, _unit): (&str, Unit)| {
        let budget = catalog.budgets.get(&name(&provider.name, field)?)?;
        Some((field.to_owned(), json!(budget.limit)))
    };
    let rates: Map<_, _> = RATES.into_iter().filter_map(rate).collect();
    if rates.is_empty() { Value::Null } else { Value::Object(rates) }
}

fn name(provider: &Name, field: &str) -> Option<Name> {
    format!("{provider}.{field}").parse().ok()
}

fn budget(provider: &Name, unit: Unit, limit: Amount) -> Option<Budget> {
    let (field, _unit) = RATES.into_iter().find(|(_field, of)| *of == unit)?;
    Some(Budget {
        // The ID is assigned when the change is applied.
        id: BudgetId(0),
        name: name(provider, field)?,
        scope: BudgetScope::Provider(provider.clone()),
        unit,
        window: WINDOW,
        zone: BudgetTimeZone::default(),
        limit,
        mode: BudgetMode::Strict,
        thresholds: Vec::new(),
        horizon_ms: HORIZON_MS,
        credit: Default::default(),
        user_limits: Default::default(),
    })
}
