//! Prefix-aware load balancing among a region's replicas. A call goes to the replica that has its prefix cached unless
//! that one is saturated, and otherwise to the one with the least uncached input in flight.
//!
//! Input is weighted by its prefill time ([`ModelSpeed`]), which makes it comparable to a wait for a slot. Load is
//! counted locally; a server's own report can only add to it. [`crate::InstanceLimiter`] enforces rate and concurrency
//! limits.

mod empty;
mod outliers;
mod weights;

use std::time::Duration;

use base::{Mono, Tokens};
use wire::catalog::BalancePolicy;

use crate::{
    AffinityTable, BreakerGeneration, BreakerOptions, BreakerOutcome, CircuitBreaker, ModelSpeed, ServerLoad,
    TenantFailureFilter,
};
pub use weights::planned_replicas;
use weights::{ReplicaWeight, WeightSummary};

/// How long a server's load report stays valid.
const LOAD_REPORT_TTL: Duration = Duration::from_secs(3);
/// At this memory utilization, a server admits a new call at the expense of others.
const MEMORY_FULL_PERCENT: u8 = 95;
/// Lower bound of the expected time to first byte. Shorter times are not distinguished.
const MIN_EXPECTED_TTFB: Duration = Duration::from_millis(50);

/// The load balancer for one model's replicas in one region, which it identifies by index.
#[derive(Clone, Debug)]
pub struct ReplicaBalancer {
    speed: ModelSpeed,
    stickiness: Duration,
    members: Vec<ReplicaState>,
    sessions: AffinityTable<usize>,
    balance: BalancePolicy,
    /// The virtual time of round robin: the turn of the last call.
    turn: u64,
    /// EWMA of time to first byte. It is the expected value for a model without a measured speed.
    mean_first_byte: Option<Duration>,
    /// Decides which tenants' errors count against a replica.
    pub tenant_failures: TenantFailureFilter,
}

/// A call's assignment to a replica. Return it with [`ReplicaBalancer::end`], whatever the outcome.
#[derive(Debug)]
pub struct ReplicaTicket {
    replica: usize,
    generation: BreakerGeneration,
    /// The call's contribution to the backlog, until it has an outcome.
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

    /// The circuit breaker generation in which the call started.
    #[must_use]
    pub const fn generation(&self) -> BreakerGeneration {
        self.generation
    }
}

/// The load of the replicas that are in service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occupancy {
    /// The expected wait at each replica, shortest first.
    pub waits: Vec<Duration>,
    /// Running and queued calls.
    pub calls: u32,
    /// The highest reported GPU memory utilization, in percent.
    pub memory_percent: Option<u8>,
}

/// The balancer's view of one replica: its circuit breaker, load and observed speed.
#[derive(Clone, Debug)]
struct ReplicaState {
    breaker: CircuitBreaker,
    calls: u32,
    /// Total prefill time of the calls that have no first byte yet.
    backlog: Duration,
    /// When the prefill at the head of the backlog started.
    head_started: Mono,
    /// The calls and backlog that the region's other edges have at this replica.
    remote_load: (u32, Duration),
    /// EWMA of the ratio of observed to expected time to first byte.
    slowdown: f64,
    /// Estimated end of the prefill of non-streaming calls, whose first token is not observable.
    unobserved_until: Mono,
    /// Total prefill time of those calls in flight.
    unobserved_total: Duration,
    /// The server's load report and its expiry. Only calls that no edge counted are included.
    reported_load: (ServerLoad, Mono),
    is_removed: bool,
    weight: ReplicaWeight,
    is_standby: bool,
    answers: empty::AnswerHistory,
}

/// The selection policy. Fields are compared in order, and the lowest score wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaScore {
    /// With standby replicas: whether all slots of the replica are taken, then whether it is a standby.
    tier: (bool, bool),
    /// The replica is in slow start and this call is outside its share.
    slow_start_skip: bool,
    memory: u8,
    first_byte: Duration,
    /// Calls in flight per unit of weight.
    calls: u64,
    tiebreak: u64,
}

impl ReplicaBalancer {
    /// Creates a balancer with no replicas. A call accepts up to `stickiness` of extra wait for the replica that has
    /// its prefix; half the time-to-first-byte objective is a good value. `sessions` is the size of the
    /// [`AffinityTable`].
    #[must_use]
    pub fn new(speed: ModelSpeed, stickiness: Duration, sessions: usize) -> Self {
        Self {
            speed,
            stickiness,
            members: Vec::new(),
            sessions: AffinityTable::new(sessions),
            balance: BalancePolicy::default(),
            turn: 0,
            mean_first_byte: None,
            tenant_failures: TenantFailureFilter::default(),
        }
    }

    /// Adopts the settings of `fresh`, `balance` and `options`, and keeps the replicas.
    pub fn configure(&mut self, fresh: Self, balance: BalancePolicy, options: BreakerOptions) {
        *self = Self { members: std::mem::take(&mut self.members), balance, turn: self.turn, ..fresh };
        self.members.iter_mut().for_each(|member| member.breaker.configure(options));
    }

    /// Adds a replica at the lowest free index and returns that index.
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
            weight: ReplicaWeight::default(),
            is_standby: false,
            answers: empty::AnswerHistory::default(),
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

    /// Sets a replica's weight, and whether it gets calls only while the others are down or full.
    pub fn set_role(&mut self, replica: usize, weight: u32, is_standby: bool) {
        if let Some(member) = self.members.get_mut(replica) {
            member.weight.set(weight);
            member.is_standby = is_standby;
        }
    }

    /// Stops routing to a replica. Its index can be reused after its last call ends.
    pub fn remove(&mut self, replica: usize) {
        if let Some(member) = self.members.get_mut(replica) {
            member.is_removed = true;
            member.breaker.latch();
        }
    }

    /// Records a server's load report. It can raise the locally counted load, but never lower it.
    pub fn report_load(&mut self, replica: usize, load: ServerLoad, now: Mono) {
        if let Some(member) = self.members.get_mut(replica) {
            let calls = load
                .calls
                .map(|calls| calls.saturating_sub(member.calls).saturating_sub(member.remote_load.0));
            member.reported_load = (ServerLoad { calls, ..load }, now + LOAD_REPORT_TTL);
        }
    }

    /// Marks a call as non-streaming. Its first token is not observable, so its prefill is assumed to end on schedule.
    pub fn mark_non_streaming(&mut self, ticket: &mut ReplicaTicket, now: Mono) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            member.backlog = member.backlog.saturating_sub(ticket.prefill);
            ticket.unobserved_prefill = std::mem::take(&mut ticket.prefill);
            member.unobserved_until = member.unobserved_until.max(now) + ticket.unobserved_prefill;
            // Cap the estimate, so that a server that is faster than measured accumulates no phantom backlog.
            member.unobserved_total = member.unobserved_total.saturating_add(ticket.unobserved_prefill);
            member.unobserved_until = member.unobserved_until.min(now + member.unobserved_total);
        }
    }

    /// Assigns a probe to a replica if one is due. A busy replica in service is judged by its calls instead, unless it
    /// is suspect.
    pub fn probe(&mut self, replica: usize, input: Tokens, now: Mono) -> Option<ReplicaTicket> {
        let member = self.members.get_mut(replica).filter(|member| {
            !member.is_in_service(now) || member.calls(now) == 0 || member.breaker.is_suspect()
        })?;
        member
            .breaker
            .take_probe(now)
            .then(|| self.assign(replica, self.speed.prefill(input, Tokens(0)), now))?
    }

    /// The circuit breaker of a replica.
    pub fn breaker(&mut self, replica: usize) -> Option<&mut CircuitBreaker> {
        self.members.get_mut(replica).map(|member| &mut member.breaker)
    }

    /// This edge's in-flight calls and prefill backlog per replica, to share with the region's other edges.
    pub fn in_flight(&self) -> impl Iterator<Item = (u32, Duration)> {
        self.members.iter().map(|member| (member.calls, member.backlog))
    }

    /// Sets the sum of the other edges' [`ReplicaBalancer::in_flight`]. It applies until the next update.
    pub fn set_remote_load(&mut self, in_flight: impl IntoIterator<Item = (u32, Duration)>) {
        for (member, remote_load) in self.members.iter_mut().zip(in_flight) {
            member.remote_load = remote_load;
        }
    }

    /// Assigns a call to the best `usable` replica. Returns `None` if all are ejected. `random` is any random number.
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
        let weights = WeightSummary::of(&self.members);
        let score = |index: usize, member: &ReplicaState| {
            // A replica is warm if it has four fifths of the input cached, as in llm-d's router.
            let is_warm = cached(index).0 >= input.0 - input.0 / 5;
            let extra = if is_warm { Duration::ZERO } else { self.stickiness };
            let own = self.speed.prefill(input, cached(index)).saturating_add(extra);
            let memory = member.reported_load(now).memory_percent.unwrap_or(0);
            let (calls, weight) = (member.calls(now), member.weight);
            let (first_byte, load, tiebreak) = match self.balance {
                BalancePolicy::RoundRobin(_) => (Duration::ZERO, 0, weight.turn(self.turn)),
                BalancePolicy::Weighted(_) => (Duration::ZERO, 0, weight.draw(index, random)),
                BalancePolicy::LeastOutstanding => {
                    (Duration::ZERO, weight.load(calls), weights.tiebreak(index, weight, random))
                }
                BalancePolicy::Affinity | BalancePolicy::Headroom => (
                    weights.scale(member.wait(&self.speed, now), weight).saturating_add(own),
                    weight.load(calls),
                    weights.tiebreak(index, weight, random),
                ),
            };
            ReplicaScore {
                tier: (weights.has_standby && calls >= self.speed.slots, member.is_standby),
                slow_start_skip: (random % 1_000) as f64 >= member.breaker.traffic_share(now) * 1e3,
                memory: memory
                    / if self.balance == BalancePolicy::Headroom { 10 } else { MEMORY_FULL_PERCENT },
                first_byte,
                calls: load,
                tiebreak,
            }
        };
        let (index, _) = (self.members.iter().enumerate())
            .filter(|(index, member)| member.is_in_service(now) && usable(*index))
            .min_by_key(|(index, member)| score(*index, member))?;
        if let Some(key) = session {
            self.sessions.insert(key, index, input, now);
        }
        if matches!(self.balance, BalancePolicy::RoundRobin(_)) {
            self.turn = self.members.get_mut(index)?.weight.take_turn(self.turn);
        }
        self.assign(index, self.speed.prefill(input, cached(index)), now)
    }

    /// Assigns a call to a replica that was ejected as slow, because no other can take it.
    pub fn acquire_slow(&mut self, replica: usize, input: Tokens, now: Mono) -> Option<ReplicaTicket> {
        self.assign(replica, self.speed.prefill(input, Tokens(0)), now)
    }

    /// Records a call's first byte or failure. `random` is any random number.
    pub fn record(&mut self, ticket: &mut ReplicaTicket, outcome: BreakerOutcome, now: Mono, random: u64) {
        let mut members = self.members.iter().enumerate();
        let has_alternative =
            members.any(|(index, member)| index != ticket.replica && member.is_in_service(now));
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

    /// Whether more than one replica is in service.
    #[must_use]
    pub fn has_alternative(&self, now: Mono) -> bool {
        self.members.iter().filter(|member| member.is_in_service(now)).nth(1).is_some()
    }

    /// Releases the ticket of a finished call.
    pub fn end(&mut self, ticket: ReplicaTicket) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            member.backlog = member.backlog.saturating_sub(ticket.prefill);
            member.calls = member.calls.saturating_sub(1);
            member.unobserved_total = member.unobserved_total.saturating_sub(ticket.unobserved_prefill);
        }
    }

    /// Runs outlier detection and ejects at most one replica. Slow replicas return if no other is in service. Call it a
    /// few times per second.
    pub fn tick(&mut self, now: Mono, random: u64) {
        if !self.members.iter().any(|member| member.is_in_service(now)) {
            let slow = self.members.iter_mut().filter(|member| member.breaker.is_open_for_slowness());
            slow.for_each(|member| member.breaker.reset(now));
        }
        if let Some((index, trip)) = outliers::find(&self.members, now)
            && let Some(member) = self.members.get_mut(index)
        {
            member.breaker.open(trip, now, random);
        }
    }

    /// Returns the load of the replicas that are in service. Standby replicas count only if no other is, so that they do
    /// not attract calls from other regions.
    #[must_use]
    pub fn occupancy(&self, now: Mono) -> Occupancy {
        let in_service = || self.members.iter().filter(|member| member.is_in_service(now));
        let only_standby = in_service().all(|member| member.is_standby);
        let serving = || in_service().filter(|member| member.is_standby == only_standby);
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
        // Overdue prefill is assumed to need as long again as it is overdue, so a hung replica scores ever worse.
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
