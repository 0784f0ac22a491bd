//! The leader's periodic comparison of the mesh with the recorded conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, RegionName, WindowId};
use central_core::events::{Condition, ConditionChange, EventCommand, Observation, WebhookState};
use central_core::{Command, CommandReply, ReplicatedState};
use wire::catalog::Catalog;

use super::Webhooks;
use super::conditions::{Comparison, RegionHealth, Timers, removed_region};
use super::users::{self, UserComparison};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the comparison of per-user budgets.
const USERS_INTERVAL: Duration = Duration::from_secs(5);
/// Budgets or accounts that are read at once, under the state's lock.
const BUDGETS_PER_READ: usize = 500;
/// An interval grows by a second for this many budgets or accounts, to keep their CPU cost small.
const BUDGETS_PER_INTERVAL: usize = 20_000;
/// Maximum changes in one log entry. The next comparison finds the others.
const MAX_CHANGES: usize = 1_000;

impl Webhooks {
    /// Never returns.
    pub(super) async fn observe(self: Arc<Self>) {
        let mesh = &self.mesh;
        let mut timers = Timers::default();
        let mut users_due = Mono::ZERO;
        loop {
            let budgets = mesh.consensus.read(|state| state.catalog().budgets.len());
            // Without a majority no edge is attached, which says nothing about its region.
            if mesh.consensus.is_leader() && mesh.sessions.has_quorum() {
                self.observe_once(&mut timers).await;
                if mesh.host.now() >= users_due {
                    let accounts = self.observe_users().await;
                    users_due = mesh.host.now() + USERS_INTERVAL + added_interval(accounts);
                }
            } else {
                timers = Timers::default();
            }
            mesh.host.sleep(INTERVAL + added_interval(budgets)).await;
        }
    }

    async fn observe_once(&self, timers: &mut Timers) {
        let (attached, keys) = self.mesh.attached_edges_and_keys().await;
        let consensus = &self.mesh.consensus;
        let now = self.mesh.host.now();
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
        self.commit_changes(&recorded, changes).await;
    }

    /// Compares the accounts of per-user budgets, and returns how many it read.
    async fn observe_users(&self) -> usize {
        let consensus = &self.mesh.consensus;
        let now = self.mesh.consensus.wall();
        let (recorded, catalog) =
            consensus.read(|state| (state.events().webhooks.clone(), state.shared_catalog()));
        if !users::is_due(&recorded, now) {
            return 0;
        }
        let mut budgets: Vec<_> = catalog.budgets.values().filter(|budget| budget.is_per_user()).collect();
        if budgets.len() > 1 {
            // A random start, so that the same budgets do not always take the limited events.
            let start = self.mesh.host.random_u64() % budgets.len() as u64;
            budgets.rotate_left(usize::try_from(start).unwrap_or_default());
        }
        let mut comparison = UserComparison::new(&recorded.conditions, now);
        let mut accounts = 0;
        for budget in budgets {
            let mut next = Some((0, WindowId(0)));
            while let Some(from) = next {
                let (page, rest) = consensus
                    .read(|state| state.ledger().user_utilizations(budget.id, from, BUDGETS_PER_READ, now));
                comparison.accounts(budget, &page);
                accounts += page.len();
                next = rest;
                tokio::task::yield_now().await;
            }
            comparison.end_budget(&catalog, budget);
        }
        let changes = comparison.finish();
        if !changes.is_empty() {
            self.commit_changes(&recorded, changes).await;
        }
        accounts
    }

    /// `recorded` is the state that the changes were found against.
    pub(crate) async fn commit_changes(&self, recorded: &WebhookState, changes: Vec<ConditionChange>) {
        let consensus = &self.mesh.consensus;
        let has_new_endpoint =
            self.current().iter().any(|endpoint| !recorded.endpoints.contains_key(&endpoint.name));
        if changes.is_empty() && !has_new_endpoint && !recorded.has_expired(consensus.wall()) {
            return;
        }
        // A node that has lost its majority meanwhile must not forward what it saw to the next leader.
        if consensus.read_index().await.is_err() || !consensus.is_leader() {
            return;
        }
        self.queue(recorded, changes).await;
    }

    /// Proposes `changes` from any member. Returns whether they are void, because `recorded` was outdated.
    pub async fn queue(&self, recorded: &WebhookState, changes: Vec<ConditionChange>) -> bool {
        let endpoints = self.current().into_iter().map(|endpoint| endpoint.name).collect();
        let command = EventCommand::Observe(Observation { base: recorded.version, endpoints, changes });
        let reply = self.mesh.consensus.propose(Command::Events(Box::new(command))).await;
        let reply =
            reply.inspect_err(|error| tracing::debug!(%error, "failed to commit the events of webhooks"));
        matches!(reply, Ok(CommandReply::Superseded))
    }

    /// The regions that have edges, and are not recorded as lost.
    pub fn known_regions(&self) -> BTreeSet<RegionName> {
        self.mesh.consensus.read(|state| {
            let recorded = &state.events().webhooks.conditions;
            let regions = state.registry().expected_edges().map(|(_name, edge)| edge.region.clone());
            regions.filter(|region| !recorded.contains_key(&Condition::RegionLost(region.clone()))).collect()
        })
    }

    /// Reports those regions of `before` that a recovery has removed. No leader saw them fail.
    pub async fn report_removed(&self, before: &BTreeSet<RegionName>) {
        let consensus = &self.mesh.consensus;
        while !self.current().is_empty() && consensus.read_index().await.is_ok() {
            let recorded = consensus.read(|state| state.events().webhooks.clone());
            let mut changes: Vec<_> = before.difference(&self.known_regions()).map(removed_region).collect();
            changes.retain(|change| !recorded.conditions.contains_key(&change.condition));
            if changes.is_empty() || !self.queue(&recorded, changes).await {
                return;
            }
        }
    }

    async fn compare_budgets(&self, catalog: &Catalog, comparison: &mut Comparison<'_>) {
        let used = central_services::ledger_scan::used_budgets(&self.mesh.consensus).await;
        let budgets: Vec<_> = catalog
            .budgets
            .values()
            .filter(|budget| used.contains(&budget.id) && !budget.is_per_user())
            .collect();
        let now = self.mesh.consensus.wall();
        for part in budgets.chunks(BUDGETS_PER_READ) {
            self.mesh.consensus.read(|state| {
                for budget in part {
                    if let Some(utilization) = state.ledger().utilization(budget.id, now) {
                        comparison.budget(catalog, budget, &utilization, now);
                    }
                }
            });
            tokio::task::yield_now().await;
        }
    }
}

fn added_interval(count: usize) -> Duration {
    Duration::from_secs((count / BUDGETS_PER_INTERVAL) as u64)
}

/// The health of each region that has replicas, or expected edges.
fn region_health(state: &ReplicatedState, attached: &BTreeSet<Name>) -> BTreeMap<RegionName, RegionHealth> {
    let mut regions = BTreeMap::new();
    for (name, edge) in state.registry().expected_edges() {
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
fn suspended_keys(rows: Vec<central_api::KeyRow>) -> BTreeSet<Condition> {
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
