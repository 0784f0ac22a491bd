//! Feeds a replica's circuit breaker with the outcomes of its calls, and schedules its probes.

use std::time::Duration;

use base::Mono;

use super::{ReplicaBalancer, ReplicaState};
use crate::{BreakerOutcome, OutcomeWindow, TripReason};

/// A replica in service gets a probe after this long without a response.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// The interval while its breaker is half-open, and after a failure.
const RETRY_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of replicas' circuit breakers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerOptions {
    /// Limit for the 99th percentile of time to first byte. Defaults to 3 s.
    pub slow: Duration,
    /// The breaker latches if it keeps reopening for this long. Defaults to never.
    pub latch_after: Option<Duration>,
}

impl Default for BreakerOptions {
    fn default() -> Self {
        Self { slow: Duration::from_secs(3), latch_after: None }
    }
}

/// The evidence on a replica that is in service.
#[derive(Clone, Debug)]
pub(super) struct RecentOutcomes {
    pub(super) window: OutcomeWindow,
    next_probe: Mono,
    /// Since the last response, a call has ended ambiguously, so a probe must decide.
    is_suspect: bool,
}

impl RecentOutcomes {
    pub(super) fn new(options: BreakerOptions, now: Mono) -> Self {
        Self {
            window: OutcomeWindow::new(options.slow),
            next_probe: now + IDLE_PROBE_INTERVAL,
            is_suspect: false,
        }
    }
}

impl ReplicaBalancer {
    /// Requests an immediate probe, even if the replica is busy. Returns whether a call has failed since the last
    /// response.
    pub fn mark_suspect(&mut self, replica: usize, now: Mono) -> bool {
        self.members.get_mut(replica).filter(|member| member.breaker.is_closed()).is_some_and(|member| {
            (member.outcomes.is_suspect, member.outcomes.next_probe) = (true, now);
            member.outcomes.window.consecutive_failures() > 0
        })
    }

    /// Whether a replica is in service, and a call has ended ambiguously since its last response.
    pub fn is_suspect(&self, replica: usize) -> bool {
        self.members
            .get(replica)
            .is_some_and(|member| member.breaker.is_closed() && member.outcomes.is_suspect)
    }
}

impl ReplicaState {
    /// Returns whether a probe is due, and schedules the next. A busy replica in service is judged by its calls instead,
    /// unless it is suspect.
    pub(super) fn take_probe(&mut self, now: Mono) -> bool {
        if !self.breaker.is_closed() {
            return self.breaker.take_probe(RETRY_PROBE_INTERVAL, now);
        }
        let is_due = now >= self.outcomes.next_probe && (self.outcomes.is_suspect || self.calls(now) == 0);
        if is_due {
            self.outcomes.next_probe = now + IDLE_PROBE_INTERVAL;
        }
        is_due
    }

    /// Records the outcome of a call or probe that the breaker still awaits. Without an alternative replica, the burst and
    /// timeout rules and a late probe are ignored: a replica that serves most calls is better than none.
    pub(super) fn record_outcome(
        &mut self,
        outcome: BreakerOutcome,
        has_alternative: bool,
        now: Mono,
        random: u64,
    ) {
        let RecentOutcomes { window, next_probe, is_suspect } = &mut self.outcomes;
        let is_success = matches!(outcome, BreakerOutcome::Responded(_));
        *is_suspect &= !is_success;
        *next_probe = now + if is_success { IDLE_PROBE_INTERVAL } else { RETRY_PROBE_INTERVAL };
        let trip = match (self.breaker.tripped(), outcome) {
            (None, _) => window
                .record(outcome, now)
                .filter(|trip| has_alternative || !matches!(trip, TripReason::Burst | TripReason::Timeouts)),
            (Some(TripReason::Slow), BreakerOutcome::Responded(after)) => {
                (has_alternative && window.is_late(after)).then_some(TripReason::Slow)
            }
            (Some(trip), _) => (!is_success).then_some(trip),
        };
        if trip.is_some() || !self.breaker.is_closed() {
            window.clear();
        }
        match trip {
            Some(trip) => self.breaker.open(trip, now, random),
            None => self.breaker.close(now),
        }
    }
}
