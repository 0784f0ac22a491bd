//! Computes one model's cost for given replica counts per region. Results are cached, because a search repeats its
//! queries.

use base::GenerationCache;

use super::{HORIZON, ModelProfile, PlacementCost, PlacementProblem, RegionResources, UNSERVED_COST};
use crate::flow;
use crate::transport::TransportProblem;

/// Cache entries over all models: some tens of megabytes.
const MAX_CACHE_ENTRIES: usize = 400_000;

/// Cost of one model as a function of its replica counts per region, with a bounded cache of results.
#[derive(Debug)]
pub(super) struct ModelCosts<'a> {
    model: &'a ModelProfile,
    regions: &'a [RegionResources],
    transport: TransportProblem,
    cache: GenerationCache<Vec<u16>, f64>,
}

impl<'a> ModelCosts<'a> {
    pub(super) fn new(problem: &'a PlacementProblem, model: &'a ModelProfile) -> Self {
        let regions = &problem.regions;
        let mut transport = TransportProblem::new(regions.iter().map(|_| Vec::new()), UNSERVED_COST);
        for demand in &model.demands {
            transport.push(
                demand.rate.into(),
                regions.iter().map(|region| flow::distance(demand, region.site, &problem.rtts)),
            );
        }
        Self {
            model,
            regions,
            transport,
            cache: GenerationCache::with_capacity(MAX_CACHE_ENTRIES / problem.models.len()),
        }
    }

    pub(super) fn cost(&mut self, row: &[u16]) -> f64 {
        if let Some(cost) = self.cache.get(row) {
            return cost;
        }
        let cost = self.effect(row).cost;
        self.cache.insert(row.to_vec(), cost);
        cost
    }

    /// The cost saved by adding (1) or removing (−1) one replica in a region.
    pub(super) fn gain(&mut self, row: &[u16], region: usize, by: i16) -> f64 {
        let mut changed = row.to_vec();
        changed[region] = changed[region].saturating_add_signed(by);
        self.cost(row) - self.cost(&changed)
    }

    pub(super) fn effect(&mut self, row: &[u16]) -> PlacementCost {
        for (sink, count) in self.transport.sinks.iter_mut().zip(row) {
            *sink = flow::segments(i64::from(*count) * i64::from(self.model.peak));
        }
        let solution = self.transport.solve(&mut { u64::MAX });
        let mut effect = PlacementCost {
            cost: self.transport.cost(&solution),
            unserved: solution.unserved(),
            ..PlacementCost::default()
        };
        if self.model.critical {
            let losses = (0..row.len()).filter(|region| row[*region] > 0);
            let unserved =
                losses.map(|region| self.transport.without(region).solve(&mut { u64::MAX }).unserved());
            effect.at_risk = unserved.max().unwrap_or(effect.unserved);
        }
        for (region, count) in self.regions.iter().zip(row) {
            let gpus = u64::from(*count) * u64::from(self.model.gpus(region).unwrap_or_default());
            let new =
                usize::from(*count).saturating_sub(self.model.running.get(&region.site).map_or(0, Vec::len));
            effect.gpus += gpus;
            effect.cost += gpus as f64 * region.gpu_cost as f64;
            effect.move_cost += new as f64 * self.start_cost(region);
        }
        effect.cost += effect.move_cost + effect.at_risk as f64 * UNSERVED_COST as f64;
        effect
    }

    /// The cost of starting a replica: fetching its weights, and the work that waits while it loads.
    fn start_cost(&self, region: &RegionResources) -> f64 {
        let demand: f64 = self.model.demands.iter().map(|demand| f64::from(demand.rate)).sum();
        let missed = demand.min(self.model.peak.into()) * self.model.load_time.div_duration_f64(HORIZON);
        missed * UNSERVED_COST as f64 + f64::from(self.model.weights_gb) * region.fetch_cost as f64
    }
}
