//! One run: a heap of events by time and sequence, and the edges, regions and central that handle them.
//!
//! Whatever passes between two of them takes half their round trip.

mod central;
mod edge;
mod region;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;
use std::time::Duration;

use base::{Mono, Stamp};
use fastrand::Rng;
use wire::regions::{EdgeReport, Load};

use crate::baselines::Report;
use crate::fault::Fault;
use crate::figures::Figures;
use crate::inputs::Traced;
use crate::policy::Policy;
use crate::setup::Planet;
use crate::workload::{Request, mix};
use central::{Central, Push};
use edge::{Edge, Flight, Progress};
use region::Region;

const TICK: Duration = Duration::from_millis(100);

/// How long a run goes on after its last call. One that has no first byte by then counts as failed.
const GRACE: Duration = Duration::from_secs(600);

static PROBE: Traced = Traced { timestamp: 0, input_length: 1, output_length: 1, hash_ids: Vec::new() };

#[derive(Debug)]
enum Event {
    Tick(u64),
    /// At an edge.
    Call(usize),
    Reply(u64, Reply),
    Hedge(u64),
    Impatience(u64),
    Heard {
        edge: usize,
        region: usize,
        report: Rc<Report>,
    },
    Pushed(usize, Box<Push>),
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
    Load(usize, Load),
    Demand(usize, Stamp, Box<EdgeReport>),
}

/// What an edge learns of a flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    FirstByte,
    Done,
    Error,
    RateLimited,
    Unreachable,
}

struct World<'a> {
    planet: &'a Planet<'a>,
    requests: &'a [Request<'a>],
    policy: Policy,
    now: Mono,
    fault: Fault,
    agenda: Agenda,
    rng: Rng,
    edges: Vec<Edge<'a>>,
    regions: Vec<Region<'a>>,
    central: Central,
    /// Calls without a first byte, by request.
    waiting: BTreeMap<usize, Progress>,
    flights: BTreeMap<u64, Box<Flight>>,
    next_flight: u64,
    figures: Figures,
}

pub(crate) fn play<'a>(
    planet: &'a Planet<'a>,
    requests: &'a [Request<'a>],
    policy: Policy,
    seed: u64,
) -> Figures {
    let span = planet.setup.span();
    let mut world = World {
        planet,
        requests,
        policy,
        now: span.start,
        fault: Fault::None,
        agenda: Agenda::default(),
        rng: Rng::with_seed(mix(!seed)),
        edges: planet.regions().map(|edge| Edge::new(planet, edge)).collect(),
        regions: planet.regions().map(|region| Region::new(planet, region)).collect(),
        central: Central::new(planet),
        waiting: BTreeMap::new(),
        flights: BTreeMap::new(),
        next_flight: 0,
        figures: Figures::new(planet.setup, requests),
    };
    world.after(Duration::ZERO, Event::Tick(0));
    world.expect(0);
    for region in planet.regions().filter(|_| policy.reads_reports()) {
        let phase = planet.setup.report_period().mul_f64(world.rng.f64());
        world.after(phase, Event::Report { region, sequence: 0 });
    }
    while let Some((now, event)) = world.agenda.pop()
        && (now < span.end || (now < span.end + GRACE && !world.waiting.is_empty()))
    {
        world.now = now;
        world.handle(event);
    }
    world.figures
}

impl World<'_> {
    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(count) => self.tick(count),
            Event::Call(request) => {
                self.expect(request + 1);
                self.call(request);
            }
            Event::Reply(flight, reply) => self.reply(flight, reply),
            Event::Hedge(flight) => self.hedge(flight),
            Event::Impatience(flight) => self.lose_patience(flight),
            Event::Heard { edge, region, report } => self.hear(edge, region, &report),
            Event::Pushed(edge, push) => push.apply(&mut self.edges[edge].schedule, self.now),
            Event::Arrival(flight) => self.admit(flight),
            Event::Cancel { region, flight } => self.cancel(region, flight),
            Event::Wake { region, replica } => self.wake(region, replica),
            Event::Report { region, sequence } => self.report(region, sequence),
            Event::Load(region, load) => self.central.hear_load(region, load, self.now),
            Event::Demand(edge, has, report) => self.central.hear_edge(edge, has, *report, self.now),
        }
    }

    fn tick(&mut self, count: u64) {
        self.after(TICK, Event::Tick(count + 1));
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
            self.agenda.push(next.at, Event::Call(request));
        }
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.agenda.push(self.now + delay, event);
    }

    fn send(&mut self, one: usize, other: usize, event: Event) {
        self.after(self.planet.rtt(one, other) / 2, event);
    }
}

/// Events lie in slots, so that the heap moves only their keys.
#[derive(Default)]
struct Agenda {
    heap: BinaryHeap<Reverse<(Mono, u64, usize)>>,
    slots: Vec<Option<Event>>,
    free: Vec<usize>,
    sequence: u64,
}

impl Agenda {
    fn push(&mut self, at: Mono, event: Event) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.sequence += 1;
        self.heap.push(Reverse((at, self.sequence, slot)));
    }

    fn pop(&mut self) -> Option<(Mono, Event)> {
        let Reverse((at, _, slot)) = self.heap.pop()?;
        self.free.push(slot);
        Some((at, self.slots[slot].take()?))
    }
}
