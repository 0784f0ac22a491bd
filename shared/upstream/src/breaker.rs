//! A circuit breaker for one instance: closed, open, half-open, or latched for a human (RES-1, RES-5, RES-7).
//!
//! Half-open holds no slot that could be lost: a probe is due every second, whatever became of those before, and the
//! answer to any of them closes the breaker, however long it took. Calls that began before it opened say nothing.

use std::time::Duration;

use base::Mono;

use crate::{Backoff, BreakerOutcome, OutcomeWindow, TripReason};

/// How long an instance is out. Short at first: a restarted model server is back within seconds.
const OPEN_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(30) };
/// After this long without an answer a closed one is probed (RES-5).
const CLOSED_PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Between probes while half-open, and after a failure.
const HALF_OPEN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Shares of calls after a return, two seconds each (RES-5: a tenth, doubling).
const SLOW_START_SHARES: [f64; 4] = [0.1, 0.2, 0.4, 0.8];

/// Closed for this long, a breaker forgets that it was open.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(30);

/// What operators may set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerOptions {
    /// Limit of the 99th percentile of first bytes; 3 s (RES-1).
    pub slow: Duration,
    /// After how long a time of opening again and again it latches (RES-7 names two minutes); never, by default.
    pub latch_after: Option<Duration>,
}

impl Default for BreakerOptions {
    fn default() -> Self {
        Self { slow: Duration::from_secs(3), latch_after: None }
    }
}

/// Ties an outcome to the state in which its call began. Losing it harms nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerGeneration(u64);

/// One instance's breaker.
#[derive(Clone, Debug)]
pub struct CircuitBreaker {
    latch_after: Option<Duration>,
    window: OutcomeWindow,
    state: BreakerState,
    generation: u64,
    /// Since when and how often it opened without being forgiven.
    open_streak: Option<(Mono, u32)>,
    next_probe: Mono,
    /// Since its last answer a call has ended in a way that only a probe can judge.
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
    /// A closed breaker that lets all calls pass.
    #[must_use]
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

    /// The share of calls that may be offered to the instance, 0 to 1.
    #[must_use]
    pub fn traffic_share(&self, now: Mono) -> f64 {
        match self.state {
            BreakerState::Closed { recovered_at } => {
                let step = recovered_at.and_then(|at| usize::try_from(now.since(at).as_secs() / 2).ok());
                step.and_then(|step| SLOW_START_SHARES.get(step)).copied().unwrap_or(1.0)
            }
            BreakerState::Open(_) | BreakerState::Latched => 0.0,
        }
    }

    /// Why it is open or half-open, if it is.
    #[must_use]
    pub const fn tripped(&self) -> Option<TripReason> {
        match self.state {
            BreakerState::Open(trip) => Some(trip),
            BreakerState::Closed { .. } | BreakerState::Latched => None,
        }
    }

    /// Whether it waits for [`CircuitBreaker::reset`].
    #[must_use]
    pub fn is_latched(&self) -> bool {
        self.state == BreakerState::Latched
    }

    /// The pass of a call that begins now.
    #[must_use]
    pub const fn generation(&self) -> BreakerGeneration {
        BreakerGeneration(self.generation)
    }

    /// When the next probe is due.
    #[must_use]
    pub const fn next_probe(&self) -> Mono {
        self.next_probe
    }

    /// A call ended without an outcome. If it was a probe, the next is due at once.
    pub fn abandon(&mut self, generation: BreakerGeneration, now: Mono) {
        if generation == self.generation() && self.tripped().is_some() {
            self.next_probe = if base::mutant!(BreakerStuck) { Mono::FAR } else { now };
        }
    }

    /// Asks for a probe at once, however busy the instance is. Says whether something has failed since its last answer.
    pub fn mark_suspect(&mut self, now: Mono) -> bool {
        if self.traffic_share(now) > 0.0 {
            (self.is_suspect, self.next_probe) = (true, now);
        }
        self.window.consecutive_failures() > 0
    }

    pub(crate) const fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    pub(crate) fn configure(&mut self, options: BreakerOptions) {
        (self.latch_after, self.window) = (options.latch_after, OutcomeWindow::new(options.slow));
    }

    /// Whether a probe is to be made now: an inference of one token, or a caller's call.
    pub fn take_probe(&mut self, now: Mono) -> bool {
        let due = now >= self.next_probe && !self.is_latched();
        if due {
            self.next_probe =
                now + self.tripped().map_or(CLOSED_PROBE_INTERVAL, |_| HALF_OPEN_PROBE_INTERVAL);
        }
        due
    }

    /// Takes the outcome of a call or a probe. `draw` is any random number.
    pub fn record(&mut self, generation: BreakerGeneration, outcome: BreakerOutcome, now: Mono, random: u64) {
        self.record_with_alternative(generation, outcome, true, now, random);
    }

    /// Without a stand-in, an instance that answers most of its calls is better than none.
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
            BreakerState::Open(_) if matches!(outcome, BreakerOutcome::Responded(_)) => self.close(now),
            BreakerState::Open(trip) => self.open(trip, now, random),
            BreakerState::Latched => {}
        }
    }

    /// Opens it, for twice as long as the time before. `draw` is any random number.
    pub fn open(&mut self, trip: TripReason, now: Mono, random: u64) {
        match self.state {
            BreakerState::Latched => return,
            BreakerState::Closed { recovered_at: Some(at) } if now.since(at) >= BACKOFF_RESET_AFTER => {
                self.open_streak = None
            }
            BreakerState::Closed { .. } | BreakerState::Open(_) => {}
        }
        let (since, round) = self.open_streak.unwrap_or((now, 0));
        self.open_streak = Some((since, round.saturating_add(1)));
        let latches = self.latch_after.is_some_and(|after| now.since(since) >= after);
        self.enter(if latches { BreakerState::Latched } else { BreakerState::Open(trip) });
        self.next_probe = now + OPEN_BACKOFF.delay(round, random);
    }

    /// Keeps all calls and probes away until [`CircuitBreaker::reset`].
    pub fn latch(&mut self) {
        self.enter(BreakerState::Latched);
    }

    /// Closes it whatever its state, with a warm-up: a human released the latch, or the instance is new.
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
