//! The zone that is being served: its records, the ACME challenges in progress, and the health of its edges.
//!
//! Records, proximity and statuses refer to each other by index, so queries read all three from one published value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Name, RegionName};
use runtime::{Host, Lock};
use telemetry::metrics::GeoMetrics;
use tokio::sync::watch;
use wire::acme::{ChallengeLocation, ChallengeResponse};
use wire::health::HealthReport;
use zone::config::{DnsConfig, StaticRecords};
use zone::{DnsZone, DomainName, EdgeDnsState, EdgeDnsStatus, EdgeHealthTracker, ProximityMap};

/// TTL of a challenge in seconds. The next order has another value at the same name.
const CHALLENGE_TTL_S: u32 = 1;

/// Interval between evaluations. Reports and missed heartbeats affect answers within this time.
const EVALUATE_INTERVAL: Duration = Duration::from_millis(100);

/// A name server's zone. All clones see a change.
#[derive(Clone, Debug)]
pub struct LiveZone {
    host: Host,
    /// The configuration to serve once its regions are ordered by proximity.
    pub(crate) wanted: watch::Sender<DnsConfig>,
    /// Held while `current` is replaced.
    inputs: Arc<Lock<ZoneInputs>>,
    pub(crate) current: Arc<ArcSwap<ServedZone>>,
}

#[derive(Debug)]
struct ZoneInputs {
    health: EdgeHealthTracker,
    challenges: Vec<StaticRecords>,
}

/// Everything that answers a query.
#[derive(Clone, Debug)]
pub(crate) struct ServedZone {
    config: Arc<DnsConfig>,
    pub(crate) records: Arc<DnsZone>,
    pub(crate) proximity: Arc<ProximityMap>,
    pub(crate) statuses: Vec<EdgeDnsStatus>,
}

impl LiveZone {
    /// `located` is `wanted` with the positions that `proximity` was built for.
    pub(crate) fn new(
        host: &Host,
        home: RegionName,
        wanted: DnsConfig,
        located: DnsConfig,
        proximity: Arc<ProximityMap>,
    ) -> Self {
        let mut health = EdgeHealthTracker::new(&located, home, host.now());
        let statuses = health.evaluate(host.now());
        let served =
            ServedZone { records: records(&located, &[]), config: Arc::new(located), proximity, statuses };
        Self {
            host: host.clone(),
            wanted: watch::Sender::new(wanted),
            inputs: Arc::new(Lock::new(ZoneInputs { health, challenges: Vec::new() })),
            current: Arc::new(ArcSwap::from_pointee(served)),
        }
    }

    /// The configuration that is being served, with the positions that were found for its regions.
    pub fn config(&self) -> Arc<DnsConfig> {
        Arc::clone(&self.current.load().config)
    }

    /// The regions that come last for every located client, because their position is unknown.
    pub fn unlocated_regions(&self) -> Vec<RegionName> {
        let served = self.current.load();
        let unlocated = served.config.regions.iter().filter(|region| region.point.is_none());
        unlocated.filter(|_| served.proximity.locates_clients()).map(|region| region.name.clone()).collect()
    }

    /// Takes a silent edge for down and not merely doubted, until it reports again.
    pub fn record_departure(&self, edge: &Name) {
        self.inputs.lock().health.record_departure(edge);
    }

    /// The delegated domain, in lower case and without a final dot.
    pub fn apex(&self) -> String {
        self.config().zone.to_string()
    }

    /// Replaces the regions, names and records. A change of the regions takes up to seconds with a large database.
    pub fn set_config(&self, config: DnsConfig) {
        if *self.wanted.borrow() != config {
            self.wanted.send_replace(config);
        }
    }

    /// Replaces the challenges. Queries that arrive after this call see them. Those for other zones are ignored.
    pub fn set_challenges<'a>(&self, challenges: impl IntoIterator<Item = &'a ChallengeResponse>) {
        let suffix = format!(".{}", self.apex());
        let challenges = challenges.into_iter().filter_map(|challenge| {
            let ChallengeLocation::Dns(name) = &challenge.location else { return None };
            Some(StaticRecords {
                name: DomainName::new(name).filter(|_| name.ends_with(&suffix))?,
                ttl_s: CHALLENGE_TTL_S,
                addresses: Vec::new(),
                txt: vec![challenge.value.clone()],
                caa: Vec::new(),
            })
        });
        self.publish(|inputs, served| {
            inputs.challenges = challenges.collect();
            served.records = records(&served.config, &inputs.challenges);
        });
    }

    /// Records a health report, unless its edge is not in the zone.
    pub fn record_health(&self, edge: &Name, report: HealthReport) {
        self.inputs.lock().health.record_health(edge, report, self.host.now());
    }

    /// Sets the regions that are lost or drained. They are excluded whatever their edges report.
    pub fn set_excluded_regions(&self, regions: BTreeSet<RegionName>) {
        self.inputs.lock().health.set_excluded_regions(regions);
    }

    /// The state of each edge, and the thousandths of clients that it sheds.
    pub fn states(&self) -> BTreeMap<Name, (EdgeDnsState, u16)> {
        let served = self.current.load();
        let edges = served.config.edges().zip(&served.statuses);
        edges
            .map(|((_, _, edge), status)| (edge.name.clone(), (status.state, status.shed_per_mille)))
            .collect()
    }

    pub(crate) fn install(&self, config: DnsConfig, proximity: Arc<ProximityMap>) {
        self.publish(|inputs, served| {
            inputs.health.set_edges(&config, self.host.now());
            served.records = records(&config, &inputs.challenges);
            served.config = Arc::new(config);
            served.proximity = proximity;
        });
    }

    /// Evaluates the edges' health periodically.
    pub(crate) async fn evaluate(&self, metrics: &GeoMetrics) {
        let mut logged = EdgeSeries { metrics, states: BTreeMap::new() };
        loop {
            self.publish(|_inputs, _served| {});
            logged.update(self.states());
            self.host.sleep(EVALUATE_INTERVAL).await;
        }
    }

    fn publish(&self, edit: impl FnOnce(&mut ZoneInputs, &mut ServedZone)) {
        let mut inputs = self.inputs.lock();
        let mut served = ServedZone::clone(&self.current.load());
        edit(&mut inputs, &mut served);
        served.statuses = inputs.health.evaluate(self.host.now());
        self.current.store(Arc::new(served));
    }
}

/// The edges' metrics, which end with the zone.
struct EdgeSeries<'a> {
    metrics: &'a GeoMetrics,
    states: BTreeMap<Name, (EdgeDnsState, u16)>,
}

impl EdgeSeries<'_> {
    fn update(&mut self, states: BTreeMap<Name, (EdgeDnsState, u16)>) {
        for (edge, &(state, shed_per_mille)) in &states {
            if self.states.remove(edge) != Some((state, shed_per_mille)) {
                tracing::info!(%edge, ?state, shed_per_mille, "DNS status of an edge changed");
                self.metrics.set_edge_state(edge.as_str(), state == EdgeDnsState::Up, shed_per_mille);
            }
        }
        for gone in std::mem::replace(&mut self.states, states).keys() {
            self.metrics.remove_edge(gone.as_str());
        }
    }
}

impl Drop for EdgeSeries<'_> {
    fn drop(&mut self) {
        self.update(BTreeMap::new());
    }
}

fn records(config: &DnsConfig, challenges: &[StaticRecords]) -> Arc<DnsZone> {
    let mut config = config.clone();
    config.records.extend_from_slice(challenges);
    Arc::new(DnsZone::new(&config))
}
