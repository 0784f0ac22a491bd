//! A day of traffic that comes in runs, from several tenants at six edges, at upstreams that are healthy and have room.
//! No guess about their health or capacity may cost a request (REQ RES-11, LIM-7).

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use base::{Mono, Priority, TenantName, Tokens, Usage};
use upstream::{
    Availability, BreakerOptions, BreakerOutcome, CallFlow, LatencyDetector, QueuePlace, ReplicaBalancer,
    ReplicaTicket,
};

use crate::silence::{Upstream, at};
use crate::workloads::Random;

const DAY_S: f64 = 86_400.0;
const EDGES: usize = 6;
const TENANTS: [&str; 4] = ["a", "b", "c", "d"];
const SLOW: Duration = Duration::from_secs(3);

#[test]
fn a_healthy_day_diverts_at_most_one_call_in_a_thousand_and_holds_back_none() {
    check(1..3);
}

#[test]
#[ignore = "takes minutes"]
fn so_do_fifty_other_days() {
    check(1_000..1_050);
}

#[expect(clippy::print_stdout, reason = "the figures are shown with --nocapture")]
fn check(seeds: Range<u64>) {
    let mut all_calls = 0;
    let mut all_probes = 0;
    for seed in seeds {
        let mut random = Random(seed);
        let calls = day(&mut random);
        let (diverted, probes) = at_provider(&calls, &mut random);
        let (held, recalled) = at_server(&calls);
        let count = calls.len();
        let figures = format!(
            "seed {seed}: {count} calls, {diverted} diverted, {probes} probes, {held} held, {recalled} recalled"
        );
        println!("{figures}");
        assert!(diverted * 1_000 <= count && (held, recalled) == (0, 0), "{figures}");
        (all_calls, all_probes) = (all_calls + count, all_probes + probes);
    }
    assert!(all_probes * 20 <= all_calls, "{all_probes} probes for {all_calls} calls");
}

/// Times are in seconds.
struct Call {
    at: f64,
    edge: usize,
    tenant: TenantName,
    input: u32,
    /// The tokens before the first content, and after it.
    thought: u32,
    output: u32,
    is_stream: bool,
}

impl Call {
    fn first_content(&self) -> f64 {
        let tokens = self.thought + if self.is_stream { 0 } else { self.output };
        0.3 + f64::from(self.input) / 15_000.0 + f64::from(tokens) / 50.0
    }
}

/// The runs of each tenant: easy or hard questions, short or long prompts, bursts, and idle hours.
fn day(random: &mut Random) -> Vec<Call> {
    let mut calls = Vec::new();
    for tenant in TENANTS {
        let mut at = random.between(0.0, 3_600.0);
        while at < DAY_S {
            let mut pick = |choices: &[u32]| choices[index(random, choices.len())];
            let (input, thought, output) =
                (pick(&[50, 50, 4_000, 120_000]), pick(&[0, 0, 0, 3_500]), pick(&[20, 500]));
            let count = pick(&[5, 20, 60, 200]);
            let gap_ms = pick(&[10, 300, 1_000, 3_000, 20_000]);
            let is_stream = pick(&[0, 1]) == 1;
            let is_balanced = pick(&[0, 1]) == 1;
            let home = index(random, EDGES);
            for _call in 0..count {
                at += f64::from(gap_ms) / 1e3 * random.log_normal(0.5);
                let edge = if is_balanced { index(random, EDGES) } else { home };
                let [input, thought, output] =
                    [input, thought, output].map(|usual| tokens(f64::from(usual) * random.log_normal(0.3)));
                calls.push(Call {
                    at,
                    edge,
                    tenant: tenant.parse().unwrap(),
                    input,
                    thought,
                    output,
                    is_stream,
                });
            }
            at += [0.0, 5.0, 60.0, 600.0, 7_200.0][index(random, 5)];
        }
    }
    calls.sort_by(|one, other| one.at.total_cmp(&other.at));
    calls
}

/// The calls that leave a provider at which one first token in ten is 4 s late, for a fallback that is always faster; and
/// the probes.
fn at_provider(calls: &[Call], random: &mut Random) -> (usize, usize) {
    let mut edges: Vec<_> =
        (0..EDGES).map(|_| (Upstream::default(), LatencyDetector::default(), BTreeMap::new())).collect();
    let mut diverted = 0;
    let mut probes = 0;
    for call in calls {
        let (upstream, latency, timed) = &mut edges[call.edge];
        let mut delay = || if random.next().is_multiple_of(10) { 4.0 } else { 0.0 };
        while let Some(entry) = timed.first_entry().filter(|entry| *entry.key() <= at(call.at)) {
            let (ended, (took, is_probe)) = entry.remove_entry();
            latency.record(Duration::from_secs_f64(took), SLOW, is_probe, ended);
        }
        (upstream.tenant, upstream.probe_s) = (call.tenant.clone(), 0.4 + delay());
        if latency.is_suspect() && latency.take_probe(at(call.at)) {
            probes += 1;
            timed.insert(at(call.at + upstream.probe_s), (upstream.probe_s, true));
        }
        let takes = call.first_content() + delay();
        if latency.slow(at(call.at)).is_some() || !upstream.call(call.at - upstream.now, takes) {
            diverted += 1;
        } else if call.is_stream {
            // The requests do not show that a question is hard.
            latency.begin(true, at(call.at));
            timed.insert(at(call.at + takes), ((takes - f64::from(call.input) / 5_000.0).max(0.0), false));
        }
    }
    (diverted, probes + edges.iter().map(|(upstream, ..)| upstream.probes as usize).sum::<usize>())
}

/// A server without gauges, which starts every call at once and slows with its batch.
struct Server<'a> {
    edges: Vec<ReplicaBalancer>,
    calls: [u32; EDGES],
    /// By the time of their next event, and their number.
    open: BTreeMap<(Mono, usize), Open<'a>>,
    recalled: usize,
}

struct Open<'a> {
    call: &'a Call,
    ticket: ReplicaTicket,
    place: QueuePlace,
    /// The end of a stream that has no first content yet.
    ends: Option<Mono>,
}

/// The calls that a learned limit holds back, and those that it would take from the server.
fn at_server(calls: &[Call]) -> (usize, usize) {
    let mut edge = ReplicaBalancer::new(None, Duration::ZERO);
    edge.push(BreakerOptions::default(), Mono::ZERO);
    let mut server =
        Server { edges: vec![edge; EDGES], calls: [0; EDGES], open: BTreeMap::new(), recalled: 0 };
    let mut held = 0;
    let mut next_tick = 0.0;
    for (number, call) in calls.iter().enumerate() {
        while next_tick < call.at {
            server.run(at(next_tick));
            server.tick(at(next_tick));
            next_tick += if server.open.is_empty() { 10.0 } else { 0.5 };
        }
        let now = at(call.at);
        next_tick = next_tick.min(call.at + 0.5);
        server.run(now);
        let running = server.calls.iter().sum::<u32>();
        let edge = &mut server.edges[call.edge];
        let is_full = edge.learned_limit(0, now).is_some_and(|limit| running >= limit);
        held += usize::from(is_full || edge.availability(0, false, now) != Availability::Free);
        let mut ticket = edge.acquire_at(0, Tokens(call.input.into()), now).unwrap();
        let flow = CallFlow { priority: Priority::Interactive, tenant: call.tenant.clone(), weight: 1 };
        let (place, _needs_probe) = edge.add_to_flow(&mut ticket, flow, now).unwrap();
        let slowdown = 1.0 + f64::from(running) / 400.0;
        let responds = call.at + call.first_content() * slowdown;
        let ends = call.is_stream.then(|| at(responds + f64::from(call.output) / 50.0 * slowdown));
        server.open.insert((at(responds), number), Open { call, ticket, place, ends });
        server.count(call.edge, 1, now);
    }
    (held, server.recalled)
}

impl Server<'_> {
    fn run(&mut self, until: Mono) {
        while let Some(entry) = self.open.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((now, number), mut open) = entry.remove_entry();
            let Call { edge, input, thought, output, .. } = *open.call;
            if let Some(ends) = open.ends.take() {
                self.edges[edge].record(
                    &mut open.ticket,
                    BreakerOutcome::Responded(now.since(at(open.call.at))),
                    now,
                    0,
                );
                self.open.insert((ends, number), open);
                continue;
            }
            let usage = Usage::of_text(Tokens(input.into()), Tokens((thought + output).into()));
            let timing = self.edges[edge].learn(&mut open.ticket, Some(&usage), now).unwrap();
            self.edges[edge].tenant_failures.served(&open.call.tenant, now);
            self.edges[edge].end(open.ticket, now);
            (0..EDGES)
                .filter(|other| *other != edge)
                .for_each(|other| self.edges[other].add_remote_timing(0, timing, now));
            self.count(edge, -1, now);
        }
    }

    /// Exchanges limits, and answers probes at once.
    fn tick(&mut self, now: Mono) {
        for index in 0..EDGES {
            let edge = &mut self.edges[index];
            edge.tick(now, 0);
            if edge.has_backlog(0, now) {
                let own = self
                    .open
                    .values()
                    .filter(|open| open.call.edge == index && (open.ends.is_some() || !open.call.is_stream));
                self.recalled +=
                    own.filter(|open| edge.clone().recall(&open.place, now) == Some(true)).count();
            }
            if edge.is_queue_probe_due(0, now) {
                let ticket = edge.acquire_at(0, Tokens(1), now).unwrap();
                edge.begin_queue_probe(&ticket);
                edge.end(ticket, now);
                edge.end_queue_probe(0, now, true, now);
            }
            if let Some(limit) = edge.own_limit(0, now) {
                (0..EDGES)
                    .filter(|other| *other != index)
                    .for_each(|other| self.edges[other].adopt_limit(0, limit, now));
            }
        }
    }

    fn count(&mut self, edge: usize, change: i32, now: Mono) {
        self.calls[edge] = self.calls[edge].strict_add_signed(change);
        let all: u32 = self.calls.iter().sum();
        for (edge, own) in self.edges.iter_mut().zip(self.calls) {
            edge.set_remote_load(0, (all - own, Duration::ZERO), now);
        }
    }
}

fn index(random: &mut Random, count: usize) -> usize {
    usize::try_from(random.next() % count as u64).unwrap()
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small positive number")]
const fn tokens(count: f64) -> u32 {
    count as u32
}
