//! The leader's periodic comparison of the mesh with the recorded conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Name, Only, RegionName};
use central_core::events::{Condition, EVENTS_LEVEL, EventCommand, Observation};
use central_core::{Command, ReplicatedState};
use wire::catalog::Catalog;

use super::Webhooks;
use super::conditions::{Comparison, RegionHealth, Timers};

const INTERVAL: Duration = Duration::from_secs(1);
/// Budgets that are read at once, under the state's lock.
const BUDGETS_PER_READ: usize = 500;
/// The interval grows by a second for this many budgets, to keep their CPU cost small.
const BUDGETS_PER_INTERVAL: usize = 20_000;
/// Maximum changes in one log entry. The next comparison finds the others.
const MAX_CHANGES: usize = 1_000;

impl Webhooks {
    /// Never returns.
    pub(super) async fn observe(self: Arc<Self>) {
        let (mesh, mut timers) = (&self.mesh, Timers::default());
        loop {
            let (level, budgets) =
                mesh.consensus.read(|state| (state.level(), state.catalog().budgets.len()));
            // Without a majority no edge is attached, which says nothing about its region.
            if level >= EVENTS_LEVEL && mesh.consensus.is_leader() && mesh.sessions.has_quorum() {
                self.observe_once(&mut timers).await;
            } else {
                timers = Timers::default();
            }
            let rounds = u32::try_from(1 + budgets / BUDGETS_PER_INTERVAL).unwrap_or(u32::MAX);
            mesh.host.sleep(INTERVAL.saturating_mul(rounds)).await;
        }
    }

    async fn observe_once(&self, timers: &mut Timers) {
        let (attached, keys) = self.mesh.attached_edges_and_keys().await;
        let (consensus, now) = (&self.mesh.consensus, self.mesh.host.now());
        let (recorded, catalog, health) = consensus.read(|state| {
            (state.events().webhooks.clone(), state.shared_catalog(), region_health(state, &attached))
        });
        let (steering, rollouts) = consensus.read(|state| (state.regions(), state.rollouts().clone()));
        let mut comparison = Comparison::new(&recorded.conditions);
        comparison.regions(&health, timers, now);
        comparison.latches(&steering.latches);
        comparison.rollouts(&rollouts, consensus.wall());
        comparison.keys(&suspended_keys(keys), timers, now);
        self.compare_budgets(&catalog, &mut comparison).await;
        let mut changes = comparison.finish();
        changes.truncate(MAX_CHANGES);

        let endpoints: BTreeSet<Name> = self.endpoints.iter().map(|endpoint| endpoint.name.clone()).collect();
        let has_new_endpoint = endpoints.iter().any(|name| !recorded.endpoints.contains_key(name));
        if changes.is_empty() && !has_new_endpoint && !recorded.has_expired(consensus.wall()) {
            return;
        }
        // A node that has lost its majority meanwhile must not forward what it saw to the next leader.
        if consensus.read_index().await.is_err() || !consensus.is_leader() {
            return;
        }
        let command = EventCommand::Observe(Observation { base: recorded.version, endpoints, changes });
        if let Err(error) = consensus.propose(Command::Events(Only(Box::new(command)))).await {
            tracing::debug!(%error, "failed to commit the events of webhooks");
        }
    }

    async fn compare_budgets(&self, catalog: &Catalog, comparison: &mut Comparison<'_>) {
        let budgets: Vec<_> = catalog.budgets.values().collect();
        for part in budgets.chunks(BUDGETS_PER_READ) {
            self.mesh.consensus.read(|state| {
                for budget in part {
                    if let Some(row) = state.ledger().current_row(budget.id) {
                        comparison.budget(budget, row.window, row.spent);
                    }
                }
            });
            tokio::task::yield_now().await;
        }
    }
}

/// The health of each region that has replicas, or edges that have not left.
fn region_health(state: &ReplicatedState, attached: &BTreeSet<Name>) -> BTreeMap<RegionName, RegionHealth> {
    let mut regions = BTreeMap::new();
    for (name, edge) in state.registry().edges.iter().filter(|(_name, edge)| !edge.left) {
        let health = regions.entry(edge.region.clone()).or_insert(RegionHealth::Detached);
        if attached.contains(name) {
            *health = RegionHealth::Up;
        }
    }
    let steering = state.regions();
    let down = steering.ids.regions().filter(|(_region, site)| steering.plan.down.contains(*site));
    regions.extend(down.map(|(region, _site)| (region.clone(), RegionHealth::Down)));
    regions
}

/// The keys that any central node has suspended.
fn suspended_keys(rows: Vec<crate::api::KeyRow>) -> BTreeSet<Condition> {
    let mut suspended = BTreeSet::new();
    for row in rows {
        let of =
            |model| Condition::KeySuspended { provider: row.provider.clone(), key: row.key.clone(), model };
        if row.suspended_ms.is_some() {
            suspended.insert(of(None));
        } else {
            let models = row.models.iter().filter(|model| model.suspended_ms.is_some());
            suspended.extend(models.map(|model| of(Some(model.model.clone()))));
        }
    }
    suspended
}
