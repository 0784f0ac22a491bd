//! Private models, groups and routes. Edges and the admin API both decide by these functions what a tenant is offered.
//!
//! A tenant of `None` stands for every tenant that no list names.

use std::collections::BTreeSet;

use base::{ModelName, TenantName};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Model, ModelGroup, Route};

/// The tenants that may use an object; empty for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience(pub BTreeSet<TenantName>);

impl Audience {
    /// Whether only some tenants may use the object.
    pub fn is_private(&self) -> bool {
        !self.0.is_empty()
    }

    fn admits(&self, tenant: Option<&TenantName>) -> bool {
        !self.is_private() || tenant.is_some_and(|tenant| self.0.contains(tenant))
    }
}

impl Catalog {
    /// Whether `tenant` may use the model. An adapter also runs its base, so both must admit the tenant.
    pub fn offers_model(&self, model: &Model, tenant: Option<&TenantName>) -> bool {
        let base = model.policy.lora.as_ref().and_then(|lora| self.models.get(&lora.base));
        model.policy.audience.admits(tenant) && base.is_none_or(|base| base.policy.audience.admits(tenant))
    }

    /// Whether `tenant` may use the group and one of its models.
    pub fn offers_group(&self, group: &ModelGroup, tenant: Option<&TenantName>) -> bool {
        let mut models = group.models.iter().filter_map(|name| self.find_model(name.as_str()));
        group.policy.audience.admits(tenant) && models.any(|model| self.offers_model(&model, tenant))
    }

    /// Whether `tenant` may use the model or group of this name.
    pub fn offers_target(&self, name: &ModelName, tenant: Option<&TenantName>) -> bool {
        self.find_model(name.as_str()).is_some_and(|model| self.offers_model(&model, tenant))
            || self.groups.get(name).is_some_and(|group| self.offers_group(group, tenant))
    }

    /// Whether `tenant` may use the route and one of its targets.
    pub fn offers_route(&self, route: &Route, tenant: Option<&TenantName>) -> bool {
        route.policy.audience.admits(tenant)
            && route.targets.iter().any(|target| self.offers_target(&target.model, tenant))
    }

    /// The tenants that any model, group or route names, some more than once.
    pub fn tenants_with_private_offers(&self) -> impl Iterator<Item = &TenantName> {
        let models = self.models.values().map(|model| &model.policy.audience);
        let groups = self.groups.values().map(|group| &group.policy.audience);
        let routes = self.routes.values().map(|route| &route.policy.audience);
        models.chain(groups).chain(routes).flat_map(|audience| &audience.0)
    }
}
