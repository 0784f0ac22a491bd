//! This node's observations from edge digests, and the catalog in the scheduler's terms. Callers pass in the time. None
//! of this state is replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name, RegionName, Tokens, Usage, WallMs};
use central_core::regions::RegionsState;
use mesh::NodeIdentity;
use scheduler::placement::DemandTracker;
use scheduler::{DemandForecast, MeshConditions, MeshLayout, MeshMonitor, SiteCapacity};
use upstream::{ModelSpeed, RegionalSpeeds};
use wire::catalog::{Catalog, Model, SpeedProfile};
use wire::regions::{ClassId, EdgeObservations, IdMap, PoolId, PoolLoadReport, Site, SiteSet};

use super::problem::KnownFleet;

/// How long a digest stays valid.
const DIGEST_TTL: Duration = Duration::from_secs(3);
/// Interval at which the layout is rebuilt from the catalog.
const LAYOUT_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Microseconds of latency that the plan equates with 1,000 nano-dollars: one second per cent, like the edges' default.
const PRICE_WEIGHT_US: u64 = 100;

pub(super) type Forecasts = BTreeMap<(Site, ClassId), DemandForecast>;

/// The scheduler's inputs as this node sees them: edge digests, forecasts and the mesh's layout.
#[derive(Debug)]
pub(super) struct MeshObservations {
    pub(super) edges: BTreeMap<Name, ObservedEdge>,
    pub(super) layout: MeshLayout,
    pub(super) forecasts: Forecasts,
    pub(super) speeds: RegionalSpeeds,
    /// The requests of each placed model.
    pub(super) demand: BTreeMap<PoolId, DemandTracker>,
    pub(super) known_fleets: BTreeMap<RegionName, KnownFleet>,
    /// The last time at which no edge reported to this node.
    pub(super) connected_since: Mono,
    /// The largest context that each model's servers list.
    pub(super) contexts: BTreeMap<base::ModelName, Tokens>,
    monitor: MeshMonitor,
    /// Pools with a known speed, and whether it is configured.
    planned: BTreeMap<PoolId, bool>,
    /// Pools that are placed automatically.
    placed: BTreeSet<PoolId>,
    /// Sites where latches leave a pool no capacity, regardless of reports.
    closed: BTreeSet<(PoolId, Site)>,
    /// Work tokens since the last forecast step.
    work: BTreeMap<(Site, ClassId), u64>,
    digests: u64,
    next_refresh: Mono,
}

/// An edge's latest digest and the time at which it arrived.
#[derive(Debug)]
pub(super) struct ObservedEdge {
    pub(super) region: RegionName,
    pub(super) digest: EdgeObservations,
    at: Mono,
}

impl MeshObservations {
    pub(super) fn new(now: Mono) -> Self {
        Self {
            edges: BTreeMap::new(),
            layout: MeshLayout::default(),
            forecasts: BTreeMap::new(),
            monitor: MeshMonitor::new(SiteSet::NONE, now),
            speeds: RegionalSpeeds::default(),
            demand: BTreeMap::new(),
            known_fleets: BTreeMap::new(),
            connected_since: now,
            contexts: BTreeMap::new(),
            planned: BTreeMap::new(),
            placed: BTreeSet::new(),
            closed: BTreeSet::new(),
            work: BTreeMap::new(),
            digests: 0,
            next_refresh: now,
        }
    }

    pub(super) fn record_digest(
        &mut self,
        edge: &NodeIdentity,
        digest: EdgeObservations,
        ids: &IdMap,
        now: Mono,
    ) {
        let Some(origin) = ids.region(&edge.region) else { return };
        self.digests += 1;
        self.layout.rtts.extend(
            digest.rtts_us.iter().map(|(site, us)| ((origin, *site), Duration::from_micros((*us).into()))),
        );
        for (pool, seen) in &digest.pools {
            // Streams are ordered, and each edge of a region has its own sequence numbers, so use the arrival order
            // instead.
            if let Some(load) = seen.load {
                self.monitor.record_load(
                    &self.layout,
                    (*pool, origin),
                    PoolLoadReport { sequence: self.digests, ..load },
                    now,
                );
            }
            self.monitor.record_edge_report(
                &self.layout,
                (&edge.node, origin),
                *pool,
                seen.report.clone(),
                now,
            );
            if self.placed.contains(pool) {
                self.record_demand(*pool, origin, seen, now);
            }
            for (class, work) in seen.report.work.iter().filter(|_| self.placed.contains(pool)) {
                let sum = self.work.entry((origin, *class)).or_default();
                *sum = sum.saturating_add(*work);
            }
        }
        self.edges.insert(edge.node.clone(), ObservedEdge { region: edge.region.clone(), digest, at: now });
    }

    /// Expires old digests and periodically rebuilds the layout.
    pub(super) fn tick(&mut self, catalog: &Catalog, agreed: &RegionsState, now: Mono, at: WallMs) {
        let ids = &agreed.ids;
        self.edges.retain(|_, observed| now < observed.at + DIGEST_TTL);
        self.update_fleets(catalog, agreed, now, at);
        if now >= self.next_refresh {
            self.next_refresh = now + LAYOUT_REFRESH_INTERVAL;
            self.contexts.clear();
            for (model, context) in self.edges.values().flat_map(|edge| edge.digest.contexts.iter()) {
                let largest = self.contexts.entry(model.clone()).or_default();
                *largest = (*largest).max(*context);
            }
            let catalog =
                &catalog.with_discovered(self.edges.values().flat_map(|edge| edge.digest.discovered.iter()));
            self.layout = MeshLayout { rtts: std::mem::take(&mut self.layout.rtts), ..MeshLayout::default() };
            (self.planned, self.placed) = Default::default();
            let reports = self.edges.values().flat_map(|edge| {
                let site = ids.region(&edge.region);
                edge.digest.pools.iter().filter_map(move |(pool, seen)| Some((*pool, site?, seen.speed?)))
            });
            self.speeds.update(ids, reports);
            let closing =
                agreed.latches.keys().filter(|latch| latch.closes_site(&agreed.latches.keys(), catalog));
            self.closed =
                closing.filter_map(|latch| ids.pool(&latch.model).zip(ids.site(&latch.site))).collect();
            for (model, pool) in
                ids.pools().filter_map(|(name, pool)| Some((catalog.models.get(name)?, pool)))
            {
                self.add_to_layout(model, pool, catalog, ids, at);
                self.observe_replicas(model, pool, now);
            }
            self.demand.retain(|pool, _| self.placed.contains(pool));
        }
    }

    /// Returns the regions that this node considers down. `in_force` is the committed set.
    pub(super) fn detect_down_sites(&mut self, in_force: SiteSet, now: Mono) -> SiteSet {
        self.monitor.adopt(in_force);
        self.monitor.detect_down_sites(&self.layout, now)
    }

    fn add_to_layout(&mut self, model: &Model, pool: PoolId, catalog: &Catalog, ids: &IdMap, at: WallMs) {
        let configured = model.serving.speed;
        let speed = SpeedProfile::effective(configured, self.speeds.mean(pool));
        self.planned.extend(speed.map(|_| (pool, configured.is_some())));
        self.placed.extend(model.serving.placement.as_ref().map(|_| pool));
        let usual = speed
            .map(|speed| {
                Usage::of_text(Tokens(speed.input_tokens.into()), Tokens(speed.output_tokens.into()))
            })
            .unwrap_or_default();
        let empty = |speed: Option<SpeedProfile>| SiteCapacity {
            replicas: 0,
            peak: speed.map_or(0, ModelSpeed::peak),
            first_byte: ModelSpeed::from_measured(speed).prefill(usual.input, Tokens(0)),
            surcharge: Duration::ZERO,
        };
        for site in upstream::planned_replicas(model).filter_map(|replica| ids.region(&replica.region)) {
            let there = || empty(SpeedProfile::effective(configured, self.speeds.at(pool, site)));
            self.layout.capacities.entry((pool, site)).or_insert_with(there).replicas += 1;
        }
        let provider = model.overflow(at).filter(|_| speed.is_some()).and_then(|(name, rates)| {
            Some((ids.provider(name)?, &catalog.providers.get(name)?.region, rates))
        });
        if let Some((site, _, rates)) = provider {
            let surcharge = Duration::from_nanos(rates.cost(&usual).0.saturating_mul(PRICE_WEIGHT_US));
            self.layout.capacities.insert(
                (pool, site),
                SiteCapacity { replicas: 1, peak: u32::MAX, surcharge, ..empty(speed) },
            );
        }
        for (residency, class) in ids.classes(pool) {
            let regions = ids.regions().filter(|(region, _)| residency.allows(*region)).map(|(_, site)| site);
            let provider = provider.filter(|(_, region, _)| residency.allows(*region)).map(|(site, ..)| site);
            self.layout.pools.insert(pool);
            self.layout.classes.insert(class, (pool, regions.chain(provider).collect()));
        }
    }

    /// Returns the planner's inputs.
    pub(super) fn conditions(&self, now: Mono) -> MeshConditions {
        let mut conditions = self.monitor.conditions(&self.layout, now);
        conditions.pools.retain(|id, pool| {
            let is_configured = self.planned.get(id);
            // By default, a model with one site raises no alert about the loss of that site.
            pool.ignores_loss = is_configured == Some(&false) && pool.supplies.len() == 1;
            is_configured.is_some()
        });
        for (pool, site) in &self.closed {
            if let Some(supply) = conditions.pools.get_mut(pool).and_then(|pool| pool.supplies.get_mut(site))
            {
                supply.capacity = 0;
            }
        }
        conditions
    }

    /// Ends a forecast step, and returns the forecasts if there are any.
    pub(super) fn update_forecasts(&mut self, at: WallMs) -> Option<&Forecasts> {
        let work = std::mem::take(&mut self.work);
        for of in work.keys() {
            self.forecasts.entry(*of).or_default();
        }
        self.forecasts.retain(|(_, class), _| {
            self.layout.classes.get(class).is_some_and(|(pool, _)| self.placed.contains(pool))
        });
        for (of, forecast) in &mut self.forecasts {
            forecast.observe(
                u32::try_from(work.get(of).unwrap_or(&0) / DemandForecast::STEP.as_secs())
                    .unwrap_or(u32::MAX),
                at,
            );
        }
        Some(&self.forecasts).filter(|known| !known.is_empty())
    }
}
