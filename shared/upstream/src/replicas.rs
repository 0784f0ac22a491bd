//! Which replica of a region serves a call: the one that has its prefix until that is saturated, else the one with the
//! least uncached input in flight (RTE-7).
//!
//! Input is weighed as the time its prefill takes ([`ModelSpeed`]), which makes it comparable with a wait for a slot. All is
//! counted here; what a server tells only adds. Limits of rates and concurrency stay [`crate::Instance`]'s.

mod outliers;

use std::time::Duration;

use base::{Mono, Tokens};
use wire::catalog::BalancePolicy;

use crate::{
    AffinityTable, BreakerGeneration, BreakerOptions, BreakerOutcome, CircuitBreaker, ModelSpeed, ServerLoad,
    TenantFailureFilter,
};

/// How long a server's word on its load counts.
const LOAD_REPORT_TTL: Duration = Duration::from_secs(3);
/// From this percentage of its memory on, a server makes room for a new call at the cost of others.
const MEMORY_FULL_PERCENT: u8 = 95;
/// Shorter times are not told apart.
const MIN_EXPECTED_TTFB: Duration = Duration::from_millis(50);

/// The replicas of one model in one region, known by their index.
#[derive(Clone, Debug)]
pub struct ReplicaBalancer {
    speed: ModelSpeed,
    stickiness: Duration,
    members: Vec<ReplicaState>,
    sessions: AffinityTable<usize>,
    balance: BalancePolicy,
    /// Moving average of first bytes: what is expected of a model whose speed is not known.
    mean_first_byte: Option<Duration>,
    /// Whose errors count against them.
    pub tenant_failures: TenantFailureFilter,
}

/// A call's place at a replica. Hand it back with [`ReplicaBalancer::end`], whatever happened.
#[derive(Debug)]
pub struct ReplicaTicket {
    replica: usize,
    generation: BreakerGeneration,
    /// Its part of the backlog, until it has an outcome.
    prefill: Duration,
    expected: Duration,
    unobserved_prefill: Duration,
}

impl ReplicaTicket {
    /// The replica's index.
    #[must_use]
    pub const fn replica(&self) -> usize {
        self.replica
    }

    /// Its pass at the breaker.
    #[must_use]
    pub const fn generation(&self) -> BreakerGeneration {
        self.generation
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
struct ReplicaState {
    breaker: CircuitBreaker,
    calls: u32,
    /// Prefill of the calls that have no first byte.
    backlog: Duration,
    /// When the prefill at the backlog's head began.
    head_started: Mono,
    /// Calls and backlog that the region's other edges have here.
    remote_load: (u32, Duration),
    /// Moving average of observed by expected time to first byte.
    slowdown: f64,
    /// When the prefill of the calls ends whose first token cannot be seen.
    unobserved_until: Mono,
    /// All prefill of those that are in flight.
    unobserved_total: Duration,
    /// What its server said, with only the calls that no edge knew of, and until when that counts.
    reported_load: (ServerLoad, Mono),
    is_removed: bool,
}

/// The policy, in the order of the fields; the least wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaScore {
    /// It warms up, and this call is not of its share.
    slow_start_skip: bool,
    memory: u8,
    first_byte: Duration,
    calls: u32,
    tiebreak: u64,
}

impl ReplicaBalancer {
    /// No replicas yet. A call waits up to `stickiness` longer for the replica that has its prefix (half the objective
    /// for first bytes is a good value); `sessions` is the size of the [`Affinity`] table.
    #[must_use]
    pub fn new(speed: ModelSpeed, stickiness: Duration, sessions: usize) -> Self {
        Self {
            speed,
            stickiness,
            members: Vec::new(),
            sessions: AffinityTable::new(sessions),
            balance: BalancePolicy::default(),
            mean_first_byte: None,
            tenant_failures: TenantFailureFilter::default(),
        }
    }

    /// Goes on with the settings of `fresh`, and these.
    pub fn configure(&mut self, fresh: Self, balance: BalancePolicy, options: BreakerOptions) {
        *self = Self { members: std::mem::take(&mut self.members), balance, ..fresh };
        self.members.iter_mut().for_each(|member| member.breaker.configure(options));
    }

    /// Adds a replica, and says its index: the lowest that is free.
    pub fn push(&mut self, options: BreakerOptions, now: Mono) -> usize {
        let (breaker, backlog) = (CircuitBreaker::new(options, now), Duration::ZERO);
        let new = ReplicaState {
            breaker,
            calls: 0,
            backlog,
            head_started: now,
            remote_load: (0, backlog),
            slowdown: 1.0,
            unobserved_until: now,
            unobserved_total: backlog,
            reported_load: Default::default(),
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
    pub fn report_load(&mut self, replica: usize, load: ServerLoad, now: Mono) {
        if let Some(member) = self.members.get_mut(replica) {
            let calls = load
                .calls
                .map(|calls| calls.saturating_sub(member.calls).saturating_sub(member.remote_load.0));
            member.reported_load = (ServerLoad { calls, ..load }, now + LOAD_REPORT_TTL);
        }
    }

    /// A call's answer will come whole, so its prefill is taken to end on time.
    pub fn mark_non_streaming(&mut self, ticket: &mut ReplicaTicket, now: Mono) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            member.backlog = member.backlog.saturating_sub(ticket.prefill);
            ticket.unobserved_prefill = std::mem::take(&mut ticket.prefill);
            member.unobserved_until = member.unobserved_until.max(now) + ticket.unobserved_prefill;
            // A server that is faster than it was measured must not pile up a queue that is not there.
            member.unobserved_total = member.unobserved_total.saturating_add(ticket.unobserved_prefill);
            member.unobserved_until = member.unobserved_until.min(now + member.unobserved_total);
        }
    }

    /// Seats a probe at a replica, if one is due. One that is in and has calls is judged by those, unless it is doubted.
    pub fn probe(&mut self, replica: usize, input: Tokens, now: Mono) -> Option<ReplicaTicket> {
        let member = self.members.get_mut(replica).filter(|member| {
            !member.is_in_service(now) || member.calls(now) == 0 || member.breaker.is_suspect()
        })?;
        member
            .breaker
            .take_probe(now)
            .then(|| self.assign(replica, self.speed.prefill(input, Tokens(0)), now))?
    }

    /// A replica's breaker.
    pub fn breaker(&mut self, replica: usize) -> Option<&mut CircuitBreaker> {
        self.members.get_mut(replica).map(|member| &mut member.breaker)
    }

    /// The calls and the prefill that this edge has in flight at each replica, for the region's other edges.
    pub fn in_flight(&self) -> impl Iterator<Item = (u32, Duration)> {
        self.members.iter().map(|member| (member.calls, member.backlog))
    }

    /// Takes the sum of the other edges' [`ReplicaBalancer::in_flight`]. It counts until it is told again.
    pub fn set_remote_load(&mut self, in_flight: impl IntoIterator<Item = (u32, Duration)>) {
        for (member, remote_load) in self.members.iter_mut().zip(in_flight) {
            member.remote_load = remote_load;
        }
    }

    /// Seats a call at the best `usable` replica; `None` when all are out. `draw` is any random number.
    pub fn acquire(
        &mut self,
        input: Tokens,
        session: Option<u64>,
        usable: impl Fn(usize) -> bool,
        now: Mono,
        random: u64,
    ) -> Option<ReplicaTicket> {
        let session = session.filter(|_| self.balance == BalancePolicy::Affinity);
        let warm = session.and_then(|key| self.sessions.get(key, now));
        let cached = |index| warm.filter(|(at, _)| *at == index).map_or(Tokens(0), |(_, tokens)| tokens);
        let score = |index: usize, member: &ReplicaState| {
            // Four fifths of the input make a replica warm, as in llm-d's router.
            let is_warm = cached(index).0 >= input.0 - input.0 / 5;
            let extra = if is_warm { Duration::ZERO } else { self.stickiness };
            let own = self.speed.prefill(input, cached(index)).saturating_add(extra);
            let memory = member.reported_load(now).memory_percent.unwrap_or(0);
            ReplicaScore {
                slow_start_skip: (random % 1_000) as f64 >= member.breaker.traffic_share(now) * 1e3,
                memory: memory
                    / if self.balance == BalancePolicy::Headroom { 10 } else { MEMORY_FULL_PERCENT },
                first_byte: match self.balance {
                    BalancePolicy::LeastOutstanding => Duration::ZERO,
                    BalancePolicy::Affinity | BalancePolicy::Headroom => {
                        member.wait(&self.speed, now).saturating_add(own)
                    }
                },
                calls: member.calls(now),
                tiebreak: ((random >> 32) + index as u64) % self.members.len() as u64,
            }
        };
        let (index, _) = (self.members.iter().enumerate())
            .filter(|(index, member)| member.is_in_service(now) && usable(*index))
            .min_by_key(|(index, member)| score(*index, member))?;
        if let Some(key) = session {
            self.sessions.insert(key, index, input, now);
        }
        self.assign(index, self.speed.prefill(input, cached(index)), now)
    }

    /// Tells a call's first byte, or its failure. `draw` is any random number.
    pub fn record(&mut self, ticket: &mut ReplicaTicket, outcome: BreakerOutcome, now: Mono, random: u64) {
        let has_alternative = self.has_alternative(now);
        let Some(member) = self.members.get_mut(ticket.replica) else { return };
        member.backlog = member.backlog.saturating_sub(std::mem::take(&mut ticket.prefill));
        if let BreakerOutcome::Responded(after) = outcome
            && !after.is_zero()
        {
            let mean_first_byte = self.mean_first_byte.get_or_insert(after);
            *mean_first_byte = (*mean_first_byte * 49 + after) / 50;
            let expected = if ticket.expected.is_zero() {
                (*mean_first_byte).max(MIN_EXPECTED_TTFB)
            } else {
                ticket.expected
            };
            let ratio = after.div_duration_f64(expected.max(Duration::from_millis(1)));
            member.slowdown += (ratio.min(8.0) - member.slowdown) / 10.0;
            member.head_started = now;
        }
        member.breaker.record_with_alternative(ticket.generation, outcome, has_alternative, now, random);
    }

    /// Whether more than one takes calls.
    #[must_use]
    pub fn has_alternative(&self, now: Mono) -> bool {
        self.members.iter().filter(|member| member.is_in_service(now)).nth(1).is_some()
    }

    /// A call ended.
    pub fn end(&mut self, ticket: ReplicaTicket) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            member.backlog = member.backlog.saturating_sub(ticket.prefill);
            member.calls = member.calls.saturating_sub(1);
            member.unobserved_total = member.unobserved_total.saturating_sub(ticket.unobserved_prefill);
        }
    }

    /// Removes an outlier. Call it a few times a second.
    pub fn tick(&mut self, now: Mono, random: u64) {
        if let Some((index, trip)) = outliers::find(&self.members, now)
            && let Some(member) = self.members.get_mut(index)
        {
            member.breaker.open(trip, now, random);
        }
    }

    /// How busy they are.
    #[must_use]
    pub fn occupancy(&self, now: Mono) -> Occupancy {
        let serving = || self.members.iter().filter(|member| member.is_in_service(now));
        let mut waits: Vec<_> = serving().map(|member| member.wait(&self.speed, now)).collect();
        waits.sort_unstable();
        Occupancy {
            waits,
            calls: serving().map(|member| member.calls(now)).fold(0, u32::saturating_add),
            memory_percent: serving().filter_map(|member| member.reported_load(now).memory_percent).max(),
        }
    }

    fn assign(&mut self, replica: usize, prefill: Duration, now: Mono) -> Option<ReplicaTicket> {
        let member = self.members.get_mut(replica)?;
        let expected = member.wait(&self.speed, now).saturating_add(prefill);
        if member.backlog.is_zero() {
            member.head_started = now;
        }
        member.backlog = member.backlog.saturating_add(prefill);
        member.calls = member.calls.saturating_add(1);
        Some(ReplicaTicket {
            replica,
            generation: member.breaker.generation(),
            prefill,
            expected,
            unobserved_prefill: Duration::ZERO,
        })
    }
}

impl ReplicaState {
    fn is_in_service(&self, now: Mono) -> bool {
        self.breaker.traffic_share(now) > 0.0
    }

    fn reported_load(&self, now: Mono) -> ServerLoad {
        if now < self.reported_load.1 { self.reported_load.0 } else { ServerLoad::default() }
    }

    fn calls(&self, now: Mono) -> u32 {
        self.calls
            .saturating_add(self.remote_load.0)
            .saturating_add(self.reported_load(now).calls.unwrap_or(0))
    }

    fn wait(&self, speed: &ModelSpeed, now: Mono) -> Duration {
        // What is overdue is taken to last as long again, so that a replica that hangs looks ever worse.
        let own = if self.backlog.is_zero() {
            Duration::ZERO
        } else {
            self.backlog.abs_diff(now.since(self.head_started))
        };
        let unobserved = self.unobserved_until.since(now).min(self.unobserved_total);
        own.saturating_add(unobserved)
            .saturating_add(self.remote_load.1)
            .max(speed.slot_wait(self.calls(now), 1))
    }
}

#[cfg(test)]
mod tests;
