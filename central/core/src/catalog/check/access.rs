//! Consistency checks of private models, groups and routes, and of a tenant's list of models.

use wire::catalog::policy::audience::Audience;
use wire::catalog::{ObjectId, Tenant};

use super::{Checker, unknown_name_message};

impl Checker<'_> {
    /// A list must not outlive its tenant, or a later tenant of that name would inherit the object.
    pub(super) fn audiences(&mut self) {
        let catalog = self.catalog;
        for model in catalog.models.values() {
            self.audience(&model.policy.audience, || ObjectId::Model(model.name.clone()));
        }
        for group in catalog.groups.values() {
            self.audience(&group.policy.audience, || ObjectId::Group(group.name.clone()));
        }
        for route in catalog.routes.values() {
            self.audience(&route.policy.audience, || ObjectId::Route(route.name.clone()));
        }
    }

    fn audience(&mut self, audience: &Audience, id: impl Fn() -> ObjectId) {
        let catalog = self.catalog;
        for tenant in audience.0.iter().filter(|tenant| !catalog.tenants.contains_key(*tenant)) {
            let message =
                format!("no tenant {:?}; add it under `tenants`, or remove it here", tenant.as_str());
            self.add(&id(), "tenants", message);
        }
    }

    pub(super) fn tenant_models(&mut self, id: &ObjectId, tenant: &Tenant) {
        for (at, name) in tenant.policy.models.iter().enumerate() {
            if !self.is_allowable_name(name) {
                self.add(id, format!("models[{at}]"), unknown_name_message(name));
            }
        }
    }

    pub(super) fn private_substitutes(&mut self, tenant: &Tenant) {
        let catalog = self.catalog;
        for name in tenant.policy.substitutes.values().flat_map(|substitutes| &substitutes.models) {
            let exists = catalog.models.contains_key(name) || catalog.groups.contains_key(name);
            if exists && !catalog.offers_target(name, Some(&tenant.name)) {
                let message =
                    format!("{name:?} is private to other tenants; add {} to its `tenants`", tenant.name);
                self.add(&ObjectId::Tenant(tenant.name.clone()), "substitutes", message);
            }
        }
    }
}
