//! The configuration in force, compiled so that a call needs lookups only, and swapped by pointer.
//!
//! Decided here: what a key's hash leads to, what a name stands for, and how old the configuration is. A snapshot
//! never changes; what must outlive one (limits in progress) is carried over to the next by name. Never here: where
//! a configuration comes from, or whether it is kept on disk.
//!
//! A snapshot shares with its predecessor everything that a change leaves alone, so compiling costs in proportion to the change.

pub(crate) mod budgets;
mod principals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Epoch, KeyHash, ModelName, Mono, Name, RegionName, SharedMap, Stamp};
use edge_core::plan::{ResolvedRoute, RouteTable};
use runtime::Lock;
use tokio::sync::watch;
use wire::catalog::{Budget, BudgetScope, Catalog};
use wire::control::NodeAddr;

use budgets::ModelBudgets;
pub use principals::{Principal, SharedLimiter};
use principals::{PrincipalIndex, carry_over};

/// One configuration, compiled for one region.
#[derive(Debug, Default)]
pub struct ConfigSnapshot {
    stamp: Stamp,
    catalog: Catalog,
    principals: PrincipalIndex,
    serving_stamp: Stamp,
    offers: Arc<RouteTable>,
    model_budgets: Arc<ModelBudgets>,
    model_limiters: Arc<BTreeMap<ModelName, SharedLimiter>>,
}

impl ConfigSnapshot {
    /// When central made it; the default before the first.
    #[must_use]
    pub const fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// The stamp of the last snapshot that changed a provider, model, group or route.
    #[must_use]
    pub const fn serving_stamp(&self) -> Stamp {
        self.serving_stamp
    }

    /// Its version; 0 before the first.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.catalog.epoch
    }

    /// What it was compiled from.
    #[must_use]
    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// All budgets, by name.
    #[must_use]
    pub const fn budgets(&self) -> &SharedMap<Name, Budget> {
        &self.catalog.budgets
    }

    /// Who holds the key of this hash.
    #[must_use]
    pub fn principal(&self, hash: &KeyHash) -> Option<&Arc<Principal>> {
        self.principals.find(hash)
    }

    /// What a name that a caller asks for stands for.
    #[must_use]
    pub fn offer(&self, name: &str) -> Option<&Arc<ResolvedRoute>> {
        self.offers.find(name)
    }

    /// Budgets of models and of providers.
    pub(crate) fn model_budgets(&self) -> &ModelBudgets {
        &self.model_budgets
    }

    /// Limits of a model's calls.
    #[must_use]
    pub fn model_limiter(&self, model: &ModelName) -> Option<&SharedLimiter> {
        self.model_limiters.get(model)
    }

    /// Every name that callers may ask for.
    #[must_use]
    pub fn offers(&self) -> &RouteTable {
        &self.offers
    }

    /// Compiles the snapshot that follows this one.
    fn successor(&self, stamp: Stamp, catalog: Catalog, home: &RegionName, now: Mono) -> Self {
        let mut next = Self {
            stamp,
            principals: self.principals.successor(&self.catalog, &catalog, now),
            serving_stamp: self.serving_stamp,
            offers: Arc::clone(&self.offers),
            model_budgets: Arc::clone(&self.model_budgets),
            model_limiters: Arc::clone(&self.model_limiters),
            catalog,
        };
        let (old, new) = (&self.catalog, &next.catalog);
        if !old.has_same_serving(new) {
            let models = new.models.values().map(|model| (model.name.clone(), model.limits));
            next.model_limiters = Arc::new(carry_over(models, &self.model_limiters, now));
            next.offers = Arc::new(RouteTable::compile(new, home));
            next.serving_stamp = stamp;
        }
        let is_of_models = |budget: &Budget| {
            matches!(
                budget.scope,
                BudgetScope::Model(..) | BudgetScope::Provider(_) | BudgetScope::Overhead(_)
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

/// The configuration in force. Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub struct SnapshotStore(Arc<SnapshotStoreInner>);

#[derive(Debug)]
struct SnapshotStoreInner {
    home: RegionName,
    current: ArcSwap<ConfigSnapshot>,
    nodes: ArcSwap<Vec<NodeAddr>>,
    /// When central last proved it current, in nanoseconds of this host's clock; before its start when negative.
    confirmed_at: AtomicI64,
    changes: watch::Sender<u64>,
    installing: Lock<()>,
}

impl SnapshotStore {
    /// No configuration yet, for an edge of region `home`.
    #[must_use]
    pub fn new(home: RegionName) -> Self {
        Self(Arc::new(SnapshotStoreInner {
            home,
            current: ArcSwap::default(),
            nodes: ArcSwap::default(),
            confirmed_at: AtomicI64::new(i64::MIN),
            changes: watch::channel(0).0,
            installing: Lock::default(),
        }))
    }

    /// The region it is compiled for.
    #[must_use]
    pub fn home(&self) -> &RegionName {
        &self.0.home
    }

    /// The configuration in force.
    #[must_use]
    pub fn load(&self) -> Arc<ConfigSnapshot> {
        self.0.current.load_full()
    }

    /// Whether what the holder of a key left at this edge may be sent to a region. From which country it came is not known.
    #[must_use]
    pub fn may_send(&self, key: &KeyHash, to: &RegionName) -> bool {
        self.load()
            .principal(key)
            .is_some_and(|principal| principal.steering.of_work_in(self.home()).allows(to))
    }

    /// Where the nodes of the mesh are.
    #[must_use]
    pub fn nodes(&self) -> Arc<Vec<NodeAddr>> {
        self.0.nodes.load_full()
    }

    /// Whether a configuration of this stamp is at least as new as the one in force.
    pub(crate) fn accepts(&self, stamp: Stamp) -> bool {
        self.0.confirmed_at.load(Ordering::Relaxed) == i64::MIN || stamp >= self.load().stamp
    }

    /// Puts a configuration in force that central proved current at `now`; returns false, and changes nothing, when
    /// it is older than the one in force. `catalog` is consistent: central checked it.
    pub fn install(&self, stamp: Stamp, catalog: Catalog, now: Mono) -> bool {
        self.replace(stamp, catalog, now, nanos(now))
    }

    /// As [`SnapshotStore::install`], for one kept on disk that central proved current `age` ago.
    pub fn restore(&self, stamp: Stamp, catalog: Catalog, now: Mono, age: Duration) -> bool {
        let age = i64::try_from(age.as_nanos()).unwrap_or(i64::MAX);
        self.replace(stamp, catalog, now, nanos(now).saturating_sub(age))
    }

    /// Central proved the configuration in force current at `now`.
    pub fn mark_current(&self, now: Mono) {
        self.0.confirmed_at.fetch_max(nanos(now), Ordering::Relaxed);
    }

    /// How long ago central proved it current; [`Duration::MAX`] when there is none.
    #[must_use]
    pub fn age(&self, now: Mono) -> Duration {
        match self.0.confirmed_at.load(Ordering::Relaxed) {
            i64::MIN => Duration::MAX,
            confirmed_at => {
                Duration::from_nanos(nanos(now).saturating_sub(confirmed_at).max(0).unsigned_abs())
            }
        }
    }

    /// Takes note of where the nodes are.
    pub fn install_nodes(&self, nodes: Vec<NodeAddr>) {
        self.0.nodes.store(Arc::new(nodes));
        self.0.changes.send_modify(|count| *count += 1);
    }

    /// Tells of changes of the configuration and of the nodes.
    #[must_use]
    pub fn watch(&self) -> SnapshotWatcher {
        SnapshotWatcher(self.0.changes.subscribe())
    }

    fn replace(&self, stamp: Stamp, catalog: Catalog, now: Mono, confirmed_at: i64) -> bool {
        // One at a time: the next snapshot takes over the gates of the one it replaces.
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
    /// Waits until something changed since the last time. Cancel safe. Never ends once the [`SnapshotStore`] are gone.
    pub async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn nanos(at: Mono) -> i64 {
    i64::try_from(at.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod successors;
#[cfg(test)]
mod tests;
