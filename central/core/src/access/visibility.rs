//! The tenant filter: the objects that a tenant's members see, and the fields of those that they share with others.

use std::sync::Arc;

use base::{ModelName, Name, TenantName};
use wire::catalog::policy::ModelPolicy;
use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::policy::mcp::{McpAccess, McpServer};
use wire::catalog::{
    Budget, BudgetScope, Catalog, CatalogObject, Change, Limits, Model, ModelGroup, ObjectId, Route, Timeouts,
};

use super::{Reach, content};

/// The tenant that an object belongs to; `None` for an object of the mesh. A key's budget is looked up in `catalog`.
pub fn tenant_of<'a>(catalog: &'a Catalog, object: &'a CatalogObject) -> Option<&'a TenantName> {
    match object {
        CatalogObject::Tenant(tenant) => Some(&tenant.name),
        CatalogObject::App(app) => Some(&app.tenant),
        CatalogObject::Key(key) => Some(&key.tenant),
        CatalogObject::Budget(budget) => tenant_of_budget(catalog, budget),
        CatalogObject::RoleBinding(binding) => binding.tenant.as_ref(),
        CatalogObject::Provider(_)
        | CatalogObject::Model(_)
        | CatalogObject::Group(_)
        | CatalogObject::Route(_)
        | CatalogObject::Issuer(_)
        | CatalogObject::Region(_)
        | CatalogObject::Guardrail(_)
        | CatalogObject::Prompt(_)
        | CatalogObject::DnsZone(_)
        | CatalogObject::Integration(_) => None,
    }
}

/// The tenant whose requests a budget pays for; `None` for a budget of the mesh.
pub fn tenant_of_budget<'a>(catalog: &'a Catalog, budget: &'a Budget) -> Option<&'a TenantName> {
    tenant_of_scope(catalog, &budget.scope)
}

pub(crate) fn tenant_of_scope<'a>(catalog: &'a Catalog, scope: &'a BudgetScope) -> Option<&'a TenantName> {
    match scope {
        BudgetScope::Tenant(tenant)
        | BudgetScope::App(tenant, _)
        | BudgetScope::Scenario(tenant, _)
        | BudgetScope::EachUser(tenant, _) => Some(tenant),
        BudgetScope::Model(tenant, _model) => tenant.as_ref(),
        BudgetScope::Key(key) | BudgetScope::KeyModel((key, _)) => {
            catalog.keys.get(key).map(|key| &key.tenant)
        }
        BudgetScope::Provider(_)
        | BudgetScope::Overhead(_)
        | BudgetScope::Shadow(_)
        | BudgetScope::Tenants(_) => None,
    }
}

/// Whether the filter passes the object `id` of `catalog`. [`Reach::Mesh`] passes every ID.
pub fn is_visible_id(reach: &Reach, catalog: &Catalog, id: &ObjectId) -> bool {
    let Reach::Tenants(tenants) = reach else { return true };
    let is_own = |tenant: Option<&TenantName>| tenant.is_some_and(|tenant| tenants.contains(tenant));
    match id {
        ObjectId::Tenant(tenant) | ObjectId::App(tenant, _) => tenants.contains(tenant),
        ObjectId::Key(name) => is_own(catalog.keys.get(name).map(|key| &key.tenant)),
        ObjectId::Budget(name) => {
            is_own(catalog.budgets.get(name).and_then(|budget| tenant_of_budget(catalog, budget)))
        }
        ObjectId::RoleBinding(name) => {
            is_own(catalog.role_bindings.get(name).and_then(|binding| binding.tenant.as_ref()))
        }
        ObjectId::Model(_) | ObjectId::Group(_) | ObjectId::Route(_) => {
            tenants.iter().any(|tenant| is_offered(catalog, tenant, id))
        }
        ObjectId::Provider(_)
        | ObjectId::Issuer(_)
        | ObjectId::Region(_)
        | ObjectId::Guardrail(_)
        | ObjectId::Prompt(_)
        | ObjectId::DnsZone(_)
        | ObjectId::Integration(_) => false,
    }
}

/// Whether a model, group or route is offered to the clients of `tenant`.
fn is_offered(catalog: &Catalog, tenant: &TenantName, id: &ObjectId) -> bool {
    let list = catalog.tenants.get(tenant).map_or(&[][..], |tenant| tenant.policy.models.as_slice());
    // The list may name a part of a pattern.
    let is_listed = |name: &ModelName| {
        list.is_empty()
            || list.iter().any(|listed| listed.covers(name.as_str()) || name.covers(listed.as_str()))
    };
    match id {
        ObjectId::Model(name) => catalog.models.get(name).is_some_and(|model| {
            model.policy.lifecycle.status != ModelStatus::Draft
                && catalog.offers_model(model, Some(tenant))
                && if model.policy.mcp.is_some() {
                    reaches_server(catalog, tenant, name)
                } else {
                    is_listed(name)
                }
        }),
        ObjectId::Group(name) => catalog
            .groups
            .get(name)
            .is_some_and(|group| catalog.offers_group(group, Some(tenant)) && is_listed(name)),
        ObjectId::Route(name) => catalog.routes.get(name).is_some_and(|route| {
            catalog.offers_route(route, Some(tenant)) && route.aliases.iter().chain([name]).any(is_listed)
        }),
        _other => false,
    }
}

fn mcp_access<'a>(catalog: &'a Catalog, tenant: &TenantName) -> Option<&'a McpAccess> {
    catalog.tenants.get(tenant)?.policy.caller.mcp.as_deref()
}

fn reaches_server(catalog: &Catalog, tenant: &TenantName, server: &ModelName) -> bool {
    let mut named = mcp_access(catalog, tenant).into_iter().flat_map(content::mcp_servers_of);
    named.any(|name| name == "*" || name == server.as_str())
}

/// The prices of the tools of an MCP server that the tenants within `reach` may call.
fn public_server(reach: &Reach, catalog: &Catalog, model: &Model) -> Option<Arc<McpServer>> {
    let (Reach::Tenants(tenants), Some(server)) = (reach, &model.policy.mcp) else { return None };
    let patterns =
        tenants.iter().filter_map(|tenant| mcp_access(catalog, tenant)).flat_map(|access| &access.tools);
    let mut prices = server.prices.clone();
    prices.retain(|tool, _price| {
        let name = format!("{}/{tool}", model.name);
        patterns.clone().any(|pattern| content::covers(pattern, &name))
    });
    Some(Arc::new(McpServer { default_price: server.default_price, prices, ..McpServer::default() }))
}

/// Whether the filter passes an object of `catalog`.
pub fn is_visible(reach: &Reach, catalog: &Catalog, object: &CatalogObject) -> bool {
    is_visible_id(reach, catalog, &object.id())
}

/// Whether a visible model, group, route or alias has this name, or is a pattern that matches it.
pub fn is_visible_name(reach: &Reach, catalog: &Catalog, name: &str) -> bool {
    let matches = |known: &ModelName| known.covers(name);
    let models = catalog.models.values().filter(|model| matches(&model.name) || model.has_short_name(name));
    let models = models.map(|model| ObjectId::Model(model.name.clone()));
    let groups = catalog.groups.keys().filter(|known| matches(known)).cloned().map(ObjectId::Group);
    let routes = (catalog.routes.values())
        .filter(|route| matches(&route.name) || route.aliases.iter().any(matches))
        .map(|route| ObjectId::Route(route.name.clone()));
    models.chain(groups).chain(routes).any(|id| is_visible_id(reach, catalog, &id))
}

/// An object of `catalog` without the fields that name other tenants or upstreams; `None` if it is hidden.
pub fn shown(reach: &Reach, catalog: &Catalog, object: CatalogObject) -> Option<CatalogObject> {
    if *reach == Reach::Mesh {
        return Some(object);
    }
    if !is_visible(reach, catalog, &object) {
        return None;
    }
    // A pattern that matches the name of a hidden target must not reveal it.
    let is_known = |name: &ModelName| {
        [ObjectId::Model(name.clone()), ObjectId::Group(name.clone())]
            .iter()
            .any(|id| is_visible_id(reach, catalog, id))
    };
    Some(match object {
        CatalogObject::Model(model) => public_model(public_server(reach, catalog, &model), *model).into(),
        CatalogObject::Group(ModelGroup { name, mut models, .. }) => {
            models.retain(is_known);
            CatalogObject::Group(ModelGroup { name, models, scoring: None, policy: Default::default() })
        }
        CatalogObject::Route(mut route) => {
            route.targets.retain(|target| is_known(&target.model));
            let last_resort = route.last_resort.take().filter(is_known);
            CatalogObject::Route(Route { last_resort, policy: Default::default(), ..route })
        }
        CatalogObject::Budget(mut budget) => {
            let is_own = |key: &Name| is_visible_id(reach, catalog, &ObjectId::Key(key.clone()));
            for threshold in &mut budget.thresholds {
                threshold.except_keys.retain(is_own);
                threshold.except_tenants.retain(|tenant| reach.includes(tenant));
            }
            CatalogObject::Budget(budget)
        }
        own => own,
    })
}

/// The fields of a model that its clients need. A field that is added later stays hidden.
fn public_model(mcp: Option<Arc<McpServer>>, model: Model) -> Model {
    let policy = ModelPolicy { lifecycle: model.policy.lifecycle, mcp, ..ModelPolicy::default() };
    Model {
        upstream_model: crate::yaml::default_upstream(&model.name),
        name: model.name,
        dialect: model.dialect,
        operations: model.operations,
        price: model.price,
        context: model.context,
        output_cap: model.output_cap,
        tokenizer: None,
        image_tokens: None,
        audio: None,
        file_tokens: None,
        replicas: Vec::new(),
        provider: None,
        timeouts: Timeouts::default(),
        limits: Limits::default(),
        request: Box::default(),
        mapping: None,
        schema: model.schema,
        serving: Arc::default(),
        profile: Default::default(),
        policy: Arc::new(policy),
    }
}

/// The configuration as [`shown`]. It is not consistent, because its models have no upstreams. The cost is proportional
/// to the size of `catalog`.
pub fn view(reach: &Reach, catalog: &Catalog) -> Catalog {
    if *reach == Reach::Mesh {
        return catalog.clone();
    }
    let mut view = Catalog { epoch: catalog.epoch, ..Catalog::default() };
    for object in catalog.objects().filter_map(|object| shown(reach, catalog, object)) {
        let id = object.id();
        view.apply(Change::Put(object));
        view.apply(Change::set_owner(id.clone(), catalog.owner(&id)));
    }
    view
}
