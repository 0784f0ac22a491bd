//! Derives demand, capacity and region failures from the reports that the leader receives.
//!
//! Central losing contact does not mark a region down: edges in other regions must agree. A report cannot raise
//! capacity above what was placed, and reports for unconfigured pools or classes are dropped. None of this state is
//! replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name};
use wire::regions::{ClassId, EdgeReport, PoolId, PoolLoadReport, Site, SiteSet};

use crate::conditions::round;
use crate::{ClassDemand, MeshConditions, RoundTrips, SiteSupply};

/// How long a region's load report or an edge's health report stays valid.
const REPORT_TTL: Duration = Duration::from_secs(3);

/// How long a region must report without a gap before it is up again.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// How long a silent edge's demand is still planned for. The edge follows its last plan unchanged for the same time.
const DEMAND_RETENTION: Duration = Duration::from_secs(120);

/// Averaging window for demand, in milliseconds.
const SMOOTHING_WINDOW_MS: f64 = 10_000.0;

/// Safety factor applied to demand.
const DEMAND_MARGIN: f64 = 1.05;

/// Slowdown, in thousandths, from which a site counts as slow. Smaller values are queueing noise.
const SLOWDOWN_THRESHOLD: u32 = 2_000;

/// The configured classes, placed replicas and round-trip times of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshLayout {
    /// The pools that have a class.
    pub pools: BTreeSet<PoolId>,
    /// Each class's pool and allowed sites.
    pub classes: BTreeMap<ClassId, (PoolId, SiteSet)>,
    /// Nominal capacity by pool and site.
    pub capacities: BTreeMap<(PoolId, Site), SiteCapacity>,
    pub rtts: RoundTrips,
}

/// The nominal capacity of one pool at one healthy site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteCapacity {
    /// Number of replicas placed.
    pub replicas: u32,
    /// Work tokens per second of each replica.
    pub peak: u32,
    /// Time to first byte of a typical call, without queueing.
    pub first_byte: Duration,
    /// Latency penalty per call that represents the site's price.
    pub surcharge: Duration,
}

/// The leader's view of the mesh.
#[derive(Clone, Debug)]
pub struct MeshMonitor {
    started: Mono,
    /// For each region: the start of its current unbroken run of reports, and its last report.
    reported: BTreeMap<Site, (Mono, Mono)>,
    loads: BTreeMap<(PoolId, Site), (PoolLoadReport, Mono)>,
    edges: BTreeMap<PoolId, BTreeMap<Name, EdgeObservation>>,
    down: SiteSet,
}

/// One edge's view of one pool: demand per class, and the sites that it finds down or slow.
#[derive(Clone, Debug, Default)]
struct EdgeObservation {
    origin: Site,
    at: Mono,
    /// Milliseconds over which `rates` are averaged.
    span: f64,
    rates: BTreeMap<ClassId, f64>,
    down: SiteSet,
    slowdown: BTreeMap<Site, u32>,
}

impl MeshMonitor {
    /// Creates a new leader's view, which inherits the last plan's down regions. Collect reports for one round before
    /// planning.
    pub const fn new(down: SiteSet, now: Mono) -> Self {
        Self { started: now, reported: BTreeMap::new(), loads: BTreeMap::new(), edges: BTreeMap::new(), down }
    }

    /// Records a region's load report for a pool.
    pub fn record_load(&mut self, layout: &MeshLayout, of: (PoolId, Site), load: PoolLoadReport, now: Mono) {
        let is_overtaken = |(last, at): &(PoolLoadReport, Mono)| {
            load.sequence <= last.sequence && now < *at + REPORT_TTL / 3
        };
        if !layout.capacities.contains_key(&of) || self.loads.get(&of).is_some_and(is_overtaken) {
            return;
        }
        self.loads.insert(of, (load, now));
        let unbroken = self.reported.get(&of.1).filter(|(_, last)| now < *last + REPORT_TTL);
        self.reported.insert(of.1, (unbroken.map_or(now, |(since, _)| *since), now));
    }

    /// Records an edge's report for a pool. The edge's name and region come from its certificate.
    pub fn record_edge_report(
        &mut self,
        layout: &MeshLayout,
        (edge, origin): (&Name, Site),
        pool: PoolId,
        report: EdgeReport,
        now: Mono,
    ) {
        if !layout.pools.contains(&pool) {
            return;
        }
        let observation = self.edges.entry(pool).or_default().entry(edge.clone()).or_default();
        let before = observation.span.min(SMOOTHING_WINDOW_MS);
        let span = before + f64::from(report.span_ms.max(1));
        let mut rates: BTreeMap<_, _> =
            observation.rates.iter().map(|(class, rate)| (*class, rate * before / span)).collect();
        for (class, work) in report.work {
            *rates.entry(class).or_default() += work.min(u32::MAX.into()) as f64 * 1e3 / span;
        }
        rates.retain(|class, _| layout.classes.get(class).is_some_and(|(of, _)| *of == pool));
        *observation =
            EdgeObservation { origin, at: now, span, rates, down: report.down, slowdown: report.slowdown };
    }

    /// Adopts the committed set of down regions. Otherwise a verdict that this node reached while another node led
    /// could outlast its evidence.
    pub const fn adopt(&mut self, down: SiteSet) {
        self.down = down;
    }

    /// Updates and returns the set of down regions, and expires old reports. Call it a few times per second.
    pub fn detect_down_sites(&mut self, layout: &MeshLayout, now: Mono) -> SiteSet {
        self.loads.retain(|_, (_, at)| now < *at + DEMAND_RETENTION);
        self.edges.retain(|_, edges| {
            edges.retain(|_, observation| now < observation.at + DEMAND_RETENTION);
            !edges.is_empty()
        });
        let sites: SiteSet = layout.capacities.keys().map(|(_, site)| *site).collect();
        self.down = sites.iter().filter(|site| self.is_down(layout, *site, now)).collect();
        self.down
    }

    /// Returns the planner's inputs.
    pub fn conditions(&self, layout: &MeshLayout, now: Mono) -> MeshConditions {
        let mut conditions =
            MeshConditions { pools: BTreeMap::new(), rtts: layout.rtts.clone(), down: self.down };
        for ((pool, site), nominal) in &layout.capacities {
            conditions
                .pools
                .entry(*pool)
                .or_default()
                .supplies
                .insert(*site, self.supply(*pool, *site, nominal, now));
        }
        // A site is closed to a region when all of the region's edges with that class report it down.
        let mut demands = BTreeMap::new();
        for observation in self.edges.values().flat_map(BTreeMap::values) {
            for (class, rate) in &observation.rates {
                let (sum, closed) =
                    demands.entry((observation.origin, *class)).or_insert((0.0, SiteSet::ALL));
                (*sum, *closed) = (*sum + rate, *closed & observation.down);
            }
        }
        for ((origin, class), (rate, closed)) in demands {
            let Some((pool, allowed)) = layout.classes.get(&class) else { continue };
            let rate = round(rate * DEMAND_MARGIN);
            conditions.pools.entry(*pool).or_default().demands.push(ClassDemand {
                origin,
                class,
                allowed: *allowed - closed,
                rate,
            });
        }
        conditions
    }

    fn supply(&self, pool: PoolId, site: Site, nominal: &SiteCapacity, now: Mono) -> SiteSupply {
        let ready = self
            .loads
            .get(&(pool, site))
            .map_or(nominal.replicas, |(load, _)| load.replicas.min(nominal.replicas));
        let mut seen: Vec<_> = self
            .fresh_observations(pool, now)
            .filter_map(|observation| observation.slowdown.get(&site))
            .collect();
        seen.sort_unstable();
        let median =
            seen.get(seen.len().saturating_sub(1) / 2).filter(|median| ***median >= SLOWDOWN_THRESHOLD);
        let slowdown = median.map_or(1_000, |median| (**median).min(30_000));
        SiteSupply {
            capacity: round(f64::from(ready) * f64::from(nominal.peak) * 1e3 / f64::from(slowdown)),
            surcharge: nominal
                .surcharge
                .saturating_add(nominal.first_byte.saturating_mul(slowdown - 1_000) / 1_000),
        }
    }

    fn is_down(&self, layout: &MeshLayout, site: Site, now: Mono) -> bool {
        let (since, last) = self.reported.get(&site).copied().unwrap_or((self.started, self.started));
        let was_down = self.down.contains(site);
        if now < last + REPORT_TTL {
            return was_down && last < since + RECOVERY_TIME;
        }
        // Every reported pool of the site must be down: a provider may lose one model and still serve the rest.
        let pools = layout.capacities.keys().filter(|(_, at)| *at == site);
        pools.filter_map(|(pool, _)| self.is_reported_down(*pool, site, now)).min().unwrap_or(was_down)
    }

    /// Whether a third of the edges in other regions report the site down, from two regions if that many report.
    fn is_reported_down(&self, pool: PoolId, site: Site, now: Mono) -> Option<bool> {
        let others = || self.fresh_observations(pool, now).filter(|observation| observation.origin != site);
        let down_reports = || others().filter(|observation| observation.down.contains(site));
        let reporting: SiteSet = others().map(|observation| observation.origin).collect();
        let regions_reporting_down: SiteSet = down_reports().map(|observation| observation.origin).collect();
        (!reporting.is_empty()).then(|| {
            down_reports().count() * 3 >= others().count()
                && regions_reporting_down.len() >= reporting.len().min(2)
        })
    }

    fn fresh_observations(&self, pool: PoolId, now: Mono) -> impl Iterator<Item = &EdgeObservation> {
        self.edges
            .get(&pool)
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter(move |observation| now < observation.at + REPORT_TTL)
    }
}
