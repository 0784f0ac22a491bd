//! The cached responses of one edge, bounded in bytes in total and per tenant.

use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, TenantLru, TenantName};
use wire::catalog::Catalog;
use wire::siblings::{ResponseForm, ResponseOrigin};

use super::CachedResponse;
use super::key::Digest;

/// The purge counters of a tenant and a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Generations {
    pub(super) tenant: u64,
    pub(super) route: u64,
    /// The generation in the tenant's id.
    pub(super) identity: u64,
}

impl Generations {
    /// `None` if the tenant or the route is gone, or the route stores no responses.
    pub(super) fn of(catalog: &Catalog, tenant: &TenantName, route: &ModelName) -> Option<Self> {
        let route =
            catalog.routes.get(route).filter(|route| edge_front::snapshot::stores_responses(route))?;
        if base::mutant!(PurgeIgnored) {
            return Some(Self::default());
        }
        let policy = &catalog.tenants.get(tenant)?.policy;
        Some(Self {
            tenant: policy.cache_generation,
            identity: policy.generation,
            route: route.policy.cache.as_ref().map_or(0, |cache| cache.generation),
        })
    }
}

/// One stored response.
#[derive(Debug)]
pub(super) struct CacheEntry {
    pub(super) response: CachedResponse,
    pub(super) form: ResponseForm,
    pub(super) origin: ResponseOrigin,
    pub(super) route: ModelName,
    pub(super) generations: Generations,
    pub(super) stored: Mono,
    /// Its age when it was copied from another edge.
    pub(super) initial_age: Duration,
    pub(super) expires: Mono,
}

impl CacheEntry {
    pub(super) const fn age(&self, now: Mono) -> Duration {
        self.initial_age.saturating_add(now.since(self.stored))
    }
}

#[derive(Debug)]
pub(super) struct CacheStore(TenantLru<Digest, Arc<CacheEntry>>);

impl CacheStore {
    pub(super) fn new(max_bytes: usize, max_tenant_bytes: usize) -> Self {
        Self(TenantLru::new(max_bytes, max_tenant_bytes.min(max_bytes)))
    }

    pub(super) const fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(super) const fn entries(&self) -> usize {
        self.0.count()
    }

    /// An unexpired entry, which now counts as the most recently used.
    pub(super) fn get(&mut self, tenant: &TenantName, key: &Digest, now: Mono) -> Option<Arc<CacheEntry>> {
        self.0.peek(tenant, key).filter(|(entry, ())| now < entry.expires)?;
        self.0.touch(tenant, key, ()).cloned()
    }

    /// Replaces the entry of `key`, and returns the number of evicted entries.
    pub(super) fn put(&mut self, tenant: &TenantName, key: Digest, entry: CacheEntry) -> u64 {
        let bytes = entry.response.size();
        if !self.0.can_hold(bytes) {
            self.0.remove(tenant, &key);
            return 0;
        }
        self.0.put(tenant, key, Arc::new(entry), bytes, ())
    }

    pub(super) fn tenants(&self) -> Vec<TenantName> {
        self.0.tenants()
    }

    /// Removes the tenant's entries that `keeps` rejects.
    pub(super) fn retain(&mut self, tenant: &TenantName, mut keeps: impl FnMut(&CacheEntry) -> bool) {
        self.0.retain(tenant, |_key, entry| keeps(entry));
    }
}

#[cfg(test)]
mod tests {
    use base::{NanoUsd, Usage};
    use wire::idempotency::ReplayedResponse;

    use super::*;

    const TTL: Duration = Duration::from_secs(60);

    #[test]
    fn a_full_store_evicts_the_least_recently_used_entry_of_the_largest_tenant() {
        let size = entry().response.size();
        let mut store = CacheStore::new(5 * size, 3 * size);
        let [small, large, new] = ["small", "large", "new"].map(|name| name.parse().unwrap());
        store.put(&small, [0; 32], entry());
        for key in 0..10 {
            store.put(&large, [key; 32], entry());
            store.get(&large, &[0; 32], Mono::ZERO);
        }
        assert_eq!(store.bytes(), 4 * size);
        assert_eq!([0, 1].map(|key| store.put(&new, [key; 32], entry())), [0, 1]);
        let mut keys = |tenant, now| {
            (0..10).filter(|key| store.get(tenant, &[*key; 32], now).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(
            [&small, &large, &new].map(|tenant| keys(tenant, Mono::ZERO)),
            [vec![0], vec![0, 9], vec![0, 1]]
        );
        assert!(keys(&small, Mono::ZERO + TTL).is_empty());
        store.tenants().iter().for_each(|tenant| store.retain(tenant, |_entry| false));
        assert_eq!((store.bytes(), store.tenants().len(), store.entries()), (0, 0, 0));
    }

    fn entry() -> CacheEntry {
        let stored = ReplayedResponse { status: 200, headers: Vec::new(), body: "{}".into() };
        let name = "m".parse::<ModelName>().unwrap();
        CacheEntry {
            response: CachedResponse { request: base::RequestId(1), stored },
            form: ResponseForm::Whole,
            initial_age: Duration::ZERO,
            origin: ResponseOrigin {
                model: name.clone(),
                model_version: None,
                usage: Usage::default(),
                is_estimated: false,
                cost: NanoUsd(1),
            },
            route: name,
            generations: Generations::default(),
            stored: Mono::ZERO,
            expires: Mono::ZERO + TTL,
        }
    }
}
