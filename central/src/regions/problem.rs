//! Builds the placement problem from the GPUs that edges report, the replicas on them, and the coming hour's demand.
//!
//! A region that is down or drained by an order is excluded: others take its demand, and its replicas are left running
//! for its return.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, Name, RegionName, WallMs};
use central_core::regions::{PlacementGoal, RegionsState};
use scheduler::ClassDemand;
use scheduler::placement::{HORIZON, ModelProfile, PlacementProblem, RegionResources};
use upstream::ModelSpeed;
use wire::catalog::{Catalog, Residency, SpeedProfile};
use wire::regions::{ClassId, Fleet, PlacedReplica, PoolId, ReplicaStage, Site, SiteSet};

use super::observations::MeshObservations;

/// A GPU pays off if it saves this many microseconds over all the work that it can do, for example 100 ms for a tenth
/// of its capacity.
const GPU_COST_US: u64 = 10_000;
/// Any non-zero demand counts as at least a replica's capacity divided by this, so that a model is never left without a
/// replica.
const MIN_DEMAND_DIVISOR: u32 = 10;

impl MeshObservations {
    /// Each region's fleet and the edge that manages it. If several edges report one, the previous manager wins.
    pub(super) fn fleets(&self, agreed: &RegionsState) -> BTreeMap<&RegionName, (&Name, &Fleet)> {
        let mut fleets = BTreeMap::new();
        for (edge, observed) in &self.edges {
            let was_manager =
                agreed.placement.goals.get(&observed.region).is_some_and(|goal| goal.edge == *edge);
            if let Some(fleet) = observed
                .digest
                .fleet
                .as_ref()
                .filter(|_| was_manager || !fleets.contains_key(&observed.region))
            {
                fleets.insert(&observed.region, (edge, fleet));
            }
        }
        fleets
    }

    /// Returns the placement problem and the replicas that currently run in its regions.
    pub(super) fn problem(
        &self,
        catalog: &Catalog,
        agreed: &RegionsState,
        now: Mono,
        at: WallMs,
    ) -> (PlacementProblem, BTreeMap<RegionName, PlacementGoal>) {
        let orders = agreed.orders.in_force(at);
        let is_open = |site: &Site| {
            !agreed.plan.down.contains(*site) && orders.get(site).is_none_or(|order| at >= order.end())
        };
        let fleets: Vec<_> = self
            .fleets(agreed)
            .into_iter()
            .filter_map(|(name, (edge, fleet))| {
                Some((agreed.ids.region(name).filter(is_open)?, name, edge, fleet))
            })
            .collect();
        let mut from: BTreeMap<_, _> = fleets
            .iter()
            .map(|(_, name, edge, _)| {
                ((*name).clone(), PlacementGoal { edge: (*edge).clone(), replicas: BTreeMap::new() })
            })
            .collect();
        let mut conditions = self.conditions(now);
        let mut models = Vec::new();
        for (name, pool) in agreed.ids.pools() {
            let Some(serving) = catalog.models.get(name).map(|model| &model.serving) else { continue };
            let Some(needs) = &serving.placement else { continue };
            let speed = SpeedProfile::effective(serving.speed, self.speeds.mean(pool));
            let allowed: SiteSet = fleets
                .iter()
                .filter(|(_, region, ..)| needs.regions.allows(*region))
                .map(|(site, ..)| *site)
                .collect();
            let mut model = ModelProfile {
                pool,
                weights_gb: needs.weights_gb,
                cache_gb: needs.cache_gb,
                peak: ModelSpeed::peak(speed.unwrap_or(SpeedProfile::ASSUMED)),
                load_time: Duration::from_secs(needs.load_s.into()),
                critical: needs.critical,
                ..ModelProfile::default()
            };
            for (site, region, _, fleet) in &fleets {
                // Cap at the goal, so that a replica that replaces another version is not counted as an extra.
                let goal_count = agreed
                    .placement
                    .goals
                    .get(*region)
                    .and_then(|goal| goal.replicas.get(name))
                    .copied()
                    .unwrap_or(0);
                for placed in fleet
                    .replicas
                    .iter()
                    .filter(|one| one.model == *name && is_serving(one, catalog))
                    .take(goal_count.into())
                {
                    model.running.entry(*site).or_default().push(if allowed.contains(*site) {
                        at.since(placed.since)
                    } else {
                        Duration::MAX
                    });
                    from.entry((*region).clone())
                        .and_modify(|goal| *goal.replicas.entry(name.clone()).or_default() += 1);
                }
            }
            let mut seen = conditions.pools.remove(&pool).unwrap_or_default().demands;
            self.trends.get(&pool).copied().unwrap_or_default().limit(&mut seen);
            let rates = match speed {
                Some(_) => self.rates(pool, &seen, model.load_time, at),
                None => steady_rates(&model, agreed.ids.class(pool, &Residency::default())),
            };
            model.demands = self.demands(&model, rates, allowed);
            models.push(model);
        }

        (
            PlacementProblem {
                regions: fleets
                    .iter()
                    .map(|(site, .., fleet)| region_with_cost(*site, fleet, &models))
                    .collect(),
                models,
                rtts: conditions.rtts,
            },
            from,
        )
    }

    /// The larger of current and forecast demand, by origin and class.
    fn rates(
        &self,
        pool: PoolId,
        seen: &[ClassDemand],
        load_time: Duration,
        at: WallMs,
    ) -> BTreeMap<(Site, ClassId), u32> {
        let mut rates: BTreeMap<_, _> =
            seen.iter().map(|demand| ((demand.origin, demand.class), demand.rate)).collect();
        for (of, forecast) in self
            .forecasts
            .iter()
            .filter(|((_, class), _)| self.layout.classes.get(class).is_some_and(|(its, _)| *its == pool))
        {
            let rate = rates.entry(*of).or_default();
            *rate = forecast.peak(at, HORIZON + load_time).max(*rate);
        }
        rates
    }

    fn demands(
        &self,
        model: &ModelProfile,
        rates: BTreeMap<(Site, ClassId), u32>,
        allowed: SiteSet,
    ) -> Vec<ClassDemand> {
        let min_rate = model.peak.div_ceil(MIN_DEMAND_DIVISOR);
        let demand = |(&(origin, class), &rate): (&(Site, ClassId), &u32)| {
            let of_class = rates
                .iter()
                .filter(|((_, other), _)| *other == class)
                .fold(0u32, |sum, (_, rate)| sum.saturating_add(*rate));
            let rate = rate.saturating_mul(min_rate.div_ceil(of_class.max(1)));
            Some(ClassDemand { origin, class, allowed: self.layout.classes.get(&class)?.1 & allowed, rate })
                .filter(|_| rate > 0)
        };
        let mut demands: Vec<_> = rates.iter().filter_map(demand).collect();
        if demands.iter().all(|demand| demand.allowed.is_empty()) {
            demands.extend(
                model.running.keys().copied().chain(allowed.iter()).next().map(|origin| ClassDemand {
                    origin,
                    class: ClassId::default(),
                    allowed,
                    rate: min_rate,
                }),
            );
        }
        demands
    }
}

/// A demand for which the running replicas are just right, so that a model keeps them until its speed is known.
fn steady_rates(model: &ModelProfile, class: ClassId) -> BTreeMap<(Site, ClassId), u32> {
    let [(uncongested_percent, _), ..] = scheduler::CONGESTION;
    let each = u32::try_from(i64::from(model.peak) * uncongested_percent / 100).unwrap_or(u32::MAX);
    let rate = |replicas: &[Duration]| each.saturating_mul(u32::try_from(replicas.len()).unwrap_or(u32::MAX));
    model.running.iter().map(|(site, replicas)| ((*site, class), rate(replicas))).collect()
}

fn region_with_cost(site: Site, fleet: &Fleet, models: &[ModelProfile]) -> RegionResources {
    let region = RegionResources {
        site,
        nodes: fleet.nodes.clone(),
        gpu_gb: fleet.gpu_gb,
        gpu_cost: 0,
        fetch_cost: 0,
    };
    let work = models
        .iter()
        .filter_map(|model| Some(u64::from(model.peak) * GPU_COST_US / u64::from(model.gpus(&region)?)))
        .min();
    RegionResources { gpu_cost: work.unwrap_or(0) * u64::from(fleet.cost_percent) / 100, ..region }
}

/// Whether a replica is serving. One that is still starting is planned again, so that no stop is ordered before it is
/// ready.
fn is_serving(placed: &PlacedReplica, catalog: &Catalog) -> bool {
    placed.stage == ReplicaStage::Ready
        && catalog
            .models
            .get(&placed.model)
            .is_some_and(|model| model.replicas.iter().any(|replica| replica.name == placed.name))
}
