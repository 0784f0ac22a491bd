//! Counts the queued streams of each model, which share the node's one queue, and enforces the model's own depths.

use std::collections::BTreeMap;

use base::{ModelName, TenantName};
use runtime::Lock;
use wire::catalog::policy::replica::QueueSettings;

/// The number of queued streams by model and tenant. It has no entry for zero.
#[derive(Debug, Default)]
pub(super) struct ModelDepths(Lock<BTreeMap<ModelName, BTreeMap<TenantName, u32>>>);

/// Counts one stream until it is dropped.
#[derive(Debug)]
pub(super) struct DepthGuard<'a> {
    depths: &'a ModelDepths,
    model: ModelName,
    tenant: TenantName,
}

impl ModelDepths {
    /// Counts a stream; `None` if the model's queue, or the tenant's share of it, is full.
    pub(super) fn enter(
        &self,
        model: &ModelName,
        tenant: &TenantName,
        settings: QueueSettings,
    ) -> Option<DepthGuard<'_>> {
        let mut depths = self.0.lock();
        let (total, own) = depths
            .get(model)
            .map_or((0, 0), |tenants| (tenants.values().sum(), tenants.get(tenant).copied().unwrap_or(0)));
        if settings.depth.is_some_and(|max| total >= max)
            || settings.tenant_depth.is_some_and(|max| own >= max)
        {
            return None;
        }
        depths.entry(model.clone()).or_default().insert(tenant.clone(), own + 1);
        Some(DepthGuard { depths: self, model: model.clone(), tenant: tenant.clone() })
    }
}

impl Drop for DepthGuard<'_> {
    fn drop(&mut self) {
        let mut depths = self.depths.0.lock();
        let Some(tenants) = depths.get_mut(&self.model) else { return };
        if let Some(own @ 2..) = tenants.remove(&self.tenant) {
            tenants.insert(self.tenant.clone(), own - 1);
        }
        if tenants.is_empty() {
            depths.remove(&self.model);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// REQ LIM-3
    #[test]
    fn a_model_and_each_of_its_tenants_have_their_own_depth() {
        let depths = ModelDepths::default();
        let settings = QueueSettings { depth: Some(3), tenant_depth: Some(2), timeout_ms: None };
        let enter = |model: &str, tenant: &str| {
            depths.enter(&model.parse().unwrap(), &tenant.parse().unwrap(), settings)
        };
        let guards = [("m", "a"), ("m", "a"), ("m", "a"), ("m", "b"), ("m", "c"), ("n", "a")]
            .map(|(model, tenant)| enter(model, tenant));
        assert_eq!(guards.each_ref().map(Option::is_some), [true, true, false, true, false, true]);
        drop(guards);
        assert!(depths.0.lock().is_empty());
    }
}
