//! Remembers the route and the guardrails that a model name has for a tenant.
//!
//! A key's grants, limiters, budgets and guardrails are compiled into its principal, so no entry depends on a key: the
//! table does not grow with the keys, and outlasts their changes. Rules, rollouts, residency and health apply per call.

use std::hash::BuildHasher as _;
use std::sync::{Arc, OnceLock};

use base::{GenerationCache, TenantName};
use edge_core::plan::{InvalidName, ResolvedRoute, RouteTable};
use foldhash::fast::RandomState;
use runtime::Lock;
use wire::catalog::Catalog;

use super::Principal;
use super::guardrails::CompiledGuardrail;

const SHARDS: usize = 32;

/// Entries in one shard. The table holds at most 4,096.
const SHARD_CAPACITY: usize = 128;

/// A route with its wildcard models filled and the tenant's substitutes added; `None` if there are neither.
pub type ExtendedRoute = Result<Option<Arc<ResolvedRoute>>, InvalidName>;

/// The meaning of one name for one tenant.
#[derive(Debug)]
pub struct NameResolution {
    tenant: TenantName,
    pub name: Box<str>,
    /// The route as configured.
    pub route: Arc<ResolvedRoute>,
    pub extended: ExtendedRoute,
    /// The guardrails of the route and of its models, from their first use on.
    pub guardrails: OnceLock<Vec<Arc<CompiledGuardrail>>>,
}

/// The resolutions in recent use, by the hash of tenant and name.
#[derive(Debug)]
pub struct ResolutionTable {
    hasher: RandomState,
    shards: [Lock<Shard>; SHARDS],
}

type Shard = GenerationCache<u64, Arc<NameResolution>>;

impl Default for ResolutionTable {
    fn default() -> Self {
        Self {
            hasher: RandomState::default(),
            shards: std::array::from_fn(|_shard| Lock::new(Shard::with_capacity(SHARD_CAPACITY))),
        }
    }
}

impl ResolutionTable {
    /// The table for `new`, given that this is the table for `old`.
    pub(super) fn successor(self: &Arc<Self>, old: &Catalog, new: &Catalog) -> Arc<Self> {
        if old.has_same_serving(new) && old.tenants == new.tenants && old.guardrails == new.guardrails {
            return Arc::clone(self);
        }
        // Open streams keep many old snapshots alive, which must not each keep a full table.
        for shard in &self.shards {
            let _dropped_unlocked = std::mem::replace(&mut *shard.lock(), Shard::with_capacity(0));
        }
        Arc::default()
    }

    /// Resolves `name` in `routes`, the view of `principal`. Returns `None` if the view lacks it.
    pub fn get(&self, routes: &RouteTable, principal: &Principal, name: &str) -> Option<Arc<NameResolution>> {
        let hash = self.hasher.hash_one((principal.tenant.as_str(), name));
        let [low, ..] = hash.to_le_bytes();
        // The gateway's own calls lack their tenant's substitutes, and may have a wider view.
        let shard = self.shards.get(usize::from(low) % SHARDS).filter(|_shard| !principal.is_internal);
        if let Some(known) = shard.and_then(|shard| shard.lock().get(&hash))
            && known.tenant == principal.tenant
            && *known.name == *name
        {
            return Some(known);
        }
        let route = routes.find(name)?;
        let resolution = Arc::new(NameResolution {
            tenant: principal.tenant.clone(),
            name: name.into(),
            route: Arc::clone(route),
            extended: extend_route(routes, principal, name, route),
            guardrails: OnceLock::new(),
        });
        // An invalid name may have any length.
        if let Some(shard) = shard.filter(|_shard| resolution.extended.is_ok()) {
            shard.lock().insert(hash, Arc::clone(&resolution));
        }
        Some(resolution)
    }
}

/// Extends `route` for a call of `principal` that requests `name`.
pub fn extend_route(
    routes: &RouteTable,
    principal: &Principal,
    name: &str,
    route: &Arc<ResolvedRoute>,
) -> ExtendedRoute {
    let substitutes = &principal.tenant_policy.substitutes;
    if substitutes.is_empty() && routes.pattern_of(name).is_none() {
        return Ok(None);
    }
    let filled = routes.filled(name, route)?;
    Ok(Some(routes.substituted(name, &filled, substitutes).map_or_else(|| filled.into_owned(), Arc::new)))
}
