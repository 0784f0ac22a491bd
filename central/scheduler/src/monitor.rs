//! What the leader makes of reports: demand, capacity, and the verdict that a region is down (PLC-1, PLC-6).
//!
//! Central's own loss of contact condemns nobody: edges of other regions must agree. A report cannot raise capacity
//! above what was placed, and one of a pool or class that is not configured is dropped. None of this is replicated.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, Name};
use wire::regions::{ClassId, EdgeReport, Load, PoolId, Site, Sites};

use crate::conditions::round;
use crate::{Conditions, Demand, RoundTrips, Supply};

/// How long a report of a region, or an edge's word on others, counts.
const LEASE: Duration = Duration::from_secs(3);

/// How long a region must report to be up again.
const RECOVERY: Duration = Duration::from_secs(10);

/// How long the demand of a silent edge is planned for: as long as it follows its last plan unchanged.
const REMEMBERED: Duration = Duration::from_secs(120);

/// Milliseconds over which demand is averaged.
const SMOOTHING: f64 = 10_000.0;

/// Demand is planned with this reserve.
const RESERVE: f64 = 1.05;

/// Thousandths of slowdown from which a site counts as slow. Below, it is the noise of queues.
const SLOW: u32 = 2_000;

/// What is configured and placed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Each class's pool, and where its calls may go.
    pub classes: BTreeMap<ClassId, (PoolId, Sites)>,
    /// What serves each pool.
    pub offers: BTreeMap<(PoolId, Site), Offer>,
    /// Distances.
    pub rtts: RoundTrips,
}

/// One pool at one site, when all is well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// Replicas placed.
    pub replicas: u32,
    /// Tokens of work a second of each.
    pub peak: u32,
    /// How long a usual call takes there until its first byte, without a queue.
    pub first_byte: Duration,
    /// What its price adds to a call, as time.
    pub surcharge: Duration,
}

/// The leader's view of the mesh.
#[derive(Clone, Debug)]
pub struct Monitor {
    began: Mono,
    /// Since when without a gap, and when last, each region reported.
    heard: BTreeMap<Site, (Mono, Mono)>,
    loads: BTreeMap<(PoolId, Site), (Load, Mono)>,
    edges: BTreeMap<PoolId, BTreeMap<Name, Witness>>,
    down: Sites,
}

#[derive(Clone, Debug, Default)]
struct Witness {
    origin: Site,
    at: Mono,
    /// Milliseconds that its rates are the mean of.
    span: f64,
    rates: BTreeMap<ClassId, f64>,
    down: Sites,
    slowdown: BTreeMap<Site, u32>,
}

impl Monitor {
    /// The view of a new leader, who keeps the last plan's verdicts. Let it listen for a round before planning.
    #[must_use]
    pub const fn new(down: Sites, now: Mono) -> Self {
        Self { began: now, heard: BTreeMap::new(), loads: BTreeMap::new(), edges: BTreeMap::new(), down }
    }

    /// Takes a region's report of a pool.
    pub fn hear_load(&mut self, layout: &Layout, of: (PoolId, Site), load: Load, now: Mono) {
        let is_overtaken =
            |(last, at): &(Load, Mono)| load.sequence <= last.sequence && now < *at + LEASE / 3;
        if !layout.offers.contains_key(&of) || self.loads.get(&of).is_some_and(is_overtaken) {
            return;
        }
        self.loads.insert(of, (load, now));
        let unbroken = self.heard.get(&of.1).filter(|(_, last)| now < *last + LEASE);
        self.heard.insert(of.1, (unbroken.map_or(now, |(since, _)| *since), now));
    }

    /// Takes an edge's report of a pool. Its name and region are those of its certificate.
    pub fn hear_edge(
        &mut self,
        layout: &Layout,
        (edge, origin): (&Name, Site),
        pool: PoolId,
        report: EdgeReport,
        now: Mono,
    ) {
        if !layout.classes.values().any(|(of, _)| *of == pool) {
            return;
        }
        let witness = self.edges.entry(pool).or_default().entry(edge.clone()).or_default();
        let before = witness.span.min(SMOOTHING);
        let span = before + f64::from(report.span_ms.max(1));
        let mut rates: BTreeMap<_, _> =
            witness.rates.iter().map(|(class, rate)| (*class, rate * before / span)).collect();
        for (class, work) in report.work {
            *rates.entry(class).or_default() += work.min(u32::MAX.into()) as f64 * 1e3 / span;
        }
        rates.retain(|class, _| layout.classes.get(class).is_some_and(|(of, _)| *of == pool));
        *witness = Witness { origin, at: now, span, rates, down: report.down, slowdown: report.slowdown };
    }

    /// Takes the verdicts in force for its own. One that it reached alone, while another led, would else outlast its grounds.
    pub const fn adopt(&mut self, down: Sites) {
        self.down = down;
    }

    /// The regions that are down; call it a few times a second. Also forgets what is too old.
    pub fn judge(&mut self, layout: &Layout, now: Mono) -> Sites {
        self.loads.retain(|_, (_, at)| now < *at + REMEMBERED);
        self.edges.retain(|_, edges| {
            edges.retain(|_, witness| now < witness.at + REMEMBERED);
            !edges.is_empty()
        });
        let sites: Sites = layout.offers.keys().map(|(_, site)| *site).collect();
        self.down = sites.iter().filter(|site| self.is_down(layout, *site, now)).collect();
        self.down
    }

    /// What to plan from.
    #[must_use]
    pub fn conditions(&self, layout: &Layout, now: Mono) -> Conditions {
        let mut conditions =
            Conditions { pools: BTreeMap::new(), rtts: layout.rtts.clone(), down: self.down };
        for ((pool, site), offer) in &layout.offers {
            conditions
                .pools
                .entry(*pool)
                .or_default()
                .supplies
                .insert(*site, self.supply(*pool, *site, offer, now));
        }
        // A site is closed to a region when all of its edges that have the class say so.
        let mut demands = BTreeMap::new();
        for witness in self.edges.values().flat_map(BTreeMap::values) {
            for (class, rate) in &witness.rates {
                let (sum, closed) = demands.entry((witness.origin, *class)).or_insert((0.0, Sites::ALL));
                (*sum, *closed) = (*sum + rate, *closed & witness.down);
            }
        }
        for ((origin, class), (rate, closed)) in demands {
            let Some((pool, allowed)) = layout.classes.get(&class) else { continue };
            let rate = round(rate * RESERVE);
            conditions.pools.entry(*pool).or_default().demands.push(Demand {
                origin,
                class,
                allowed: *allowed - closed,
                rate,
            });
        }
        conditions
    }

    fn supply(&self, pool: PoolId, site: Site, offer: &Offer, now: Mono) -> Supply {
        let ready = self
            .loads
            .get(&(pool, site))
            .map_or(offer.replicas, |(load, _)| load.replicas.min(offer.replicas));
        let mut seen: Vec<_> =
            self.witnesses(pool, now).filter_map(|witness| witness.slowdown.get(&site)).collect();
        seen.sort_unstable();
        let median = seen.get(seen.len().saturating_sub(1) / 2).filter(|median| ***median >= SLOW);
        let slowdown = median.map_or(1_000, |median| (**median).min(30_000));
        Supply {
            capacity: round(f64::from(ready) * f64::from(offer.peak) * 1e3 / f64::from(slowdown)),
            surcharge: offer
                .surcharge
                .saturating_add(offer.first_byte.saturating_mul(slowdown - 1_000) / 1_000),
        }
    }

    fn is_down(&self, layout: &Layout, site: Site, now: Mono) -> bool {
        let (since, last) = self.heard.get(&site).copied().unwrap_or((self.began, self.began));
        let was_down = self.down.contains(site);
        if now < last + LEASE {
            return was_down && last < since + RECOVERY;
        }
        // Every pool of the site that anyone speaks of must be down: a provider may lose one model and serve the rest.
        let pools = layout.offers.keys().filter(|(_, at)| *at == site);
        pools.filter_map(|(pool, _)| self.is_accused(*pool, site, now)).min().unwrap_or(was_down)
    }

    /// Whether a third of the edges elsewhere take the site for down, in two regions if as many report.
    fn is_accused(&self, pool: PoolId, site: Site, now: Mono) -> Option<bool> {
        let others = || self.witnesses(pool, now).filter(|witness| witness.origin != site);
        let accusers = || others().filter(|witness| witness.down.contains(site));
        let reporting: Sites = others().map(|witness| witness.origin).collect();
        let accusing: Sites = accusers().map(|witness| witness.origin).collect();
        (!reporting.is_empty())
            .then(|| accusers().count() * 3 >= others().count() && accusing.len() >= reporting.len().min(2))
    }

    fn witnesses(&self, pool: PoolId, now: Mono) -> impl Iterator<Item = &Witness> {
        self.edges
            .get(&pool)
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter(move |witness| now < witness.at + LEASE)
    }
}
