//! Runs the replicas that central wants in this region.
//!
//! The [`Reconciler`] decides which replicas start and stop, and `lifecycle` carries that out for all of them at once.
//! The roster is saved before the driver is called, so a restart forgets no server. Without central, nothing is started
//! or stopped.

mod drivers;
mod kubernetes;
mod lifecycle;
mod liveness;
mod pods;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Name};
use edge_front::config::Config;
use edge_front::config::placement::PlacementConfig;
use edge_link::control::persist;
use edge_pipeline::services::Edge;
use egress::UpstreamTls;
use fleet::{Reconciler, ReplicaRoster, RosterEntry};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use runtime::Lock;
use tokio::sync::Mutex;
use wire::catalog::PLACED_PREFIX;
use wire::regions::Fleet;

use super::credentials::CurrentCredentials;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Central counts as away when it has not confirmed the configuration for this long.
const MAX_CONFIGURATION_AGE: Duration = Duration::from_secs(15);

/// Starts and stops this region's replicas through the configured driver.
struct PlacementAgent {
    edge: Arc<Edge>,
    config: PlacementConfig,
    credentials: CurrentCredentials,
    tls: UpstreamTls,
    path: PathBuf,
    reconciler: Lock<Reconciler>,
    /// The roster on disk, if known. Held during a write, so that an older value never overwrites a newer one.
    saved: Mutex<Option<ReplicaRoster>>,
    /// Held while the Kubernetes driver reads and changes a Deployment.
    selectors: Mutex<kubernetes::Selectors>,
    /// The reason why a replica's start or stop makes no progress; at most one for each entry of the roster.
    obstacles: Lock<BTreeMap<Name, String>>,
}

/// Places replicas until the edge drains, if it has a driver. Replicas keep running without the edge.
pub(super) async fn start(
    edge: &Arc<Edge>,
    config: &Config,
    credentials: CurrentCredentials,
) -> Result<(), String> {
    let Some(placement) = &config.placement else { return Ok(()) };
    let path = config.data.join("replicas");
    let roster = match edge.host.disk().read(&path).await {
        Ok(bytes) => persist::parse(&bytes).ok_or_else(|| {
            format!("{} is damaged; stop the placed servers by hand and remove it", path.display())
        })?,
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => ReplicaRoster::default(),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    let tls = drivers::tls_config(&edge.host, &placement.driver).await?;
    let reconciler = Reconciler::new(roster, placement.nodes.clone(), placement.mode, placement.first_port);
    let agent = PlacementAgent {
        edge: Arc::clone(edge),
        config: placement.clone(),
        credentials,
        tls,
        path,
        reconciler: Lock::new(reconciler),
        saved: Mutex::default(),
        selectors: Mutex::default(),
        obstacles: Lock::default(),
    };
    drop(edge.host.spawn("placement", agent.run()));
    Ok(())
}

impl PlacementAgent {
    async fn run(self) {
        let resumed: Vec<_> = self.reconciler.lock().roster.entries().cloned().collect();
        let mut replicas: FuturesUnordered<_> =
            resumed.into_iter().map(|entry| self.run_replica(entry, true)).collect();
        let mut watching = Box::pin(self.watch_pods());
        while !self.edge.node.draining.is_requested() {
            if self.has_central() {
                replicas.extend(self.reconcile().into_iter().map(|entry| self.run_replica(entry, false)));
            }
            *self.edge.dispatcher.regions().fleet.lock() = Some(self.fleet_report());
            tokio::select! {
                biased;
                Some(()) = replicas.next() => {}
                never = &mut watching => match never {},
                () = self.edge.host.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    fn has_central(&self) -> bool {
        let now = self.edge.host.now();
        let has_plan = self.edge.dispatcher.regions().plan.borrow().is_current(now);
        has_plan && self.edge.snapshots.age(now) < MAX_CONFIGURATION_AGE
    }

    fn fleet_report(&self) -> Fleet {
        let mut fleet = self.reconciler.lock().report(self.config.cost_percent, self.edge.host.now());
        fleet.problems.extend(self.obstacles.lock().values().cloned());
        fleet.problems.sort_unstable();
        fleet.problems.dedup();
        fleet
    }

    /// Retires surplus replicas and returns those to start.
    fn reconcile(&self) -> Vec<RosterEntry> {
        let host = &self.edge.host;
        let snapshot = self.edge.snapshots.load();
        let plan = self.edge.dispatcher.regions().plan.borrow().clone();
        let goals = fleet::goals(snapshot.catalog(), &plan.notice.desired_replicas);
        let new_name = || {
            format!("{PLACED_PREFIX}{}-{:08x}", self.edge.node.region, host.random_u64() >> 32).parse().ok()
        };
        let mut reconciler = self.reconciler.lock();
        let added = reconciler.reconcile(&goals, host.now(), host.wall(), new_name);
        let complete = |added: RosterEntry| {
            let previous_version = reconciler.previous_version(&added.placed.model);
            let entry = reconciler.roster.get(&added.placed.name)?;
            entry.previous_version = previous_version;
            entry.upstream_model = Some(self.upstream_model(&added.placed.model));
            Some(entry.clone())
        };
        added.into_iter().filter_map(complete).collect()
    }

    fn upstream_model(&self, name: &ModelName) -> String {
        let snapshot = self.edge.snapshots.load();
        snapshot
            .catalog()
            .models
            .get(name)
            .map_or_else(|| name.to_string(), |model| model.upstream_name().to_owned())
    }

    /// Reads the current state of a replica's entry.
    fn read_entry<T>(&self, name: &Name, read: impl FnOnce(&RosterEntry) -> T) -> Option<T> {
        self.reconciler.lock().roster.entries().find(|entry| entry.placed.name == *name).map(read)
    }

    async fn update_entry(&self, name: &Name, change: impl FnOnce(&mut RosterEntry)) -> Result<(), String> {
        if let Some(entry) = self.reconciler.lock().roster.get(name) {
            change(entry);
        }
        self.save().await
    }

    /// Writes the roster if it has changed, so that replicas that start together share one write.
    async fn save(&self) -> Result<(), String> {
        let mut saved = self.saved.lock().await;
        let roster = self.reconciler.lock().roster.clone();
        if saved.take().is_none_or(|saved| saved != roster) {
            persist::store(&self.edge.host, &self.path, &roster)
                .await
                .map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
        }
        *saved = Some(roster);
        Ok(())
    }

    /// Shows in the fleet's report why a replica makes no progress. Unlike a failure, this delays no other start.
    fn show_obstacle(&self, entry: &RosterEntry, why: &str) {
        let placed = &entry.placed;
        if self.obstacles.lock().insert(placed.name.clone(), format!("{}: {why}", placed.model)).is_none() {
            tracing::warn!(model = %placed.model, replica = %placed.name, why, "placement is blocked");
        }
    }

    fn clear_obstacle(&self, entry: &RosterEntry) {
        self.obstacles.lock().remove(&entry.placed.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roster_keeps_its_format() {
        test_kit::golden::check::<ReplicaRoster>(3, "replica-roster");
    }
}
