//! A circuit breaker for one instance: closed, open, half-open, or latched until an operator resets it.
//!
//! The half-open state has no probe slot that could leak. A probe is due every second regardless of earlier ones, and a
//! response to any of them closes the breaker, however late it is. Outcomes of calls that started before the breaker
//! opened are ignored.

use std::time::Duration;

use base::{Backoff, Mono};

use crate::{BreakerOutcome, OutcomeWindow, TripReason};

/// How long the breaker stays open. It starts short, because a restarted model server is back within seconds.
const OPEN_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(30) };
/// A closed breaker requests a probe after this long without a response.
const CLOSED_PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Probe interval while half-open, and after a failure.
const HALF_OPEN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Slow start: traffic shares after recovery, for two seconds each (starting at a tenth and doubling).
const SLOW_START_SHARES: [f64; 4] = [0.1, 0.2, 0.4, 0.8];

/// The backoff resets after the breaker has been closed for this long.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(30);

/// Circuit breaker settings.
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

/// Ties an outcome to the breaker state in which its call started. Dropping it is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerGeneration(u64);

/// The circuit breaker of one instance.
#[derive(Clone, Debug)]
pub struct CircuitBreaker {
    latch_after: Option<Duration>,
    window: OutcomeWindow,
    state: BreakerState,
    generation: u64,
    /// When the current series of openings started, and its length.
    open_streak: Option<(Mono, u32)>,
    next_probe: Mono,
    /// Since the last response, a call has ended ambiguously, so a probe must decide.
    is_suspect: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BreakerState {
    Closed {
        recovered_at: Option<Mono>,
    },
    /// Half-open from the first probe on.
    Open(TripReason),
    Latched,
}

impl CircuitBreaker {
    /// Creates a closed breaker that admits all calls.
    pub fn new(options: BreakerOptions, now: Mono) -> Self {
        Self {
            latch_after: options.latch_after,
            window: OutcomeWindow::new(options.slow),
            state: BreakerState::Closed { recovered_at: None },
            generation: 0,
            open_streak: None,
            is_suspect: false,
            next_probe: now + CLOSED_PROBE_INTERVAL,
        }
    }

    /// The fraction of calls that the instance may receive, from 0 to 1.
    pub fn traffic_share(&self, now: Mono) -> f64 {
        match self.state {
            BreakerState::Closed { recovered_at } => {
                let step = recovered_at.and_then(|at| usize::try_from(now.since(at).as_secs() / 2).ok());
                step.and_then(|step| SLOW_START_SHARES.get(step)).copied().unwrap_or(1.0)
            }
            BreakerState::Open(_) | BreakerState::Latched => 0.0,
        }
    }

    /// The trip reason, if the breaker is open or half-open.
    pub const fn tripped(&self) -> Option<TripReason> {
        match self.state {
            BreakerState::Open(trip) => Some(trip),
            BreakerState::Closed { .. } | BreakerState::Latched => None,
        }
    }

    /// Whether the breaker is open although the instance serves, only slowly.
    pub const fn is_open_for_slowness(&self) -> bool {
        matches!(self.tripped(), Some(TripReason::Slow | TripReason::Outlier))
    }

    /// Whether the breaker stays open until [`CircuitBreaker::reset`].
    pub fn is_latched(&self) -> bool {
        self.state == BreakerState::Latched
    }

    /// The generation to record for a call that starts now.
    pub const fn generation(&self) -> BreakerGeneration {
        BreakerGeneration(self.generation)
    }

    /// When the next probe is due.
    pub const fn next_probe(&self) -> Mono {
        self.next_probe
    }

    /// Handles a call that ended without an outcome. If it was a probe, the next one is due at once.
    pub fn abandon(&mut self, generation: BreakerGeneration, now: Mono) {
        if generation == self.generation() && self.tripped().is_some() {
            self.next_probe = if base::mutant!(BreakerStuck) { Mono::FAR } else { now };
        }
    }

    /// Requests an immediate probe, even if the instance is busy. Returns whether a call has failed since the last
    /// response.
    pub fn mark_suspect(&mut self, now: Mono) -> bool {
        if self.traffic_share(now) > 0.0 {
            (self.is_suspect, self.next_probe) = (true, now);
        }
        self.window.consecutive_failures() > 0
    }

    /// Whether a call has ended ambiguously since the last response.
    pub const fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    pub(crate) fn configure(&mut self, options: BreakerOptions) {
        (self.latch_after, self.window) = (options.latch_after, OutcomeWindow::new(options.slow));
    }

    /// Returns whether a probe is due, and schedules the next. A probe is a one-token inference or a client's call.
    pub fn take_probe(&mut self, now: Mono) -> bool {
        let due = now >= self.next_probe && !self.is_latched();
        if due {
            self.next_probe =
                now + self.tripped().map_or(CLOSED_PROBE_INTERVAL, |_| HALF_OPEN_PROBE_INTERVAL);
        }
        due
    }

    /// Records the outcome of a call or a probe. `random` is any random number.
    pub fn record(&mut self, generation: BreakerGeneration, outcome: BreakerOutcome, now: Mono, random: u64) {
        self.record_with_alternative(generation, outcome, true, now, random);
    }

    /// Without an alternative instance, the burst and timeout rules and a late probe are ignored: an instance that serves
    /// most calls is better than none.
    pub(crate) fn record_with_alternative(
        &mut self,
        generation: BreakerGeneration,
        outcome: BreakerOutcome,
        has_alternative: bool,
        now: Mono,
        random: u64,
    ) {
        if generation != self.generation() {
            return;
        }
        self.is_suspect &= !matches!(outcome, BreakerOutcome::Responded(_));
        match self.state {
            BreakerState::Closed { .. } => {
                let trip = self.window.record(outcome, now);
                self.next_probe = now
                    + if self.window.consecutive_failures() == 0 {
                        CLOSED_PROBE_INTERVAL
                    } else {
                        HALF_OPEN_PROBE_INTERVAL
                    };
                if let Some(trip) = trip.filter(|trip| {
                    has_alternative || !matches!(trip, TripReason::Burst | TripReason::Timeouts)
                }) {
                    self.open(trip, now, random);
                }
            }
            BreakerState::Open(TripReason::Slow)
                if has_alternative
                    && matches!(outcome, BreakerOutcome::Responded(after) if self.window.is_late(after)) =>
            {
                self.open(TripReason::Slow, now, random);
            }
            BreakerState::Open(_) if matches!(outcome, BreakerOutcome::Responded(_)) => self.close(now),
            BreakerState::Open(trip) => self.open(trip, now, random),
            BreakerState::Latched => {}
        }
    }

    /// Opens the breaker for twice as long as the previous time. `random` is any random number.
    pub fn open(&mut self, trip: TripReason, now: Mono, random: u64) {
        match self.state {
            BreakerState::Latched => return,
            BreakerState::Closed { recovered_at: Some(at) } if now.since(at) >= BACKOFF_RESET_AFTER => {
                self.open_streak = None;
            }
            BreakerState::Closed { .. } | BreakerState::Open(_) => {}
        }
        let (since, round) = self.open_streak.unwrap_or((now, 0));
        self.open_streak = Some((since, round.saturating_add(1)));
        let latches = self.latch_after.is_some_and(|after| now.since(since) >= after);
        self.enter(if latches { BreakerState::Latched } else { BreakerState::Open(trip) });
        self.next_probe = now + OPEN_BACKOFF.delay(round, random);
    }

    /// Blocks all calls and probes until [`CircuitBreaker::reset`].
    pub fn latch(&mut self) {
        self.enter(BreakerState::Latched);
    }

    /// Closes the breaker from any state, with slow start. Used for a new instance and when an operator releases the
    /// latch.
    pub fn reset(&mut self, now: Mono) {
        self.open_streak = None;
        self.close(now);
    }

    pub(crate) const fn window(&self) -> &OutcomeWindow {
        &self.window
    }

    fn close(&mut self, now: Mono) {
        self.enter(BreakerState::Closed { recovered_at: Some(now) });
        self.next_probe = now + CLOSED_PROBE_INTERVAL;
    }

    fn enter(&mut self, state: BreakerState) {
        self.state = state;
        self.generation += 1;
        self.window.clear();
    }
}

#[cfg(test)]
mod tests;
