//! Warns about a `shadow` that would get no copies.

use wire::catalog::{BudgetScope, Catalog, CatalogObject, ObjectId};

/// The warnings for a new or changed model or route.
pub(super) fn warnings(object: &CatalogObject, next: &Catalog) -> Vec<String> {
    let settings = match object {
        CatalogObject::Model(model) => model.policy.shadow.as_ref(),
        CatalogObject::Route(route) => route.policy.shadow.as_ref(),
        _other => None,
    };
    let Some(model) = settings.map(|settings| &settings.model) else { return Vec::new() };
    let scope = BudgetScope::Shadow(model.clone());
    let unpaid = next.budgets.values().all(|budget| budget.scope != scope).then(|| {
        format!("its shadow gets no copies, because nothing pays for them: add a budget with `model: {model}` and `shadow: true`")
    });
    let unwanted = next.tenants.values().all(|tenant| !tenant.policy.allows_shadow).then(|| {
        "its shadow gets no copies, because no tenant consents: set `allow_shadow: true` on those that do"
            .to_owned()
    });
    unpaid.into_iter().chain(unwanted).collect()
}

/// The warning for a change or removal of the last consenting tenant, or of a shadow model's last budget.
pub(super) fn stopped_by(id: &ObjectId, current: &Catalog, next: &Catalog) -> Option<String> {
    let shadows = || {
        let of_models = next.models.values().filter_map(|model| model.policy.shadow.as_ref());
        of_models.chain(next.routes.values().filter_map(|route| route.policy.shadow.as_ref()))
    };
    match id {
        ObjectId::Tenant(name) => {
            let is_last = current.tenants.get(name)?.policy.allows_shadow
                && next.tenants.values().all(|tenant| !tenant.policy.allows_shadow);
            (is_last && shadows().next().is_some())
                .then(|| "stops all shadow traffic, because no tenant consents any more".to_owned())
        }
        ObjectId::Budget(name) => {
            let scope = &current.budgets.get(name)?.scope;
            let is_last = matches!(scope, BudgetScope::Shadow(_))
                && next.budgets.values().all(|budget| budget.scope != *scope);
            let mut models = is_last.then(shadows)?.map(|settings| &settings.model);
            let model = models.find(|model| BudgetScope::Shadow((*model).clone()) == *scope)?;
            Some(format!("stops the shadow traffic to {model}, because nothing pays for it any more"))
        }
        _other => None,
    }
}
