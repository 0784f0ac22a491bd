//! The cached responses of one edge, bounded in bytes in total and per tenant.
//!
//! Each tenant has a table of its own. A full store evicts the least recently used entry of the tenant that holds the
//! most, so one tenant cannot push out a smaller one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{ModelName, Mono, NanoUsd, TenantName, Usage};
use wire::catalog::Catalog;

use super::CachedResponse;
use super::key::Digest;
use super::reshape::ResponseForm;

/// The purge counters of a tenant and a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Generations {
    pub(super) tenant: u64,
    pub(super) route: u64,
}

impl Generations {
    /// `None` if the tenant or the route is gone, or the route stores no responses.
    pub(super) fn of(catalog: &Catalog, tenant: &TenantName, route: &ModelName) -> Option<Self> {
        let route = catalog.routes.get(route).filter(|route| super::stores_responses(route))?;
        if base::mutant!(PurgeIgnored) {
            return Some(Self::default());
        }
        Some(Self {
            tenant: catalog.tenants.get(tenant)?.policy.cache_generation,
            route: route.policy.cache.as_ref().map_or(0, |cache| cache.generation),
        })
    }
}

/// The upstream call that produced a complete response.
#[derive(Clone, Debug)]
pub(super) struct ResponseOrigin {
    /// The configured name.
    pub(super) model: ModelName,
    pub(super) model_version: Option<Digest>,
    pub(super) usage: Usage,
    pub(super) is_estimated: bool,
    pub(super) cost: NanoUsd,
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
    pub(super) expires: Mono,
}

#[derive(Debug, Default)]
pub(super) struct CacheStore {
    max_bytes: usize,
    max_tenant_bytes: usize,
    tenants: BTreeMap<TenantName, TenantEntries>,
    by_size: BTreeSet<(usize, TenantName)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct TenantEntries {
    /// Each entry with the number of its last use.
    by_key: BTreeMap<Digest, (Arc<CacheEntry>, u64)>,
    by_use: BTreeMap<u64, Digest>,
    uses: u64,
    bytes: usize,
}

impl CacheStore {
    pub(super) fn new(max_bytes: usize, max_tenant_bytes: usize) -> Self {
        Self { max_bytes, max_tenant_bytes: max_tenant_bytes.min(max_bytes), ..Self::default() }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn entries(&self) -> usize {
        self.tenants.values().map(|entries| entries.by_key.len()).sum()
    }

    /// An unexpired entry, which now counts as the most recently used.
    pub(super) fn get(&mut self, tenant: &TenantName, key: &Digest, now: Mono) -> Option<Arc<CacheEntry>> {
        let entries = self.tenants.get_mut(tenant)?;
        let (entry, last_use) = entries.by_key.get_mut(key).filter(|(entry, _)| now < entry.expires)?;
        entries.by_use.remove(last_use);
        entries.uses += 1;
        *last_use = entries.uses;
        entries.by_use.insert(entries.uses, *key);
        Some(Arc::clone(entry))
    }

    /// Replaces the entry of `key`, and returns the number of evicted entries.
    pub(super) fn put(&mut self, tenant: &TenantName, key: Digest, entry: CacheEntry) -> u64 {
        let (limit, mut evicted) = (self.max_tenant_bytes, 0);
        self.edit(tenant, |entries| {
            entries.remove(&key);
            if entry.response.size() <= limit {
                entries.insert(key, entry);
            }
            while entries.bytes > limit {
                entries.evict();
                evicted += 1;
            }
        });
        while let Some((_bytes, largest)) =
            self.by_size.last().filter(|_| self.bytes > self.max_bytes).cloned()
        {
            self.edit(&largest, TenantEntries::evict);
            evicted += 1;
        }
        evicted
    }

    pub(super) fn tenants(&self) -> Vec<TenantName> {
        self.tenants.keys().cloned().collect()
    }

    /// Removes the tenant's entries that `keeps` rejects.
    pub(super) fn retain(&mut self, tenant: &TenantName, mut keeps: impl FnMut(&CacheEntry) -> bool) {
        self.edit(tenant, |entries| {
            let rejected: Vec<_> =
                entries.by_key.iter().filter(|(_, (entry, _))| !keeps(entry)).map(|(key, _)| *key).collect();
            rejected.iter().for_each(|key| entries.remove(key));
        });
    }

    /// Changes a tenant's table and updates the sizes.
    fn edit(&mut self, tenant: &TenantName, change: impl FnOnce(&mut TenantEntries)) {
        let entries = self.tenants.entry(tenant.clone()).or_default();
        self.by_size.remove(&(entries.bytes, tenant.clone()));
        self.bytes -= entries.bytes;
        change(entries);
        self.bytes += entries.bytes;
        if entries.by_key.is_empty() {
            self.tenants.remove(tenant);
        } else {
            self.by_size.insert((entries.bytes, tenant.clone()));
        }
    }
}

impl TenantEntries {
    fn insert(&mut self, key: Digest, entry: CacheEntry) {
        self.uses += 1;
        self.bytes += entry.response.size();
        self.by_use.insert(self.uses, key);
        self.by_key.insert(key, (Arc::new(entry), self.uses));
    }

    fn remove(&mut self, key: &Digest) {
        if let Some((entry, last_use)) = self.by_key.remove(key) {
            self.by_use.remove(&last_use);
            self.bytes -= entry.response.size();
        }
    }

    fn evict(&mut self) {
        if let Some((_use, key)) = self.by_use.pop_first() {
            self.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        assert_eq!((store.bytes(), store.tenants.len(), store.by_size.len()), (0, 0, 0));
    }

    fn entry() -> CacheEntry {
        let (stored, name) = (
            ReplayedResponse { status: 200, headers: Vec::new(), body: "{}".into() },
            "m".parse::<ModelName>().unwrap(),
        );
        CacheEntry {
            response: CachedResponse { request: base::RequestId(1), stored },
            form: ResponseForm::Whole,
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
