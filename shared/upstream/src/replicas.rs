//! Which replica of a region serves a call: the one that has its prefix until that is saturated, else the one with the
//! least uncached input in flight (RTE-7).
//!
//! Input is weighed as the time its prefill takes ([`Speed`]), which makes it comparable with a wait for a slot. All is
//! counted here; a model server need tell nothing. Limits of rates and concurrency stay [`crate::Instance`]'s.

mod outliers;

use std::time::Duration;

use base::{Mono, Tokens};

use crate::{Affinity, Breaker, BreakerOptions, Outcome, Pass, Speed};

/// The replicas of one model in one region, known by their index.
#[derive(Clone, Debug)]
pub struct Replicas {
    speed: Speed,
    stickiness: Duration,
    members: Vec<Replica>,
    sessions: Affinity<usize>,
}

/// A call's place at a replica. Hand it back with [`Replicas::end`], whatever happened.
#[derive(Debug)]
pub struct Seat {
    replica: usize,
    pass: Pass,
    /// Its part of the backlog, until it has an outcome.
    prefill: Duration,
    expected: Duration,
}

impl Seat {
    /// The replica's index.
    #[must_use]
    pub const fn replica(&self) -> usize {
        self.replica
    }
}

/// How busy the replicas are that take calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occupancy {
    /// How long a call would wait at each, shortest first.
    pub waits: Vec<Duration>,
    /// Calls that run or wait.
    pub calls: u32,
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
}

/// The policy, in the order of the fields; the least wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// It warms up, and this call is not of its share.
    spared: bool,
    first_byte: Duration,
    calls: u32,
    turn: u64,
}

impl Replicas {
    /// No replicas yet. A call waits up to `stickiness` longer for the replica that has its prefix (half the objective
    /// for first bytes is a good value); `sessions` is the size of the [`Affinity`] table.
    #[must_use]
    pub fn new(speed: Speed, stickiness: Duration, sessions: usize) -> Self {
        Self { speed, stickiness, members: Vec::new(), sessions: Affinity::new(sessions) }
    }

    /// Adds a replica with the next index. One that is gone is latched, and its index reused by [`Breaker::reset`].
    pub fn push(&mut self, options: BreakerOptions, now: Mono) {
        let (breaker, backlog) = (Breaker::new(options, now), Duration::ZERO);
        self.members.push(Replica {
            breaker,
            calls: 0,
            backlog,
            began: now,
            foreign: (0, backlog),
            slowdown: 1.0,
        });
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
        let warm = session.and_then(|key| self.sessions.get(key, now));
        let cached = |index| warm.filter(|(at, _)| *at == index).map_or(Tokens(0), |(_, tokens)| tokens);
        let score = |index: usize, member: &Replica| {
            // Four fifths of the input make a replica warm, as in llm-d's router.
            let is_warm = cached(index).0 >= input.0 - input.0 / 5;
            let extra = if is_warm { Duration::ZERO } else { self.stickiness };
            let own = self.speed.prefill(input, cached(index)).saturating_add(extra);
            Score {
                spared: (draw % 1_000) as f64 >= member.breaker.share(now) * 1e3,
                first_byte: member.wait(&self.speed, now).saturating_add(own),
                calls: member.calls(),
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
        let Some(member) = self.members.get_mut(seat.replica) else { return };
        member.backlog = member.backlog.saturating_sub(std::mem::take(&mut seat.prefill));
        if let Outcome::Answered(after) = outcome {
            let ratio = after.div_duration_f64(seat.expected.max(Duration::from_millis(1)));
            member.slowdown += (ratio.min(8.0) - member.slowdown) / 10.0;
            member.began = now;
        }
        member.breaker.record(seat.pass, outcome, now, draw);
    }

    /// A call ended.
    pub fn end(&mut self, seat: Seat) {
        if let Some(member) = self.members.get_mut(seat.replica) {
            member.backlog = member.backlog.saturating_sub(seat.prefill);
            member.calls = member.calls.saturating_sub(1);
        }
    }

    /// Removes an outlier, and seats the probes that are due. Call it a few times a second.
    pub fn tick(&mut self, now: Mono, draw: u64) -> Vec<Seat> {
        if let Some((index, trip)) = outliers::find(&self.members, now)
            && let Some(member) = self.members.get_mut(index)
        {
            member.breaker.open(trip, now, draw);
        }
        let prefill = self.speed.prefill(Tokens(1), Tokens(0));
        (0..self.members.len())
            .filter_map(|index| {
                self.breaker(index)?.take_probe(now).then(|| self.seat(index, prefill, now))?
            })
            .collect()
    }

    /// How busy they are.
    #[must_use]
    pub fn occupancy(&self, now: Mono) -> Occupancy {
        let serving = || self.members.iter().filter(|member| member.is_in(now));
        let mut waits: Vec<_> = serving().map(|member| member.wait(&self.speed, now)).collect();
        waits.sort_unstable();
        Occupancy { waits, calls: serving().map(Replica::calls).fold(0, u32::saturating_add) }
    }

    fn seat(&mut self, replica: usize, prefill: Duration, now: Mono) -> Option<Seat> {
        let member = self.members.get_mut(replica)?;
        let expected = member.wait(&self.speed, now).saturating_add(prefill);
        if member.backlog.is_zero() {
            member.began = now;
        }
        member.backlog = member.backlog.saturating_add(prefill);
        member.calls = member.calls.saturating_add(1);
        Some(Seat { replica, pass: member.breaker.pass(), prefill, expected })
    }
}

impl Replica {
    fn is_in(&self, now: Mono) -> bool {
        self.breaker.share(now) > 0.0
    }

    const fn calls(&self) -> u32 {
        self.calls.saturating_add(self.foreign.0)
    }

    fn wait(&self, speed: &Speed, now: Mono) -> Duration {
        // What is overdue is taken to last as long again, so that a replica that hangs looks ever worse.
        let own = if self.backlog.is_zero() {
            Duration::ZERO
        } else {
            self.backlog.abs_diff(now.since(self.began))
        };
        own.saturating_add(self.foreign.1).max(speed.slot_wait(self.calls(), 1))
    }
}

#[cfg(test)]
mod tests;
