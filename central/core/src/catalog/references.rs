//! References by name from one configured object to another.
//!
//! Models, groups, routes and aliases share one namespace. A reference to any of them is an [`ObjectId::Model`].

use std::collections::{BTreeMap, BTreeSet};

use wire::catalog::guardrail::{ExternalGuard, GuardApi, GuardEndpoint};
use wire::catalog::issuer::{AppChoice, Issuer};
use wire::catalog::{App, Budget, BudgetScope, Catalog, CatalogObject, Key, ObjectId, RoleBinding, Tenant};

use crate::collect::CollectOrdered as _;

/// The form in which references name the object `id`.
pub(crate) fn target(id: &ObjectId) -> ObjectId {
    match id {
        ObjectId::Group(name) | ObjectId::Route(name) => ObjectId::Model(name.clone()),
        ObjectId::Tenant(_)
        | ObjectId::App(..)
        | ObjectId::Key(_)
        | ObjectId::Provider(_)
        | ObjectId::Model(_)
        | ObjectId::Budget(_)
        | ObjectId::Issuer(_)
        | ObjectId::RoleBinding(_)
        | ObjectId::Region(_)
        | ObjectId::Guardrail(_)
        | ObjectId::Prompt(_)
        | ObjectId::DnsZone(_)
        | ObjectId::Integration(_) => id.clone(),
    }
}

/// For each of `targets`, the objects of `catalog` that refer to it.
pub(crate) fn referrers(
    catalog: &Catalog,
    targets: impl Iterator<Item = ObjectId>,
) -> BTreeMap<ObjectId, BTreeSet<ObjectId>> {
    let mut found = targets.map(|id| (id, BTreeSet::new())).collect_map();
    if found.is_empty() {
        return found;
    }
    for object in catalog.objects() {
        for id in of_object(&object).into_iter().chain(of_audience(&object)).chain(of_content_policy(&object))
        {
            if let Some(referrers) = found.get_mut(&id) {
                referrers.insert(object.id());
            }
        }
    }
    found
}

fn of_object(object: &CatalogObject) -> Vec<ObjectId> {
    match object {
        CatalogObject::Provider(_)
        | CatalogObject::Region(_)
        | CatalogObject::Prompt(_)
        | CatalogObject::DnsZone(_) => Vec::new(),
        CatalogObject::Integration(integration) => {
            integration.webhook.iter().filter_map(|one| one.tenant.clone()).map(ObjectId::Tenant).collect()
        }
        CatalogObject::Guardrail(guardrail) => guardrail.external().map(of_guard).unwrap_or_default(),
        CatalogObject::Issuer(issuer) => of_issuer(issuer),
        CatalogObject::RoleBinding(binding) => of_role_binding(binding),
        CatalogObject::Tenant(tenant) => of_tenant(tenant),
        CatalogObject::App(app) => of_app(app),
        CatalogObject::Key(key) => of_key(key),
        CatalogObject::Model(model) => {
            let shadow = model.policy.shadow.iter().map(|shadow| ObjectId::Model(shadow.model.clone()));
            let base = model.policy.lora.iter().map(|lora| ObjectId::Model(lora.base.clone()));
            model.provider.iter().cloned().map(ObjectId::Provider).chain(shadow).chain(base).collect()
        }
        CatalogObject::Group(group) => group.models.iter().cloned().map(ObjectId::Model).collect(),
        CatalogObject::Route(route) => {
            let of_rules =
                route.policy.rules.with_paths().into_iter().flat_map(|(_path, rule)| &rule.targets);
            let targets = route.targets.iter().chain(of_rules).map(|target| &target.model);
            let shadow = route.policy.shadow.iter().map(|shadow| &shadow.model);
            targets.chain(&route.last_resort).chain(shadow).cloned().map(ObjectId::Model).collect()
        }
        CatalogObject::Budget(budget) => of_budget(budget),
    }
}

fn of_guard(guard: &ExternalGuard) -> Vec<ObjectId> {
    if let GuardApi::Moderation { model, .. } = &guard.api {
        return vec![ObjectId::Model(model.clone())];
    }
    let provider = |endpoint: &GuardEndpoint| match endpoint {
        GuardEndpoint::Provider(name) => Some(ObjectId::Provider(name.clone())),
        GuardEndpoint::Url { .. } => None,
    };
    guard.endpoints.iter().filter_map(provider).collect()
}

/// The guardrails and prompts that an object names. They are not indexed, because a change of one checks every object.
fn of_content_policy(object: &CatalogObject) -> Vec<ObjectId> {
    let (guardrails, prompts): (Vec<_>, &[_]) = match object {
        CatalogObject::Route(route) => (route.policy.guardrails.iter().collect(), &route.policy.prompts),
        CatalogObject::Tenant(Tenant { policy, .. }) => {
            let redacting = policy.content_log.iter().flat_map(|log| &log.redact);
            (policy.caller.guardrails.iter().chain(redacting).collect(), &policy.prompts)
        }
        CatalogObject::App(App { policy, .. }) | CatalogObject::Key(Key { policy, .. }) => {
            (policy.iter().flat_map(|policy| &policy.guardrails).collect(), &[])
        }
        _other => return Vec::new(),
    };
    let guardrails = guardrails.into_iter().map(|name| ObjectId::Guardrail(name.clone()));
    guardrails.chain(prompts.iter().map(|prompt| ObjectId::Prompt(prompt.name.clone()))).collect()
}

fn of_audience(object: &CatalogObject) -> impl Iterator<Item = ObjectId> {
    let audience = match object {
        CatalogObject::Model(model) => Some(&model.policy.audience),
        CatalogObject::Group(group) => Some(&group.policy.audience),
        CatalogObject::Route(route) => Some(&route.policy.audience),
        _other => None,
    };
    audience.into_iter().flat_map(|audience| &audience.0).cloned().map(ObjectId::Tenant)
}

pub(super) fn of_tenant(tenant: &Tenant) -> Vec<ObjectId> {
    let grants = tenant.storage.grants.iter();
    let providers = grants.clone().filter_map(|grant| grant.provider.clone()).map(ObjectId::Provider);
    let substitutes = &tenant.policy.substitutes;
    let scenarios = &tenant.policy.scenarios;
    let substituted = substitutes.iter().flat_map(|(name, with)| with.models.iter().chain([name]));
    let named = substituted.chain(scenarios.listed.values().flatten()).chain(&scenarios.others);
    let named = named.chain(&tenant.policy.models).cloned();
    providers
        .chain(grants.filter_map(|grant| grant.model.clone()).chain(named).map(ObjectId::Model))
        .collect()
}

pub(super) fn of_app(app: &App) -> Vec<ObjectId> {
    let mut ids = vec![ObjectId::Tenant(app.tenant.clone())];
    if let Some(terms) = &app.personal_keys {
        ids.push(ObjectId::Issuer(terms.issuer.clone()));
        ids.extend(terms.models.iter().cloned().map(ObjectId::Model));
    }
    ids
}

pub(super) fn of_key(key: &Key) -> Vec<ObjectId> {
    let owners = [ObjectId::Tenant(key.tenant.clone()), ObjectId::App(key.tenant.clone(), key.app.clone())];
    owners.into_iter().chain(key.models.iter().flatten().cloned().map(ObjectId::Model)).collect()
}

pub(super) fn of_issuer(issuer: &Issuer) -> Vec<ObjectId> {
    let mut ids = Vec::new();
    for mapping in issuer.clients.iter() {
        ids.extend(mapping.tenants.iter().cloned().map(ObjectId::Tenant));
        if let AppChoice::Fixed(app) = &mapping.app {
            ids.extend(mapping.tenants.iter().map(|tenant| ObjectId::App(tenant.clone(), app.clone())));
        }
        ids.extend(mapping.models.iter().flatten().cloned().map(ObjectId::Model));
    }
    ids
}

pub(super) fn of_role_binding(binding: &RoleBinding) -> Vec<ObjectId> {
    let issuer = binding.issuer.iter().map(|name| ObjectId::Issuer(name.clone()));
    binding.tenant.iter().cloned().map(ObjectId::Tenant).chain(issuer).collect()
}

pub(super) fn of_budget(budget: &Budget) -> Vec<ObjectId> {
    let mut ids = match budget.scope.clone() {
        BudgetScope::Tenant(tenant)
        | BudgetScope::EachUser(tenant, None)
        | BudgetScope::Scenario(tenant, _) => {
            vec![ObjectId::Tenant(tenant)]
        }
        BudgetScope::App(tenant, app) | BudgetScope::EachUser(tenant, Some(app)) => {
            vec![ObjectId::App(tenant, app)]
        }
        BudgetScope::Tenants(_) => Vec::new(),
        BudgetScope::Shadow(model) => vec![ObjectId::Model(model)],
        BudgetScope::KeyModel((key, model)) => vec![ObjectId::Key(key), ObjectId::Model(model)],
        BudgetScope::Key(key) => vec![ObjectId::Key(key)],
        BudgetScope::Model(tenant, model) => {
            tenant.map(ObjectId::Tenant).into_iter().chain([ObjectId::Model(model)]).collect()
        }
        BudgetScope::Provider(provider) | BudgetScope::Overhead(provider) => {
            vec![ObjectId::Provider(provider)]
        }
    };
    for threshold in &budget.thresholds {
        ids.extend(threshold.except_keys.iter().cloned().map(ObjectId::Key));
        ids.extend(threshold.except_tenants.iter().cloned().map(ObjectId::Tenant));
    }
    ids
}
