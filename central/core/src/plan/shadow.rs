//! Warns about a `shadow` that would get no copies.

use wire::catalog::{BudgetScope, Catalog, CatalogObject};

/// The warnings for a new or changed model or route.
pub(super) fn warnings(object: &CatalogObject, next: &Catalog) -> Vec<String> {
    let settings = match object {
        CatalogObject::Model(model) => model.policy.shadow.as_ref(),
        CatalogObject::Route(route) => route.policy.shadow.as_ref(),
        _other => None,
    };
    let Some(model) = settings.map(|settings| &settings.model) else { return Vec::new() };
    let scope = BudgetScope::Shadow(model.clone().into());
    let unpaid = next.budgets.values().all(|budget| budget.scope != scope).then(|| {
        format!("its shadow gets no copies, because nothing pays for them: add a budget with `model: {model}` and `shadow: true`")
    });
    let unwanted = next.tenants.values().all(|tenant| !tenant.policy.allows_shadow).then(|| {
        "its shadow gets no copies, because no tenant consents: set `allow_shadow: true` on those that do"
            .to_owned()
    });
    unpaid.into_iter().chain(unwanted).collect()
}
