//! Central's leader: the shell around [`Monitor`] and [`Planner`]. Consensus is a delay here and no more.

use std::time::Duration;

use base::{Mono, Name, Stamp, Tokens, WallMs};
use scheduler::{Layout, Monitor, Offer, Orders, Plan, Planner, Round};

use steering::{Options, Schedule};
use wire::regions::{ClassId, Delta, EdgeReport, Load, OrderKind, PoolId, Sites, Table};

use super::{Event, World};
use crate::fault::{CENTRAL, Fault, STRUCK};
use crate::setup::{GROUP, Planet, round_trips, site};

const POOL: PoolId = PoolId(0);
const ROUND: Duration = Duration::from_secs(5);

/// To solve, and to commit across a continent.
const COMMIT: Duration = Duration::from_millis(150);

/// What the provider's price comes to for a usual call, by the default preferences.
const SURCHARGE: Duration = Duration::from_millis(137);

pub(super) struct Central {
    layout: Layout,
    monitor: Monitor,
    orders: Orders,
    plan: Plan,
    stamp: Stamp,
    next_round: Mono,
    /// Each edge's name, and the stamp that it last said it has.
    edges: Vec<(Name, Stamp)>,
}

#[derive(Debug)]
pub(super) enum Push {
    Whole(Table, Duration),
    Delta(Delta),
    Current(Stamp),
}

impl Push {
    pub(super) fn apply(self, schedule: &mut Schedule, now: Mono) {
        let (table, age) = match self {
            Self::Whole(table, age) => (Some(table), age),
            Self::Delta(delta) => (schedule.table().with(delta), Duration::ZERO),
            Self::Current(stamp) => return schedule.confirm(stamp, now),
        };
        if let Some(table) = table {
            schedule.install(table, age, now);
        }
    }
}

impl Central {
    pub(super) fn new(planet: &Planet<'_>) -> Self {
        let work = planet.input.0 + planet.output.0 * Options::default().output_weight;
        let offer = |region: usize| Offer {
            replicas: planet.replicas[region] as u32,
            peak: (planet.capacity * work as f64) as u32,
            first_byte: planet.speed.prefill(planet.input, Tokens(0)),
            surcharge: SURCHARGE * planet.is_provider(region).into(),
        };
        let name = |edge: usize| edge.to_string().parse().unwrap_or_else(|_| Name::mesh());
        let now = planet.setup.span().start;
        Self {
            layout: Layout {
                classes: [(ClassId(0), (POOL, Sites::ALL)), (ClassId(1), (POOL, GROUP))].into(),
                offers: planet.regions().map(|region| ((POOL, site(region)), offer(region))).collect(),
                rtts: round_trips(planet.inputs, planet.replicas.len()),
            },
            monitor: Monitor::new(Sites::NONE, now),
            orders: Orders::default(),
            plan: Plan::default(),
            stamp: Stamp::default(),
            next_round: now + ROUND,
            edges: planet.regions().map(|edge| (name(edge), Stamp::default())).collect(),
        }
    }

    pub(super) fn hear_load(&mut self, region: usize, load: Load, now: Mono) {
        self.monitor.hear_load(&self.layout, (POOL, site(region)), load, now);
    }

    pub(super) fn hear_edge(&mut self, edge: usize, has: Stamp, report: EdgeReport, now: Mono) {
        self.edges[edge].1 = has;
        self.monitor.hear_edge(&self.layout, (&self.edges[edge].0, site(edge)), POOL, report, now);
    }

    /// What brings an edge up to date, given the plan that was just replaced.
    fn push(&self, edge: usize, replaced: Option<&(Plan, Stamp)>, now: Mono) -> Push {
        let (table, has) = (self.plan.table(site(edge), self.stamp), self.edges[edge].1);
        match replaced {
            None if has == self.stamp => Push::Current(has),
            Some((plan, stamp)) if has == *stamp => Push::Delta(table.since(&plan.table(site(edge), has))),
            None | Some(_) => Push::Whole(table, wall(now).since(self.plan.at)),
        }
    }
}

impl World<'_> {
    pub(super) fn tick_central(&mut self) {
        let (central, now, fault) = (&mut self.central, self.now, self.fault);
        if fault == Fault::CentralLost {
            return;
        }
        let down = central.monitor.judge(&central.layout, now);
        if now < central.next_round && down == central.plan.down {
            return;
        }
        central.next_round = now + ROUND;
        let conditions = central.monitor.conditions(&central.layout, now);
        let planner = if self.planet.setup.greedy { Planner { effort: 0 } } else { Planner::default() };
        let round = planner.plan(&central.plan, &conditions, &central.orders, wall(now));
        let replaced = round.map(|Round { plan, events }| {
            self.figures.planned(&central.plan, &plan, &events, now + COMMIT);
            let replaced = (std::mem::replace(&mut central.plan, plan), central.stamp);
            central.stamp.revision.0 += 1;
            replaced
        });
        for edge in self.planet.regions().filter(|edge| fault.has_central(*edge)) {
            let push = self.central.push(edge, replaced.as_ref(), now);
            self.after(COMMIT + self.planet.rtt(CENTRAL, edge) / 2, Event::Pushed(edge, Box::new(push)));
        }
    }

    /// What operators and elections do as a fault begins or ends.
    pub(super) fn operate(&mut self, before: Fault) {
        let (central, now, struck) = (&mut self.central, self.now, site(STRUCK));
        match (before, self.fault) {
            (_, Fault::Drain) => {
                central.orders.give(struck, OrderKind::Drain, None, wall(now)).ok();
                central.next_round = now;
            }
            (Fault::Drain, _) => {
                central.orders.lift(struck, wall(now));
                central.next_round = now;
            }
            (Fault::CentralLost, _) => {
                (central.monitor, central.next_round) = (Monitor::new(central.plan.down, now), now + ROUND);
            }
            (Fault::Latch, _) | (_, Fault::Latch) => {
                self.edges
                    .iter_mut()
                    .for_each(|edge| edge.router.set_latched(struck, before != Fault::Latch, now));
            }
            _ => {}
        }
    }
}

fn wall(now: Mono) -> WallMs {
    WallMs::default().plus(now.since(Mono::ZERO))
}
