//! The routes and rules that each tenant is offered. A tenant's own view is compiled at its first call.

use std::sync::{Arc, OnceLock};

use base::{SharedMap, TenantName};
use edge_core::plan::RouteTable;
use wire::catalog::Catalog;

use super::rules::RuleTable;

/// Routes with their rules.
#[derive(Clone, Debug, Default)]
pub struct ServingView {
    pub routes: Arc<RouteTable>,
    pub rules: Arc<RuleTable>,
}

/// The views of one configuration. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct TenantViews {
    /// Everything, for the mesh's own calls.
    pub(super) whole: ServingView,
    /// For tenants without an entry in `own`.
    pub(super) public: ServingView,
    /// For tenants that have a list of models, or that a model, group or route names.
    own: SharedMap<TenantName, Arc<OnceLock<ServingView>>>,
}

impl TenantViews {
    /// The views of `catalog`, whose routes are `routes`.
    pub(super) fn with_routes(&self, catalog: &Catalog, routes: RouteTable) -> Self {
        let rules = Arc::new(self.whole.rules.successor(catalog, &routes, None));
        let whole = ServingView { routes: Arc::new(routes), rules };
        let mut views = Self { public: whole.clone(), whole, own: SharedMap::new() };
        for tenant in catalog.tenants_with_private_offers() {
            views.own.insert(tenant.clone(), Arc::default());
        }
        if !views.own.is_empty() {
            views.public = views.with_rules(catalog, views.whole.routes.public_view(catalog), None);
            views.own.insert(TenantName::mesh(), Arc::new(OnceLock::from(views.whole.clone())));
        }
        for tenant in catalog.tenants.values().filter(|tenant| !tenant.policy.models.is_empty()) {
            views.own.insert(tenant.name.clone(), Arc::default());
        }
        views
    }

    /// Discards the views of tenants whose list of models differs between two catalogs with the same routes.
    pub(super) fn update_tenants(&mut self, old: &Catalog, new: &Catalog) {
        for tenant in old.tenants.diff(&new.tenants) {
            let [before, after] = [tenant.old, tenant.new]
                .map(|form| form.map_or(&[][..], |form| form.policy.models.as_slice()));
            if before != after {
                self.own.insert(tenant.key.clone(), Arc::default());
            }
        }
    }

    /// The view of `tenant` in `catalog`, which is the configuration of these views.
    pub(super) fn of(&self, catalog: &Catalog, tenant: &TenantName) -> &ServingView {
        let compile = || match catalog.tenants.get(tenant) {
            Some(tenant) => {
                let routes = self.whole.routes.tenant_view(catalog, &self.public.routes, tenant);
                self.with_rules(catalog, routes, Some(Arc::clone(&self.public.rules)))
            }
            None => self.public.clone(),
        };
        self.own.get(tenant).map_or(&self.public, |view| view.get_or_init(compile))
    }

    fn with_rules(
        &self,
        catalog: &Catalog,
        routes: RouteTable,
        public: Option<Arc<RuleTable>>,
    ) -> ServingView {
        let rules = Arc::new(self.whole.rules.successor(catalog, &routes, public));
        ServingView { routes: Arc::new(routes), rules }
    }
}
