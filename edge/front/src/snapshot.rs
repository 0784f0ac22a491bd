//! The current configuration, compiled so that a call needs only lookups, and swapped atomically.
//!
//! Maps key hashes to principals and model names to routes, and tracks the configuration's age. A snapshot is
//! immutable; state that must outlive it, such as limiters, is carried over by name. Fetching and persisting
//! configurations is the job of `control`.
//!
//! A snapshot shares with its predecessor everything that a change leaves alone, so compiling costs in proportion to the change.

pub mod budgets;
pub mod external;
pub mod guardrails;
pub mod isolated;
mod permits;
mod principals;
pub mod resolutions;
pub mod rollouts;
pub mod rules;
mod token_cache;
pub(crate) mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Epoch, KeyHash, LookupMap, ModelName, Mono, Name, RegionName, SharedMap, Stamp, TenantName};
use edge_core::plan::RouteTable;
use runtime::Lock;
use tokio::sync::watch;
use wire::catalog::{Budget, BudgetScope, Catalog, Route};
use wire::control::NodeAddr;

use budgets::ModelBudgets;
use permits::ErasurePermits;
pub use principals::{Principal, SharedLimiter};
use principals::{PrincipalIndex, carry_over};
use token_cache::KeyRequests;
pub use token_cache::TokenCache;

/// One configuration, compiled for one region.
#[derive(Debug, Default)]
pub struct ConfigSnapshot {
    stamp: Stamp,
    catalog: Catalog,
    principals: PrincipalIndex,
    issuers_version: u64,
    serving_stamp: Stamp,
    views: views::TenantViews,
    guardrails: guardrails::GuardrailTable,
    resolutions: Arc<resolutions::ResolutionTable>,
    has_outages: bool,
    has_cached_routes: bool,
    wrapped_models: Arc<BTreeSet<ModelName>>,
    model_budgets: Arc<ModelBudgets>,
    model_limiters: Arc<LookupMap<ModelName, SharedLimiter>>,
    rollouts: Arc<rollouts::RolloutTrackers>,
}

impl ConfigSnapshot {
    /// Central's stamp; the default before the first configuration.
    pub const fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// The stamp of the last snapshot that changed a provider, model, group or route, or the need for cache salts.
    pub const fn serving_stamp(&self) -> Stamp {
        self.serving_stamp
    }

    /// The configuration's version; 0 before the first.
    pub const fn epoch(&self) -> Epoch {
        self.catalog.epoch
    }

    /// The catalog that it was compiled from.
    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// All budgets, by name.
    pub const fn budgets(&self) -> &SharedMap<Name, Budget> {
        &self.catalog.budgets
    }

    /// The principal of the key with this hash.
    pub fn principal(&self, hash: &KeyHash) -> Option<&Arc<Principal>> {
        self.principals.find(hash)
    }

    /// A number that changes with every change of issuers that can affect a token.
    const fn issuers_version(&self) -> u64 {
        self.issuers_version
    }

    /// The routes and rules that a tenant is offered.
    pub fn view(&self, tenant: &TenantName) -> &views::ServingView {
        self.views.of(&self.catalog, tenant)
    }

    pub(crate) const fn public_view(&self) -> &views::ServingView {
        &self.views.public
    }

    /// The view for a principal's calls, unless it is the public one. A guardrail may use a public model that the tenant's
    /// own list leaves out.
    pub(crate) fn own_view(&self, principal: &Principal) -> Option<views::ServingView> {
        let own = self.view(&principal.tenant);
        let is_unlisted = |model: &ModelName| own.routes.find(model.as_str()).is_none();
        let is_public =
            std::ptr::eq(own, self.public_view()) || principal.guard_model.as_ref().is_some_and(is_unlisted);
        (!is_public).then(|| own.clone())
    }

    pub const fn guardrails(&self) -> &guardrails::GuardrailTable {
        &self.guardrails
    }

    pub fn resolutions(&self) -> &resolutions::ResolutionTable {
        &self.resolutions
    }

    /// Whether any provider's status feed reports an outage.
    pub const fn has_outages(&self) -> bool {
        self.has_outages
    }

    /// Whether any route stores responses.
    pub const fn has_cached_routes(&self) -> bool {
        self.has_cached_routes
    }

    /// The models behind a route of their own name that has guardrails, prompts or rules.
    pub fn wrapped_models(&self) -> &BTreeSet<ModelName> {
        &self.wrapped_models
    }

    /// Budgets of models and of providers.
    pub fn model_budgets(&self) -> &ModelBudgets {
        &self.model_budgets
    }

    /// This edge's counts of the live rollouts.
    pub fn rollouts(&self) -> &rollouts::RolloutTrackers {
        &self.rollouts
    }

    /// A model's limiter.
    pub fn model_limiter(&self, model: &ModelName) -> Option<&SharedLimiter> {
        self.model_limiters.get(model)
    }

    /// All model names, private ones included. A client's call uses its tenant's view instead.
    pub fn all_routes(&self) -> &RouteTable {
        &self.views.whole.routes
    }

    /// Compiles the snapshot that follows this one.
    fn successor(&self, stamp: Stamp, catalog: Catalog, home: &RegionName, now: Mono) -> Self {
        let mut next = Self {
            stamp,
            principals: self.principals.successor(&self.catalog, &catalog, now),
            issuers_version: self.issuers_version
                + u64::from(token_cache::have_issuers_changed(&self.catalog, &catalog)),
            serving_stamp: self.serving_stamp,
            views: self.views.clone(),
            guardrails: self.guardrails.successor(&self.catalog, &catalog),
            resolutions: self.resolutions.successor(&self.catalog, &catalog),
            has_outages: self.has_outages,
            has_cached_routes: self.has_cached_routes,
            wrapped_models: Arc::clone(&self.wrapped_models),
            model_budgets: Arc::clone(&self.model_budgets),
            model_limiters: Arc::clone(&self.model_limiters),
            rollouts: Arc::clone(&self.rollouts),
            catalog,
        };
        let old = &self.catalog;
        let new = &next.catalog;
        // A tenant's substitute may be a wildcard's model that nothing else names.
        let tenants = old.tenants.diff(&new.tenants).filter_map(|tenant| tenant.new);
        let is_compiled = tenants
            .flat_map(|tenant| tenant.policy.substitutes.values())
            .flat_map(|with| &with.models)
            .all(|name| new.groups.contains_key(name) || self.all_routes().model(name.as_str()).is_some());
        if old.has_same_serving(new) && is_compiled && old.has_several_tenants() == new.has_several_tenants()
        {
            next.views.update_tenants(old, new);
        } else {
            let models = new.models.values().map(|model| (model.name.clone(), model.limits));
            let own: BTreeMap<_, _> = LookupMap::clone(&self.model_limiters).into_iter().collect();
            let limiters: BTreeMap<ModelName, SharedLimiter> = carry_over(models, &own, now);
            for (model, limiter) in &limiters {
                limiter.lock().subject.get_or_insert_with(|| format!("model/{model}").into());
            }
            next.model_limiters = Arc::new(limiters.into_iter().collect());
            next.views = self.views.with_routes(new, RouteTable::compile(new, home));
            next.rollouts = Arc::new(self.rollouts.successor(new));
            next.has_outages = new.providers.values().any(|provider| provider.policy.outage().is_some());
            next.has_cached_routes = new.routes.values().any(stores_responses);
            next.wrapped_models = Arc::new(rules::wrapped_models(new));
            next.serving_stamp = stamp;
        }
        let is_of_models = |budget: &Budget| {
            matches!(
                budget.scope,
                BudgetScope::Model(..)
                    | BudgetScope::KeyModel(_)
                    | BudgetScope::Provider(_)
                    | BudgetScope::Overhead(_)
                    | BudgetScope::Shadow(_)
                    | BudgetScope::Tenants(_)
            )
        };
        let changed =
            || old.budgets.diff(&new.budgets).flat_map(|budget| budget.old.into_iter().chain(budget.new));
        if old.groups != new.groups || changed().any(is_of_models) {
            next.model_budgets = Arc::new(ModelBudgets::compile(new));
        }
        next
    }
}

/// Holds the current configuration. Clones share it.
#[derive(Clone, Debug)]
pub struct SnapshotStore(Arc<SnapshotStoreInner>);

/// The current snapshot and node list, shared by all clones of a `SnapshotStore`.
#[derive(Debug)]
struct SnapshotStoreInner {
    home: RegionName,
    current: ArcSwap<ConfigSnapshot>,
    nodes: ArcSwap<Vec<NodeAddr>>,
    /// When central last confirmed it as current, in nanoseconds of this host's clock; negative if before the process
    /// started.
    confirmed_at: AtomicI64,
    changes: watch::Sender<u64>,
    installing: Lock<()>,
    key_requests: KeyRequests,
    permits: ErasurePermits,
}

impl SnapshotStore {
    /// An empty store for an edge of region `home`.
    pub fn new(home: RegionName) -> Self {
        Self(Arc::new(SnapshotStoreInner {
            home,
            current: ArcSwap::default(),
            nodes: ArcSwap::default(),
            confirmed_at: AtomicI64::new(i64::MIN),
            changes: watch::channel(0).0,
            installing: Lock::default(),
            key_requests: KeyRequests::default(),
            permits: ErasurePermits::default(),
        }))
    }

    /// The edge's region.
    pub fn home(&self) -> &RegionName {
        &self.0.home
    }

    /// The current snapshot.
    pub fn load(&self) -> Arc<ConfigSnapshot> {
        self.0.current.load_full()
    }

    /// Whether the current configuration has this tenant.
    pub fn has_tenant(&self, id: &base::TenantId) -> bool {
        self.0.current.load().catalog.has_tenant(id)
    }

    /// Whether all content of a missing tenant may be erased, or that which the settings of a present one exclude. If not,
    /// central is asked.
    pub fn may_erase(&self, id: &base::TenantId) -> bool {
        self.0.permits.allow(id, &self.0.current.load().catalog)
    }

    pub fn permits(&self) -> &ErasurePermits {
        &self.0.permits
    }

    /// Whether data that a key stored at this edge may be sent to a region, given that its country of origin is
    /// unknown.
    pub fn may_send(&self, key: &KeyHash, to: &RegionName) -> bool {
        self.load()
            .principal(key)
            .is_some_and(|principal| principal.steering.of_work_in(self.home()).allows(to))
    }

    /// The requests to central for issuers' keys.
    pub fn key_requests(&self) -> &KeyRequests {
        &self.0.key_requests
    }

    /// The addresses of the mesh's nodes.
    pub fn nodes(&self) -> Arc<Vec<NodeAddr>> {
        self.0.nodes.load_full()
    }

    /// Whether a configuration of this stamp is at least as new as the one in force.
    pub fn accepts(&self, stamp: Stamp) -> bool {
        self.0.confirmed_at.load(Ordering::Relaxed) == i64::MIN || stamp >= self.load().stamp
    }

    /// Installs a configuration that central confirmed at `now`. Returns false and changes nothing if it is older than
    /// the current one. Central has validated `catalog`.
    pub fn install(&self, stamp: Stamp, catalog: Catalog, now: Mono) -> bool {
        self.replace(stamp, catalog, now, nanos(now))
    }

    /// Like [`SnapshotStore::install`], for a configuration from disk that central confirmed `age` ago.
    pub fn restore(&self, stamp: Stamp, catalog: Catalog, now: Mono, age: Duration) -> bool {
        let age = i64::try_from(age.as_nanos()).unwrap_or(i64::MAX);
        self.replace(stamp, catalog, now, nanos(now).saturating_sub(age))
    }

    /// Records that central confirmed the current configuration at `now`.
    pub fn mark_current(&self, now: Mono) {
        self.0.confirmed_at.fetch_max(nanos(now), Ordering::Relaxed);
    }

    /// Time since central last confirmed the configuration; [`Duration::MAX`] if there is none.
    pub fn age(&self, now: Mono) -> Duration {
        match self.0.confirmed_at.load(Ordering::Relaxed) {
            i64::MIN => Duration::MAX,
            confirmed_at => {
                Duration::from_nanos(nanos(now).saturating_sub(confirmed_at).max(0).unsigned_abs())
            }
        }
    }

    /// Replaces the node addresses.
    pub fn install_nodes(&self, nodes: Vec<NodeAddr>) {
        self.0.nodes.store(Arc::new(nodes));
        self.0.changes.send_modify(|count| *count += 1);
    }

    /// Subscribes to changes of the configuration and of the nodes.
    pub fn watch(&self) -> SnapshotWatcher {
        SnapshotWatcher(self.0.changes.subscribe())
    }

    fn replace(&self, stamp: Stamp, catalog: Catalog, now: Mono, confirmed_at: i64) -> bool {
        // One at a time, because each snapshot takes over its predecessor's limiters.
        let _turn = self.0.installing.lock();
        if !self.accepts(stamp) {
            return false;
        }
        let next = self.load().successor(stamp, catalog, &self.0.home, now);
        self.0.current.store(Arc::new(next));
        self.0.confirmed_at.fetch_max(confirmed_at, Ordering::Relaxed);
        self.0.changes.send_modify(|count| *count += 1);
        true
    }
}

/// Waits for changes; see [`SnapshotStore::watch`].
#[derive(Debug)]
pub struct SnapshotWatcher(watch::Receiver<u64>);

impl SnapshotWatcher {
    /// Waits for a change since the last call. Cancel safe. Never resolves once the [`SnapshotStore`] is dropped.
    pub async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Whether a route has a cache, or serves stale responses after an error.
pub fn stores_responses(route: &Route) -> bool {
    route.policy.cache.is_some() || route.stale_if_error_s.is_some()
}

fn nanos(at: Mono) -> i64 {
    i64::try_from(at.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod successors;
#[cfg(test)]
mod tests;
