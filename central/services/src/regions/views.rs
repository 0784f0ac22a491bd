//! Renders regions, the plan and the placement for the admin API, with names instead of ids.

use std::collections::BTreeMap;

use base::WallMs;
use central_api as api;
use central_core::ReplicatedState;
use central_core::regions::RegionsState;
use wire::regions::{PoolId, Site, SiteName, SiteWeights};

use super::RegionScheduler;
use super::observations::{MeshObservations, ObservedEdge};

impl RegionScheduler {
    pub fn overview(&self) -> api::RegionsResponse {
        let agreed = self.consensus.read(ReplicatedState::regions);
        let at = self.consensus.wall();
        let observations = self.observations.lock();
        let conditions = observations.conditions(self.host.now());
        api::RegionsResponse {
            sites: agreed
                .ids
                .sites()
                .map(|(name, site)| (name.clone(), observations.site_row(&agreed, name, site, at)))
                .collect(),
            models: agreed
                .ids
                .pools()
                .map(|(model, pool)| {
                    (model.clone(), observations.pool_row(&agreed, pool, conditions.pools.get(&pool), at))
                })
                .collect(),
            latches: agreed
                .latches
                .iter()
                .map(|(latch, (cause, since))| api::LatchRow {
                    latch: latch.clone(),
                    cause: cause.as_str().to_owned(),
                    since: *since,
                })
                .collect(),
        }
    }

    pub fn traffic(&self) -> api::TrafficPlanResponse {
        let agreed = self.consensus.read(ReplicatedState::regions);
        let mut rows = Vec::new();
        let RegionsState { ids, plan, .. } = &*agreed;
        let named = |weights: &SiteWeights| {
            weights.iter().filter_map(|(site, weight)| Some((ids.name(*site)?.clone(), *weight))).collect()
        };
        for (model, (residency, class)) in
            ids.pools().flat_map(|(model, pool)| ids.classes(pool).map(move |class| (model, class)))
        {
            for (from, row) in
                ids.regions().filter_map(|(from, site)| Some((from, plan.rows.get(&site)?.get(&class)?)))
            {
                let backups = row
                    .backups
                    .iter()
                    .filter_map(|(lost, weights)| Some((ids.name(*lost)?.clone(), named(weights))))
                    .collect();
                rows.push(api::FlowRow {
                    model: model.clone(),
                    residency: residency.clone(),
                    from: from.clone(),
                    weights: named(&row.weights),
                    backups,
                });
            }
        }
        api::TrafficPlanResponse {
            age_s: if rows.is_empty() { 0 } else { self.consensus.wall().since(plan.at).as_secs() },
            rows,
        }
    }

    pub fn placement(&self) -> api::PlacementResponse {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let mut observations = self.observations.lock();
        observations.update_fleets(&catalog, &agreed, self.host.now(), self.consensus.wall());
        api::PlacementResponse {
            auto: agreed.placement.auto,
            fleets: observations
                .fleets(&catalog, &agreed)
                .into_iter()
                .map(|(region, (_, fleet))| (region.clone(), fleet.clone()))
                .collect(),
            goals: agreed.placement.goals.clone(),
            lagging: observations.lagging(&catalog, &agreed).into_iter().cloned().collect(),
            waves: agreed.placement.waves.clone().into(),
            models: observations.placed_models(&catalog, &agreed, self.host.now(), self.consensus.wall()),
        }
    }
}

impl MeshObservations {
    fn site_row(&self, agreed: &RegionsState, name: &SiteName, site: Site, at: WallMs) -> api::SiteRow {
        let own: BTreeMap<_, _> = self
            .edges
            .iter()
            .filter(|(_, observed)| agreed.ids.region(&observed.region) == Some(site))
            .collect();
        let order = agreed.orders.in_force(at).remove(&site);
        let state = match order {
            _ if agreed.plan.down.contains(site) => "down",
            Some(order) if at >= order.end() => "returning",
            Some(order) if order.share(at) > 0.0 => "draining",
            Some(_) => "out",
            None if own.is_empty() && matches!(name, SiteName::Region(_)) => "unheard",
            None => "up",
        };
        let rtt = |to| {
            own.values()
                .filter_map(|observed| observed.digest.rtts_us.get(&to).copied())
                .min()
                .filter(|_| to != site)
        };
        api::SiteRow {
            state: state.to_owned(),
            order_ends_s: order.filter(|order| at < order.end()).map(|order| order.end().since(at).as_secs()),
            edges: own.keys().copied().cloned().collect(),
            silent_at: self
                .edges
                .iter()
                .filter(|(_, observed)| observed.digest.silent.contains(site))
                .map(|(edge, _)| edge.clone())
                .collect(),
            rtts_us: agreed
                .ids
                .regions()
                .filter_map(|(region, to)| Some((region.clone(), rtt(to)?)))
                .collect(),
            outages: own.values().flat_map(|observed| observed.digest.outages.iter().cloned()).collect(),
            problems: wire::regions::ReplicaProblem::merge(
                own.values().flat_map(|observed| observed.digest.problems.iter()),
            ),
            buckets: own
                .iter()
                .filter_map(|(edge, observed)| Some(((*edge).clone(), *observed.digest.bucket.clone()?)))
                .collect(),
            discovered: own
                .values()
                .flat_map(|observed| observed.digest.discovered.iter())
                .map(|found| api::DiscoveredRow {
                    model: found.model.clone(),
                    replica: found.replica.clone(),
                    addresses: found.endpoints.iter().map(|one| one.address.to_string()).collect(),
                })
                .collect(),
        }
    }

    fn pool_row(
        &self,
        agreed: &RegionsState,
        pool: PoolId,
        planned: Option<&scheduler::PoolConditions>,
        at: WallMs,
    ) -> api::PoolRow {
        let supply = |(region, site): (&base::RegionName, Site)| {
            let own = self
                .edges
                .values()
                .filter(|observed| observed.region == *region)
                .find_map(|observed| observed.digest.pools.get(&pool));
            let load = own.and_then(|seen| seen.load);
            let reported_status = |observed: &ObservedEdge| {
                observed.digest.pools.get(&pool)?.unhealthy_sites.get(&site).copied()
            };
            let row = api::SupplyRow {
                replicas: self.layout.capacities.get(&(pool, site))?.replicas,
                ready: load.map(|load| load.replicas),
                calls: load.map(|load| load.calls),
                wait_ms: planned.and(load).map(|load| load.waits_ms[0]),
                memory_percent: own.and_then(|seen| seen.memory_percent),
                capacity: load
                    .and(planned)
                    .and_then(|planned| planned.supplies.get(&site))
                    .map(|supply| supply.capacity),
                doubts: self
                    .edges
                    .iter()
                    .filter_map(|(edge, observed)| Some((edge.clone(), reported_status(observed)?)))
                    .collect(),
            };
            Some((region.clone(), row))
        };
        let headroom = planned.map(|planned| planned.headroom(agreed.plan.down, &agreed.orders, at));
        api::PoolRow {
            demand: planned.map(|planned| planned.demands.iter().map(|demand| u64::from(demand.rate)).sum()),
            headroom: headroom.map(|spare| spare.now),
            headroom_after_loss: headroom
                .filter(|_| planned.is_some_and(|pool| !pool.ignores_loss))
                .map(|spare| spare.after_loss),
            worst_loss: headroom
                .filter(|spare| spare.after_loss < spare.now)
                .and_then(|spare| agreed.ids.name(spare.worst?))
                .cloned(),
            regions: agreed.ids.regions().filter_map(supply).collect(),
        }
    }
}
