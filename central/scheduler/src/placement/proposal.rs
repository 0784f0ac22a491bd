//! A placement as operators see it: what it gains, what moving costs, and in which order replicas start and stop.
//!
//! A replica stops only when nothing more can start, and then the one that is missed least. So its successor is ready
//! before it goes, unless no region has room for that.

use std::collections::BTreeMap;

use wire::regions::{PoolId, Site};

use super::cost::Costs;
use super::packing::Packing;
use super::{Counts, Problem};

/// Changes in one region at a time.
const AT_ONCE: usize = 2;

/// A smaller gain is not worth moving for.
const WORTHWHILE: f64 = 0.03;

/// A placement and the way to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// Replicas, where there are any.
    pub replicas: BTreeMap<(PoolId, Site), u16>,
    /// Of what runs.
    pub before: Effect,
    /// Of this placement.
    pub after: Effect,
    /// Each wave begins when the one before is done.
    pub waves: Vec<Vec<Move>>,
}

/// What a placement comes to.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Effect {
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
pub struct Move {
    /// Which of them.
    pub change: Change,
    /// Of which model.
    pub pool: PoolId,
    /// Where.
    pub site: Site,
}

/// What is done to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Start, warm and verify one.
    Start,
    /// Drain and stop the oldest.
    Stop,
}

impl Proposal {
    pub(super) fn new(problem: &Problem, costs: &mut [Costs<'_>], goal: &Counts) -> Self {
        let mut packing = Packing::new(problem, &problem.running(|_| true));
        let (before, after) = (effect(costs, &packing.counts), effect(costs, goal));
        let name =
            |(model, region): (usize, usize)| (problem.models[model].pool, problem.regions[region].site);
        let replicas =
            packing.cells().map(|cell| (name(cell), goal[cell.0][cell.1])).filter(|(_, count)| *count > 0);
        let mut waves: Vec<Vec<Move>> = Vec::new();
        while let Some((change, cell)) = advance(&mut packing, costs, goal) {
            let (pool, site) = name(cell);
            // It joins the earliest wave with room among the last ones of its kind.
            let alike =
                waves.iter_mut().rev().take_while(|wave| wave.iter().all(|other| other.change == change));
            match alike.filter(|wave| wave.iter().filter(|other| other.site == site).count() < AT_ONCE).last()
            {
                Some(wave) => wave.push(Move { change, pool, site }),
                None => waves.push(vec![Move { change, pool, site }]),
            }
        }
        Self { replicas: replicas.collect(), before, after, waves }
    }

    /// Whether to carry it out unasked: it gains 3 %, or serves or secures more demand.
    #[must_use]
    pub fn is_worthwhile(&self) -> bool {
        self.after.cost < (1.0 - WORTHWHILE) * self.before.cost
            || self.after.unserved + self.after.at_risk < self.before.unserved + self.before.at_risk
    }
}

/// Makes the next change towards `goal`.
fn advance(
    packing: &mut Packing,
    costs: &mut [Costs<'_>],
    goal: &Counts,
) -> Option<(Change, (usize, usize))> {
    let counts = &packing.counts;
    let mut lacking =
        packing.cells().filter(|(model, region)| counts[*model][*region] < goal[*model][*region]);
    if let Some((model, region)) = lacking.find(|(model, region)| packing.fits(*model, *region)) {
        packing.change(model, region, 1);
        return Some((Change::Start, (model, region)));
    }
    let surplus = packing.cells().filter(|(model, region)| counts[*model][*region] > goal[*model][*region]);
    let gains = surplus.map(|(model, region)| (costs[model].gain(&counts[model], region, -1), model, region));
    let (_, model, region) = gains.max_by(|a, b| a.0.total_cmp(&b.0))?;
    packing.change(model, region, -1);
    Some((Change::Stop, (model, region)))
}

fn effect(costs: &mut [Costs<'_>], counts: &Counts) -> Effect {
    costs.iter_mut().zip(counts).map(|(costs, row)| costs.effect(row)).fold(Effect::default(), |sum, one| {
        Effect {
            cost: sum.cost + one.cost,
            move_cost: sum.move_cost + one.move_cost,
            unserved: sum.unserved + one.unserved,
            at_risk: sum.at_risk + one.at_risk,
            gpus: sum.gpus + one.gpus,
        }
    })
}
