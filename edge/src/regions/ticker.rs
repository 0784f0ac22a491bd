//! The task that lets time pass for regions: it looks for silence eight times a second, sends beacons four times, and a digest once.
//!
//! A region is probed by its own edges, whose replicas answer real inferences. So from here a probe succeeds when a link works both
//! ways and the region says that it has a replica left; a region that says so falsely fails the first calls of its ramp.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, RegionName, Role, Stamp};
use egress::{Egress, PoolLoad};
use runtime::{Bound, Host, Stop};
use upstream::Outcome;
use wire::control::NodeAddr;
use wire::regions::{Beacon, Digest, Load, PoolDigest, Signal, Site, SiteName, Sites, Status};

use super::Regions;
use super::reachability::View;
use crate::snapshot::Snapshots;

const TICK: Duration = Duration::from_millis(125);
/// Ticks in which all links of a mesh that starts come to stand: 15 s.
const STARTING: u64 = 120;

/// The parts of this edge that the ticker uses.
#[derive(Debug)]
pub(crate) struct LocalEdge {
    pub(crate) host: Host,
    pub(crate) node: Name,
    pub(crate) region: RegionName,
    pub(crate) snapshots: Snapshots,
    /// Connections to other nodes.
    pub(crate) mesh: mesh::Links,
    /// Reachability and round-trip times of other nodes, as last sampled.
    pub(crate) view: View,
    /// Source of the load of this region's replicas.
    pub(crate) egress: Egress,
}

/// Takes up the plan in `data`, and keeps what the edge knows of regions until `stop`.
pub(crate) async fn start(edge: LocalEdge, regions: Arc<Regions>, data: &Path, stop: Stop) {
    let (host, path) = (edge.host.clone(), data.join("plan"));
    regions.restore(&path).await;
    let saving = host.spawn("plan-save", Arc::clone(&regions).save(path)).bound();
    let mut keeper = Keeper {
        edge,
        regions,
        ticks: 0,
        charted: None,
        rtts: BTreeMap::new(),
        silent: Sites::NONE,
        consulting: BTreeMap::new(),
    };
    // No call is to pass an order that is on disk.
    keeper.tick();
    drop(host.spawn("regions", async move {
        while keeper.edge.host.timeout(TICK, stop.wanted()).await.is_err() {
            keeper.tick();
        }
        drop(saving);
    }));
}

struct Keeper {
    edge: LocalEdge,
    regions: Arc<Regions>,
    ticks: u64,
    /// Of the configuration and the plan in the chart.
    charted: Option<[Stamp; 2]>,
    /// As last measured.
    rtts: BTreeMap<Site, Duration>,
    /// Regions without an edge that is heard.
    silent: Sites,
    consulting: BTreeMap<Name, Bound<()>>,
}

impl Keeper {
    fn tick(&mut self) {
        let (now, nodes) = (self.edge.host.now(), self.edge.snapshots.nodes());
        let edges: Vec<_> =
            nodes.iter().filter(|node| node.role == Role::Edge && node.name != self.edge.node).collect();
        self.ticks += 1;
        let (beats, digests) = (self.ticks.is_multiple_of(2), self.ticks.is_multiple_of(8));
        self.consult(&nodes);
        self.chart(digests, now);
        let others: Vec<_> = nodes.iter().filter(|node| node.name != self.edge.node).collect();
        let silent = self.regions.neighbours.lock().look(&others, &self.edge.mesh, now);
        self.note_silence(&edges, &silent);
        self.hear(&silent, now);
        let own = beats.then(|| self.beat(&edges, now));
        if beats {
            self.probe_central(&nodes);
        }
        self.judge(now);
        if **self.regions.silent.borrow() != silent {
            self.regions.silent.send_replace(Arc::new(silent));
        }
        if let Some(own) = own.filter(|_| digests) {
            self.regions.digest.send_replace(Arc::new(self.digest(own, now)));
        }
    }

    fn consult(&mut self, nodes: &[NodeAddr]) {
        self.consulting.retain(|name, _| nodes.iter().any(|node| node.name == *name));
        for NodeAddr { name, .. } in nodes.iter().filter(|node| node.role == Role::Central) {
            let consulting = || Arc::clone(&self.regions).consult(name.clone(), self.edge.mesh.clone());
            self.consulting
                .entry(name.clone())
                .or_insert_with(|| self.edge.host.spawn("plan", consulting()).bound());
        }
    }

    fn chart(&mut self, is_due: bool, now: Mono) {
        let (snapshot, guidance) = (self.edge.snapshots.load(), self.regions.guidance.borrow().clone());
        let stamps = [snapshot.serving_stamp(), guidance.schedule.table().stamp];
        if self.charted.replace(stamps) == Some(stamps) && !is_due {
            return;
        }
        let (notice, before) = (&guidance.notice, self.regions.chart.load());
        for (name, site) in notice.legend.sites() {
            if notice.returns.get(&site) != before.notice.returns.get(&site) {
                self.regions.audit.lock().acquit(name);
            }
        }
        let links = self.edge.view.load();
        self.rtts.extend(guidance.notice.legend.sites().filter_map(|(name, site)| {
            let rtt = match name {
                SiteName::Region(region) if *region == self.edge.region => Duration::ZERO,
                SiteName::Region(region) => links.edges().iter().find(|link| link.region == *region)?.rtt?,
                SiteName::Provider(_) => links.central().first()?.rtt?,
            };
            Some((site, rtt))
        }));
        let next = self.regions.chart.load().next(
            snapshot.catalog(),
            guidance,
            &self.rtts,
            now,
            self.edge.host.wall(),
        );
        self.regions.chart.store(Arc::new(next));
    }

    fn note_silence(&mut self, edges: &[&NodeAddr], silent: &BTreeSet<Name>) {
        let before = std::mem::take(&mut self.silent);
        let chart = self.regions.chart.load();
        for (region, site) in chart.notice.legend.regions().filter(|(region, _)| **region != self.edge.region)
        {
            let mut its = edges.iter().filter(|edge| edge.region == *region).peekable();
            // One that was never heard may have no edge, or start together with this one; but one that is down must be heard to be well.
            let is_expected = (self.ticks > STARTING && its.peek().is_some())
                || self.rtts.contains_key(&site)
                || chart.schedule.table().down.contains(site);
            if is_expected && its.all(|edge| silent.contains(&edge.name)) {
                self.silent.insert(site);
            }
            match (before.contains(site), self.silent.contains(site)) {
                (false, true) => tracing::warn!(%region, "a region is silent"),
                (true, false) => tracing::info!(%region, "a region is heard again"),
                (_, _) => {}
            }
        }
    }

    /// Of each region the edge counts to which calls go: it knows of its neighbours' calls too.
    fn hear(&self, silent: &BTreeSet<Name>, now: Mono) {
        let (chart, mut heard) = (self.regions.chart.load(), Sites::NONE);
        for link in self.edge.view.load().edges().iter().filter(|link| !silent.contains(&link.node)) {
            let Some(site) = chart.notice.legend.region(&link.region).filter(|site| !heard.contains(*site))
            else {
                continue;
            };
            heard.insert(site);
            let loads = self.regions.neighbours.lock().take_loads(&link.node, now);
            for (pool, load) in chart.pools.values().filter_map(|pool| Some((pool, *loads.get(&pool.id)?))) {
                pool.router.lock().hear(
                    site,
                    Load { sequence: self.ticks, ..load },
                    now,
                    self.regions.dice.draw(),
                );
            }
        }
    }

    /// Tells this region's load to its own routers and to other regions, and this edge's calls to its neighbours.
    fn beat(&self, edges: &[&NodeAddr], now: Mono) -> BTreeMap<ModelName, PoolLoad> {
        let (chart, egress, neighbours) =
            (self.regions.chart.load(), &self.edge.egress, self.regions.neighbours.lock());
        let own = egress.loads(|replica| neighbours.in_flight(replica).unwrap_or_default());
        let (home, mut loads) = (chart.notice.legend.region(&self.edge.region), Vec::new());
        for (home, pool, load) in
            own.iter().filter_map(|(model, load)| Some((home?, chart.pools.get(model)?, load)))
        {
            let load = steering::report(&load.occupancy, self.ticks);
            pool.router.lock().hear(home, load, now, self.regions.dice.draw());
            loads.push(Signal::Load(pool.id, load));
        }
        let in_flight: Vec<_> = egress
            .in_flight()
            .into_iter()
            .map(|(replica, (calls, prefill))| Signal::InFlight {
                replica,
                calls,
                prefill_us: micros(prefill),
            })
            .collect();
        for (edge, link) in edges.iter().filter_map(|edge| Some((edge, self.edge.mesh.live(&edge.name)?))) {
            let signals = if edge.region == self.edge.region { &in_flight } else { &loads };
            for signals in signals.chunks(Beacon::SIGNALS).chain(signals.is_empty().then_some(&[][..])) {
                link.send_datagram(&Beacon {
                    sequence: self.ticks,
                    is_deaf: neighbours.is_deaf_to(&edge.name, now),
                    signals: signals.to_vec(),
                });
            }
        }
        own
    }

    /// Sends each central node an empty beacon. Central discards it, but QUIC's acknowledgement shows that the node is alive.
    fn probe_central(&self, nodes: &[NodeAddr]) {
        let central = nodes.iter().filter(|node| node.role == Role::Central);
        for link in central.filter_map(|node| self.edge.mesh.live(&node.name)) {
            link.send_datagram(&Beacon { sequence: self.ticks, is_deaf: false, signals: Vec::new() });
        }
    }

    fn judge(&self, now: Mono) {
        let (chart, draw) = (self.regions.chart.load(), self.regions.dice.draw());
        for pool in chart.pools.values() {
            let mut router = pool.router.lock();
            self.silent.iter().for_each(|site| router.cut_off(site, now, draw));
            for site in router.tick(&chart.schedule, now, draw).probe.iter() {
                let answers = !self.silent.contains(site) && router.is_accepting(site);
                router.probed(
                    site,
                    if answers { Outcome::Answered(Duration::ZERO) } else { Outcome::Unreachable },
                    now,
                    now,
                    draw,
                );
            }
        }
    }

    fn digest(&self, own: BTreeMap<ModelName, PoolLoad>, now: Mono) -> Digest {
        let (chart, mut pools, mut statuses) = (self.regions.chart.load(), BTreeMap::new(), Vec::new());
        for (model, pool) in &chart.pools {
            let (mut router, occupancy) = (pool.router.lock(), own.get(model).map(|load| &load.occupancy));
            statuses.extend(router.statuses());
            // A router says nothing of a site that is latched, or when most of its own are down; central's verdict must not wait for that.
            let mut report = router.report(now);
            report.down = report.down | self.silent;
            pools.insert(
                pool.id,
                PoolDigest {
                    report,
                    load: occupancy.map(|occupancy| steering::report(occupancy, self.ticks)),
                    memory_percent: occupancy.and_then(|occupancy| occupancy.memory_percent),
                    doubts: router.statuses().filter(|(_, status)| *status != Status::Up).collect(),
                },
            );
        }
        self.regions.metrics.stand(statuses.into_iter().filter_map(|(site, status)| {
            Some((chart.notice.legend.name(site)?.to_string(), status.as_str()))
        }));
        Digest {
            epoch: self.edge.snapshots.load().epoch(),
            plan: chart.schedule.table().stamp,
            rtts_us: self.rtts.iter().map(|(site, rtt)| (*site, micros(*rtt))).collect(),
            silent: self.silent,
            pools,
            outages: own.into_values().flat_map(|load| load.outages).collect(),
            overbilling: self
                .regions
                .audit
                .lock()
                .alarms(self.edge.snapshots.load().catalog().tenants.len(), now),
            fleet: self.regions.fleet.lock().clone(),
        }
    }
}

fn micros(span: Duration) -> u32 {
    u32::try_from(span.as_micros()).unwrap_or(u32::MAX)
}
