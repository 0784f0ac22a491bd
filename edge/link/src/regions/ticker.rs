//! The periodic task of region steering. Each second it checks for silent nodes eight times, sends load reports four
//! times, and sends central one digest.
//!
//! A region is probed by its own edges, with real inferences. From here, a probe succeeds if a link works both ways and
//! the region reports an available replica. A region that reports this falsely fails the first calls of its ramp-up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, RegionName, Role, Stamp};
use edge_front::config::Config;
use edge_front::snapshot::SnapshotStore;
use egress::{Egress, PoolLoad};
use runtime::{AbortOnDrop, Host, StopToken};
use upstream::{BreakerOutcome, RegionalSpeeds};
use wire::catalog::Coordinates;
use wire::control::NodeAddr;
use wire::regions::{
    EdgeObservations, LoadDatagram, LoadSignal, PoolDemand, PoolLoadReport, PoolObservations, Site, SiteName,
    SiteSet, SiteStatus, TargetReport,
};

use super::conversations::MAX_ANNOUNCEMENTS;
use super::reachability::LinkView;
use super::reporting::{ReportSchedule, ReportScope};
use super::{RegionSteering, outage, siblings};

const TICK: Duration = Duration::from_millis(125);
/// Ticks for all links of a starting mesh to connect: 15 s.
const STARTUP_TICKS: u64 = 120;
/// The most problems of replicas in one digest.
const MAX_PROBLEMS: usize = 64;

/// The parts of this edge that the ticker uses.
#[derive(Debug)]
pub struct LocalEdge {
    pub host: Host,
    pub node: Name,
    pub region: RegionName,
    pub snapshots: SnapshotStore,
    /// Connections to other nodes.
    pub mesh: mesh::PeerLinks,
    /// Reachability and round-trip times of other nodes, as last sampled.
    pub view: LinkView,
    /// Source of the load of this region's replicas.
    pub egress: Egress,
    pub server_contexts: Arc<edge_front::tokenize::ServerContexts>,
    /// Signalled when the edge stops accepting requests.
    pub draining: StopToken,
    /// The result of [`dns_coordinates`].
    pub coordinates: BTreeMap<RegionName, Coordinates>,
}

/// The positions of the regions in the edge's DNS zone, if it serves one.
pub fn dns_coordinates(config: &Config) -> BTreeMap<RegionName, Coordinates> {
    let regions = config.dns.iter().flat_map(|dns| &dns.regions);
    let located = regions.filter_map(|region| {
        let [north, east] = region.point?.degrees();
        Some((region.name.clone(), Coordinates::new(north, east)?))
    });
    located.collect()
}

/// Restores the plan in `data` and keeps the view of regions up to date until `stop`.
pub async fn start(edge: LocalEdge, regions: Arc<RegionSteering>, data: &Path, stop: StopToken) {
    let host = edge.host.clone();
    let path = data.join("plan");
    regions.restore(&path).await;
    regions.start_saving(&path, &stop);
    let mut ticker = RegionTicker {
        edge,
        regions,
        ticks: 0,
        last_digest: host.now(),
        router_stamps: None,
        rtts: BTreeMap::new(),
        speeds: RegionalSpeeds::default(),
        silent: SiteSet::NONE,
        gone: SiteSet::NONE,
        schedule: ReportSchedule::default(),
        own_speeds: Vec::new(),
        lost: BTreeSet::new(),
        subscriptions: BTreeMap::new(),
    };
    // Apply operators' orders from the saved plan before any call is served.
    ticker.tick();
    drop(host.spawn("regions", async move {
        while ticker.edge.host.timeout(TICK, ticker.send_changes(&stop)).await.is_err() {
            ticker.tick();
        }
    }));
}

/// State that the periodic steering task carries from one tick to the next.
struct RegionTicker {
    edge: LocalEdge,
    regions: Arc<RegionSteering>,
    ticks: u64,
    last_digest: Mono,
    /// Stamps of the configuration and the plan that the routers were built from.
    router_stamps: Option<[Stamp; 2]>,
    /// The last measured round-trip times.
    rtts: BTreeMap<Site, Duration>,
    speeds: RegionalSpeeds,
    /// Regions in which no edge is heard from.
    silent: SiteSet,
    /// Those of them whose silence is more than a gap.
    gone: SiteSet,
    schedule: ReportSchedule,
    own_speeds: Vec<LoadSignal>,
    /// Regions that other nodes do not reach either.
    lost: BTreeSet<RegionName>,
    subscriptions: BTreeMap<Name, AbortOnDrop<()>>,
}

impl RegionTicker {
    /// Updates the region's other edges until `stop`.
    async fn send_changes(&self, stop: &StopToken) {
        tokio::select! {
            biased;
            () = stop.requested() => {}
            () = siblings::send_changes(&self.edge, self.ticks) => {}
        }
    }

    fn tick(&mut self) {
        let now = self.edge.host.now();
        let nodes = self.edge.snapshots.nodes();
        let edges: Vec<_> =
            nodes.iter().filter(|node| node.role == Role::Edge && node.name != self.edge.node).collect();
        self.edge
            .egress
            .prefixes()
            .set_has_siblings(edges.iter().any(|edge| edge.region == self.edge.region));
        self.ticks += 1;
        let sends_loads = self.ticks.is_multiple_of(2);
        let digests = self.ticks.is_multiple_of(8);
        self.subscribe_to_central(&nodes);
        if digests {
            self.combine_speeds(&edges);
        }
        self.refresh_routers(digests, now);
        let others: Vec<_> = nodes.iter().filter(|node| node.name != self.edge.node).collect();
        let silent = self.regions.neighbours.lock().find_silent(&others, &self.edge.mesh, now);
        let was_gone = self.gone;
        self.update_silent_regions(&edges, &silent);
        // Central's verdict on a region waits for this news.
        let has_news = self.gone - was_gone != SiteSet::NONE;
        self.close_lost_regions(&others, &silent);
        self.apply_peer_loads(&silent, sends_loads, now);
        let own = (sends_loads || has_news).then(|| self.send_load_reports(&edges, now));
        if sends_loads {
            self.announce_prompts(&edges);
            self.probe_central();
        }
        self.probe_sites(now);
        if **self.regions.silent.borrow() != silent {
            let before = self.regions.silent.send_replace(Arc::new(silent.clone()));
            silent.difference(&before).for_each(|node| self.edge.mesh.close_if_gone(node));
        }
        if let Some(own) = own.filter(|_| digests || has_news) {
            self.regions.digest.send_replace(Arc::new(self.digest(own, now)));
            self.last_digest = now;
        }
    }

    fn subscribe_to_central(&mut self, nodes: &[NodeAddr]) {
        self.subscriptions.retain(|name, _| nodes.iter().any(|node| node.name == *name));
        for NodeAddr { name, .. } in nodes.iter().filter(|node| node.role == Role::Central) {
            let subscribe =
                || Arc::clone(&self.regions).subscribe_to_plan(name.clone(), self.edge.mesh.clone());
            self.subscriptions
                .entry(name.clone())
                .or_insert_with(|| self.edge.host.spawn("plan", subscribe()).abort_on_drop());
        }
    }

    fn refresh_routers(&mut self, is_due: bool, now: Mono) {
        let snapshot = self.edge.snapshots.load();
        let plan = self.regions.plan.borrow().clone();
        let stamps = [snapshot.serving_stamp(), plan.schedule.table().stamp];
        if self.router_stamps.replace(stamps) == Some(stamps) && !is_due {
            return;
        }
        let notice = &plan.notice;
        let before = self.regions.routers.load();
        for (name, site) in notice.ids.sites() {
            if notice.returns.get(&site) != before.notice.returns.get(&site) {
                self.regions.audit.lock().reset_site(name);
            }
        }
        let links = self.edge.view.load();
        self.rtts.extend(plan.notice.ids.sites().filter_map(|(name, site)| {
            let rtt = match name {
                SiteName::Region(region) if *region == self.edge.region => Duration::ZERO,
                SiteName::Region(region) => links.edges().iter().find(|link| link.region == *region)?.rtt?,
                SiteName::Provider(_) => links.central().first()?.rtt?,
            };
            Some((site, rtt))
        }));
        let next = self.regions.routers.load().next(
            snapshot.catalog(),
            plan,
            (&self.rtts, self.speeds.clone()),
            now,
            self.edge.host.wall(),
        );
        self.regions.routers.store(Arc::new(next));
    }

    fn update_silent_regions(&mut self, edges: &[&NodeAddr], silent: &BTreeSet<Name>) {
        let before = std::mem::take(&mut self.silent);
        self.gone = SiteSet::NONE;
        let routers = self.regions.routers.load();
        for (region, site) in routers.notice.ids.regions().filter(|(region, _)| **region != self.edge.region)
        {
            let mut region_edges = edges.iter().filter(|edge| edge.region == *region).peekable();
            // A region that was never heard from may have no edge, or may be starting too. One that is down must be
            // heard from before it counts as healthy.
            let is_expected = (self.ticks > STARTUP_TICKS && region_edges.peek().is_some())
                || self.rtts.contains_key(&site)
                || routers.schedule.table().down.contains(site);
            if is_expected && region_edges.clone().all(|edge| silent.contains(&edge.name)) {
                self.silent.insert(site);
                if region_edges.all(|edge| self.regions.silence(&edge.name) >= mesh::GONE_AFTER) {
                    self.gone.insert(site);
                }
            }
            match (before.contains(site), self.silent.contains(site)) {
                (false, true) => tracing::warn!(%region, "a region is silent"),
                (true, false) => tracing::info!(%region, "a region is heard again"),
                (_, _) => {}
            }
        }
    }

    /// Ends the calls to each region that has vanished, so that they move or fail without further delay.
    fn close_lost_regions(&mut self, nodes: &[&NodeAddr], silent: &BTreeSet<Name>) {
        let before = std::mem::take(&mut self.lost);
        if silent.is_empty() {
            return;
        }
        let detours = self.edge.view.detours.borrow().clone();
        self.lost =
            outage::lost_regions(nodes, &self.edge.region, |node| self.regions.silence(node), &detours);
        for region in self.lost.difference(&before) {
            tracing::info!(%region, "no node reaches a region; ending the requests in progress there");
            self.edge.mesh.close_region(region);
        }
    }

    /// Applies each region's load from the edge that calls are sent to, which also knows its sibling edges' calls.
    fn apply_peer_loads(&self, silent: &BTreeSet<Name>, repeats_idle: bool, now: Mono) {
        let routers = self.regions.routers.load();
        let mut seen = SiteSet::NONE;
        for link in self.edge.view.load().edges().iter().filter(|link| !silent.contains(&link.node)) {
            let Some(site) = routers.notice.ids.region(&link.region).filter(|site| !seen.contains(*site))
            else {
                continue;
            };
            seen.insert(site);
            let loads = self.regions.neighbours.lock().take_loads(&link.node, repeats_idle, now);
            for (pool, load) in routers.pools.values().filter_map(|pool| Some((pool, *loads.get(&pool.id)?)))
            {
                pool.router.lock().apply_load_report(
                    site,
                    PoolLoadReport { sequence: self.ticks, ..load },
                    now,
                    self.regions.rng.next_u64(),
                );
            }
        }
    }

    /// Reports this region's load to its own routers and to other regions, and this edge's calls to its sibling edges.
    fn send_load_reports(&mut self, edges: &[&NodeAddr], now: Mono) -> BTreeMap<ModelName, PoolLoad> {
        let routers = self.regions.routers.load();
        let egress = &self.edge.egress;
        let neighbours = self.regions.neighbours.lock();
        let own = egress.loads(|replica| neighbours.in_flight(replica).unwrap_or_default());
        let home = routers.notice.ids.region(&self.edge.region);
        let mut loads = Vec::new();
        for (home, pool, load) in
            own.iter().filter_map(|(model, load)| Some((home?, routers.pools.get(model)?, load)))
        {
            let load = steering::report(&load.occupancy, self.ticks);
            pool.router.lock().apply_load_report(home, load, now, self.regions.rng.next_u64());
            loads.push(LoadSignal::Load(pool.id, load));
        }
        let mut in_flight = siblings::in_flight_signals(egress.in_flight());
        in_flight.push(LoadSignal::Impairments(self.regions.readiness.lock().report()));
        for (sibling, impairments, at) in neighbours.impairments() {
            self.regions.readiness.lock().on_report(sibling, impairments, at);
        }
        drop(neighbours);
        self.send_signals(edges, &in_flight, &loads, now);
        own
    }

    /// Sends one round of reports: `in_flight` within this region, and `loads` to the others.
    fn send_signals(
        &mut self,
        edges: &[&NodeAddr],
        in_flight: &[LoadSignal],
        loads: &[LoadSignal],
        now: Mono,
    ) {
        self.schedule.next_round();
        let limits = self.limit_signals();
        let [inside, outside, limits] =
            [in_flight, loads, &limits].map(|all| (all, self.schedule.active(all)));
        // One late edge may be the first sign that its whole region is lost.
        let late = edges.iter().filter(|edge| self.regions.neighbours.lock().is_late(&edge.name, now));
        let doubted: BTreeSet<_> = late.map(|edge| &edge.region).collect();
        for (position, edge) in edges.iter().enumerate() {
            let Some(link) = self.edge.mesh.open(&edge.name) else { continue };
            let is_sibling = edge.region == self.edge.region;
            let is_watched = doubted.contains(&edge.region) || self.edge.mesh.calls(&edge.name) > 0;
            let scope = self.schedule.scope(&edge.name, position, edges.len(), is_watched);
            let (all, active) = if is_sibling { &inside } else { &outside };
            let signals = if scope == ReportScope::All { *all } else { active.as_slice() };
            let probe = (signals.is_empty() && scope != ReportScope::Active).then_some(signals);
            for signals in signals.chunks(LoadDatagram::MAX_SIGNALS).chain(probe) {
                link.send_datagram(&LoadDatagram {
                    sequence: self.ticks,
                    receives_nothing: false,
                    signals: signals.to_vec(),
                    prefixes: Default::default(),
                });
            }
            if scope == ReportScope::All {
                self.send_peer_signals(edge, siblings::pack(&self.own_speeds, Vec::new(), self.ticks));
            }
            if is_sibling {
                let (all, changed) = &limits;
                let limits = if scope == ReportScope::All { *all } else { changed.as_slice() };
                self.send_peer_signals(edge, siblings::pack(limits, Vec::new(), self.ticks));
            }
        }
    }

    /// Combines the speeds that this edge has learned with those of the others.
    fn combine_speeds(&mut self, edges: &[&NodeAddr]) {
        let routers = self.regions.routers.load();
        let ids = &routers.notice.ids;
        let own: Vec<_> =
            ids.pools().filter_map(|(model, pool)| Some((pool, self.edge.egress.speed(model)?))).collect();
        self.own_speeds = own.iter().map(|speed| LoadSignal::Speed(*speed)).collect();
        let mut reports: Vec<_> = own.into_iter().map(|speed| (&self.edge.region, speed)).collect();
        for edge in edges {
            let theirs = self.regions.neighbours.lock().speeds(&edge.name);
            reports.extend(theirs.into_iter().map(|speed| (&edge.region, speed)));
        }
        let by_site = |(region, (pool, speed))| Some((pool, ids.region(region)?, speed));
        self.speeds.update(ids, reports.into_iter().filter_map(by_site));
    }

    /// Tells the edges of other regions which sites have this edge's new prompts.
    fn announce_prompts(&self, edges: &[&NodeAddr]) {
        let routers = self.regions.routers.load();
        let all = self.regions.take_announcements();
        for edge in edges.iter().filter(|edge| !all.is_empty() && edge.region != self.edge.region) {
            let site = routers.notice.ids.region(&edge.region);
            let Some((site, rtt)) = site.and_then(|site| self.rtts.get_key_value(&site)) else { continue };
            let wanted = all.iter().filter(|(audience, _)| audience.includes(*site, *rtt));
            let notes = wanted.take(MAX_ANNOUNCEMENTS / edges.len()).map(|(_, note)| note.clone());
            self.send_peer_signals(edge, siblings::pack(&[], notes.collect(), self.ticks));
        }
    }

    /// The limits that this edge has learned, for the others of its region.
    fn limit_signals(&self) -> Vec<LoadSignal> {
        let limits = self.edge.egress.learned_limits().into_iter();
        limits.map(LoadSignal::Limit).collect()
    }

    fn send_peer_signals(&self, edge: &NodeAddr, datagrams: Vec<LoadDatagram>) {
        if let Some(link) = self.edge.mesh.live(&edge.name) {
            for datagram in datagrams {
                link.send_datagram(&datagram);
            }
        }
    }

    /// Sends each central node an empty load report. Central discards it, but QUIC's acknowledgement shows that the
    /// node is alive. Every connection is probed: a first session runs on one to a seed, which is not pooled.
    fn probe_central(&self) {
        let connections = self.edge.mesh.endpoint().directory().connections();
        for link in connections.iter().filter(|link| link.peer().role == Role::Central) {
            link.send_datagram(&LoadDatagram {
                sequence: self.ticks,
                receives_nothing: false,
                signals: Vec::new(),
                prefixes: Default::default(),
            });
        }
    }

    fn probe_sites(&self, now: Mono) {
        let routers = self.regions.routers.load();
        let random = self.regions.rng.next_u64();
        let home = routers.notice.ids.region(&self.edge.region);
        for pool in routers.pools.values() {
            let mut router = pool.router.lock();
            self.silent.iter().for_each(|site| router.mark_unreachable(site, now, random));
            for site in router.tick(&routers.schedule, home, now, random).probe.iter() {
                let responds = !self.silent.contains(site) && router.is_accepting(site);
                router.record_probe(
                    site,
                    if responds {
                        BreakerOutcome::Responded(Duration::ZERO)
                    } else {
                        BreakerOutcome::Unreachable
                    },
                    now,
                    now,
                    random,
                );
            }
        }
    }

    fn target_report(&self, own: &BTreeMap<ModelName, PoolLoad>, now: Mono) -> TargetReport {
        let silent = self.regions.silences.silent_models(now).into_iter();
        let queues = own.iter().filter(|(_model, load)| load.queued > 0);
        let outcomes = self.regions.outcomes.lock().take_report();
        TargetReport {
            outcomes,
            silent: silent.take(MAX_PROBLEMS).collect(),
            delays: self.edge.egress.delays().into_iter().take(MAX_PROBLEMS).collect(),
            queued: queues.map(|(model, load)| (model.clone(), load.queued)).collect(),
        }
    }

    fn digest(&self, own: BTreeMap<ModelName, PoolLoad>, now: Mono) -> EdgeObservations {
        let routers = self.regions.routers.load();
        let mut pools = BTreeMap::new();
        let mut statuses = Vec::new();
        for (model, pool) in &routers.pools {
            let mut router = pool.router.lock();
            let occupancy = own.get(model).map(|load| &load.occupancy);
            statuses.extend(router.statuses());
            let demand = pool.serving.placement.as_ref().map(|_| PoolDemand {
                arrivals: router.arrivals(),
                without_replica: self.regions.cold_starts.take_demand(model),
                queued: own.get(model).map_or(0, |load| load.queued),
            });
            // A router reports nothing about a latched site, or when most of its sites are down; central's verdict must
            // not wait for that.
            let mut report = router.report(now);
            report.down = report.down | self.gone;
            pools.insert(
                pool.id,
                PoolObservations {
                    report,
                    demand,
                    load: occupancy.map(|occupancy| steering::report(occupancy, self.ticks)),
                    memory_percent: occupancy.and_then(|occupancy| occupancy.memory_percent),
                    speed: occupancy.and_then(|occupancy| occupancy.speed),
                    unhealthy_sites: router
                        .statuses()
                        .filter(|(_, status)| *status != SiteStatus::Up)
                        .collect(),
                },
            );
        }
        self.regions.metrics.set_site_models(statuses.into_iter().filter_map(|(site, status)| {
            Some((routers.notice.ids.name(site)?.to_string(), status.as_str()))
        }));
        let snapshot = self.edge.snapshots.load();
        let is_draining = self.edge.draining.is_requested();
        let missed =
            self.regions.registrations.missed(snapshot.catalog(), &self.edge.region, is_draining, now);
        let (discovered, mut problems) = self.regions.discovered.lock().clone();
        problems.extend(self.edge.egress.problems());
        problems.sort_unstable();
        problems.truncate(MAX_PROBLEMS);
        EdgeObservations {
            epoch: self.edge.snapshots.load().epoch(),
            plan: routers.schedule.table().stamp,
            rtts_us: self.rtts.iter().map(|(site, rtt)| (*site, micros(*rtt))).collect(),
            silent: self.silent,
            silent_nodes: BTreeSet::clone(&self.regions.silent.borrow()),
            pools,
            targets: Some(self.target_report(&own, now)),
            outages: own.into_values().flat_map(|load| load.outages).collect(),
            overbilling: self
                .regions
                .audit
                .lock()
                .alarms(self.edge.snapshots.load().catalog().tenants.len(), now),
            fleet: self.regions.fleet.lock().clone(),
            missed_heartbeats: missed,
            traffic: Some(self.regions.traffic.take_report(now.since(self.last_digest))),
            coordinates: self.edge.coordinates.clone(),
            problems,
            contexts: self.edge.server_contexts.update(snapshot.catalog(), &routers.notice.contexts, now),
            discovered,
            bucket: self.regions.bucket.lock().clone().map(Box::new),
        }
    }
}

fn micros(span: Duration) -> u32 {
    u32::try_from(span.as_micros()).unwrap_or(u32::MAX)
}
