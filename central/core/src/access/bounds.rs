//! Finds the limits and budgets that a rollback would raise or remove.

use wire::catalog::{Budget, BudgetScope, Catalog, CatalogObject, Change, Limits, ObjectId, ThresholdAction};

use super::narrowing::{raises_limits, widened_fields};

/// The fields of a budget that decide how credit is handed out, and not how much there is.
const CREDIT_FIELDS: [&str; 3] = ["horizon_ms", "standing_ms", "when_short"];

/// The bounds of `current` that are higher or gone in `next`, each as a phrase such as "`limits` of key k".
pub(super) fn raised(current: &Catalog, next: &Catalog) -> Vec<String> {
    let mut found = Vec::new();
    let changes = current.changes_to(next);
    for id in changes.iter().filter(|change| !matches!(change, Change::SetOwner(_))).map(Change::id) {
        let Some(now) = current.object(&id) else { continue };
        let mut then = next.object(&id);
        // A wildcard may serve a removed model.
        if let (ObjectId::Model(name), None) = (&id, &then) {
            then = next.find_model(name.as_str()).map(|model| model.into_owned().into());
        }
        let fields = match (&now, &then) {
            (CatalogObject::Budget(now), Some(CatalogObject::Budget(then))) => raised_fields(now, then),
            (CatalogObject::Budget(budget), None) => {
                Vec::from_iter(has_spender(next, budget).then(|| "limit".to_owned()))
            }
            (CatalogObject::Key(now), Some(CatalogObject::Key(then))) if now.revoked || then.revoked => {
                Vec::new()
            }
            (_, Some(then)) => {
                Vec::from_iter(raises_limits(&limits(&now), &limits(then)).then(|| "limits".to_owned()))
            }
            (_, None) => Vec::new(),
        };
        found.extend(fields.iter().map(|field| format!("`{field}` of {id}")));
        // A key leaves the limits and budgets of its app.
        if let (CatalogObject::Key(now), Some(CatalogObject::Key(then))) = (&now, &then)
            && now.app != then.app
        {
            found.push(format!("`app` of {id}"));
        }
    }
    found
}

fn raised_fields(now: &Budget, then: &Budget) -> Vec<String> {
    let keeps_thresholds =
        now.thresholds.iter().all(|one| one.action == ThresholdAction::Warn || then.thresholds.contains(one));
    let mut fields =
        widened_fields(&CatalogObject::Budget(now.clone()), &CatalogObject::Budget(then.clone()));
    fields.retain(|field| {
        if field == "thresholds" { !keeps_thresholds } else { !CREDIT_FIELDS.contains(&field.as_str()) }
    });
    fields
}

fn limits(object: &CatalogObject) -> Limits {
    match object {
        CatalogObject::Tenant(tenant) => tenant.limits,
        CatalogObject::App(app) => app.limits,
        CatalogObject::Key(key) => key.limits,
        CatalogObject::Model(model) => model.limits,
        _other => Limits::default(),
    }
}

/// Whether `catalog` still has the callers and the destination that a budget pays for.
fn has_spender(catalog: &Catalog, budget: &Budget) -> bool {
    let has_caller = match &budget.scope {
        BudgetScope::App(tenant, app) | BudgetScope::EachUser(tenant, Some(app)) => {
            catalog.apps.contains_key(&(tenant.clone(), app.clone()))
        }
        BudgetScope::Provider(name) | BudgetScope::Overhead(name) => catalog.providers.contains_key(name),
        // Without its budget, shadow traffic stops.
        BudgetScope::Shadow(_) => false,
        scope if let Some(key) = scope.key() => catalog.keys.contains_key(key),
        scope => {
            super::tenant_of_scope(catalog, scope).is_none_or(|tenant| catalog.tenants.contains_key(tenant))
        }
    };
    has_caller && budget.scope.model().is_none_or(|name| catalog.has_target(name))
}
