//! The plan: weights for every region and class, backups for the loss of each site, and whether to publish it.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Stamp, WallMs};
use serde::{Deserialize, Serialize};
use wire::regions::{ClassId, Order, PoolId, Row, Site, Sites, Table, WHOLE, Weights};

use crate::conditions::round;
use crate::transport::{Solution, Transport};
use crate::{Conditions, Demand, Headroom, Orders, Pool, RoundTrips, flow, weights};

/// Microseconds for each thousandth of a class that a site does not have yet: 5 ms keep calls from changing between equals.
const INERTIA: i64 = 5;

/// A plan is published when it costs this share of the last or less, when a site is [`BUSY`], or after [`REPUBLISH`].
const BETTER: f64 = 0.98;
const REPUBLISH: Duration = Duration::from_secs(30);

/// Percentages of capacity. Calls leave a site that is [`HOT`] without a step limit.
const BUSY: i64 = 85;
const HOT: i64 = 92;

/// A deficit is over when none was seen for this long: demand near the limit crosses it all the time.
const CALM: Duration = Duration::from_secs(300);

/// Every backup is solved again within so many published plans.
const BACKUP_TURNS: usize = 6;

/// What central concluded; the content of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// When.
    pub at: WallMs,
    /// By the region whose edges follow them.
    pub rows: BTreeMap<Site, BTreeMap<ClassId, Row>>,
    /// Regions that are down.
    pub down: Sites,
    /// Orders in force.
    pub orders: BTreeMap<Site, Order>,
    /// What each pool has to spare.
    pub headroom: BTreeMap<PoolId, Headroom>,
    /// When each pool last lacked capacity as it is, and after a loss, if that was within [`CALM`].
    lacked: BTreeMap<PoolId, [Option<WallMs>; 2]>,
    /// Whose turn it was among the backups.
    turn: usize,
}

impl Plan {
    /// What the edges of `origin` are sent, once the plan is committed at `stamp`.
    #[must_use]
    pub fn table(&self, origin: Site, stamp: Stamp) -> Table {
        let rows = self.rows.get(&origin).cloned().unwrap_or_default();
        Table { stamp, at: self.at, rows, down: self.down, orders: self.orders.clone() }
    }

    fn row(&self, demand: &Demand) -> Option<&Row> {
        self.rows.get(&demand.origin)?.get(&demand.class)
    }

    fn weight(&self, demand: &Demand, site: Site) -> i64 {
        self.row(demand).map_or(0, |row| weights::of(&row.weights, site))
    }
}

/// What operators are to be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A pool has begun to lack capacity after the loss of a site, or even as it is.
    Deficit(PoolId, Headroom),
    /// It has had enough for five minutes.
    Covered(PoolId),
    /// The solver's effort ran out, and part of the plan is greedy.
    Greedy,
}

/// A plan that is worth publishing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// To be committed.
    pub plan: Plan,
    /// To be told.
    pub events: Vec<Event>,
}

/// Makes each plan from the last committed one and keeps nothing, so that a new leader goes on where the old one was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planner {
    /// Arcs that the solver may look at in a round before it turns greedy. The default takes about half a second.
    pub effort: u64,
}

impl Default for Planner {
    fn default() -> Self {
        Self { effort: 400_000_000 }
    }
}

impl Planner {
    /// The plan after `last`; `None` when that may stand. Call it every 5 s, and when a verdict or an order changes.
    #[must_use]
    pub fn plan(
        mut self,
        last: &Plan,
        conditions: &Conditions,
        orders: &Orders,
        at: WallMs,
    ) -> Option<Round> {
        let turn = last.turn.wrapping_add(1) % BACKUP_TURNS;
        let mut plan =
            Plan { at, down: conditions.down, orders: orders.in_force(at), turn, ..Plan::default() };
        let is_upset = plan.down != last.down || plan.orders != last.orders;
        let (mut drafts, mut events) = (Vec::new(), Vec::new());
        for (id, pool) in &conditions.pools {
            let pool = available(pool, conditions.down, orders, at);
            let headroom = Headroom::of(&pool);
            let lacked =
                plan.lacked.entry(*id).or_insert_with(|| last.lacked.get(id).copied().unwrap_or_default());
            events.extend(news(*id, lacked, headroom, at));
            plan.headroom.insert(*id, headroom);
            drafts.push(Draft::new(pool, &conditions.rtts, last, &mut self.effort));
        }
        let is_due = at < last.at || at.since(last.at) >= REPUBLISH;
        if !is_upset && !is_due && events.is_empty() && !drafts.iter().any(Draft::is_needed) {
            return None;
        }
        for draft in drafts {
            let rows = draft.rows(last, (!is_upset).then_some(turn), &mut self.effort);
            for (demand, row) in draft.pool.demands.iter().zip(rows) {
                plan.rows.entry(demand.origin).or_default().insert(demand.class, row);
            }
        }
        events.extend((self.effort == 0).then_some(Event::Greedy));
        Some(Round { plan, events })
    }
}

impl Pool {
    /// What it has to spare without the sites that are down or ordered away.
    #[must_use]
    pub fn headroom(&self, down: Sites, orders: &Orders, at: WallMs) -> Headroom {
        Headroom::of(&available(self, down, orders, at))
    }
}

/// The pool without what is down or ordered away.
fn available(pool: &Pool, down: Sites, orders: &Orders, at: WallMs) -> Pool {
    let mut pool = pool.clone();
    pool.supplies.retain(|site, supply| {
        supply.capacity = round(f64::from(supply.capacity) * orders.share(*site, at));
        supply.capacity > 0 && !down.contains(*site)
    });
    pool
}

fn news(pool: PoolId, lacked: &mut [Option<WallMs>; 2], headroom: Headroom, at: WallMs) -> Option<Event> {
    let before = lacked.iter().flatten().count();
    for (last, spare) in lacked.iter_mut().zip([headroom.now, headroom.after_loss]) {
        *last = if spare < 0 { Some(at) } else { last.filter(|last| at.since(*last) < CALM) };
    }
    match lacked.iter().flatten().count() {
        0 if before > 0 => Some(Event::Covered(pool)),
        after => (after > before).then_some(Event::Deficit(pool, headroom)),
    }
}

/// One pool, solved.
struct Draft {
    pool: Pool,
    problem: Transport,
    best: Solution,
    /// Where the last plan would send today's demand.
    kept: Solution,
    /// Where each demand can go.
    open: Vec<Sites>,
    /// Whether the last plan lacks a demand, or sends one where it cannot go.
    is_outdated: bool,
}

impl Draft {
    fn new(pool: Pool, rtts: &RoundTrips, last: &Plan, effort: &mut u64) -> Self {
        let inertia = |demand: &Demand, site| INERTIA * (i64::from(WHOLE) - last.weight(demand, site)).max(0);
        let problem = flow::congested(&pool, rtts, inertia);
        let sites: Vec<_> = pool.supplies.keys().copied().collect();
        let share =
            |source: usize, sink: usize| Some(last.weight(pool.demands.get(source)?, *sites.get(sink)?));
        let kept = problem.split(|source, sink| share(source, sink).unwrap_or_default(), WHOLE.into());
        let open = |source| {
            (0..)
                .zip(&sites)
                .filter(|(sink, _)| problem.allows(source, *sink))
                .map(|(_, site)| *site)
                .collect()
        };
        let open: Vec<Sites> = (0..pool.demands.len()).map(open).collect();
        let is_outdated = pool.demands.iter().zip(&open).any(|(demand, open)| {
            last.row(demand).is_none_or(|row| {
                let mut tables = row.backups.values().chain([&row.weights]);
                !tables.all(|weights| is_within(weights, *open)) || row.weights.is_empty() != open.is_empty()
            })
        });
        Self { best: problem.solve(effort), pool, problem, kept, open, is_outdated }
    }

    fn is_needed(&self) -> bool {
        self.is_outdated
            || !self.above(BUSY).is_empty()
            || self.problem.cost(&self.best) < BETTER * self.problem.cost(&self.kept)
    }

    /// The sites that the last plan would load beyond `percent`.
    fn above(&self, percent: i64) -> Sites {
        let loads = self.pool.supplies.iter().zip(&self.kept.loads);
        loads
            .filter(|((_, supply), load)| **load * 100 > i64::from(supply.capacity) * percent)
            .map(|((site, _), _)| *site)
            .collect()
    }

    /// A row for each demand. Backups are kept unless it is their `turn` (`None`: everyone's) or they no longer do.
    fn rows(&self, last: &Plan, turn: Option<usize>, effort: &mut u64) -> Vec<Row> {
        let hot = self.above(HOT);
        let mut rows = Vec::new();
        for ((demand, open), best) in self.pool.demands.iter().zip(&self.open).zip(self.weights(&self.best)) {
            let Row { weights, mut backups } = last.row(demand).cloned().unwrap_or_default();
            backups.retain(|lost, backup| self.pool.supplies.contains_key(lost) && is_within(backup, *open));
            rows.push(Row { weights: weights::step(&weights, best, hot | (Sites::ALL - *open)), backups });
        }
        for (sink, lost) in self.pool.supplies.keys().enumerate() {
            let is_missed =
                |row: &Row| weights::of(&row.weights, *lost) > 0 && !row.backups.contains_key(lost);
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

    fn weights(&self, solution: &Solution) -> impl Iterator<Item = Weights> {
        solution
            .rows()
            .map(|flows| weights::normalize(self.pool.supplies.keys().copied().zip(flows.iter().copied())))
    }
}

fn is_within(weights: &Weights, sites: Sites) -> bool {
    weights.iter().all(|(site, _)| sites.contains(*site))
}
