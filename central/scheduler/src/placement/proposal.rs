//! A placement as operators see it: what it gains, what moving costs, and in which order replicas start and stop.
//!
//! A replica stops only when nothing more can start, and then the one that is missed least. So its successor is ready
//! before it goes, unless no region has room for that.

use std::collections::BTreeMap;

use wire::regions::{PoolId, Site};

use super::cost::ModelCosts;
use super::packing::GpuPacking;
use super::{PlacementProblem, ReplicaCounts};

/// Changes in one region at a time.
const MAX_CONCURRENT_MOVES: usize = 2;

/// A smaller gain is not worth moving for.
const MIN_GAIN: f64 = 0.03;

/// A placement and the way to it.
#[derive(Clone, Debug, PartialEq)]
pub struct PlacementProposal {
    /// Replicas, where there are any.
    pub replicas: BTreeMap<(PoolId, Site), u16>,
    /// Of what runs.
    pub before: PlacementCost,
    /// Of this placement.
    pub after: PlacementCost,
    /// Each wave begins when the one before is done.
    pub waves: Vec<Vec<ReplicaMove>>,
}

/// What a placement comes to.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct PlacementCost {
    /// All in all, in token-microseconds a second.
    pub cost: f64,
    /// The part of that for starting replicas.
    pub move_cost: f64,
    /// Tokens of work a second that no replica serves.
    pub unserved: i64,
    /// The same of critical models, each after its worst loss of a region.
    pub at_risk: i64,
    /// GPUs in use.
    pub gpus: u64,
}

/// One replica's start or stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaMove {
    /// Which of them.
    pub change: ReplicaAction,
    /// Of which model.
    pub pool: PoolId,
    /// Where.
    pub site: Site,
}

/// What is done to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaAction {
    /// Start, warm and verify one.
    Start,
    /// Drain and stop the oldest.
    Stop,
}

impl PlacementProposal {
    pub(super) fn new(
        problem: &PlacementProblem,
        costs: &mut [ModelCosts<'_>],
        goal: &ReplicaCounts,
    ) -> Self {
        let mut packing = GpuPacking::new(problem, &problem.running(|_| true));
        let (before, after) = (effect(costs, &packing.counts), effect(costs, goal));
        let name =
            |(model, region): (usize, usize)| (problem.models[model].pool, problem.regions[region].site);
        let replicas =
            packing.cells().map(|cell| (name(cell), goal[cell.0][cell.1])).filter(|(_, count)| *count > 0);
        let mut waves: Vec<Vec<ReplicaMove>> = Vec::new();
        while let Some((change, cell)) = advance(&mut packing, costs, goal) {
            let (pool, site) = name(cell);
            // It joins the earliest wave with room among the last ones of its kind.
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

    /// Whether to carry it out unasked: it gains 3 %, or serves or secures more demand.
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
