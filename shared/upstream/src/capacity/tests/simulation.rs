//! A discrete-event simulation of clients, a gateway's queue, and servers with slots and a queue of their own.

use std::collections::VecDeque;
use std::time::Duration;

use base::{Mono, Tokens};
use wire::prompt::chain_hash;

use crate::capacity::{CapacityEstimator, Refusal, TimingSample};
use crate::speed::rounded;
use crate::{Availability, ServerLoad};

const PREFILL_S: f64 = 0.1;
const PROBE_S: f64 = 0.03;
const TICK_S: f64 = 0.5;

/// The best evidence that a server gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    /// Those of the first worker.
    Gauges,
    Refusals,
    Streams,
    WholeResponses,
}

/// The lengths of calls, which take about a second on average.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lengths {
    Equal,
    Mixed,
    /// Mixed, and the server reports no usage.
    Hidden,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) signal: Signal,
    pub(super) lengths: Lengths,
    /// Servers behind one address, of which each call gets a random one.
    pub(super) workers: usize,
    /// Each worker's slots in the first third of the run, and later.
    pub(super) slots: [usize; 2],
    /// How many times longer the clients' calls take later.
    pub(super) later_slowdown: f64,
    /// The share by which each running call slows all.
    pub(super) batch_cost: f64,
    /// Arrivals a second, while fewer than `clients` calls are open.
    pub(super) rate: f64,
    pub(super) clients: u32,
    /// The seconds after which a call at the server is given up.
    pub(super) patience: Option<f64>,
    pub(super) seconds: f64,
    pub(super) seed: u64,
}

pub(super) const SMALL: Setup = Setup {
    signal: Signal::Gauges,
    lengths: Lengths::Equal,
    workers: 1,
    slots: [4, 4],
    later_slowdown: 1.0,
    batch_cost: 0.0,
    rate: 12.0,
    clients: 40,
    patience: None,
    seconds: 150.0,
    seed: 0,
};

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The work of the whole run.
    pub(super) throughput: f64,
    /// The mean number of calls at the servers in the last third.
    pub(super) calls: f64,
    /// The share of the time in which calls waited at the gateway.
    pub(super) held_share: f64,
    /// The last time at which they did.
    pub(super) last_held: f64,
}

struct Call {
    calls: u32,
    sent: f64,
    length: f64,
    first_token: Option<Duration>,
    /// The start of a probe.
    probe: Option<Mono>,
}

#[derive(Default)]
struct Worker {
    /// The work that a call would have done that ran from the start.
    progress: f64,
    /// By the `progress` of their first token or else their end.
    running: VecDeque<(f64, Call)>,
    waiting: VecDeque<Call>,
}

struct Run {
    setup: Setup,
    time: f64,
    /// `None` for direct clients, which are never refused.
    capacity: Option<CapacityEstimator>,
    workers: Vec<Worker>,
    calls: u32,
    held: u32,
    sent: u64,
    outcome: Outcome,
}

pub(super) fn simulate(setup: Setup, capacity: Option<CapacityEstimator>) -> Outcome {
    let workers = (0..setup.workers).map(|_| Worker::default()).collect();
    let mut run =
        Run { setup, time: 0.0, capacity, workers, calls: 0, held: 0, sent: 0, outcome: Outcome::default() };
    let mut arrivals = 0;
    let mut next_arrival = 0.0;
    let mut next_tick = TICK_S;
    while run.time < setup.seconds {
        let has_client = run.held + run.calls < setup.clients;
        run.work(if has_client { next_tick.min(next_arrival) } else { next_tick });
        if has_client && run.time >= next_arrival {
            arrivals += 1;
            next_arrival = run.time - run.random(arrivals, 0).ln() / setup.rate;
            run.held += 1;
        }
        if run.time >= next_tick {
            next_tick += TICK_S;
            run.tick();
        }
        while run.held > 0
            && run
                .capacity
                .as_ref()
                .is_none_or(|capacity| capacity.availability(run.calls, run.now()) == Availability::Free)
        {
            run.send();
        }
    }
    run.outcome
}

impl Run {
    fn send(&mut self) {
        self.sent += 1;
        let normal: f64 = (1..4).map(|draw| 2.0 * self.random(self.sent, draw) - 1.0).sum();
        let length =
            if self.setup.lengths == Lengths::Equal { 1.0 } else { PREFILL_S + 0.65 * (0.8 * normal).exp() };
        let index = rounded(self.random(self.sent, 4) * 1e6) as usize % self.setup.workers;
        let is_refused =
            self.setup.signal == Signal::Refusals && self.workers[index].calls() >= 2 * self.slots();
        let now = self.now();
        if let Some(capacity) = self.capacity.as_mut().filter(|_| is_refused) {
            assert!(
                capacity
                    .on_refusal(Refusal { ahead: self.calls, others: self.calls, ..Refusal::default() }, now)
            );
        } else {
            self.held -= 1;
            self.calls += 1;
            self.workers[index].waiting.push_back(Call {
                calls: self.calls,
                sent: self.time,
                length,
                first_token: None,
                probe: None,
            });
        }
    }

    /// Runs the workers until their next event, or at most `until`.
    fn work(&mut self, until: f64) {
        let Setup { batch_cost, seconds, .. } = self.setup;
        let slots = self.slots();
        let slowdown = self.slowdown();
        let speed = |worker: &Worker| 1.0 / slowdown / (1.0 + batch_cost * worker.running.len() as f64);
        let mut next = (until.max(self.time), None);
        for (index, worker) in self.workers.iter_mut().enumerate() {
            while worker.running.len() < slots
                && let Some(call) = worker.waiting.pop_front()
            {
                worker.run(
                    if self.setup.signal == Signal::Streams {
                        PREFILL_S.min(call.length)
                    } else {
                        call.length
                    },
                    call,
                );
            }
            if let Some((due, _)) = worker.running.front() {
                let at = self.time + (due - worker.progress).max(0.0) / speed(worker);
                next = if at < next.0 { (at, Some(index)) } else { next };
            }
        }
        let elapsed = next.0 - self.time;
        for worker in &mut self.workers {
            let progress = elapsed * speed(worker);
            worker.progress += progress;
            self.outcome.throughput += progress * worker.running.len() as f64;
        }
        self.time = next.0;
        if self.held > 0 {
            self.outcome.last_held = self.time;
        }
        self.outcome.held_share += f64::from(self.held > 0) * elapsed / seconds;
        if self.time > seconds * 2.0 / 3.0 {
            self.outcome.calls += f64::from(self.calls) * elapsed * 3.0 / seconds;
        }
        if let Some(index) = next.1 {
            self.respond(index);
        }
    }

    fn respond(&mut self, index: usize) {
        let now = self.now();
        let (_, call) = self.workers[index].running.pop_front().unwrap();
        if let Some((sent, capacity)) = call.probe.zip(self.capacity.as_mut()) {
            return capacity.end_probe(sent, true, now);
        }
        let took = Duration::from_secs_f64(self.time - call.sent);
        let decode = call.length - PREFILL_S;
        if self.setup.signal == Signal::Streams && call.first_token.is_none() {
            return self.workers[index].run(decode, Call { first_token: Some(took), ..call });
        }
        self.calls -= 1;
        let output = if self.setup.lengths == Lengths::Hidden { 0 } else { rounded(decode * 80.0) };
        if let Some(capacity) = &mut self.capacity {
            capacity.on_success(
                TimingSample::new(call.calls, call.first_token, took, Tokens(100), Tokens(output.into())),
                now,
            );
            capacity.on_end(self.calls, now);
        }
    }

    /// Reads the gauges, sends a probe that is due, and ends the calls whose clients have given up.
    fn tick(&mut self) {
        let now = self.now();
        let probed = rounded(self.random(self.sent, 5) * 1e6) as usize % self.setup.workers;
        let length = PROBE_S / self.slowdown();
        let Some(capacity) = &mut self.capacity else { return };
        capacity.tick(self.calls, now);
        if capacity.is_probe_due(self.calls, now) {
            capacity.begin_probe(self.calls, now);
            let probe = Call { calls: 0, sent: self.time, length, first_token: None, probe: Some(now) };
            self.workers[probed].waiting.push_back(probe);
        }
        let worker = &mut self.workers[0];
        if self.setup.signal == Signal::Gauges {
            let [calls, waiting] =
                [worker.calls(), worker.waiting.len()].map(|count| u32::try_from(count).ok());
            capacity.on_report(ServerLoad { calls, waiting, ..ServerLoad::default() }, self.calls, now);
        }
        let Some(patience) = self.setup.patience else { return };
        let mut stays = |call: &Call| {
            let took = self.time - call.sent;
            if call.probe.is_some() {
                return true;
            }
            if took > patience {
                self.calls -= 1;
                let waited = call.first_token.unwrap_or_else(|| Duration::from_secs_f64(took));
                capacity.on_abandoned(self.setup.signal == Signal::Streams, waited, now);
            }
            took <= patience
        };
        worker.running.retain(|(_, call)| stays(call));
        worker.waiting.retain(stays);
    }

    fn slots(&self) -> usize {
        self.setup.slots[usize::from(self.time >= self.setup.seconds / 3.0)]
    }

    fn slowdown(&self) -> f64 {
        if self.time < self.setup.seconds / 3.0 { 1.0 } else { self.setup.later_slowdown }
    }

    fn now(&self) -> Mono {
        Mono::from_nanos(u64::from(rounded(self.time * 1e6)) * 1_000)
    }

    /// A number between 0 and 1, the same with and without a limit.
    fn random(&self, number: u64, draw: u64) -> f64 {
        chain_hash(chain_hash(self.setup.seed, number), draw) as f64 / u64::MAX as f64
    }
}

impl Worker {
    fn calls(&self) -> usize {
        self.running.len() + self.waiting.len()
    }

    fn run(&mut self, work: f64, call: Call) {
        let due = self.progress + work;
        self.running.insert(self.running.partition_point(|(other, _)| *other <= due), (due, call));
    }
}
