//! Regions, the plan and placement by name, as operators are shown them.

use std::collections::BTreeMap;

use base::WallMs;
use central_core::State;
use central_core::regions::Regions as Agreed;
use wire::regions::{PoolId, Site, SiteName, Weights};

use super::Regions;
use super::survey::{Heard, Survey};
use crate::api;

impl Regions {
    pub(crate) fn overview(&self) -> api::Regions {
        let (agreed, at) = (self.consensus.read(State::regions), self.consensus.wall());
        let survey = self.survey.lock();
        let conditions = survey.conditions(self.host.now());
        api::Regions {
            sites: agreed
                .legend
                .sites()
                .map(|(name, site)| (name.clone(), survey.site_row(&agreed, name, site, at)))
                .collect(),
            models: agreed
                .legend
                .pools()
                .map(|(model, pool)| {
                    (model.clone(), survey.pool_row(&agreed, pool, conditions.pools.get(&pool), at))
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

    pub(crate) fn traffic(&self) -> api::TrafficPlan {
        let (agreed, mut rows) = (self.consensus.read(State::regions), Vec::new());
        let Agreed { legend, plan, .. } = &*agreed;
        let named = |weights: &Weights| {
            weights.iter().filter_map(|(site, weight)| Some((legend.name(*site)?.clone(), *weight))).collect()
        };
        for (model, (residency, class)) in
            legend.pools().flat_map(|(model, pool)| legend.classes(pool).map(move |class| (model, class)))
        {
            for (from, row) in
                legend.regions().filter_map(|(from, site)| Some((from, plan.rows.get(&site)?.get(&class)?)))
            {
                let backups = row
                    .backups
                    .iter()
                    .filter_map(|(lost, weights)| Some((legend.name(*lost)?.clone(), named(weights))))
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
        api::TrafficPlan {
            age_s: if rows.is_empty() { 0 } else { self.consensus.wall().since(plan.at).as_secs() },
            rows,
        }
    }

    pub(crate) fn placement(&self) -> api::Placement {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let survey = self.survey.lock();
        api::Placement {
            auto: agreed.placement.auto,
            fleets: survey
                .fleets(&agreed)
                .into_iter()
                .map(|(region, (_, fleet))| (region.clone(), fleet.clone()))
                .collect(),
            goals: agreed.placement.goals.clone(),
            lagging: survey.lagging(&catalog, &agreed).into_iter().cloned().collect(),
            waves: agreed.placement.waves.clone().into(),
        }
    }
}

impl Survey {
    fn site_row(&self, agreed: &Agreed, name: &SiteName, site: Site, at: WallMs) -> api::SiteRow {
        let own: BTreeMap<_, _> = self
            .edges
            .iter()
            .filter(|(_, heard)| agreed.legend.region(&heard.region) == Some(site))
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
                .filter_map(|heard| heard.digest.rtts_us.get(&to).copied())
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
                .filter(|(_, heard)| heard.digest.silent.contains(site))
                .map(|(edge, _)| edge.clone())
                .collect(),
            rtts_us: agreed
                .legend
                .regions()
                .filter_map(|(region, to)| Some((region.clone(), rtt(to)?)))
                .collect(),
            outages: own.values().flat_map(|heard| heard.digest.outages.iter().cloned()).collect(),
        }
    }

    fn pool_row(
        &self,
        agreed: &Agreed,
        pool: PoolId,
        planned: Option<&scheduler::Pool>,
        at: WallMs,
    ) -> api::PoolRow {
        let supply = |(region, site): (&base::RegionName, Site)| {
            let own = self
                .edges
                .values()
                .filter(|heard| heard.region == *region)
                .find_map(|heard| heard.digest.pools.get(&pool));
            let load = own.and_then(|seen| seen.load);
            let doubt = |heard: &Heard| heard.digest.pools.get(&pool)?.doubts.get(&site).copied();
            let row = api::SupplyRow {
                replicas: self.layout.offers.get(&(pool, site))?.replicas,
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
                    .filter_map(|(edge, heard)| Some((edge.clone(), doubt(heard)?)))
                    .collect(),
            };
            Some((region.clone(), row))
        };
        let headroom = planned.map(|planned| planned.headroom(agreed.plan.down, &agreed.orders, at));
        api::PoolRow {
            demand: planned.map(|planned| planned.demands.iter().map(|demand| u64::from(demand.rate)).sum()),
            headroom: headroom.map(|spare| spare.now),
            headroom_after_loss: headroom.map(|spare| spare.after_loss),
            worst_loss: headroom
                .filter(|spare| spare.after_loss < spare.now)
                .and_then(|spare| agreed.legend.name(spare.worst?))
                .cloned(),
            regions: agreed.legend.regions().filter_map(supply).collect(),
        }
    }
}
