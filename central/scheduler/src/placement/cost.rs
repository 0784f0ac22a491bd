//! Estimates the effect of a placement, for the operator who reviews a plan.
//!
//! Cost is measured in time: each work token per second pays its round trip and its congestion, or [`UNSERVED_COST`].
//! Replicas and their starts are priced in the same unit, token-microseconds per second.

use fleet::GpuAllocator;
use wire::regions::{ClassId, SiteSet};

use super::{HORIZON, ModelState, PlacementProblem, REPLICA_COST};
use crate::conditions::round;
use crate::transport::TransportProblem;
use crate::{ClassDemand, flow};

/// Cost in microseconds of work that no replica serves, and that goes to a provider or is rejected.
pub const UNSERVED_COST: i64 = 1_500_000;

/// The cost and coverage of a placement.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
pub struct PlacementCost {
    /// Total, in token-microseconds per second.
    pub cost: f64,
    /// The part of `cost` that is due to starting replicas.
    pub move_cost: f64,
    /// Work tokens per second that no replica serves.
    pub unserved: i64,
    /// Unserved work of critical models, each after its worst loss of a region.
    pub at_risk: i64,
    /// GPUs in use. A shared GPU counts once for each of its replicas.
    pub gpus: u64,
}

impl PlacementProblem<'_> {
    /// The published counts, by model and then by region.
    pub fn goals(&self) -> Vec<Vec<u16>> {
        let counts = |model: &ModelState<'_>| {
            self.regions.iter().map(|region| region.goal.get(model.name).copied().unwrap_or(0)).collect()
        };
        self.models.iter().map(counts).collect()
    }

    /// The cost of these counts, by model and then by region.
    pub fn cost(&self, counts: &[Vec<u16>]) -> PlacementCost {
        let mut total = PlacementCost::default();
        for (model, counts) in self.models.iter().zip(counts) {
            self.add_traffic_cost(model, counts, &mut total);
            for (region, count) in self.regions.iter().zip(counts).filter(|(_, count)| **count > 0) {
                let fleet = region.fleet;
                let gpus = GpuAllocator::new(&fleet.inventory, fleet.mode).gpus_needed(model.profile);
                let each =
                    f64::from(model.peak) * REPLICA_COST.as_micros() as f64 * f64::from(fleet.cost_percent)
                        / 100.0;
                let starts = count.saturating_sub(region.goal.get(model.name).copied().unwrap_or(0));
                total.gpus += u64::from(*count) * u64::from(gpus.unwrap_or(0));
                total.cost += f64::from(*count) * each;
                total.move_cost +=
                    f64::from(starts) * each * f64::from(model.profile.load_s) / HORIZON.as_secs_f64();
            }
        }
        total.cost += total.move_cost + total.at_risk as f64 * UNSERVED_COST as f64;
        total
    }

    fn add_traffic_cost(&self, model: &ModelState<'_>, counts: &[u16], total: &mut PlacementCost) {
        let sinks = counts.iter().map(|count| flow::segments(i64::from(*count) * i64::from(model.peak)));
        let mut transport = TransportProblem::new(sinks, UNSERVED_COST);
        let allowed: SiteSet = self.allowed_sites(model);
        for class in &model.loads {
            for (origin, share) in &class.origins {
                let rate = round(class.current * share * f64::from(model.peak));
                let demand = ClassDemand {
                    origin: *origin,
                    class: ClassId::default(),
                    allowed: class.allowed & allowed,
                    rate,
                };
                transport.push(
                    rate.into(),
                    self.regions.iter().map(|region| flow::distance(&demand, region.site, self.rtts)),
                );
            }
        }
        let solution = transport.solve(&mut { u64::MAX });
        total.cost += transport.cost(&solution);
        total.unserved += solution.unserved();
        if model.profile.critical {
            let losses = (0..counts.len()).filter(|region| counts[*region] > 0);
            let unserved = losses.map(|region| transport.without(region).solve(&mut { u64::MAX }).unserved());
            total.at_risk += unserved.max().unwrap_or_else(|| solution.unserved());
        }
    }
}
