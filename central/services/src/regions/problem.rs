//! Builds the placement problem from the GPUs that edges report, the replicas on them, and the demand.
//!
//! A region that is down or drained by an order is excluded: others take its demand, and its replicas are left running
//! for its return.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, Mono, Name, RegionName, WallMs};
use central_core::regions::RegionsState;
use scheduler::ClassDemand;
use scheduler::placement::{DemandTracker, HORIZON, ModelState, PlacementProblem, RegionLoad, RegionState};
use wire::catalog::{Catalog, Model, SpeedProfile};
use wire::regions::{Fleet, IdMap, PlacedReplica, PoolId, PoolObservations, ReplicaStage, Site};

use super::observations::MeshObservations;

/// A region counts with its last fleet for this long without a report, so that the restart of an edge moves no model.
const FLEET_TTL: Duration = Duration::from_secs(15);

static NO_REPLICAS: BTreeMap<ModelName, u16> = BTreeMap::new();

/// The last known fleet of a region. A replica counts as starting until the catalog lists it.
#[derive(Debug)]
pub(super) struct KnownFleet {
    pub(super) edge: Name,
    pub(super) fleet: Fleet,
    observed_since: WallMs,
    expires: Mono,
}

impl MeshObservations {
    /// Each region's reported fleet and the edge that manages it. Another edge takes over only when the manager is silent
    /// and none of its replicas serves, because that edge does not know which GPUs are in use.
    pub(super) fn fleets(
        &self,
        catalog: &Catalog,
        agreed: &RegionsState,
    ) -> BTreeMap<&RegionName, (&Name, &Fleet)> {
        let mut fleets = BTreeMap::new();
        for (edge, observed) in &self.edges {
            let region = &observed.region;
            let Some(fleet) = &observed.digest.fleet else { continue };
            let is_manager = agreed.placement.goals.get(region).is_some_and(|goal| goal.edge == *edge);
            let is_known =
                |serving: &PlacedReplica| fleet.replicas.iter().any(|own| own.name == serving.name);
            if is_manager
                || (!fleets.contains_key(region)
                    && self.serving_replicas(region, catalog).iter().all(is_known))
            {
                fleets.insert(region, (edge, fleet));
            }
        }
        fleets
    }

    pub(super) fn update_fleets(&mut self, catalog: &Catalog, agreed: &RegionsState, now: Mono, at: WallMs) {
        if self.edges.is_empty() {
            self.connected_since = now;
        }
        let mut known = std::mem::take(&mut self.known_fleets);
        known.retain(|_, last| now < last.expires);
        for (region, (edge, fleet)) in self.fleets(catalog, agreed) {
            let is_manager =
                |edge: &Name| agreed.placement.goals.get(region).is_some_and(|goal| goal.edge == *edge);
            let last = known.get(region);
            if is_manager(edge) || last.is_none_or(|last| !is_manager(&last.edge)) {
                let observed_since = last.map_or(at, |last| last.observed_since);
                let fleet = normalized(fleet, catalog);
                known.insert(
                    region.clone(),
                    KnownFleet { edge: edge.clone(), fleet, observed_since, expires: now + FLEET_TTL },
                );
            }
        }
        // A region that has lost only its driver keeps its replicas, and has no nodes for further ones.
        for (region, goal) in
            agreed.placement.goals.iter().filter(|_| now >= self.connected_since + FLEET_TTL)
        {
            if !known.contains_key(region) && self.edges.values().any(|edge| edge.region == *region) {
                let fleet = Fleet { replicas: self.serving_replicas(region, catalog), ..Fleet::default() };
                known.insert(
                    region.clone(),
                    KnownFleet { edge: goal.edge.clone(), fleet, observed_since: at, expires: now },
                );
            }
        }
        self.known_fleets = known;
    }

    /// Whether every region has reported, or has had the time to connect to this node.
    pub(super) fn knows_regions(&self, agreed: &RegionsState, now: Mono) -> bool {
        now >= self.connected_since + FLEET_TTL
            || agreed.placement.goals.keys().all(|region| self.known_fleets.contains_key(region))
    }

    /// The listed replicas that placement has started in a region, unless an edge reports them as out of service.
    fn serving_replicas(&self, region: &RegionName, catalog: &Catalog) -> Vec<PlacedReplica> {
        let is_out = |name: &Name| {
            self.edges.values().flat_map(|edge| &edge.digest.outages).any(|outage| outage.replica == *name)
        };
        let mut serving = Vec::new();
        for model in catalog.models.values() {
            let Some(profile) = &model.serving.placement else { continue };
            let replicas = model
                .replicas
                .iter()
                .filter(|one| one.is_placed() && one.region == *region && !is_out(&one.name));
            serving.extend(replicas.map(|replica| PlacedReplica {
                model: model.name.clone(),
                version: profile.version.clone(),
                name: replica.name.clone(),
                url: replica.url.clone(),
                stage: ReplicaStage::Ready,
                since: WallMs::default(),
            }));
        }
        serving
    }

    /// Records the requests of one edge's report for a placed model.
    pub(super) fn record_demand(&mut self, pool: PoolId, origin: Site, seen: &PoolObservations, now: Mono) {
        let tracker = self.demand.entry(pool).or_default();
        let Some(demand) = &seen.demand else { return };
        demand.arrivals.iter().for_each(|(class, count)| tracker.record(origin, *class, *count, now));
        for (class, _) in demand.without_replica.iter().filter(|(_, count)| **count > 0) {
            tracker.record(origin, *class, 0, now);
        }
    }

    /// Passes the state of a placed model's replicas to its tracker.
    pub(super) fn observe_replicas(&mut self, model: &Model, pool: PoolId, now: Mono) {
        let Some(profile) = &model.serving.placement else { return };
        let mut regions = BTreeMap::<_, RegionLoad>::new();
        for edge in self.edges.values() {
            let Some(seen) = edge.digest.pools.get(&pool) else { continue };
            let region = regions.entry(&edge.region).or_default();
            // Each edge reports the calls of its whole region, but only its own queue.
            region.report =
                seen.load.filter(|load| load.calls >= region.report.calls).unwrap_or(region.report);
            region.queued =
                region.queued.saturating_add(seen.demand.as_ref().map_or(0, |demand| demand.queued));
        }
        let regions: Vec<_> = regions.into_values().collect();
        let is_starting = |fleet: &Fleet| {
            fleet.models.get(&model.name).is_none_or(|starts| !starts.failing)
                && fleet
                    .replicas
                    .iter()
                    .any(|one| one.stage == ReplicaStage::Starting && one.model == model.name)
        };
        let is_loading =
            model.replicas.is_empty() && self.known_fleets.values().any(|known| is_starting(&known.fleet));
        let limit = profile.controls.replica.concurrency.unwrap_or(u32::MAX);
        let speed = SpeedProfile::effective(model.serving.speed, self.speeds.mean(pool));
        let speed = speed.map(|speed| SpeedProfile { slots: speed.slots.min(limit), ..speed });
        self.demand.entry(pool).or_default().observe(&regions, speed, is_loading, now);
    }

    pub(super) fn problem<'a>(
        &'a self,
        catalog: &'a Catalog,
        agreed: &'a RegionsState,
        now: Mono,
        at: WallMs,
    ) -> PlacementProblem<'a> {
        let orders = agreed.orders.in_force(at);
        let is_open = |site: &Site| {
            !agreed.plan.down.contains(*site) && orders.get(site).is_none_or(|order| at >= order.end())
        };
        let regions = self.known_fleets.iter().filter_map(|(name, known)| {
            Some(RegionState {
                site: agreed.ids.region(name).filter(is_open)?,
                name,
                fleet: &known.fleet,
                goal: agreed.placement.goals.get(name).map_or(&NO_REPLICAS, |goal| &goal.replicas),
                observed_since: known.observed_since,
            })
        });
        let unused = DemandTracker::default();
        let models = agreed.ids.pools().filter_map(|(name, pool)| {
            let profile = catalog.models.get(name)?.serving.placement.as_ref()?;
            let tracker = self.demand.get(&pool).unwrap_or(&unused);
            Some(ModelState {
                name,
                profile,
                loads: tracker.loads(|class| Some(self.layout.classes.get(&class)?.1), now),
                forecasts: self.predicted_demand(
                    pool,
                    &agreed.ids,
                    Duration::from_secs(profile.load_s.into()),
                    at,
                ),
                idle: tracker.idle(now),
                peak: tracker.peak(),
            })
        });
        PlacementProblem { regions: regions.collect(), models: models.collect(), rtts: &self.layout.rtts, at }
    }

    fn predicted_demand(
        &self,
        pool: PoolId,
        ids: &IdMap,
        load_time: Duration,
        at: WallMs,
    ) -> Vec<ClassDemand> {
        let keys =
            ids.classes(pool).flat_map(|(_, class)| ids.regions().map(move |(_, origin)| (origin, class)));
        let demands = keys.filter_map(|(origin, class)| {
            let forecast =
                self.forecasts.get(&(origin, class)).filter(|known| known.has_pattern(at.plus(HORIZON)))?;
            let rate = forecast.peak(at, HORIZON + load_time);
            Some(ClassDemand { origin, class, allowed: self.layout.classes.get(&class)?.1, rate })
        });
        demands.collect()
    }
}

fn normalized(fleet: &Fleet, catalog: &Catalog) -> Fleet {
    let mut fleet = fleet.clone();
    for replica in
        fleet.replicas.iter_mut().filter(|one| one.stage == ReplicaStage::Ready && !is_listed(one, catalog))
    {
        replica.stage = ReplicaStage::Starting;
    }
    fleet
}

fn is_listed(placed: &PlacedReplica, catalog: &Catalog) -> bool {
    catalog
        .models
        .get(&placed.model)
        .is_some_and(|model| model.replicas.iter().any(|replica| replica.name == placed.name))
}
