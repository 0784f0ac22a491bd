//! Purges of the edges' response caches.
//!
//! Every cache key has the generations of its route and its tenant. A generation is the epoch of the last purge, or of
//! the object's creation, so an object that is removed and added again never finds earlier entries.

use std::sync::Arc;

use base::{ModelName, TenantName};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, CatalogObject, Change, Route};

/// Invalidates cached responses at every edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachePurge {
    /// The responses to invalidate.
    pub scope: PurgeScope,
    /// The operator's name.
    pub by: String,
}

/// The responses that a purge covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PurgeScope {
    /// Those of every route.
    All,
    /// Those of one route, for every tenant.
    Route(ModelName),
    /// Those of one tenant, on every route.
    Tenant(TenantName),
}

impl std::fmt::Display for PurgeScope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::All => f.write_str("every route"),
            Self::Route(name) => write!(f, "route {name}"),
            Self::Tenant(name) => write!(f, "tenant {name}"),
        }
    }
}

impl PurgeScope {
    /// Raises the generations in `catalog` to its next epoch.
    ///
    /// # Errors
    /// A message if the scope names no tenant, or no route with a cache.
    pub fn apply(&self, catalog: &mut Catalog) -> Result<(), String> {
        let generation = next_generation(catalog);
        let routes = catalog.routes.clone();
        match self {
            Self::All => {
                for route in routes.values().filter(|route| has_cache(route)) {
                    set_route(catalog, &route.name, generation);
                }
                if routes.values().any(has_only_stale_entries) {
                    catalog.tenants.clone().keys().for_each(|name| set_tenant(catalog, name, generation));
                }
            }
            Self::Route(name) if routes.get(name).is_some_and(has_cache) => {
                set_route(catalog, name, generation);
            }
            Self::Tenant(name) if catalog.tenants.contains_key(name) => set_tenant(catalog, name, generation),
            Self::Route(name) if routes.get(name).is_some_and(has_only_stale_entries) => {
                return Err(format!(
                    "{self} has `stale_if_error_s` and no `cache`; purge a tenant or every route"
                ));
            }
            Self::Route(_) => {
                return Err(format!(
                    "no {self} with a `cache`; `portolan config show routes` lists the routes"
                ));
            }
            Self::Tenant(_) => return Err(format!("no {self}; `portolan config show tenants` lists them")),
        }
        Ok(())
    }
}

/// Gives `next` the generations of `current`, because files and old epochs do not know them.
pub(crate) fn carry_over(next: &mut Catalog, current: &Catalog) {
    let fresh = next_generation(current);
    let routes = next.routes.clone();
    let tenants = next.tenants.clone();
    for route in current.routes.diff(&routes).filter(|route| route.new.is_some_and(has_cache)) {
        let known = route.old.and_then(|old| old.policy.cache);
        set_route(next, route.key, known.map_or(fresh, |cache| cache.generation));
    }
    // Without a cache a tenant keeps the default, which is all that format level 1 can store.
    let of_new_tenant = if current.routes.values().any(has_cache) { fresh } else { 0 };
    for tenant in current.tenants.diff(&tenants) {
        let generation = tenant.old.map_or(of_new_tenant, |old| old.policy.cache_generation);
        if tenant.new.is_some_and(|new| new.policy.cache_generation != generation) {
            set_tenant(next, tenant.key, generation);
        }
    }
}

/// Whether two versions of an object differ in their generation, which only a purge changes.
pub(crate) fn is_purge(new: &Change, old: &Change) -> bool {
    let generation = |change: &Change| match change {
        Change::Put(CatalogObject::Route(route)) => route.policy.cache.map(|cache| cache.generation),
        Change::Put(CatalogObject::Tenant(tenant)) => Some(tenant.policy.cache_generation),
        Change::Put(_) | Change::Remove(_) | Change::SetOwner(_) => None,
    };
    generation(new).zip(generation(old)).is_some_and(|(new, old)| new != old) && new.id() == old.id()
}

const fn next_generation(catalog: &Catalog) -> u64 {
    catalog.epoch.0.saturating_add(1)
}

fn has_cache(route: &Route) -> bool {
    route.policy.cache.is_some()
}

/// Such a route has no generation, so only those of the tenants invalidate its entries.
fn has_only_stale_entries(route: &Route) -> bool {
    route.stale_if_error_s.is_some() && !has_cache(route)
}

fn set_route(catalog: &mut Catalog, name: &ModelName, generation: u64) {
    if let Some(route) = catalog.routes.get_mut(name)
        && let Some(cache) = &mut Arc::make_mut(&mut route.policy).cache
    {
        cache.generation = generation;
    }
}

fn set_tenant(catalog: &mut Catalog, name: &TenantName, generation: u64) {
    if let Some(tenant) = catalog.tenants.get_mut(name) {
        Arc::make_mut(&mut tenant.policy).cache_generation = generation;
    }
}
