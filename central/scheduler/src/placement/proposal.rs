//! A placement as presented to operators: its gain, the cost of moving, and the order in which replicas start and stop.
//!
//! A replica stops only when no more can start, and the one whose loss costs least stops first. Its successor is
//! therefore ready before it stops, unless no region has the capacity for both.

use std::collections::BTreeMap;

use wire::regions::{PoolId, Site};

use super::cost::ModelCosts;
use super::packing::GpuPacking;
use super::{PlacementProblem, ReplicaCounts};

/// Maximum concurrent changes in one region.
const MAX_CONCURRENT_MOVES: usize = 2;

/// The smallest relative gain that justifies a move.
const MIN_GAIN: f64 = 0.03;

/// A target placement and the moves that reach it.
#[derive(Clone, Debug, PartialEq)]
pub struct PlacementProposal {
    /// Replica counts, omitting zeros.
    pub replicas: BTreeMap<(PoolId, Site), u16>,
    /// Cost of the running placement.
    pub before: PlacementCost,
    /// Cost of the proposed placement.
    pub after: PlacementCost,
    /// Each wave starts when the previous one has finished.
    pub waves: Vec<Vec<ReplicaMove>>,
}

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
    /// GPUs in use.
    pub gpus: u64,
}

/// The start or stop of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaMove {
    pub change: ReplicaAction,
    pub pool: PoolId,
    pub site: Site,
}

/// Whether a replica starts or stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaAction {
    /// Start, warm up and verify a replica.
    Start,
    /// Drain and stop the oldest replica.
    Stop,
}

impl PlacementProposal {
    pub(super) fn new(
        problem: &PlacementProblem,
        costs: &mut [ModelCosts<'_>],
        goal: &ReplicaCounts,
    ) -> Self {
        let mut packing = GpuPacking::new(problem, &problem.running(|_| true));
        let before = effect(costs, &packing.counts);
        let after = effect(costs, goal);
        let name =
            |(model, region): (usize, usize)| (problem.models[model].pool, problem.regions[region].site);
        let replicas =
            packing.cells().map(|cell| (name(cell), goal[cell.0][cell.1])).filter(|(_, count)| *count > 0);
        let mut waves: Vec<Vec<ReplicaMove>> = Vec::new();
        while let Some((change, cell)) = advance(&mut packing, costs, goal) {
            let (pool, site) = name(cell);
            // Join the earliest wave with spare capacity among the trailing waves of the same kind.
            let alike =
                waves.iter_mut().rev().take_while(|wave| wave.iter().all(|other| other.change == change));
            match alike
                .filter(|wave| wave.iter().filter(|other| other.site == site).count() < MAX_CONCURRENT_MOVES)
                .last()
            {
                Some(wave) => wave.push(ReplicaMove { change, pool, site }),
                None => waves.push(vec![ReplicaMove { change, pool, site }]),
            }
        }
        Self { replicas: replicas.collect(), before, after, waves }
    }

    /// Whether to apply the proposal automatically: it gains 3 %, or serves or protects more demand.
    #[must_use]
    pub fn is_worthwhile(&self) -> bool {
        self.after.cost < (1.0 - MIN_GAIN) * self.before.cost
            || self.after.unserved + self.after.at_risk < self.before.unserved + self.before.at_risk
    }
}

/// Makes the next change towards `goal`.
fn advance(
    packing: &mut GpuPacking,
    costs: &mut [ModelCosts<'_>],
    goal: &ReplicaCounts,
) -> Option<(ReplicaAction, (usize, usize))> {
    let counts = &packing.counts;
    let mut lacking =
        packing.cells().filter(|(model, region)| counts[*model][*region] < goal[*model][*region]);
    if let Some((model, region)) = lacking.find(|(model, region)| packing.fits(*model, *region)) {
        packing.change(model, region, 1);
        return Some((ReplicaAction::Start, (model, region)));
    }
    let surplus = packing.cells().filter(|(model, region)| counts[*model][*region] > goal[*model][*region]);
    let gains = surplus.map(|(model, region)| (costs[model].gain(&counts[model], region, -1), model, region));
    let (_, model, region) = gains.max_by(|a, b| a.0.total_cmp(&b.0))?;
    packing.change(model, region, -1);
    Some((ReplicaAction::Stop, (model, region)))
}

fn effect(costs: &mut [ModelCosts<'_>], counts: &ReplicaCounts) -> PlacementCost {
    costs.iter_mut().zip(counts).map(|(costs, row)| costs.effect(row)).fold(
        PlacementCost::default(),
        |sum, one| PlacementCost {
            cost: sum.cost + one.cost,
            move_cost: sum.move_cost + one.move_cost,
            unserved: sum.unserved + one.unserved,
            at_risk: sum.at_risk + one.at_risk,
            gpus: sum.gpus + one.gpus,
        },
    )
}
