//! Prefix-aware load balancing among a region's replicas: the calls and the prefill backlog at each, and its health.
//!
//! Input is weighted by its prefill time, which makes it comparable to a wait for a slot. Load is counted by the edges; a
//! server's own report can only add to it. [`crate::InstanceLimiter`] enforces the configured limits.

mod choice;
mod empty;
mod health;
mod limit;
mod outliers;
mod shares;
mod timing;
mod weights;

use std::time::Duration;

use base::{Mono, Tokens};
use wire::catalog::{BalancePolicy, SpeedProfile};

use crate::capacity::CapacityEstimator;
use crate::speed::learned::{CallSample, PoolEstimate, ReplicaEstimate};
use crate::{
    AffinityId, BreakerOutcome, CircuitBreaker, ModelSpeed, OutcomeWindow, PrefixMatches, ServerLoad,
    TenantFailureFilter,
};
use choice::CacheIntake;
pub use health::BreakerOptions;
pub use limit::QueuePlace;
pub use shares::CallFlow;
use weights::ReplicaWeight;
pub use weights::planned_replicas;

/// How long a server's load report stays valid.
const LOAD_REPORT_TTL: Duration = Duration::from_secs(3);
/// A replica up to this many times slower than the others is taken for other hardware, not for a faulty one.
const MAX_EXPECTED_SLOWNESS: u32 = 3;
/// Lower bound of the expected time to first byte. Shorter times are not distinguished.
const MIN_EXPECTED_TTFB: Duration = Duration::from_millis(50);

/// The load balancer for one model's replicas in one region, which it identifies by index.
#[derive(Clone, Debug)]
pub struct ReplicaBalancer {
    /// Overrides the learned speeds.
    configured: Option<ModelSpeed>,
    stickiness: Duration,
    members: Vec<ReplicaState>,
    estimate: PoolEstimate,
    balance: BalancePolicy,
    /// The virtual time of round robin: the turn of the last call.
    turn: u64,
    /// Decides which tenants' errors count against a replica.
    pub tenant_failures: TenantFailureFilter,
}

/// A call's assignment to a replica. Return it with [`ReplicaBalancer::end`], whatever the outcome.
#[derive(Debug)]
pub struct ReplicaTicket {
    replica: usize,
    id: AffinityId,
    /// The call's contribution to the backlog, until it has an outcome.
    prefill: Duration,
    /// The time to first byte at a healthy replica; `None` while no speed is known.
    expected: Option<Duration>,
    unobserved_prefill: Duration,
    started: Mono,
    /// The replica's calls when this one started, and the remaining prefill of the non-streaming ones.
    calls_ahead: u32,
    unobserved_ahead: Duration,
    sample: CallSample,
    is_learned: bool,
    /// The learned limit when the call started.
    limit: Option<u32>,
    /// The mean duration of the replica's calls then.
    usual_duration: Option<Duration>,
    /// Set if the call counts against a share of the learned limit.
    flow: Option<CallFlow>,
}

impl ReplicaTicket {
    /// The replica's index.
    pub const fn replica(&self) -> usize {
        self.replica
    }

    /// The replica's id in the prefix index.
    pub const fn id(&self) -> AffinityId {
        self.id
    }

    /// Whether the replica's calls usually end within `time`, and this one has less prefill in the backlog.
    pub fn is_shorter_than(&self, time: Duration) -> bool {
        self.usual_duration.is_some_and(|usual| usual.max(self.prefill) < time)
    }

    /// Whether the balancer has been told how the call ended.
    pub const fn is_learned(&self) -> bool {
        self.is_learned
    }
}

/// The load of the replicas that are in service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Occupancy {
    /// The expected wait at each replica, shortest first.
    pub waits: Vec<Duration>,
    /// Running and queued calls.
    pub calls: u32,
    /// The highest reported GPU memory utilization, in percent.
    pub memory_percent: Option<u8>,
    /// The mean replica's speed, as configured or else as learned, with the uncached input and the output of a mean recent
    /// call. `None` until a few calls have ended.
    pub speed: Option<SpeedProfile>,
}

/// The balancer's view of one replica: its circuit breaker, load and observed speed.
#[derive(Clone, Debug)]
struct ReplicaState {
    id: AffinityId,
    estimate: ReplicaEstimate,
    capacity: CapacityEstimator,
    intake: CacheIntake,
    breaker: CircuitBreaker,
    outcomes: health::RecentOutcomes,
    shares: shares::FlowShares,
    /// An estimate of all edges' calls that have ended, by which those in the server's queue have advanced.
    ended: i64,
    calls: u32,
    /// The calls in the backlog.
    unanswered: u32,
    /// When a call last succeeded.
    last_end: Mono,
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

impl ReplicaBalancer {
    /// Creates a balancer with no replicas. Their speeds are learned unless one is `configured`. A call with a session id
    /// accepts `stickiness` of extra wait for its replica.
    pub fn new(configured: Option<ModelSpeed>, stickiness: Duration) -> Self {
        Self {
            configured,
            stickiness,
            members: Vec::new(),
            estimate: PoolEstimate::default(),
            balance: BalancePolicy::default(),
            turn: 0,
            tenant_failures: TenantFailureFilter::default(),
        }
    }

    /// Adopts the settings of `fresh`, `balance` and `options`, and keeps the replicas and what was learned.
    pub fn configure(&mut self, fresh: Self, balance: BalancePolicy, options: BreakerOptions) {
        let members = std::mem::take(&mut self.members);
        let estimate = std::mem::take(&mut self.estimate);
        *self = Self { members, estimate, balance, turn: self.turn, ..fresh };
        for member in &mut self.members {
            member.breaker.latch_after = options.latch_after;
            member.outcomes.window = OutcomeWindow::new(options.slow);
        }
    }

    /// Adds a replica at the lowest free index and returns that index.
    pub fn push(&mut self, options: BreakerOptions, now: Mono) -> usize {
        let mut breaker = CircuitBreaker::default();
        breaker.latch_after = options.latch_after;
        let backlog = Duration::ZERO;
        let new = ReplicaState {
            id: AffinityId(self.members.len() as u64),
            estimate: ReplicaEstimate::default(),
            capacity: CapacityEstimator::default(),
            intake: CacheIntake::default(),
            breaker,
            outcomes: health::RecentOutcomes::new(options, now),
            shares: shares::FlowShares::default(),
            ended: 0,
            calls: 0,
            unanswered: 0,
            last_end: now,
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
            *free = ReplicaState { id: AffinityId(index as u64), ..new };
            return index;
        }
        self.members.push(new);
        self.members.len() - 1
    }

    /// Sets a replica's id in the prefix index. It is the replica's index by default, on which edges need not agree.
    pub fn set_id(&mut self, replica: usize, id: AffinityId) {
        if let Some(member) = self.members.get_mut(replica) {
            member.id = id;
        }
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
            if let Some((calls, waiting)) = load.calls.zip(load.waiting) {
                member.estimate.observe_running(calls.saturating_sub(waiting), waiting > 0, now);
            }
            member.capacity.on_report(load, member.calls.saturating_add(member.remote_load.0), now);
            let calls = load
                .calls
                .map(|calls| calls.saturating_sub(member.calls).saturating_sub(member.remote_load.0));
            member.reported_load = (ServerLoad { calls, ..load }, now + LOAD_REPORT_TTL);
        }
    }

    /// Marks a call as non-streaming. Its first token is not observable, so its prefill is assumed to end on schedule.
    pub fn mark_non_streaming(&mut self, ticket: &mut ReplicaTicket, now: Mono) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            ticket.unobserved_prefill = member.leave_backlog(ticket);
            member.unobserved_until = member.unobserved_until.max(now) + ticket.unobserved_prefill;
            // Cap the estimate, so that a server that is faster than measured accumulates no phantom backlog.
            member.unobserved_total = member.unobserved_total.saturating_add(ticket.unobserved_prefill);
            member.unobserved_until = member.unobserved_until.min(now + member.unobserved_total);
        }
    }

    /// Assigns a probe to a replica if one is due.
    pub fn probe(&mut self, replica: usize, input: Tokens, now: Mono) -> Option<ReplicaTicket> {
        self.members.get_mut(replica)?.take_probe(now).then(|| self.acquire_at(replica, input, now))?
    }

    /// The circuit breaker of a replica.
    pub fn breaker(&mut self, replica: usize) -> Option<&mut CircuitBreaker> {
        self.members.get_mut(replica).map(|member| &mut member.breaker)
    }

    /// This edge's in-flight calls and prefill backlog per replica, to share with the region's other edges.
    pub fn in_flight(&self, now: Mono) -> impl Iterator<Item = (u32, Duration)> {
        self.members
            .iter()
            .map(move |member| (member.calls, member.backlog.saturating_add(member.unobserved(now))))
    }

    /// Sets the sum of the other edges' [`ReplicaBalancer::in_flight`] at a replica. It applies until the next update.
    pub fn set_remote_load(&mut self, replica: usize, load: (u32, Duration), now: Mono) {
        let token_ns =
            self.members.get(replica).map_or(1, |member| self.speed_of(member, now).token_ns.max(1));
        if let Some(member) = self.members.get_mut(replica) {
            member.intake.add(
                load.1.saturating_sub(member.remote_load.1).as_nanos() as f64 / f64::from(token_ns),
                now,
            );
            if member.total_backlog().is_zero() || load.1 < member.remote_load.1 {
                member.head_started = now;
            }
            member.ended += i64::from(member.remote_load.0.saturating_sub(load.0));
            member.remote_load = load;
        }
    }

    /// Assigns a call to a given replica, whatever its state.
    pub fn acquire_at(&mut self, replica: usize, input: Tokens, now: Mono) -> Option<ReplicaTicket> {
        self.assign(replica, input, &PrefixMatches::default(), now)
    }

    /// Records a call's first byte or failure. `random` is any random number.
    pub fn record(&mut self, ticket: &mut ReplicaTicket, outcome: BreakerOutcome, now: Mono, random: u64) {
        let mut members = self.members.iter().enumerate();
        let has_alternative =
            members.any(|(index, member)| index != ticket.replica && member.is_in_service());
        let Some(member) = self.members.get_mut(ticket.replica) else { return };
        let prefill = member.leave_backlog(ticket);
        if let BreakerOutcome::Responded(after) = outcome
            && !after.is_zero()
        {
            let ratio = ticket.expected.map_or(1.0, |expected| after.div_duration_f64(expected));
            member.slowdown += (ratio.min(8.0) - member.slowdown) / 10.0;
            if !prefill.is_zero() {
                member.observe_first_token(ticket, prefill, now);
            }
        }
        if matches!(outcome, BreakerOutcome::Responded(_)) {
            member.capacity.on_response(ticket.started);
        }
        if member.breaker.is_current(ticket.started) {
            member.record_outcome(outcome, has_alternative, now, random);
        }
    }

    /// Whether more than one replica is in service.
    pub fn has_alternative(&self) -> bool {
        self.members.iter().filter(|member| member.is_in_service()).nth(1).is_some()
    }

    /// Releases the ticket of a finished call.
    pub fn end(&mut self, mut ticket: ReplicaTicket, now: Mono) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            member.leave_backlog(&mut ticket);
            member.calls = member.calls.saturating_sub(1);
            if let Some(flow) = &ticket.flow {
                member.shares.end(flow);
                member.ended += i64::from(1 + member.remote_load.0 / (member.calls + 1));
                member.capacity.on_end(member.calls.saturating_add(member.remote_load.0), now);
            }
            member.unobserved_total = member.unobserved_total.saturating_sub(ticket.unobserved_prefill);
        }
    }

    /// Runs outlier detection and ejects at most one replica, which is not full. Slow replicas return if no other is in
    /// service. Call it a few times per second.
    pub fn tick(&mut self, now: Mono, random: u64) {
        for member in &mut self.members {
            if member.is_in_service() {
                member.capacity.tick(member.calls.saturating_add(member.remote_load.0), now);
            } else {
                // The refusals and delays of a failing server say nothing about its capacity.
                member.capacity = CapacityEstimator::default();
                member.outcomes.window.clear();
            }
        }
        if !self.members.iter().any(|member| member.is_in_service()) {
            let slow = self.members.iter_mut().filter(|member| member.breaker.is_open_for_slowness());
            slow.for_each(|member| member.breaker.reset(now));
        }
        if let Some((index, trip)) = outliers::find(&self.members, now)
            && !self.is_latency_explained(index, now)
            && let Some(member) = self.members.get_mut(index)
            && !member.is_full(now)
        {
            member.breaker.open(trip, now, random);
        }
    }

    /// Returns the load of the replicas that are in service. Standby replicas count only if no other is, so that they do
    /// not attract calls from other regions.
    pub fn occupancy(&self, now: Mono) -> Occupancy {
        let in_service = || self.members.iter().filter(|member| member.is_in_service());
        let only_standby = in_service().all(|member| member.is_standby);
        let serving = || in_service().filter(|member| member.is_standby == only_standby);
        let mut waits: Vec<_> = serving().map(|member| self.wait(member, now)).collect();
        waits.sort_unstable();
        Occupancy {
            waits,
            speed: self.mean_speed(serving(), now),
            calls: serving().map(|member| member.calls(now)).fold(0, u32::saturating_add),
            memory_percent: serving().filter_map(|member| member.reported_load(now).memory_percent).max(),
        }
    }

    fn assign(
        &mut self,
        replica: usize,
        input: Tokens,
        matches: &PrefixMatches,
        now: Mono,
    ) -> Option<ReplicaTicket> {
        let member = self.members.get(replica)?;
        let known = (matches.cached(member.id, input), matches.age(member.id).unwrap_or_default());
        let speed = self.speed_of(member, now);
        let cached = member.estimate.retained(known.0, known.1);
        let prefill = speed.prefill(input, cached).max(Duration::from_nanos(1));
        // A cache miss is no sign of bad health.
        let [own, common] = [speed, self.common_speed()].map(|speed| speed.prefill(input, Tokens(0)));
        let healthy = own.min(common.saturating_mul(MAX_EXPECTED_SLOWNESS));
        let is_predictable = self.configured.is_some() || self.estimate.is_known();
        let calls_ahead = member.calls(now);
        let ticket = ReplicaTicket {
            replica,
            id: member.id,
            prefill,
            expected: is_predictable
                .then(|| self.wait(member, now).saturating_add(healthy).max(MIN_EXPECTED_TTFB)),
            unobserved_prefill: Duration::ZERO,
            started: now,
            calls_ahead,
            is_learned: false,
            limit: member.capacity.limit(now),
            usual_duration: member.capacity.call_duration(),
            flow: None,
            unobserved_ahead: member.unobserved(now),
            sample: CallSample {
                input,
                known,
                first_token: None,
                blocked: member.prefill_wait(now),
                lacked_slot: calls_ahead >= speed.slots,
            },
        };
        let member = self.members.get_mut(replica)?;
        if member.total_backlog().is_zero() {
            member.head_started = now;
        }
        member.intake.add(input.0.saturating_sub(cached.0) as f64, now);
        member.backlog = member.backlog.saturating_add(prefill);
        member.calls = member.calls.saturating_add(1);
        member.unanswered = member.unanswered.saturating_add(1);
        Some(ticket)
    }
}

impl ReplicaState {
    const fn is_in_service(&self) -> bool {
        self.breaker.is_closed()
    }

    fn reported_load(&self, now: Mono) -> ServerLoad {
        if now < self.reported_load.1 { self.reported_load.0 } else { ServerLoad::default() }
    }

    fn calls(&self, now: Mono) -> u32 {
        self.calls
            .saturating_add(self.remote_load.0)
            .saturating_add(self.reported_load(now).calls.unwrap_or(0))
    }

    /// Removes a call from the backlog, and returns its part of it. Returns zero if it was removed before.
    fn leave_backlog(&mut self, ticket: &mut ReplicaTicket) -> Duration {
        let prefill = std::mem::take(&mut ticket.prefill);
        self.backlog = self.backlog.saturating_sub(prefill);
        self.unanswered = self.unanswered.saturating_sub((!prefill.is_zero()).into());
        prefill
    }
}

#[cfg(test)]
mod tests;
