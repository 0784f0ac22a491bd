//! What this node has heard of edges, and the catalog in the scheduler's terms. Told the time; nothing of it is replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name, RegionName, Tokens, Usage, WallMs};
use central_core::regions::Regions as Agreed;
use mesh::Identity;
use scheduler::{Conditions, Forecast, Layout, Monitor, Offer};
use upstream::Speed;
use wire::catalog::{Catalog, Model};
use wire::regions::{ClassId, Digest, Legend, Load, PoolId, Site, Sites};

/// How long a digest counts.
const FRESH: Duration = Duration::from_secs(3);
/// Between two readings of the catalog.
const RENEW: Duration = Duration::from_secs(1);
/// Microseconds for which the plan pays a thousand nano-dollars: a second for a cent, as edges do by default.
const WORTH: u64 = 100;

pub(super) type Forecasts = BTreeMap<(Site, ClassId), Forecast>;

#[derive(Debug)]
pub(super) struct Survey {
    pub(super) edges: BTreeMap<Name, Heard>,
    pub(super) layout: Layout,
    pub(super) forecasts: Forecasts,
    monitor: Monitor,
    /// Pools whose speed is known, and those of them that are placed.
    planned: BTreeSet<PoolId>,
    placed: BTreeSet<PoolId>,
    /// Where latches leave a pool no capacity, whatever is reported.
    closed: BTreeSet<(PoolId, Site)>,
    /// Work since the forecasts last learned, in tokens.
    work: BTreeMap<(Site, ClassId), u64>,
    digests: u64,
    renew: Mono,
}

#[derive(Debug)]
pub(super) struct Heard {
    pub(super) region: RegionName,
    pub(super) digest: Digest,
    at: Mono,
}

impl Survey {
    pub(super) fn new(now: Mono) -> Self {
        Self {
            edges: BTreeMap::new(),
            layout: Layout::default(),
            forecasts: BTreeMap::new(),
            monitor: Monitor::new(Sites::NONE, now),
            planned: BTreeSet::new(),
            placed: BTreeSet::new(),
            closed: BTreeSet::new(),
            work: BTreeMap::new(),
            digests: 0,
            renew: now,
        }
    }

    pub(super) fn hear(&mut self, edge: &Identity, digest: Digest, legend: &Legend, now: Mono) {
        let Some(origin) = legend.region(&edge.region) else { return };
        self.digests += 1;
        self.layout.rtts.extend(
            digest.rtts_us.iter().map(|(site, us)| ((origin, *site), Duration::from_micros((*us).into()))),
        );
        for (pool, seen) in &digest.pools {
            // A stream keeps order, and a region's edges count each for itself.
            if let Some(load) = seen.load {
                self.monitor.hear_load(
                    &self.layout,
                    (*pool, origin),
                    Load { sequence: self.digests, ..load },
                    now,
                );
            }
            self.monitor.hear_edge(&self.layout, (&edge.node, origin), *pool, seen.report.clone(), now);
            for (class, work) in seen.report.work.iter().filter(|_| self.placed.contains(pool)) {
                let sum = self.work.entry((origin, *class)).or_default();
                *sum = sum.saturating_add(*work);
            }
        }
        self.edges.insert(edge.node.clone(), Heard { region: edge.region.clone(), digest, at: now });
    }

    /// Lets time pass.
    pub(super) fn look(&mut self, catalog: &Catalog, agreed: &Agreed, now: Mono, at: WallMs) {
        let legend = &agreed.legend;
        self.edges.retain(|_, heard| now < heard.at + FRESH);
        if now >= self.renew {
            self.renew = now + RENEW;
            self.layout = Layout { rtts: std::mem::take(&mut self.layout.rtts), ..Layout::default() };
            (self.planned, self.placed) = Default::default();
            let closing =
                agreed.latches.keys().filter(|latch| latch.closes_site(&agreed.latches.keys(), catalog));
            self.closed =
                closing.filter_map(|latch| legend.pool(&latch.model).zip(legend.site(&latch.site))).collect();
            for (model, pool) in
                legend.pools().filter_map(|(name, pool)| Some((catalog.models.get(name)?, pool)))
            {
                self.lay_out(model, pool, catalog, legend, at);
            }
        }
    }

    /// This node's verdicts, where those `in_force` are the log's.
    pub(super) fn judge(&mut self, in_force: Sites, now: Mono) -> Sites {
        self.monitor.adopt(in_force);
        self.monitor.judge(&self.layout, now)
    }

    fn lay_out(&mut self, model: &Model, pool: PoolId, catalog: &Catalog, legend: &Legend, at: WallMs) {
        let speed = model.serving.speed;
        self.planned.extend(speed.map(|_| pool));
        self.placed.extend(model.serving.placement.as_ref().map(|_| pool));
        let usual = speed
            .map(|speed| {
                Usage::of_text(Tokens(speed.input_tokens.into()), Tokens(speed.output_tokens.into()))
            })
            .unwrap_or_default();
        let none = Offer {
            replicas: 0,
            peak: speed.map_or(0, Speed::peak),
            first_byte: Speed::of(speed).prefill(usual.input, Tokens(0)),
            surcharge: Duration::ZERO,
        };
        for site in model.replicas.iter().filter_map(|replica| legend.region(&replica.region)) {
            self.layout.offers.entry((pool, site)).or_insert(none).replicas += 1;
        }
        let provider = model.overflow(at).and_then(|(name, rates)| {
            Some((legend.provider(name)?, &catalog.providers.get(name)?.region, rates))
        });
        if let Some((site, _, rates)) = provider {
            let surcharge = Duration::from_nanos(rates.cost(&usual).0.saturating_mul(WORTH));
            self.layout.offers.insert((pool, site), Offer { replicas: 1, peak: u32::MAX, surcharge, ..none });
        }
        for (residency, class) in legend.classes(pool) {
            let regions =
                legend.regions().filter(|(region, _)| residency.allows(*region)).map(|(_, site)| site);
            let provider = provider.filter(|(_, region, _)| residency.allows(*region)).map(|(site, ..)| site);
            self.layout.classes.insert(class, (pool, regions.chain(provider).collect()));
        }
    }

    /// What to plan from.
    pub(super) fn conditions(&self, now: Mono) -> Conditions {
        let mut conditions = self.monitor.conditions(&self.layout, now);
        conditions.pools.retain(|pool, _| self.planned.contains(pool));
        for (pool, site) in &self.closed {
            if let Some(supply) = conditions.pools.get_mut(pool).and_then(|pool| pool.supplies.get_mut(site))
            {
                supply.capacity = 0;
            }
        }
        conditions
    }

    /// A step of the forecasts is over; gives them, if there are any.
    pub(super) fn learn(&mut self, at: WallMs) -> Option<&Forecasts> {
        let work = std::mem::take(&mut self.work);
        for of in work.keys() {
            self.forecasts.entry(*of).or_default();
        }
        self.forecasts.retain(|(_, class), _| {
            self.layout.classes.get(class).is_some_and(|(pool, _)| self.placed.contains(pool))
        });
        for (of, forecast) in &mut self.forecasts {
            forecast.observe(
                u32::try_from(work.get(of).unwrap_or(&0) / Forecast::STEP.as_secs()).unwrap_or(u32::MAX),
                at,
            );
        }
        Some(&self.forecasts).filter(|known| !known.is_empty())
    }
}
