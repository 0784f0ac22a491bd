//! Warnings about names that a change leaves without a live model, and about wildcard models without a price.

use base::ModelName;
use wire::catalog::policy::SubstituteWhen;
use wire::catalog::{Catalog, CatalogObject, Model, ModelGroup, Route, Tenant};

/// Maximum names that one model's step lists.
const MAX_WARNINGS: usize = 20;

const NO_LIVE_MODEL: &str = "has no live model, so that its requests are refused";

/// The warnings for a new or changed object within the resulting configuration.
pub(super) fn warnings(object: &CatalogObject, next: &Catalog) -> Vec<String> {
    match object {
        CatalogObject::Model(model) => {
            emptied_by(model, next).into_iter().chain(unpriced_wildcard(model)).collect()
        }
        CatalogObject::Group(ModelGroup { models, .. }) if is_empty(models.iter(), next) => {
            vec![NO_LIVE_MODEL.to_owned()]
        }
        CatalogObject::Route(route) if is_empty(targets(route), next) => vec![NO_LIVE_MODEL.to_owned()],
        CatalogObject::Tenant(tenant) => replacements(tenant)
            .filter(|(_name, with)| is_empty(with.iter(), next))
            .map(|(name, _with)| {
                format!("no substitute of {name} is live, so that requests for it are refused")
            })
            .collect(),
        _other => Vec::new(),
    }
}

/// The groups, routes and unconditional substitutes that have `model` and no live model.
fn emptied_by(model: &Model, next: &Catalog) -> Vec<String> {
    if model.not_live().is_none() {
        return Vec::new();
    }
    let is_emptied = |names: &[&ModelName]| {
        names.iter().any(|name| members(name, next).contains(&model.name))
            && is_empty(names.iter().copied(), next)
    };
    let groups = next.groups.keys().filter(|name| is_emptied(&[name])).map(|name| format!("group {name}"));
    let routes = next.routes.values().filter(|route| is_emptied(&targets(route).collect::<Vec<_>>()));
    let tenants = next.tenants.values().flat_map(|tenant| {
        let emptied =
            replacements(tenant).filter(|(_name, with)| is_emptied(&with.iter().collect::<Vec<_>>()));
        emptied.map(move |(name, _with)| format!("the substitutes of {name} for tenant {}", tenant.name))
    });
    let mut all = groups.chain(routes.map(|route| format!("route {}", route.name))).chain(tenants);
    let mut warnings: Vec<_> =
        all.by_ref().take(MAX_WARNINGS).map(|name| format!("leaves {name} without a live model")).collect();
    warnings.extend(all.next().map(|_more| "leaves more names without a live model".to_owned()));
    warnings
}

fn unpriced_wildcard(model: &Model) -> Option<String> {
    (model.name.is_pattern() && !model.has_prices()).then(|| {
        "names that are not models of their own have no price: a budget in usd refuses them, and their receipts show no cost".to_owned()
    })
}

/// The models and groups that can serve a route, including its last resort.
fn targets(route: &Route) -> impl Iterator<Item = &ModelName> {
    route.targets.iter().map(|target| &target.model).chain(&route.last_resort)
}

fn replacements(tenant: &Tenant) -> impl Iterator<Item = (&ModelName, &Vec<ModelName>)> {
    let always =
        tenant.policy.substitutes.iter().filter(|(_name, of)| of.when.contains(&SubstituteWhen::Always));
    always.map(|(name, of)| (name, &of.models))
}

/// The models of a group, or else the name itself.
fn members<'a>(name: &'a ModelName, next: &'a Catalog) -> &'a [ModelName] {
    next.groups.get(name).map_or_else(|| std::slice::from_ref(name), |group| &group.models)
}

/// Whether these models and groups have models, and none of them is live.
fn is_empty<'a>(names: impl Iterator<Item = &'a ModelName>, next: &'a Catalog) -> bool {
    let mut models = names
        .flat_map(|name| members(name, next))
        .filter_map(|name| next.find_model(name.as_str()))
        .peekable();
    models.peek().is_some() && models.all(|model| model.not_live().is_some())
}
