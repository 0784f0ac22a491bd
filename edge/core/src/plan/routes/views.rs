//! The route table as tenants see it. A view lacks every model, group and route that is private to others, so nothing
//! that looks a name up in it can reach or mention one.
//!
//! A tenant's view holds only the names that resolve differently than in the public view.

use std::sync::Arc;

use base::{ModelName, TenantName};
use wire::catalog::{Catalog, ModelGroup, Route, Tenant};

use super::{ModelCandidate, ResolvedRoute, ResolvedTarget, RouteTable};

impl RouteTable {
    /// The view of tenants that no list names. `self` is the whole table of `catalog`.
    pub fn public_view(&self, catalog: &Catalog) -> Self {
        let mut view = Self { wildcards: Arc::clone(&self.wildcards), ..Self::default() };
        view.add_models(self, catalog, None);
        view.add_groups(catalog.groups.values().filter(|group| catalog.offers_group(group, None)));
        view.add_routes(catalog.routes.values().filter(|route| catalog.offers_route(route, None)));
        view
    }

    /// The view of one tenant. `self` is the whole table of `catalog`, and `public` its public view.
    pub fn tenant_view(&self, catalog: &Catalog, public: &Arc<Self>, tenant: &Tenant) -> Self {
        let mut view = Self {
            wildcards: Arc::clone(&self.wildcards),
            public: Some(Arc::clone(public)),
            listed: tenant.policy.models.clone(),
            ..Self::default()
        };
        let tenant = Some(&tenant.name);
        view.add_models(self, catalog, tenant);
        let groups = catalog.groups.values().filter(|group| view.changes_group(group));
        let groups: Vec<_> = groups.filter(|group| catalog.offers_group(group, tenant)).collect();
        view.add_groups(groups.into_iter());
        let routes = catalog.routes.values().filter(|route| view.changes_route(route));
        let routes: Vec<_> = routes.filter(|route| catalog.offers_route(route, tenant)).collect();
        view.add_routes(routes.into_iter());
        view
    }

    /// Adds the models of `whole` that `tenant` may use and that this table lacks. They keep their indices.
    fn add_models(&mut self, whole: &Self, catalog: &Catalog, tenant: Option<&TenantName>) {
        for (name, candidate) in &whole.models {
            if catalog.offers_model(&candidate.model, tenant) && self.model(name.as_str()).is_none() {
                self.targets.insert(name.clone(), ResolvedTarget::of_model(Arc::clone(candidate)));
                self.models.insert(name.clone(), Arc::clone(candidate));
            }
        }
    }

    fn changes_group(&self, group: &ModelGroup) -> bool {
        group.policy.audience.is_private() || group.models.iter().any(|name| self.models.contains_key(name))
    }

    fn changes_route(&self, route: &Route) -> bool {
        let of_rules = route.policy.rules.with_paths().into_iter().flat_map(|(_path, rule)| &rule.targets);
        let targets = route.targets.iter().chain(of_rules).map(|target| &target.model);
        // A route shadows a model of its name.
        let mut names = targets.chain(&route.last_resort).chain([&route.name]);
        route.policy.audience.is_private() || names.any(|name| self.targets.contains_key(name))
    }

    /// The configured route of this name, unless the table lacks it or leaves it to the public view.
    pub fn own_route(&self, name: &ModelName) -> Option<&Arc<ResolvedRoute>> {
        self.by_name.get(name).filter(|_route| self.routes.contains(name))
    }

    /// Whether the configured route of this name is offered.
    pub fn has_route(&self, name: &ModelName) -> bool {
        self.routes.contains(name) || self.public.as_ref().is_some_and(|public| public.routes.contains(name))
    }

    /// Whether the tenant's `models` lead to the model without rules and substitutes.
    pub fn is_within_list(&self, candidate: &ModelCandidate) -> bool {
        let leads_to_it = |name: &ModelName| {
            let route = self.find_unlisted(name.as_str());
            route.is_some_and(|route| route.candidates().any(|other| other.index == candidate.index))
        };
        self.is_listed(candidate.model.name.as_str()) || self.listed.iter().any(leads_to_it)
    }

    pub(super) fn is_listed(&self, name: &str) -> bool {
        let has = |name: &str| self.listed.iter().any(|listed| listed.covers(name));
        self.listed.is_empty()
            || has(name)
            || self.other_spellings(name).iter().any(|other| has(other.as_str()))
    }

    pub(super) fn exact(&self, name: &str) -> Option<&Arc<ResolvedRoute>> {
        self.by_name.get(name).or_else(|| self.public.as_ref()?.by_name.get(name))
    }

    pub(super) fn target(&self, name: &ModelName) -> Option<&ResolvedTarget> {
        self.targets.get(name).or_else(|| self.public.as_ref()?.targets.get(name))
    }
}
