//! Which replica of a region serves a call: the one that has its prefix until that is saturated, else the one with the
//! least uncached input in flight (RTE-7).
//!
//! Input is weighed as the time its prefill takes ([`Speed`]), which makes it comparable with a wait for a slot. All is
//! counted here; what a server tells only adds. Limits of rates and concurrency stay [`crate::Instance`]'s.

mod outliers;

use std::time::Duration;

use base::{Mono, Tokens};
use wire::catalog::Balance;

use crate::{Affinity, Breaker, BreakerOptions, Gauges, Outcome, Pass, Speed, Witnesses};

/// How long a server's word on its load counts.
const TOLD: Duration = Duration::from_secs(3);
/// From this percentage of its memory on, a server makes room for a new call at the cost of others.
const BRIMFUL: u8 = 95;
/// Shorter times are not told apart.
const NOTICEABLE: Duration = Duration::from_millis(50);

/// The replicas of one model in one region, known by their index.
#[derive(Clone, Debug)]
pub struct Replicas {
    speed: Speed,
    stickiness: Duration,
    members: Vec<Replica>,
    sessions: Affinity<usize>,
    balance: Balance,
    /// Moving average of first bytes: what is expected of a model whose speed is not known.
    usual: Option<Duration>,
    /// Whose errors count against them.
    pub witnesses: Witnesses,
}

/// A call's place at a replica. Hand it back with [`Replicas::end`], whatever happened.
#[derive(Debug)]
pub struct Seat {
    replica: usize,
    pass: Pass,
    /// Its part of the backlog, until it has an outcome.
    prefill: Duration,
    expected: Duration,
    unseen: Duration,
}

impl Seat {
    /// The replica's index.
    #[must_use]
    pub const fn replica(&self) -> usize {
        self.replica
    }

    /// Its pass at the breaker.
    #[must_use]
    pub const fn pass(&self) -> Pass {
        self.pass
    }
}

/// How busy the replicas are that take calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occupancy {
    /// How long a call would wait at each, shortest first.
    pub waits: Vec<Duration>,
    /// Calls that run or wait.
    pub calls: u32,
    /// Percent of GPU memory in use at the fullest that tells it.
    pub memory_percent: Option<u8>,
}

#[derive(Clone, Debug)]
struct Replica {
    breaker: Breaker,
    calls: u32,
    /// Prefill of the calls that have no first byte.
    backlog: Duration,
    /// When the prefill at the backlog's head began.
    began: Mono,
    /// Calls and backlog that the region's other edges have here.
    foreign: (u32, Duration),
    /// Moving average of observed by expected time to first byte.
    slowdown: f64,
    /// When the prefill of the calls ends whose first token cannot be seen.
    unseen: Mono,
    /// All prefill of those that are in flight.
    unseen_most: Duration,
    /// What its server said, with only the calls that no edge knew of, and until when that counts.
    told: (Gauges, Mono),
    is_removed: bool,
}

/// The policy, in the order of the fields; the least wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// It warms up, and this call is not of its share.
    spared: bool,
    memory: u8,
    first_byte: Duration,
    calls: u32,
    turn: u64,
}

impl Replicas {
    /// No replicas yet. A call waits up to `stickiness` longer for the replica that has its prefix (half the objective
    /// for first bytes is a good value); `sessions` is the size of the [`Affinity`] table.
    #[must_use]
    pub fn new(speed: Speed, stickiness: Duration, sessions: usize) -> Self {
        Self {
            speed,
            stickiness,
            members: Vec::new(),
            sessions: Affinity::new(sessions),
            balance: Balance::default(),
            usual: None,
            witnesses: Witnesses::default(),
        }
    }

    /// Goes on with the settings of `fresh`, and these.
    pub fn configure(&mut self, fresh: Self, balance: Balance, options: BreakerOptions) {
        *self = Self { members: std::mem::take(&mut self.members), balance, ..fresh };
        self.members.iter_mut().for_each(|member| member.breaker.configure(options));
    }

    /// Adds a replica, and says its index: the lowest that is free.
    pub fn push(&mut self, options: BreakerOptions, now: Mono) -> usize {
        let (breaker, backlog) = (Breaker::new(options, now), Duration::ZERO);
        let new = Replica {
            breaker,
            calls: 0,
            backlog,
            began: now,
            foreign: (0, backlog),
            slowdown: 1.0,
            unseen: now,
            unseen_most: backlog,
            told: Default::default(),
            is_removed: false,
        };
        if let Some((index, free)) =
            self.members.iter_mut().enumerate().find(|(_, member)| member.is_removed && member.calls == 0)
        {
            *free = new;
            return index;
        }
        self.members.push(new);
        self.members.len() - 1
    }

    /// A replica gets no more calls; its index comes free after its last.
    pub fn remove(&mut self, replica: usize) {
        if let Some(member) = self.members.get_mut(replica) {
            member.is_removed = true;
            member.breaker.latch();
        }
    }

    /// Takes a server's word on its load. It can make itself look busier than was counted, never less busy.
    pub fn tell(&mut self, replica: usize, gauges: Gauges, now: Mono) {
        if let Some(member) = self.members.get_mut(replica) {
            let calls =
                gauges.calls.map(|calls| calls.saturating_sub(member.calls).saturating_sub(member.foreign.0));
            member.told = (Gauges { calls, ..gauges }, now + TOLD);
        }
    }

    /// A call's answer will come whole, so its prefill is taken to end on time.
    pub fn lose_sight(&mut self, seat: &mut Seat, now: Mono) {
        if let Some(member) = self.members.get_mut(seat.replica) {
            member.backlog = member.backlog.saturating_sub(seat.prefill);
            seat.unseen = std::mem::take(&mut seat.prefill);
            member.unseen = member.unseen.max(now) + seat.unseen;
            // A server that is faster than it was measured must not pile up a queue that is not there.
            member.unseen_most = member.unseen_most.saturating_add(seat.unseen);
            member.unseen = member.unseen.min(now + member.unseen_most);
        }
    }

    /// Seats a probe at a replica, if one is due. One that is in and has calls is judged by those, unless it is doubted.
    pub fn probe(&mut self, replica: usize, input: Tokens, now: Mono) -> Option<Seat> {
        let member = self
            .members
            .get_mut(replica)
            .filter(|member| !member.is_in(now) || member.calls(now) == 0 || member.breaker.is_doubted())?;
        member
            .breaker
            .take_probe(now)
            .then(|| self.seat(replica, self.speed.prefill(input, Tokens(0)), now))?
    }

    /// A replica's breaker.
    pub fn breaker(&mut self, replica: usize) -> Option<&mut Breaker> {
        self.members.get_mut(replica).map(|member| &mut member.breaker)
    }

    /// The calls and the prefill that this edge has in flight at each replica, for the region's other edges.
    pub fn in_flight(&self) -> impl Iterator<Item = (u32, Duration)> {
        self.members.iter().map(|member| (member.calls, member.backlog))
    }

    /// Takes the sum of the other edges' [`Replicas::in_flight`]. It counts until it is told again.
    pub fn set_foreign(&mut self, in_flight: impl IntoIterator<Item = (u32, Duration)>) {
        for (member, foreign) in self.members.iter_mut().zip(in_flight) {
            member.foreign = foreign;
        }
    }

    /// Seats a call at the best `usable` replica; `None` when all are out. `draw` is any random number.
    pub fn take(
        &mut self,
        input: Tokens,
        session: Option<u64>,
        usable: impl Fn(usize) -> bool,
        now: Mono,
        draw: u64,
    ) -> Option<Seat> {
        let session = session.filter(|_| self.balance == Balance::Affinity);
        let warm = session.and_then(|key| self.sessions.get(key, now));
        let cached = |index| warm.filter(|(at, _)| *at == index).map_or(Tokens(0), |(_, tokens)| tokens);
        let score = |index: usize, member: &Replica| {
            // Four fifths of the input make a replica warm, as in llm-d's router.
            let is_warm = cached(index).0 >= input.0 - input.0 / 5;
            let extra = if is_warm { Duration::ZERO } else { self.stickiness };
            let own = self.speed.prefill(input, cached(index)).saturating_add(extra);
            let memory = member.told(now).memory_percent.unwrap_or(0);
            Score {
                spared: (draw % 1_000) as f64 >= member.breaker.share(now) * 1e3,
                memory: memory / if self.balance == Balance::Headroom { 10 } else { BRIMFUL },
                first_byte: match self.balance {
                    Balance::LeastOutstanding => Duration::ZERO,
                    Balance::Affinity | Balance::Headroom => {
                        member.wait(&self.speed, now).saturating_add(own)
                    }
                },
                calls: member.calls(now),
                turn: ((draw >> 32) + index as u64) % self.members.len() as u64,
            }
        };
        let (index, _) = (self.members.iter().enumerate())
            .filter(|(index, member)| member.is_in(now) && usable(*index))
            .min_by_key(|(index, member)| score(*index, member))?;
        if let Some(key) = session {
            self.sessions.insert(key, index, input, now);
        }
        self.seat(index, self.speed.prefill(input, cached(index)), now)
    }

    /// Tells a call's first byte, or its failure. `draw` is any random number.
    pub fn record(&mut self, seat: &mut Seat, outcome: Outcome, now: Mono, draw: u64) {
        let has_stand_in = self.has_stand_in(now);
        let Some(member) = self.members.get_mut(seat.replica) else { return };
        member.backlog = member.backlog.saturating_sub(std::mem::take(&mut seat.prefill));
        if let Outcome::Answered(after) = outcome
            && !after.is_zero()
        {
            let usual = self.usual.get_or_insert(after);
            *usual = (*usual * 49 + after) / 50;
            let expected = if seat.expected.is_zero() { (*usual).max(NOTICEABLE) } else { seat.expected };
            let ratio = after.div_duration_f64(expected.max(Duration::from_millis(1)));
            member.slowdown += (ratio.min(8.0) - member.slowdown) / 10.0;
            member.began = now;
        }
        member.breaker.judge(seat.pass, outcome, has_stand_in, now, draw);
    }

    /// Whether more than one takes calls.
    #[must_use]
    pub fn has_stand_in(&self, now: Mono) -> bool {
        self.members.iter().filter(|member| member.is_in(now)).nth(1).is_some()
    }

    /// A call ended.
    pub fn end(&mut self, seat: Seat) {
        if let Some(member) = self.members.get_mut(seat.replica) {
            member.backlog = member.backlog.saturating_sub(seat.prefill);
            member.calls = member.calls.saturating_sub(1);
            member.unseen_most = member.unseen_most.saturating_sub(seat.unseen);
        }
    }

    /// Removes an outlier. Call it a few times a second.
    pub fn tick(&mut self, now: Mono, draw: u64) {
        if let Some((index, trip)) = outliers::find(&self.members, now)
            && let Some(member) = self.members.get_mut(index)
        {
            member.breaker.open(trip, now, draw);
        }
    }

    /// How busy they are.
    #[must_use]
    pub fn occupancy(&self, now: Mono) -> Occupancy {
        let serving = || self.members.iter().filter(|member| member.is_in(now));
        let mut waits: Vec<_> = serving().map(|member| member.wait(&self.speed, now)).collect();
        waits.sort_unstable();
        Occupancy {
            waits,
            calls: serving().map(|member| member.calls(now)).fold(0, u32::saturating_add),
            memory_percent: serving().filter_map(|member| member.told(now).memory_percent).max(),
        }
    }

    fn seat(&mut self, replica: usize, prefill: Duration, now: Mono) -> Option<Seat> {
        let member = self.members.get_mut(replica)?;
        let expected = member.wait(&self.speed, now).saturating_add(prefill);
        if member.backlog.is_zero() {
            member.began = now;
        }
        member.backlog = member.backlog.saturating_add(prefill);
        member.calls = member.calls.saturating_add(1);
        Some(Seat { replica, pass: member.breaker.pass(), prefill, expected, unseen: Duration::ZERO })
    }
}

impl Replica {
    fn is_in(&self, now: Mono) -> bool {
        self.breaker.share(now) > 0.0
    }

    fn told(&self, now: Mono) -> Gauges {
        if now < self.told.1 { self.told.0 } else { Gauges::default() }
    }

    fn calls(&self, now: Mono) -> u32 {
        self.calls.saturating_add(self.foreign.0).saturating_add(self.told(now).calls.unwrap_or(0))
    }

    fn wait(&self, speed: &Speed, now: Mono) -> Duration {
        // What is overdue is taken to last as long again, so that a replica that hangs looks ever worse.
        let own = if self.backlog.is_zero() {
            Duration::ZERO
        } else {
            self.backlog.abs_diff(now.since(self.began))
        };
        let unseen = self.unseen.since(now).min(self.unseen_most);
        own.saturating_add(unseen).saturating_add(self.foreign.1).max(speed.slot_wait(self.calls(now), 1))
    }
}

#[cfg(test)]
mod tests;
