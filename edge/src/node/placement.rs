//! Carries out central's placement plan in this region.
//!
//! `run_replica` is a replica's whole lifecycle: the driver starts it, it serves warm-up inferences, and central lists
//! it. Later central unlists it, its last call at any edge of the region ends, and the driver stops it. `roster`
//! decides which replicas start and stop. The roster is saved before the driver is called, so a restart forgets no
//! server. Without central, nothing is started or retired.

mod drivers;
mod kubernetes;
mod pods;
mod roster;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name};
use egress::UpstreamTls;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use runtime::Lock;
use tokio::sync::Mutex;
use wire::catalog::{Model, PLACED_PREFIX};
use wire::regions::{Fleet, PlacedReplica, ReplicaStage, gpus_for, replica_key};

use crate::config::Config;
use crate::config::placement::{PlacementConfig, PlacementDriver};
use crate::control::persist;
use crate::node::upstreams;
use crate::pipeline::services::Edge;
use roster::{ReplicaRoster, RosterEntry};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before a model is retried after its driver failed.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// Timeout of a stop, and of a start in addition to three times the model's `load_s`.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(60);
/// A replica that has been ejected for this long is replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(60);
/// Inferences before the first client call; the first ones compile kernels and fill caches.
const WARM_UP_CALLS: usize = 3;

/// Starts and stops this region's replicas through the configured driver.
struct PlacementAgent {
    edge: Arc<Edge>,
    config: PlacementConfig,
    tls: UpstreamTls,
    path: PathBuf,
    roster: Lock<ReplicaRoster>,
    /// Held while the roster is written, so that an older value never overwrites a newer one.
    writing: Mutex<()>,
    /// Held while the Kubernetes driver reads and changes a Deployment.
    selectors: Mutex<kubernetes::Selectors>,
    /// The latest problem of each model that is not in its desired state, and the time of its next retry.
    problems: Lock<BTreeMap<ModelName, (String, Mono)>>,
}

/// Places replicas until the edge drains, if it has a driver. Replicas keep running without the edge.
pub(crate) async fn start(edge: &Arc<Edge>, config: &Config) -> Result<(), String> {
    let (Some(placement), path) = (&config.placement, config.data.join("replicas")) else { return Ok(()) };
    let roster = match edge.host.disk().read(&path).await {
        Ok(bytes) => persist::parse(&bytes).ok_or_else(|| {
            format!("{} is damaged; stop the placed servers by hand and remove it", path.display())
        })?,
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => ReplicaRoster::default(),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    let tls = drivers::tls_config(&edge.host, &placement.driver).await?;
    let agent = PlacementAgent {
        edge: Arc::clone(edge),
        config: placement.clone(),
        tls,
        path,
        roster: Lock::new(roster),
        writing: Mutex::default(),
        selectors: Mutex::default(),
        problems: Lock::default(),
    };
    drop(edge.host.spawn("placement", agent.run()));
    Ok(())
}

impl PlacementAgent {
    async fn run(self) {
        let host = &self.edge.host;
        let regions = self.edge.dispatcher.regions();
        let mut replicas: FuturesUnordered<_> =
            self.roster.lock().resume().into_iter().map(|entry| self.run_replica(entry)).collect();
        let mut watching = Box::pin(self.watch_pods());
        while !self.edge.node.draining.is_requested() {
            let plan = regions.plan.borrow().clone();
            if plan.is_current(host.now()) && self.edge.snapshots.age(host.now()) < RETRY_DELAY {
                replicas.extend(
                    self.reconcile(&plan.notice.desired_replicas)
                        .into_iter()
                        .map(|entry| self.run_replica(entry)),
                );
            }
            *regions.fleet.lock() = Some(self.fleet_report());
            tokio::select! {
                biased;
                Some(()) = replicas.next() => {}
                never = &mut watching => match never {},
                () = host.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    fn fleet_report(&self) -> Fleet {
        Fleet {
            nodes: self.config.nodes.iter().map(|(_, gpus)| *gpus).collect(),
            gpu_gb: self.config.gpu_gb,
            cost_percent: self.config.cost_percent,
            replicas: self.roster.lock().entries().map(|entry| entry.placed.clone()).collect(),
            problems: self
                .problems
                .lock()
                .iter()
                .map(|(model, (why, _))| format!("{model}: {why}"))
                .collect(),
        }
    }

    /// Retires surplus replicas and returns those to start.
    fn reconcile(&self, wanted: &BTreeMap<ModelName, u16>) -> Vec<RosterEntry> {
        let snapshot = self.edge.snapshots.load();
        let now = self.edge.host.now();
        let mut roster = self.roster.lock();
        let lacking = roster.reconcile(snapshot.catalog(), wanted);
        let mut problems = self.problems.lock();
        problems
            .retain(|model, _| roster.is_changing(model) || lacking.iter().any(|other| other.name == *model));
        let mut new = Vec::new();
        for model in lacking {
            if problems.get(&model.name).is_some_and(|(_, until)| now < *until) {
                continue;
            }
            match self.allocate(&mut roster, model) {
                Some(entry) => new.push(entry),
                None if roster.entries().any(|entry| entry.placed.stage == ReplicaStage::Draining) => {}
                None => drop(problems.insert(
                    model.name.clone(),
                    ("no node has enough free GPUs for one more replica".to_owned(), now),
                )),
            }
        }
        new
    }

    fn allocate(&self, roster: &mut ReplicaRoster, model: &Model) -> Option<RosterEntry> {
        let needs = model.serving.placement.as_ref()?;
        let host = &self.edge.host;
        let name = format!("{PLACED_PREFIX}{}-{:08x}", self.edge.node.region, host.random_u64() >> 32)
            .parse()
            .ok()?;
        let placed = PlacedReplica {
            model: model.name.clone(),
            version: needs.version.clone(),
            name,
            url: String::new(),
            stage: ReplicaStage::Starting,
            since: host.wall(),
        };
        roster.add(placed, gpus_for(needs.weights_gb, needs.cache_gb, self.config.gpu_gb)?, &self.config)
    }

    async fn run_replica(&self, entry: RosterEntry) {
        let PlacedReplica { model, name, stage, .. } = &entry.placed;
        let host = &self.edge.host;
        if *stage == ReplicaStage::Starting
            && let Err(why) = self.bring_up(&entry).await
        {
            self.report_problem(model, format!("a replica did not start: {why}"));
        } else {
            self.wait_until_retired(model, name).await;
        }
        if let Err(why) = self.update_entry(name, |entry| entry.placed.stage = ReplicaStage::Draining).await {
            self.report_problem(model, why);
        }
        self.drain(model, name).await;
        while let Err(why) = host
            .timeout(DRIVER_TIMEOUT, self.stop(&entry))
            .await
            .unwrap_or_else(|_late| Err("timed out".to_owned()))
        {
            self.report_problem(model, format!("{name} did not stop: {why}"));
            host.sleep(RETRY_DELAY).await;
        }
        self.roster.lock().remove(name);
        if let Err(why) = self.save().await {
            self.report_problem(model, why);
        }
        tracing::info!(%model, replica = %name, "a replica is stopped");
    }

    /// Starts, verifies and warms up a replica, unless the start is cancelled.
    async fn bring_up(&self, entry: &RosterEntry) -> Result<(), String> {
        let snapshot = self.edge.snapshots.load();
        let host = &self.edge.host;
        let model = snapshot.catalog().models.get(&entry.placed.model).ok_or("its model was removed")?;
        let load_time =
            Duration::from_secs(model.serving.placement.as_ref().map_or(0, |needs| needs.load_s.into()));
        self.save().await?;
        // `load_s` counts from the start of the server's container.
        tokio::select! {
            biased;
            () = self.wait_until_cancelled(entry) => return Ok(()),
            scheduled = Box::pin(self.schedule_pod(entry)) => scheduled?,
        }
        let timeout = DRIVER_TIMEOUT + 3 * load_time;
        let mut overdue = Some(host.now() + load_time + DRIVER_TIMEOUT / 2);
        let mut last = if matches!(self.config.driver, PlacementDriver::Kubernetes(_)) {
            "its pod has started, but is not ready"
        } else {
            "its driver has not finished (a start command must end, and leave the server running)"
        }
        .to_owned();
        let starting = async {
            let placed = PlacedReplica {
                url: self.launch(entry).await?,
                stage: ReplicaStage::Ready,
                ..entry.placed.clone()
            };
            let upstream = upstreams::replica_upstream(model, &placed.replica(&self.edge.node.region))
                .map_err(|bad| format!("its URL {bad}"))?;
            last = "it does not answer".to_owned();
            for _ in 0..WARM_UP_CALLS {
                while let Err(why) = self.edge.dispatcher.egress().verify(upstream.clone()).await {
                    if overdue.take_if(|at| host.now() >= *at).is_some() {
                        self.report_problem(
                            &model.name,
                            format!("a replica is long past its `load_s`: {why}"),
                        );
                    }
                    last = why;
                    host.sleep(POLL_INTERVAL).await;
                }
            }
            Ok::<_, String>(placed)
        };
        let started = tokio::select! {
            biased;
            () = self.wait_until_cancelled(entry) => return Ok(()),
            started = host.timeout(timeout, Box::pin(starting)) => started,
        };
        if !self.is_in_stage(&entry.placed.name, ReplicaStage::Starting) {
            return Ok(());
        }
        let placed = started.map_err(|_late| format!("after {} s: {last}", timeout.as_secs()))??;
        tracing::info!(model = %placed.model, replica = %placed.name, "a replica is ready");
        self.update_entry(&entry.placed.name, |entry| entry.placed = placed).await
    }

    async fn wait_until_cancelled(&self, entry: &RosterEntry) {
        while self.is_in_stage(&entry.placed.name, ReplicaStage::Starting) {
            self.edge.host.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the replica is retired or has failed for too long.
    async fn wait_until_retired(&self, model: &ModelName, name: &Name) {
        let host = &self.edge.host;
        let digest = &self.edge.dispatcher.regions().digest;
        let mut alive = host.now();
        while self.is_in_stage(name, ReplicaStage::Ready) {
            if !digest.borrow().outages.iter().any(|outage| outage.replica == *name) {
                alive = host.now();
            }
            if host.now() >= alive + REPLACE_AFTER {
                return tracing::warn!(%model, replica = %name, "a replica has been failing for too long; replacing it");
            }
            host.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until no edge of the region uses the replica. This ends, because calls have deadlines.
    async fn drain(&self, model: &ModelName, name: &Name) {
        let dispatcher = &self.edge.dispatcher;
        let key = replica_key(model, name);
        // Long enough for updates in transit from central or from another edge.
        self.edge.host.sleep(8 * POLL_INTERVAL).await;
        while dispatcher.egress().in_flight().contains_key(&key)
            || dispatcher.regions().neighbours.lock().in_flight(key).is_some()
        {
            self.edge.host.sleep(POLL_INTERVAL).await;
        }
    }

    fn is_in_stage(&self, name: &Name, stage: ReplicaStage) -> bool {
        self.roster.lock().get(name).is_some_and(|entry| entry.placed.stage == stage)
    }

    async fn update_entry(&self, name: &Name, change: impl FnOnce(&mut RosterEntry)) -> Result<(), String> {
        if let Some(entry) = self.roster.lock().get(name) {
            change(entry);
        }
        self.save().await
    }

    async fn save(&self) -> Result<(), String> {
        let _turn = self.writing.lock().await;
        let roster = self.roster.lock().clone();
        persist::store(&self.edge.host, &self.path, &roster)
            .await
            .map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }

    fn report_problem(&self, model: &ModelName, why: String) {
        tracing::warn!(%model, why, "placement is blocked");
        self.problems.lock().insert(model.clone(), (why, self.edge.host.now() + RETRY_DELAY));
    }
}
