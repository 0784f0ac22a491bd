//! Computes the routing plan: weights for every region and class, backup weights for the loss of each site, and whether
//! the plan is worth publishing.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Stamp, WallMs};
use serde::{Deserialize, Serialize};
use wire::regions::{
    ClassId, ClassWeights, PoolId, Site, SiteSet, SiteWeights, TOTAL_WEIGHT, TrafficOrder, TrafficTable,
};

use crate::conditions::round;
use crate::transport::{FlowSolution, TransportProblem};
use crate::{ClassDemand, Headroom, MeshConditions, PoolConditions, RoundTrips, SiteOrders, flow, weights};

/// Penalty in microseconds for each thousandth of a class that a site does not have yet. The total of 5 ms stops
/// traffic from flapping between equal sites.
const INERTIA: i64 = 5;

/// A plan is published when it costs at most this fraction of the last one, when a site exceeds [`BUSY_PERCENT`], or
/// after [`REPUBLISH_INTERVAL`].
const IMPROVEMENT_RATIO: f64 = 0.98;
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(30);

/// Load thresholds in percent of capacity. Traffic leaves a site above [`HOT_PERCENT`] without a step limit.
const BUSY_PERCENT: i64 = 85;
const HOT_PERCENT: i64 = 92;

/// A deficit ends only after this long without one, because demand near the limit crosses it constantly.
const DEFICIT_CLEAR_DELAY: Duration = Duration::from_secs(300);

/// Every backup is recomputed within this many published plans.
const BACKUP_TURNS: usize = 6;

/// The routing plan, as stored in one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingPlan {
    /// When the plan was computed.
    pub at: WallMs,
    /// Weights by origin region and class.
    pub rows: BTreeMap<Site, BTreeMap<ClassId, ClassWeights>>,
    /// Regions that are down.
    pub down: SiteSet,
    /// Orders in force.
    pub orders: BTreeMap<Site, TrafficOrder>,
    /// Spare capacity of each pool.
    pub headroom: BTreeMap<PoolId, Headroom>,
    /// When each pool last had a deficit, with all sites and after a loss, if within [`DEFICIT_CLEAR_DELAY`].
    lacked: BTreeMap<PoolId, [Option<WallMs>; 2]>,
    /// Round-robin position of the backups that were last recomputed.
    turn: usize,
}

impl RoutingPlan {
    /// The table for the edges of `origin`, once the plan is committed at `stamp`.
    pub fn table(&self, origin: Site, stamp: Stamp) -> TrafficTable {
        let rows = self.rows.get(&origin).cloned().unwrap_or_default();
        TrafficTable { stamp, at: self.at, rows, down: self.down, orders: self.orders.clone() }
    }

    fn row(&self, demand: &ClassDemand) -> Option<&ClassWeights> {
        self.rows.get(&demand.origin)?.get(&demand.class)
    }

    fn weight(&self, demand: &ClassDemand, site: Site) -> i64 {
        self.row(demand).map_or(0, |row| weights::of(&row.weights, site))
    }
}

/// A planning event that is reported to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannerEvent {
    /// A pool now lacks capacity after the loss of a site, or even with all sites.
    Deficit(PoolId, Headroom),
    /// The pool has had enough capacity for five minutes.
    Covered(PoolId),
    /// The solver's effort limit was reached, so part of the plan is greedy.
    Greedy,
}

/// A plan that is worth publishing, with its events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanningRound {
    /// The plan to commit.
    pub plan: RoutingPlan,
    /// The events to report.
    pub events: Vec<PlannerEvent>,
}

/// Computes each plan from the last committed one. It is stateless, so a new leader continues where the old one
/// stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planner {
    /// Arcs that the solver may examine per round before it falls back to greedy. The default takes about half a
    /// second.
    pub effort: u64,
}

impl Default for Planner {
    fn default() -> Self {
        Self { effort: 400_000_000 }
    }
}

impl Planner {
    /// Computes the plan after `last`; `None` if `last` is still good. Call it every 5 s, and when the down regions or
    /// the orders change.
    pub fn plan(
        mut self,
        last: &RoutingPlan,
        conditions: &MeshConditions,
        orders: &SiteOrders,
        at: WallMs,
    ) -> Option<PlanningRound> {
        let turn = last.turn.wrapping_add(1) % BACKUP_TURNS;
        let mut plan = RoutingPlan {
            at,
            down: conditions.down,
            orders: orders.in_force(at),
            turn,
            ..RoutingPlan::default()
        };
        let topology_changed = plan.down != last.down || plan.orders != last.orders;
        let mut drafts = Vec::new();
        let mut events = Vec::new();
        for (id, pool) in &conditions.pools {
            let pool = available(pool, conditions.down, orders, at);
            let headroom = Headroom::of(&pool);
            let lacked =
                plan.lacked.entry(*id).or_insert_with(|| last.lacked.get(id).copied().unwrap_or_default());
            events.extend(update_deficit(*id, lacked, headroom, at));
            plan.headroom.insert(*id, headroom);
            drafts.push(PoolSolution::new(pool, &conditions.rtts, last, &mut self.effort));
        }
        let is_due = at < last.at || at.since(last.at) >= REPUBLISH_INTERVAL;
        if !topology_changed && !is_due && events.is_empty() && !drafts.iter().any(PoolSolution::is_needed) {
            return None;
        }
        for draft in drafts {
            let rows = draft.rows(last, (!topology_changed).then_some(turn), &mut self.effort);
            for (demand, row) in draft.pool.demands.iter().zip(rows) {
                plan.rows.entry(demand.origin).or_default().insert(demand.class, row);
            }
        }
        events.extend((self.effort == 0).then_some(PlannerEvent::Greedy));
        Some(PlanningRound { plan, events })
    }
}

impl PoolConditions {
    /// The pool's spare capacity without the sites that are down or drained by an order.
    pub fn headroom(&self, down: SiteSet, orders: &SiteOrders, at: WallMs) -> Headroom {
        Headroom::of(&available(self, down, orders, at))
    }
}

/// The pool without the capacity that is down or drained by an order.
fn available(pool: &PoolConditions, down: SiteSet, orders: &SiteOrders, at: WallMs) -> PoolConditions {
    let mut pool = pool.clone();
    pool.supplies.retain(|site, supply| {
        supply.capacity = round(f64::from(supply.capacity) * orders.share(*site, at));
        supply.capacity > 0 && !down.contains(*site)
    });
    pool
}

fn update_deficit(
    pool: PoolId,
    lacked: &mut [Option<WallMs>; 2],
    headroom: Headroom,
    at: WallMs,
) -> Option<PlannerEvent> {
    let before = lacked.iter().flatten().count();
    for (last, spare) in lacked.iter_mut().zip([headroom.now, headroom.after_loss]) {
        *last = if spare < 0 { Some(at) } else { last.filter(|last| at.since(*last) < DEFICIT_CLEAR_DELAY) };
    }
    match lacked.iter().flatten().count() {
        0 if before > 0 => Some(PlannerEvent::Covered(pool)),
        after => (after > before).then_some(PlannerEvent::Deficit(pool, headroom)),
    }
}

/// The solved problem of one pool.
struct PoolSolution {
    pool: PoolConditions,
    problem: TransportProblem,
    best: FlowSolution,
    /// The flow that results from applying the last plan to current demand.
    previous: FlowSolution,
    /// The usable sites of each demand.
    usable: Vec<SiteSet>,
    /// Whether the last plan omits a demand or routes one to an unusable site.
    is_outdated: bool,
}

impl PoolSolution {
    fn new(pool: PoolConditions, rtts: &RoundTrips, last: &RoutingPlan, effort: &mut u64) -> Self {
        let inertia = |demand: &ClassDemand, site| {
            INERTIA * (i64::from(TOTAL_WEIGHT) - last.weight(demand, site)).max(0)
        };
        let problem = flow::build_problem(&pool, rtts, inertia);
        let sites: Vec<_> = pool.supplies.keys().copied().collect();
        let share =
            |source: usize, sink: usize| Some(last.weight(pool.demands.get(source)?, *sites.get(sink)?));
        let previous =
            problem.split(|source, sink| share(source, sink).unwrap_or_default(), TOTAL_WEIGHT.into());
        let usable = |source| {
            (0..)
                .zip(&sites)
                .filter(|(sink, _)| problem.allows(source, *sink))
                .map(|(_, site)| *site)
                .collect()
        };
        let usable: Vec<SiteSet> = (0..pool.demands.len()).map(usable).collect();
        let is_outdated = pool.demands.iter().zip(&usable).any(|(demand, usable)| {
            last.row(demand).is_none_or(|row| {
                let mut tables = row.backups.values().chain([&row.weights]);
                !tables.all(|weights| is_within(weights, *usable))
                    || row.weights.is_empty() != usable.is_empty()
            })
        });
        Self { best: problem.solve(effort), pool, problem, previous, usable, is_outdated }
    }

    fn is_needed(&self) -> bool {
        self.is_outdated
            || !self.sites_above(BUSY_PERCENT).is_empty()
            || self.problem.cost(&self.best) < IMPROVEMENT_RATIO * self.problem.cost(&self.previous)
    }

    /// The sites that the last plan would load beyond `percent`.
    fn sites_above(&self, percent: i64) -> SiteSet {
        let loads = self.pool.supplies.iter().zip(&self.previous.loads);
        loads
            .filter(|((_, supply), load)| **load * 100 > i64::from(supply.capacity) * percent)
            .map(|((site, _), _)| *site)
            .collect()
    }

    /// Builds a row per demand. Backups are recomputed only on their `turn` (`None`: all of them) or when they are no
    /// longer valid.
    fn rows(&self, last: &RoutingPlan, turn: Option<usize>, effort: &mut u64) -> Vec<ClassWeights> {
        let hot = self.sites_above(HOT_PERCENT);
        let mut rows = Vec::new();
        for ((demand, open), best) in self.pool.demands.iter().zip(&self.usable).zip(self.weights(&self.best))
        {
            let ClassWeights { weights, mut backups } = last.row(demand).cloned().unwrap_or_default();
            backups.retain(|lost, backup| self.pool.supplies.contains_key(lost) && is_within(backup, *open));
            rows.push(ClassWeights {
                weights: weights::step(&weights, best, hot | (SiteSet::ALL - *open)),
                backups,
            });
        }
        for (sink, lost) in self.pool.supplies.keys().enumerate() {
            let is_missed =
                |row: &ClassWeights| weights::of(&row.weights, *lost) > 0 && !row.backups.contains_key(lost);
            if turn.is_some_and(|turn| sink % BACKUP_TURNS != turn)
                && !self.is_outdated
                && !rows.iter().any(is_missed)
            {
                continue;
            }
            for (row, backup) in rows.iter_mut().zip(self.weights(&self.problem.without(sink).solve(effort)))
            {
                if backup == row.weights {
                    row.backups.remove(lost);
                } else {
                    row.backups.insert(*lost, backup);
                }
            }
        }
        rows
    }

    fn weights(&self, solution: &FlowSolution) -> impl Iterator<Item = SiteWeights> {
        solution
            .rows()
            .map(|flows| weights::normalize(self.pool.supplies.keys().copied().zip(flows.iter().copied())))
    }
}

fn is_within(weights: &SiteWeights, sites: SiteSet) -> bool {
    weights.iter().all(|(site, _)| sites.contains(*site))
}
