//! A discrete-event simulation of one region: edges with the real balancer and index, and servers with prefix caches.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{Mono, Tokens, Usage};
use upstream::{
    AffinityId, BreakerOptions, BreakerOutcome, PrefixIndex, ReplicaBalancer, ReplicaTicket, ServerLoad,
};
use wire::catalog::SpeedProfile;
use wire::prompt::PrefixNote;

use crate::workloads::{BLOCK_TOKENS, Random, Turn, Workload};

const OUTPUT_TOKENS: u64 = 40;
const CACHE_BLOCKS: usize = 1_170;
/// Seconds until other edges learn of a change.
const SIBLING_DELAY: f64 = 0.01;

#[derive(Clone, Copy)]
pub(crate) struct Hardware {
    /// At 1, a prefill takes 30 ms plus 0.1 ms per uncached token, and an output token takes 20 ms.
    pub(crate) speed: f64,
    pub(crate) slots: u32,
    /// Prompts that are prefilled at once.
    pub(crate) lanes: usize,
    /// Whether times vary at random, and grow with the context and the running calls.
    pub(crate) is_irregular: bool,
}

pub(crate) const USUAL: Hardware = Hardware { speed: 1.0, slots: 8, lanes: 1, is_irregular: false };

#[derive(Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) hardware: [Hardware; 6],
    pub(crate) edges: usize,
    /// Whether servers have metrics, and report cached tokens.
    pub(crate) has_reports: bool,
    pub(crate) streams: bool,
    /// A first token takes up to this many seconds to reach its edge; less than any decode time.
    pub(crate) jitter: f64,
    /// Replaces the balancer's choice: the server that really has most of the prompt if that is over a third, and
    /// otherwise the one with the fewest calls.
    pub(crate) is_baseline: bool,
}

pub(crate) const DEFAULT: Setup = Setup {
    hardware: [USUAL; 6],
    edges: 1,
    has_reports: true,
    streams: true,
    jitter: 0.0,
    is_baseline: false,
};

#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) first_tokens: Vec<f64>,
    pub(crate) input: u64,
    pub(crate) cached: u64,
    /// Whether any replica was ever ejected.
    pub(crate) has_ejected: bool,
    /// The first edge's estimate at the end.
    pub(crate) speed: Option<SpeedProfile>,
}

struct Call<'a> {
    /// This turn and the later ones.
    turns: &'a [Turn],
    edge: usize,
    ticket: ReplicaTicket,
    sent: Mono,
    delay: f64,
    cached: u64,
}

enum Event<'a> {
    Request(&'a [Turn]),
    FirstToken(Call<'a>),
    End(Call<'a>),
    /// An edge's update reaches the others.
    Update(usize, Option<PrefixNote>),
    Tick(u64),
}

#[derive(Default)]
struct Server<'a> {
    /// Prompts, most recent first, and how many of their blocks no more recent one has.
    cache: VecDeque<(&'a [u64], usize)>,
    waiting: VecDeque<Call<'a>>,
    running: u32,
    lanes: Vec<Mono>,
}

fn common(one: &[u64], other: &[u64]) -> usize {
    let mut low = 0;
    let mut high = one.len().min(other.len());
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if one[middle] == other[middle] { (middle + 1, high) } else { (low, middle) };
    }
    low
}

impl<'a> Server<'a> {
    fn calls(&self) -> u32 {
        self.running + u32::try_from(self.waiting.len()).unwrap()
    }

    fn cached(&self, blocks: &[u64]) -> usize {
        self.cache.iter().map(|(other, _)| common(blocks, other)).max().unwrap_or(0)
    }

    fn store(&mut self, blocks: &'a [u64]) {
        let mut used = blocks.len();
        self.cache.retain_mut(|(other, own)| {
            *own = (*own).min(other.len() - common(blocks, other));
            used += *own;
            *own > 0 && used <= CACHE_BLOCKS
        });
        self.cache.push_front((blocks, blocks.len()));
    }
}

struct Edge {
    balancer: ReplicaBalancer,
    index: PrefixIndex,
    /// Its calls in flight, as the other edges know them.
    announced: Vec<(u32, Duration)>,
}

struct Region<'a> {
    setup: Setup,
    now: Mono,
    random: Random,
    events: BTreeMap<(Mono, u64), Event<'a>>,
    edges: Vec<Edge>,
    servers: [Server<'a>; 6],
    outcome: Outcome,
}

pub(crate) fn simulate(setup: Setup, workload: &Workload) -> Outcome {
    let mut balancer = ReplicaBalancer::new(None, Duration::from_millis(750));
    let servers = setup.hardware.map(|hardware| {
        balancer.push(BreakerOptions::default(), Mono::ZERO);
        Server { lanes: vec![Mono::ZERO; hardware.lanes], ..Server::default() }
    });
    let edge = |_| Edge {
        balancer: balancer.clone(),
        index: PrefixIndex::default(),
        announced: vec![Default::default(); 6],
    };
    let edges = (0..setup.edges).map(edge).collect();
    let events = BTreeMap::new();
    let outcome = Outcome::default();
    let mut region = Region { setup, now: Mono::ZERO, random: Random(1), events, edges, servers, outcome };
    workload.iter().for_each(|turns| region.after(turns[0].pause, Event::Request(turns)));
    region.after(0.0, Event::Tick(0));
    while let Some(((now, _), event)) = region.events.pop_first() {
        region.now = now;
        match event {
            Event::Request(turns) => region.request(turns),
            Event::FirstToken(call) => region.first_token(call),
            Event::End(call) => region.end(call),
            Event::Update(from, note) => region.update(from, note.as_ref()),
            Event::Tick(number) => region.tick(number),
        }
    }
    Outcome { speed: region.edges[0].balancer.occupancy(region.now).speed, ..region.outcome }
}

fn input(turns: &[Turn]) -> u64 {
    turns[0].blocks.len() as u64 * BLOCK_TOKENS
}

impl<'a> Region<'a> {
    fn after(&mut self, seconds: f64, event: Event<'a>) {
        self.events.insert((self.now + Duration::from_secs_f64(seconds), self.random.next()), event);
    }

    fn request(&mut self, turns: &'a [Turn]) {
        let Turn { chain, blocks, .. } = &turns[0];
        let now = self.now;
        let scope = AffinityId(0);
        let order = |server: &usize| {
            let cached = self.servers[*server].cached(blocks);
            let calls = self.servers[*server].calls();
            (
                blocks.len() - if cached * 3 > blocks.len() { cached } else { 0 },
                calls,
                self.servers[*server].cache.len(),
            )
        };
        let forced = self.setup.is_baseline.then(|| (0..6).min_by_key(order).unwrap());
        let edge = usize::try_from(self.random.next() >> 40).unwrap() % self.edges.len();
        let Edge { balancer, index, .. } = &mut self.edges[edge];
        let matches = index.lookup(scope, chain, now);
        let usable = |server| forced.is_none_or(|only| only == server);
        let mut ticket =
            balancer.acquire(Tokens(input(turns)), &matches, usable, now, self.random.next()).unwrap();
        if !self.setup.streams {
            balancer.mark_non_streaming(&mut ticket, now);
        }
        let note = index.record(scope, ticket.id(), chain, now);
        let server = ticket.replica();
        self.after(SIBLING_DELAY, Event::Update(edge, note));
        self.servers[server].waiting.push_back(Call {
            turns,
            edge,
            ticket,
            sent: now,
            delay: 0.0,
            cached: 0,
        });
        self.admit(server);
    }

    fn admit(&mut self, server: usize) {
        let hardware = self.setup.hardware[server];
        let server = &mut self.servers[server];
        let Some(mut call) = (server.running < hardware.slots).then(|| server.waiting.pop_front()).flatten()
        else {
            return;
        };
        server.running += 1;
        call.cached = server.cached(&call.turns[0].blocks) as u64 * BLOCK_TOKENS;
        server.store(&call.turns[0].blocks);
        let mut seconds = (0.03 + (input(call.turns) - call.cached) as f64 / 1e4) / hardware.speed;
        if hardware.is_irregular {
            seconds += 0.02 * f64::from(server.running) + (input(call.turns) as f64 / 3e4).powi(2);
            seconds *= self.random.log_normal(0.5);
        }
        let lane = server.lanes.iter_mut().min().unwrap();
        *lane = (*lane).max(self.now) + Duration::from_secs_f64(seconds);
        self.outcome.first_tokens.push(lane.since(call.sent).as_secs_f64());
        call.delay = self.setup.jitter * Random(lane.as_nanos()).between(0.0, 1.0);
        self.events.insert(
            (*lane + Duration::from_secs_f64(call.delay), self.random.next()),
            Event::FirstToken(call),
        );
    }

    fn first_token(&mut self, mut call: Call<'a>) {
        let took = self.now.since(call.sent);
        let server = call.ticket.replica();
        if self.setup.streams && !self.setup.is_baseline {
            self.edges[call.edge].balancer.record(
                &mut call.ticket,
                BreakerOutcome::Responded(took),
                self.now,
                0,
            );
            self.after(SIBLING_DELAY, Event::Update(call.edge, None));
        }
        let hardware = self.setup.hardware[server];
        let batch =
            if hardware.is_irregular { 1.0 + f64::from(self.servers[server].running) / 4.0 } else { 1.0 };
        self.after(OUTPUT_TOKENS as f64 * 0.02 * batch / hardware.speed - call.delay, Event::End(call));
    }

    fn end(&mut self, Call { turns, edge, mut ticket, cached, .. }: Call<'a>) {
        let server = ticket.replica();
        let cached_input = Tokens(if self.setup.has_reports { cached } else { 0 });
        let usage = Usage {
            input: Tokens(input(turns)),
            cached_input,
            output: Tokens(OUTPUT_TOKENS),
            ..Usage::default()
        };
        self.edges[edge].balancer.learn(&mut ticket, Some(&usage), self.now);
        self.edges[edge].balancer.end(ticket, self.now);
        self.outcome.input += usage.input.0;
        self.outcome.cached += cached;
        self.servers[server].running -= 1;
        self.admit(server);
        if let Some(next) = turns.get(1) {
            self.after(next.pause, Event::Request(&turns[1..]));
        }
    }

    fn update(&mut self, from: usize, note: Option<&PrefixNote>) {
        let loads: Vec<_> = self.edges[from].balancer.in_flight(self.now).collect();
        let before = std::mem::replace(&mut self.edges[from].announced, loads.clone());
        for to in (0..self.edges.len()).filter(|to| *to != from) {
            note.into_iter().for_each(|note| self.edges[to].index.apply(note, self.now));
            for server in (0..6).filter(|server| before[*server] != loads[*server]) {
                let others = (0..self.edges.len())
                    .filter(|other| *other != to)
                    .map(|other| self.edges[other].announced[server]);
                let sum = others.fold((0, Duration::ZERO), |sum, one| (sum.0 + one.0, sum.1 + one.1));
                self.edges[to].balancer.set_remote_load(server, sum, self.now);
            }
        }
    }

    /// Four times a second.
    fn tick(&mut self, number: u64) {
        (0..self.edges.len()).for_each(|edge| self.update(edge, None));
        for Edge { balancer, .. } in self.edges.iter_mut().filter(|_| number.is_multiple_of(4)) {
            balancer.tick(self.now, 0);
            for (index, server) in self.servers.iter().enumerate() {
                self.outcome.has_ejected |= balancer.breaker(index).unwrap().tripped().is_some();
                if self.setup.has_reports {
                    let calls = Some(server.calls());
                    let waiting = Some(server.calls() - server.running);
                    balancer.report_load(
                        index,
                        ServerLoad { calls, waiting, ..ServerLoad::default() },
                        self.now,
                    );
                }
            }
        }
        if !self.events.is_empty() {
            self.after(0.25, Event::Tick(number + 1));
        }
    }
}
