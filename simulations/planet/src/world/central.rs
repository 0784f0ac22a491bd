//! Simulates central's leader by driving [`MeshMonitor`] and [`Planner`]. Consensus is modelled only as a delay.

use std::time::Duration;

use base::{Mono, Name, Stamp, Tokens, WallMs};
use scheduler::{MeshLayout, MeshMonitor, Planner, PlanningRound, RoutingPlan, SiteCapacity, SiteOrders};

use steering::{PlanState, RouterOptions};
use wire::regions::{
    ClassId, EdgeReport, OrderKind, PoolId, PoolLoadReport, SiteSet, TableDelta, TrafficTable,
};

use super::{PlanetEvent, PlanetWorld};
use crate::fault::{CENTRAL, PlanetFault, STRUCK};
use crate::setup::{GROUP, Planet, round_trips, site};

const POOL: PoolId = PoolId(0);
const ROUND: Duration = Duration::from_secs(5);

/// To solve, and to commit across a continent.
const COMMIT: Duration = Duration::from_millis(150);

/// What the provider's price comes to for a usual call, by the default preferences.
const SURCHARGE: Duration = Duration::from_millis(137);

pub(super) struct PlanetCentral {
    layout: MeshLayout,
    monitor: MeshMonitor,
    orders: SiteOrders,
    plan: RoutingPlan,
    stamp: Stamp,
    next_round: Mono,
    /// Each edge's name, and the stamp that it last said it has.
    edges: Vec<(Name, Stamp)>,
}

/// A plan update sent to an edge.
#[derive(Debug)]
pub(super) enum PlanPush {
    Whole(TrafficTable, Duration),
    Delta(TableDelta),
    Current(Stamp),
}

impl PlanPush {
    pub(super) fn apply(self, schedule: &mut PlanState, now: Mono) {
        let (table, age) = match self {
            Self::Whole(table, age) => (Some(table), age),
            Self::Delta(delta) => (schedule.table().apply_delta(delta), Duration::ZERO),
            Self::Current(stamp) => return schedule.confirm(stamp, now),
        };
        if let Some(table) = table {
            schedule.install(table, age, now);
        }
    }
}

impl PlanetCentral {
    pub(super) fn new(planet: &Planet<'_>) -> Self {
        let work = planet.input.0 + planet.output.0 * RouterOptions::default().output_weight;
        let offer = |region: usize| SiteCapacity {
            replicas: planet.replicas[region] as u32,
            peak: (planet.capacity * work as f64) as u32,
            first_byte: planet.speed.prefill(planet.input, Tokens(0)),
            surcharge: SURCHARGE * planet.is_provider(region).into(),
        };
        let name = |edge: usize| edge.to_string().parse().unwrap_or_else(|_| Name::mesh());
        let now = planet.setup.span().start;
        Self {
            layout: MeshLayout {
                pools: [POOL].into(),
                classes: [(ClassId(0), (POOL, SiteSet::ALL)), (ClassId(1), (POOL, GROUP))].into(),
                capacities: planet.regions().map(|region| ((POOL, site(region)), offer(region))).collect(),
                rtts: round_trips(planet.inputs, planet.replicas.len()),
            },
            monitor: MeshMonitor::new(SiteSet::NONE, now),
            orders: SiteOrders::default(),
            plan: RoutingPlan::default(),
            stamp: Stamp::default(),
            next_round: now + ROUND,
            edges: planet.regions().map(|edge| (name(edge), Stamp::default())).collect(),
        }
    }

    pub(super) fn hear_load(&mut self, region: usize, load: PoolLoadReport, now: Mono) {
        self.monitor.record_load(&self.layout, (POOL, site(region)), load, now);
    }

    pub(super) fn hear_edge(&mut self, edge: usize, has: Stamp, report: EdgeReport, now: Mono) {
        self.edges[edge].1 = has;
        self.monitor.record_edge_report(&self.layout, (&self.edges[edge].0, site(edge)), POOL, report, now);
    }

    /// What brings an edge up to date, given the plan that was just replaced.
    fn push(&self, edge: usize, replaced: Option<&(RoutingPlan, Stamp)>, now: Mono) -> PlanPush {
        let table = self.plan.table(site(edge), self.stamp);
        let has = self.edges[edge].1;
        match replaced {
            None if has == self.stamp => PlanPush::Current(has),
            Some((plan, stamp)) if has == *stamp => {
                PlanPush::Delta(table.delta_from(&plan.table(site(edge), has)))
            }
            None | Some(_) => PlanPush::Whole(table, wall(now).since(self.plan.at)),
        }
    }
}

impl PlanetWorld<'_> {
    pub(super) fn tick_central(&mut self) {
        let central = &mut self.central;
        let now = self.now;
        let fault = self.fault;
        if fault == PlanetFault::CentralLost {
            return;
        }
        let down = central.monitor.detect_down_sites(&central.layout, now);
        if now < central.next_round && down == central.plan.down {
            return;
        }
        central.next_round = now + ROUND;
        let conditions = central.monitor.conditions(&central.layout, now);
        let planner = if self.planet.setup.greedy { Planner { effort: 0 } } else { Planner::default() };
        let round = planner.plan(&central.plan, &conditions, &central.orders, wall(now));
        let replaced = round.map(|PlanningRound { plan, events }| {
            self.figures.planned(&central.plan, &plan, &events, now + COMMIT);
            let replaced = (std::mem::replace(&mut central.plan, plan), central.stamp);
            central.stamp.revision.0 += 1;
            replaced
        });
        for edge in self.planet.regions().filter(|edge| fault.has_central(*edge)) {
            let push = self.central.push(edge, replaced.as_ref(), now);
            self.after(
                COMMIT + self.planet.rtt(CENTRAL, edge) / 2,
                PlanetEvent::Pushed(edge, Box::new(push)),
            );
        }
    }

    /// What operators and elections do as a fault begins or ends.
    pub(super) fn operate(&mut self, before: PlanetFault) {
        let central = &mut self.central;
        let now = self.now;
        let struck = site(STRUCK);
        match (before, self.fault) {
            (_, PlanetFault::Drain) => {
                central.orders.issue(struck, OrderKind::Drain, None, wall(now)).ok();
                central.next_round = now;
            }
            (PlanetFault::Drain, _) => {
                central.orders.lift(struck, wall(now));
                central.next_round = now;
            }
            (PlanetFault::CentralLost, _) => {
                (central.monitor, central.next_round) =
                    (MeshMonitor::new(central.plan.down, now), now + ROUND);
            }
            (PlanetFault::Latch, _) | (_, PlanetFault::Latch) => {
                self.edges
                    .iter_mut()
                    .for_each(|edge| edge.router.set_latched(struck, before != PlanetFault::Latch, now));
            }
            _ => {}
        }
    }
}

fn wall(now: Mono) -> WallMs {
    WallMs::default().plus(now.since(Mono::ZERO))
}
