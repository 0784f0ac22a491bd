//! Central's part of cross-region scheduling (`docs/design/regions.md`). The algorithms are in the `scheduler` package.
//!
//! Every node receives every edge's digests (`observations`) and pushes the committed plan to edges. Only the leader
//! acts on the digests: it computes plans and down regions here, latches in `latches`, replica placement in `placer`, and
//! expired registrations in `registrations`. `views` renders the state for operators.

mod observations;
mod outcomes;
mod placement_status;
mod placer;
mod problem;
mod registrations;
mod starts;
mod views;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name};
use central_consensus::Consensus;
use central_core::regions::{LatchCause, RegionsState, SteerCommand, is_served};
use central_core::{Command, CommandReply, ReplicatedState};
use central_oidc::allowed_hosts::AllowedHosts;
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity};
use runtime::{AbortOnDrop, Host, Lock};
use scheduler::{DemandForecast, Planner, PlannerEvent, PlanningRound};
use telemetry::metrics::PlanMetrics;
use tokio::sync::watch;
use wire::catalog::policy::discovery::DiscoveredReplicas;
use wire::catalog::{Catalog, LatchAlarm, PLACED_PREFIX};
use wire::codec;
use wire::frame::FrameKind;
use wire::regions::{EdgeObservations, Latch, PlanUpdate, SiteName, TableUpdate, TrafficTable};
use wire::traffic::TrafficReport;

use crate::seal::SealKeys;
use crate::sessions::EdgeSessions;
use observations::MeshObservations;
use outcomes::RecentOutcomes;

pub use outcomes::FailureEpisode;
pub use starts::PlacedModels;

const TICK: Duration = Duration::from_millis(250);
/// Interval between plans, and between confirmations of an unchanged plan.
const PLAN_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between updates of the placed models' start states.
const STARTS_INTERVAL: Duration = Duration::from_secs(1);
/// An edge reports each second, and counts as silent after this long.
const SILENCE: Duration = Duration::from_secs(2);
/// Traffic reports kept per edge. They cover the longest window, ten seconds.
const KEPT_REPORTS: usize = 12;

/// Connects the scheduling algorithms to edge observations and the Raft log, and publishes the committed result.
#[derive(Debug)]
pub struct RegionScheduler {
    host: Host,
    consensus: Consensus,
    sessions: EdgeSessions,
    metrics: PlanMetrics,
    observations: Lock<MeshObservations>,
    /// The edges' reports, for the live view.
    pub reports: Lock<EdgeReports>,
    /// The placed models as of the last update of their start states.
    pub placed: Lock<Arc<PlacedModels>>,
    /// The committed state that is pushed to edges.
    agreed: watch::Sender<Arc<RegionsState>>,
    starts: watch::Sender<starts::StartStates>,
    /// Held while a change of registered replicas is proposed, because a log entry can hold only one.
    registration_turn: tokio::sync::Mutex<()>,
    allowed_hosts: Arc<AllowedHosts>,
    /// Seals the credentials of registering servers.
    keys: Option<Arc<SealKeys>>,
}

impl RegionScheduler {
    pub fn new(
        host: &Host,
        consensus: &Consensus,
        sessions: &EdgeSessions,
        metrics: PlanMetrics,
        allowed_hosts: &Arc<AllowedHosts>,
        keys: Option<Arc<SealKeys>>,
    ) -> Arc<Self> {
        let observations = Lock::new(MeshObservations::new(host.now()));
        Arc::new(Self {
            host: host.clone(),
            consensus: consensus.clone(),
            sessions: sessions.clone(),
            metrics,
            observations,
            reports: Lock::default(),
            placed: Lock::default(),
            agreed: watch::Sender::default(),
            starts: watch::Sender::default(),
            registration_turn: tokio::sync::Mutex::default(),
            allowed_hosts: Arc::clone(allowed_hosts),
            keys,
        })
    }

    pub fn tasks(self: &Arc<Self>, data: &Path) -> [AbortOnDrop<()>; 5] {
        [
            self.host.spawn("regions", Arc::clone(self).follow()).abort_on_drop(),
            self.host.spawn("planner", Arc::clone(self).planning_loop()).abort_on_drop(),
            self.host.spawn("placer", Arc::clone(self).placement_loop()).abort_on_drop(),
            self.host.spawn("registrations", Arc::clone(self).expiry_loop()).abort_on_drop(),
            self.host
                .spawn("forecasts", Arc::clone(self).forecast_loop(data.join("forecasts")))
                .abort_on_drop(),
        ]
    }

    /// Receives an edge's digests and sends it the plan until its stream ends.
    pub async fn serve(
        &self,
        edge: &NodeIdentity,
        sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let receiving = async {
            loop {
                let mut digest = receiver.expect(FrameKind::RPC_REQUEST).await?;
                self.reports.lock().record(&edge.node, &mut digest, self.host.now());
                let agreed = Arc::clone(&self.agreed.borrow());
                self.observations.lock().record_digest(edge, digest, &agreed.ids, self.host.now());
            }
        };
        tokio::select! {
            biased;
            ended = receiving => ended,
            ended = self.push(edge, sender) => ended,
        }
    }

    /// Pushes plan updates. Only a node in contact with a quorum sends any, so each one also confirms the plan.
    async fn push(&self, edge: &NodeIdentity, mut sender: FrameSender) -> Result<(), MeshError> {
        sender.set_priority(1);
        let mut updates = self.agreed.subscribe();
        let mut starts = self.starts.subscribe();
        let mut last_table = None::<TrafficTable>;
        let mut last_notice = None;
        loop {
            while !self.sessions.has_quorum() {
                self.host.sleep(TICK).await;
            }
            let agreed = Arc::clone(&updates.borrow_and_update());
            let table = agreed.table(&edge.region);
            let mut notice = agreed.notice(&edge.node, &edge.region);
            notice.contexts.clone_from(&self.observations.lock().contexts);
            notice.starts.clone_from(&starts.borrow_and_update());
            let notice = Some(notice);
            let update = match &last_table {
                None => TableUpdate::Full(table.clone()),
                Some(last) if last.stamp == table.stamp => TableUpdate::Current,
                Some(last) => TableUpdate::Delta(table.delta_from(last)),
            };
            let age_ms = self.consensus.wall().as_millis().saturating_sub(table.at.as_millis());
            let changed = if notice == last_notice { None } else { notice.clone() };
            sender.send(FrameKind::RPC_REPLY, &PlanUpdate { metadata: changed, update, age_ms }).await?;
            (last_table, last_notice) = (Some(table), notice);
            tokio::select! {
                biased;
                _update_or_timeout = self.host.timeout(PLAN_INTERVAL, updates.changed()) => {}
                _changed = starts.changed() => {}
            }
        }
    }

    /// Keeps the observations and the pushed state in step with the log.
    async fn follow(self: Arc<Self>) {
        let mut starts_due = self.host.now();
        loop {
            let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
            self.observations.lock().tick(&catalog, &agreed, self.host.now(), self.consensus.wall());
            let now = self.host.now();
            if now >= starts_due {
                starts_due = now + STARTS_INTERVAL;
                self.observations.lock().demand_unverified(&catalog, &agreed, now);
                let (states, placed) =
                    self.observations.lock().start_states(&catalog, &agreed, now, self.consensus.wall());
                *self.placed.lock() = Arc::new(placed);
                if states != *self.starts.borrow() {
                    self.starts.send_replace(states);
                }
            }
            if agreed.stamp != self.agreed.borrow().stamp {
                let RegionsState { ids, plan, .. } = &*agreed;
                let headroom = ids.pools().filter_map(|(model, pool)| {
                    plan.headroom.get(&pool).map(|spare| (model.to_string(), [spare.now, spare.after_loss]))
                });
                self.metrics.set_plan(
                    ids.sites().map(|(name, site)| (name.to_string(), plan.down.contains(site))),
                    headroom,
                );
                self.agreed.send_replace(agreed);
            }
            self.host.sleep(TICK).await;
        }
    }

    async fn planning_loop(self: Arc<Self>) {
        // A node that has just started has too few reports.
        self.host.sleep(PLAN_INTERVAL).await;
        let mut due = self.host.now();
        loop {
            let agreed = self.consensus.read(ReplicatedState::regions);
            let now = self.host.now();
            let topology_changed = self.observations.lock().detect_down_sites(agreed.plan.down, now)
                != agreed.plan.down
                || agreed.orders.in_force(self.consensus.wall()) != agreed.plan.orders;
            if (topology_changed || now >= due) && self.consensus.is_leader() {
                due = now + PLAN_INTERVAL;
                self.plan(agreed, topology_changed).await;
            }
            if self.consensus.is_leader() {
                self.commit_latches().await;
            }
            self.host.sleep(TICK).await;
        }
    }

    async fn plan(&self, agreed: Arc<RegionsState>, topology_changed: bool) {
        let (conditions, at, last) = (
            self.observations.lock().conditions(self.host.now()),
            self.consensus.wall(),
            Arc::clone(&agreed),
        );
        if conditions.pools.is_empty() && agreed.plan.headroom.is_empty() && !topology_changed {
            return;
        }
        let solving =
            self.host.compute(move || Planner::default().plan(&last.plan, &conditions, &last.orders, at));
        let Ok(Some(PlanningRound { plan, events })) = solving.await else { return };
        let down = plan.down;
        if !self.propose(Command::Steer(SteerCommand::Plan(agreed.stamp, Arc::new(plan)))).await {
            return;
        }
        for (region, site) in agreed.ids.sites() {
            match (agreed.plan.down.contains(site), down.contains(site)) {
                (false, true) => tracing::warn!(%region, "a region is down"),
                (true, false) => tracing::info!(%region, "a region is up again"),
                (_, _) => {}
            }
        }
        events.into_iter().for_each(|event| log_event(event, &agreed));
    }

    /// Proposes a decision of the leader and returns whether it was committed. If not, it is computed again later.
    async fn propose(&self, command: Command) -> bool {
        let why = match self.consensus.propose(command).await {
            Ok(CommandReply::Refused(refusal)) => refusal.to_string(),
            Ok(_taken) => return true,
            Err(error) => error.to_string(),
        };
        tracing::info!(why, "failed to commit a region scheduling decision");
        false
    }

    /// Updates the demand forecasts, which each node learns independently and persists across restarts. If the file is
    /// lost, they are learned again.
    async fn forecast_loop(self: Arc<Self>, path: PathBuf) {
        if let Some(known) =
            self.host.disk().read(&path).await.ok().and_then(|bytes| codec::decode_state(&bytes).ok())
        {
            self.observations.lock().forecasts = known;
        }
        loop {
            self.host.sleep(DemandForecast::STEP).await;
            let Some(known) = self.observations.lock().update_forecasts(self.consensus.wall()).cloned()
            else {
                continue;
            };
            let Ok(Ok(bytes)) = self.host.compute(move || codec::encode_state(&known)).await else {
                continue;
            };
            if let Err(error) = runtime::write_atomic(self.host.disk().as_ref(), &path, bytes.into()).await {
                tracing::warn!(%error, "failed to save the demand forecasts");
            }
        }
    }

    /// The leader latches targets until an operator returns them, if the model's configuration requests it:
    /// replicas that edges have given up on, sites that overbill, and regions that are down.
    async fn commit_latches(&self) {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let due = self.observations.lock().due_latches(&catalog, &agreed);
        for (latch, cause) in due {
            if self.propose(Command::Steer(SteerCommand::Latch(latch.clone(), cause))).await {
                tracing::warn!(what = %latch, why = cause.as_str(), "latched until an operator returns it");
            }
        }
    }
}

fn log_event(event: PlannerEvent, agreed: &RegionsState) {
    let model = |pool| {
        agreed.ids.pools().find(|(_, other)| *other == pool).map(|(model, _)| tracing::field::display(model))
    };
    match event {
        PlannerEvent::Deficit(pool, spare) if spare.now < 0 => {
            tracing::warn!(model = model(pool), tokens_per_s = -spare.now, "a model lacks capacity");
        }
        PlannerEvent::Deficit(pool, spare) => tracing::warn!(
            model = model(pool),
            tokens_per_s = -spare.after_loss,
            "a model lacks capacity for the loss of a region"
        ),
        PlannerEvent::Covered(pool) => {
            tracing::info!(model = model(pool), "a model has enough capacity again");
        }
        PlannerEvent::Greedy => {
            tracing::warn!("the solver reached its effort limit; part of the plan is greedy");
        }
    }
}

impl MeshObservations {
    /// The latches that are due but not committed yet, each with its cause.
    fn due_latches(&self, catalog: &Catalog, agreed: &RegionsState) -> BTreeMap<Latch, LatchCause> {
        let mut alarms = Vec::new();
        for (region, _) in agreed.ids.regions().filter(|(_, site)| agreed.plan.down.contains(*site)) {
            let latch = |model| Latch { site: SiteName::Region(region.clone()), model, replica: None };
            alarms.extend(catalog.models.keys().cloned().map(|model| (latch(model), LatchAlarm::RegionDown)));
        }
        let mut due = BTreeMap::new();
        // An edge with an older plan may not know that an operator released the latch.
        for observed in self.edges.values().filter(|observed| observed.digest.plan >= agreed.stamp) {
            alarms.extend(
                observed.digest.overbilling.iter().map(|latch| (latch.clone(), LatchAlarm::Overbilling)),
            );
            // A placed replica is replaced instead of latched.
            let outages = observed.digest.outages.iter();
            for outage in
                outages.filter(|one| one.reason.is_none() && !one.replica.as_str().starts_with(PLACED_PREFIX))
            {
                let site = SiteName::Region(observed.region.clone());
                let latch =
                    Latch { site, model: outage.model.clone(), replica: Some(outage.replica.clone()) };
                due.insert(latch, LatchCause::Failing);
            }
        }
        let is_wanted = |(latch, alarm): &(Latch, LatchAlarm)| {
            catalog.models.get(&latch.model).is_some_and(|model| model.serving.latch_on.contains(alarm))
        };
        due.extend(
            alarms.into_iter().filter(is_wanted).map(|(latch, alarm)| (latch, LatchCause::Alarm(alarm))),
        );
        due.retain(|latch, _| is_served(catalog, latch) && !agreed.latches.contains_key(latch));
        due
    }
}

/// The reports of all edges. Cheap to clone. Unlike the planner's observations, they outlast an edge's silence.
#[derive(Clone, Debug, Default)]
pub struct EdgeReports {
    edges: BTreeMap<Name, Arc<RecentReports>>,
    pub outcomes: RecentOutcomes,
}

/// The reports of one edge.
#[derive(Debug)]
pub struct RecentReports {
    /// When `latest` arrived.
    pub at: Mono,
    /// Without its traffic.
    pub latest: EdgeObservations,
    /// With their times of arrival, oldest first.
    pub traffic: VecDeque<(Mono, Arc<TrafficReport>)>,
}

impl EdgeReports {
    /// Stores a report, and takes its traffic and outcomes out of it.
    pub fn record(&mut self, edge: &Name, report: &mut EdgeObservations, now: Mono) {
        if let Some(targets) = &mut report.targets {
            for (subject, counts) in std::mem::take(&mut targets.outcomes) {
                self.outcomes.record(edge, subject, &counts, now);
            }
        }
        let mut traffic = self.edges.get(edge).map(|known| known.traffic.clone()).unwrap_or_default();
        traffic.extend(report.traffic.take().map(|taken| (now, Arc::new(taken))));
        if traffic.len() > KEPT_REPORTS {
            traffic.pop_front();
        }
        self.edges.insert(edge.clone(), Arc::new(RecentReports { at: now, latest: report.clone(), traffic }));
    }

    pub fn get(&self, edge: &Name) -> Option<&RecentReports> {
        self.edges.get(edge).map(Arc::as_ref)
    }

    /// The replicas that the edges that are not silent have found in DNS.
    pub fn discovered(&self, now: Mono) -> impl Iterator<Item = &DiscoveredReplicas> {
        self.edges
            .values()
            .filter(move |reports| reports.is_current(now))
            .flat_map(|reports| reports.latest.discovered.iter())
    }

    /// The number of edges that are not silent.
    pub fn reporting(&self, now: Mono) -> usize {
        self.edges.values().filter(|reports| reports.is_current(now)).count()
    }

    /// Removes the silent edges that no longer belong to the mesh.
    pub fn prune(&mut self, is_running: impl Fn(&Name) -> bool, now: Mono) {
        self.outcomes.prune(now);
        self.edges.retain(|edge, reports| reports.is_current(now) || is_running(edge));
    }
}

impl RecentReports {
    /// Whether the edge is not silent.
    pub fn is_current(&self, now: Mono) -> bool {
        now < self.at + SILENCE
    }
}
