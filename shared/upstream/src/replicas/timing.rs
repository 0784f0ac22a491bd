//! The expected times at a replica, from its configured or learned speed, and the observations that it is learned from.

use std::time::Duration;

use base::{Mono, Tokens, Usage};
use wire::catalog::SpeedProfile;
use wire::regions::CallTiming;

use super::{ReplicaBalancer, ReplicaState, ReplicaTicket};
use crate::ModelSpeed;
use crate::capacity::TimingSample;
use crate::speed::fit::{Terms, dot};
use crate::speed::learned::CallSample;
use crate::speed::rounded;

/// The slots that are reported for a replica that has never been full, unless it has run over half as many calls.
const ASSUMED_SLOTS: u32 = 32;
/// Even at a server that prefills in parallel, earlier calls count this much.
const MIN_SERIAL_SHARE: f64 = 0.05;
/// A first token that takes this much longer than expected may have waited for a slot.
const LATE: Duration = Duration::from_millis(100);
/// Up to this ratio, a replica counts as no slower than expected or than the others.
const EXPLAINED_SLOWDOWN: f64 = 1.25;

impl ReplicaBalancer {
    /// Learns from a client's call that has just succeeded, unless it has already. Returns its response times for the
    /// region's other edges, unless the server's metrics decide on its limit.
    pub fn learn(
        &mut self,
        ticket: &mut ReplicaTicket,
        usage: Option<&Usage>,
        now: Mono,
    ) -> Option<CallTiming> {
        let member = self.members.get_mut(ticket.replica)?;
        if std::mem::replace(&mut ticket.is_learned, true) {
            return None;
        }
        member.last_end = now;
        let calls = ticket.load();
        let first_token = ticket.sample.first_token;
        let total = now.since(ticket.started);
        let (uncached, output) = usage.map_or((ticket.sample.input, Tokens(0)), |usage| {
            (Tokens(usage.input.0.saturating_sub(usage.cached_input.0)), usage.output)
        });
        member.capacity.on_success(TimingSample::new(calls, first_token, total, uncached, output), now);
        let call = member.without_slot_wait(ticket, now);
        member.estimate.observe_call(&mut self.estimate, call, usage, now);
        let ms = |time: Duration| rounded(time.as_secs_f64() * 1e3);
        member.capacity.uses_timing(now).then(|| CallTiming {
            calls,
            first_token_ms: first_token.map(ms),
            total_ms: ms(total),
            uncached_tokens: uncached.0.try_into().unwrap_or(u32::MAX),
            output_tokens: output.0.try_into().unwrap_or(u32::MAX),
        })
    }

    /// Learns a replica's limit from a call of another edge.
    pub fn add_remote_timing(&mut self, replica: usize, timing: CallTiming, now: Mono) {
        let duration = |ms: u32| Duration::from_millis(ms.into());
        let sample = TimingSample::new(
            timing.calls,
            timing.first_token_ms.map(duration),
            duration(timing.total_ms),
            Tokens(timing.uncached_tokens.into()),
            Tokens(timing.output_tokens.into()),
        );
        if let Some(member) = self.members.get_mut(replica) {
            member.capacity.on_remote_success(sample, now);
        }
    }

    /// A replica's speed, for input as the edge estimates it.
    pub(super) fn speed_of(&self, member: &ReplicaState, now: Mono) -> ModelSpeed {
        self.configured.unwrap_or_else(|| ModelSpeed {
            slots: member.slots(now).unwrap_or(u32::MAX),
            ..self.speed_from(member.estimate.coefficients(&self.estimate, now))
        })
    }

    /// The speed of all replicas' calls together.
    pub(super) fn common_speed(&self) -> ModelSpeed {
        self.configured.unwrap_or_else(|| self.speed_from(self.estimate.coefficients()))
    }

    fn speed_from(&self, coefficients @ [fixed, input, output, _serial]: Terms) -> ModelSpeed {
        ModelSpeed {
            prefill_us: rounded(fixed * 1e6).max(1),
            token_ns: rounded(input * self.estimate.tokens(Tokens(1)) * 1e9).max(1),
            square_ps: 0,
            decode_us: rounded(output * 1e6),
            slots: u32::MAX,
            call_ms: rounded(
                dot([1.0, self.estimate.uncached, self.estimate.output, 0.0], coefficients) * 1e3,
            ),
        }
    }

    /// The share of a prefill's time for which it delays later calls.
    fn serial_share(&self, member: &ReplicaState, now: Mono) -> f64 {
        let [.., serial] = member.estimate.coefficients(&self.estimate, now);
        self.configured.map_or_else(|| serial.max(MIN_SERIAL_SHARE), |_| 1.0)
    }

    /// The expected time until a replica starts to prefill a new call.
    pub(super) fn wait(&self, member: &ReplicaState, now: Mono) -> Duration {
        if self.configured.is_none() && !self.estimate.is_known() {
            // The assumed speed may be far too high, so it says nothing about how much of a backlog is done.
            return member.total_backlog().saturating_add(member.unobserved_total);
        }
        let prefill = member.prefill_wait(now).mul_f64(self.serial_share(member, now));
        let speed = self.speed_of(member, now);
        let calls = member.calls(now);
        // On average, half of the time until the next call ends has passed.
        prefill.max((speed.slot_wait(calls, 1) + speed.slot_wait(calls.saturating_sub(1), 1)) / 2)
    }

    /// Whether a replica is as fast as the others and as expected, so that its long times are due to long prompts.
    pub(super) fn is_latency_explained(&self, replica: usize, now: Mono) -> bool {
        let typical = |coefficients| dot([1.0, self.estimate.uncached, 0.0, 0.0], coefficients);
        self.members.get(replica).filter(|_| self.estimate.is_known()).is_some_and(|member| {
            let relative = typical(member.estimate.coefficients(&self.estimate, now))
                / typical(self.estimate.coefficients());
            member.slowdown.max(relative) < EXPLAINED_SLOWDOWN
        })
    }

    /// See [`super::Occupancy::speed`]. Rates are averaged, so that the replicas' capacities add up.
    pub(super) fn mean_speed<'a>(
        &self,
        members: impl Iterator<Item = &'a ReplicaState>,
        now: Mono,
    ) -> Option<SpeedProfile> {
        let mut sums = [0.0; 4];
        let mut count = 0.0;
        let uncached = self.estimate.uncached.max(1.0);
        // A replica that has never been full is assumed to be like those that have.
        let known_slots = self.members.iter().filter_map(|member| member.slots(now)).max();
        for member in members {
            let learned = member.estimate.coefficients(&self.estimate, now);
            let [fixed, input, output, _serial] = self.configured.map_or(learned, ModelSpeed::coefficients);
            let slots = self.configured.map(|speed| speed.slots).or_else(|| member.slots(now));
            let slots = slots.or_else(|| known_slots.map(|known| known.max(member.estimate.peak_running)));
            let slots =
                slots.unwrap_or_else(|| member.estimate.peak_running.saturating_mul(2).max(ASSUMED_SLOTS));
            // A profile describes serial prefill, so a server that prefills in parallel counts as a faster one.
            let prefill = (fixed + input * uncached).max(1e-6);
            let calls_per_s = 1.0 / (prefill * self.serial_share(member, now));
            let values = [calls_per_s, fixed / prefill, 1.0 / output.max(1e-6), slots.into()];
            sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
            count += 1.0;
        }
        let [calls_per_s, fixed_share, decode_rate, slots] = sums.map(|sum| sum / count);
        (self.estimate.is_known() && count > 0.0).then(|| SpeedProfile {
            first_token_ms: rounded(fixed_share / calls_per_s * 1e3),
            prefill_tokens_per_s: rounded(uncached * calls_per_s / (1.0 - fixed_share))
                .clamp(1, 1_000_000_000),
            decode_tokens_per_s: rounded(decode_rate).max(1),
            slots: rounded(slots).max(1),
            input_tokens: rounded(uncached),
            output_tokens: rounded(self.estimate.output),
        })
    }
}

impl ReplicaState {
    /// The calls that can start without a wait, if the replica has been full.
    fn slots(&self, now: Mono) -> Option<u32> {
        self.estimate.slots(now).into_iter().chain(self.capacity.slots(now)).min()
    }

    /// A call that has ended, and its duration. A whole response does not show its wait for a slot, so that is estimated
    /// from the calls ahead of it. Otherwise a full replica's speed would be unknown or too low.
    fn without_slot_wait(&self, ticket: &ReplicaTicket, now: Mono) -> (CallSample, Duration) {
        let total = now.since(ticket.started);
        match self
            .slots(now)
            .filter(|slots| ticket.sample.first_token.is_none() && ticket.calls_ahead >= *slots)
        {
            Some(slots) => {
                let served = total.saturating_mul(slots) / ticket.calls_ahead.saturating_add(1);
                (CallSample { lacked_slot: false, ..ticket.sample }, served)
            }
            None => (ticket.sample, total),
        }
    }

    pub(super) const fn total_backlog(&self) -> Duration {
        self.backlog.saturating_add(self.remote_load.1)
    }

    /// The remaining prefill of this edge's non-streaming calls.
    pub(super) fn unobserved(&self, now: Mono) -> Duration {
        self.unobserved_until.since(now).min(self.unobserved_total)
    }

    /// The time that the calls without a first token need, one after another.
    pub(super) fn prefill_wait(&self, now: Mono) -> Duration {
        let backlog = self.total_backlog();
        let elapsed = now.since(self.head_started);
        // If prefill is overdue, each waiting call is assumed to need that long again, so a hung replica scores ever worse.
        let overdue = elapsed.saturating_sub(backlog);
        let observed =
            backlog.saturating_sub(elapsed).saturating_add(overdue.saturating_mul(self.unanswered));
        observed.saturating_add(self.unobserved(now))
    }

    /// Notes a stream's first token, after the call has left the backlog.
    pub(super) fn observe_first_token(&mut self, ticket: &mut ReplicaTicket, prefill: Duration, now: Mono) {
        let took = now.since(ticket.started);
        let sample = &mut ticket.sample;
        sample.first_token = Some(took);
        sample.blocked = self.head_started.since(ticket.started).max(ticket.unobserved_ahead).min(took);
        self.head_started = now;
        // Other edges' counts lag too much for this, and a server's own gauge is better.
        if self.remote_load.0 == 0 && self.reported_load(now).waiting.is_none() {
            let running = self.calls.saturating_sub(self.unanswered);
            let followed_an_end = self.last_end > ticket.started + sample.blocked + LATE;
            let waited =
                followed_an_end && ticket.calls_ahead >= running && took > sample.blocked + prefill + LATE;
            self.estimate.observe_running(running, waited, now);
            sample.lacked_slot |= waited && running >= self.estimate.peak_running;
        }
    }
}
