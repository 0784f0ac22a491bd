//! The event loop of one run: a heap of events ordered by time and sequence number, handled by edges, regions and
//! central.
//!
//! A message between two of them takes half their round-trip time.

mod central;
mod edge;
mod region;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;
use std::time::Duration;

use base::{Mono, Stamp};
use fastrand::Rng;
use wire::regions::{EdgeReport, PoolLoadReport};

use crate::baselines::RegionReport;
use crate::fault::PlanetFault;
use crate::figures::PlanetMetrics;
use crate::inputs::TraceEntry;
use crate::policy::Policy;
use crate::setup::Planet;
use crate::workload::{WorkloadRequest, mix};
use central::{PlanPush, PlanetCentral};
use edge::{CallProgress, InFlightAttempt, PlanetEdge};
use region::PlanetRegion;

const TICK: Duration = Duration::from_millis(100);

/// How long a run goes on after its last call. One that has no first byte by then counts as failed.
const GRACE: Duration = Duration::from_secs(600);

static PROBE: TraceEntry =
    TraceEntry { timestamp: 0, input_length: 1, output_length: 1, hash_ids: Vec::new() };

#[derive(Debug)]
enum PlanetEvent {
    Tick(u64),
    /// At an edge.
    Call(usize),
    AttemptReply(u64, AttemptReply),
    Hedge(u64),
    Impatience(u64),
    Heard {
        edge: usize,
        region: usize,
        report: Rc<RegionReport>,
    },
    Pushed(usize, Box<PlanPush>),
    /// At a region.
    Arrival(u64),
    Cancel {
        region: usize,
        flight: u64,
    },
    Wake {
        region: usize,
        replica: usize,
    },
    Report {
        region: usize,
        sequence: u64,
    },
    /// At central.
    Load(usize, PoolLoadReport),
    Demand(usize, Stamp, Box<EdgeReport>),
}

/// The result of an attempt, as its edge receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptReply {
    FirstByte,
    Done,
    Error,
    RateLimited,
    Unreachable,
}

/// All state of one run.
struct PlanetWorld<'a> {
    planet: &'a Planet<'a>,
    requests: &'a [WorkloadRequest<'a>],
    policy: Policy,
    now: Mono,
    fault: PlanetFault,
    agenda: EventQueue,
    rng: Rng,
    edges: Vec<PlanetEdge<'a>>,
    regions: Vec<PlanetRegion<'a>>,
    central: PlanetCentral,
    /// Calls without a first byte, by request.
    waiting: BTreeMap<usize, CallProgress>,
    flights: BTreeMap<u64, Box<InFlightAttempt>>,
    next_flight: u64,
    figures: PlanetMetrics,
}

pub(crate) fn play<'a>(
    planet: &'a Planet<'a>,
    requests: &'a [WorkloadRequest<'a>],
    policy: Policy,
    seed: u64,
) -> PlanetMetrics {
    let span = planet.setup.span();
    let mut world = PlanetWorld {
        planet,
        requests,
        policy,
        now: span.start,
        fault: PlanetFault::None,
        agenda: EventQueue::default(),
        rng: Rng::with_seed(mix(!seed)),
        edges: planet.regions().map(|edge| PlanetEdge::new(planet, edge)).collect(),
        regions: planet.regions().map(|region| PlanetRegion::new(planet, region)).collect(),
        central: PlanetCentral::new(planet),
        waiting: BTreeMap::new(),
        flights: BTreeMap::new(),
        next_flight: 0,
        figures: PlanetMetrics::new(planet.setup, requests),
    };
    world.after(Duration::ZERO, PlanetEvent::Tick(0));
    world.expect(0);
    for region in planet.regions().filter(|_| policy.reads_reports()) {
        let phase = planet.setup.report_period().mul_f64(world.rng.f64());
        world.after(phase, PlanetEvent::Report { region, sequence: 0 });
    }
    while let Some((now, event)) = world.agenda.pop()
        && (now < span.end || (now < span.end + GRACE && !world.waiting.is_empty()))
    {
        world.now = now;
        world.handle(event);
    }
    world.figures
}

impl PlanetWorld<'_> {
    fn handle(&mut self, event: PlanetEvent) {
        match event {
            PlanetEvent::Tick(count) => self.tick(count),
            PlanetEvent::Call(request) => {
                self.expect(request + 1);
                self.call(request);
            }
            PlanetEvent::AttemptReply(flight, reply) => self.reply(flight, reply),
            PlanetEvent::Hedge(flight) => self.hedge(flight),
            PlanetEvent::Impatience(flight) => self.lose_patience(flight),
            PlanetEvent::Heard { edge, region, report } => self.hear(edge, region, &report),
            PlanetEvent::Pushed(edge, push) => push.apply(&mut self.edges[edge].schedule, self.now),
            PlanetEvent::Arrival(flight) => self.admit(flight),
            PlanetEvent::Cancel { region, flight } => self.cancel(region, flight),
            PlanetEvent::Wake { region, replica } => self.wake(region, replica),
            PlanetEvent::Report { region, sequence } => self.report(region, sequence),
            PlanetEvent::Load(region, load) => self.central.hear_load(region, load, self.now),
            PlanetEvent::Demand(edge, has, report) => self.central.hear_edge(edge, has, *report, self.now),
        }
    }

    fn tick(&mut self, count: u64) {
        self.after(TICK, PlanetEvent::Tick(count + 1));
        let before = std::mem::replace(&mut self.fault, self.planet.setup.fault(self.now));
        if before != self.fault {
            self.kill();
            self.operate(before);
        }
        for region in self.planet.regions() {
            if count.is_multiple_of(5) {
                self.tick_region(region);
            }
            if self.policy.is_ours() {
                self.tick_edge(region, count.is_multiple_of(10));
            }
        }
        if self.policy.is_ours() && count.is_multiple_of(2) {
            self.tick_central();
        }
    }

    fn expect(&mut self, request: usize) {
        if let Some(next) = self.requests.get(request) {
            self.agenda.push(next.at, PlanetEvent::Call(request));
        }
    }

    fn after(&mut self, delay: Duration, event: PlanetEvent) {
        self.agenda.push(self.now + delay, event);
    }

    fn send(&mut self, one: usize, other: usize, event: PlanetEvent) {
        self.after(self.planet.rtt(one, other) / 2, event);
    }
}

/// Pending events. They are stored in slots so that the heap moves only their keys.
#[derive(Default)]
struct EventQueue {
    heap: BinaryHeap<Reverse<(Mono, u64, usize)>>,
    slots: Vec<Option<PlanetEvent>>,
    free: Vec<usize>,
    sequence: u64,
}

impl EventQueue {
    fn push(&mut self, at: Mono, event: PlanetEvent) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.sequence += 1;
        self.heap.push(Reverse((at, self.sequence, slot)));
    }

    fn pop(&mut self) -> Option<(Mono, PlanetEvent)> {
        let Reverse((at, _, slot)) = self.heap.pop()?;
        self.free.push(slot);
        Some((at, self.slots[slot].take()?))
    }
}
