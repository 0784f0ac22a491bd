//! The circuit breaker that holds every verdict on an upstream: closed, open, or latched until an operator resets it.
//!
//! Detectors supply the evidence, and the breaker's place says whom the verdict concerns: a replica, a site, a relay, a
//! key, a model, a tenant or a size of request. An open breaker is half-open whenever a probe is due. It has no probe slot
//! that could leak: the next probe becomes due by the clock, regardless of earlier ones.

mod reason;
mod tenants;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base::Mono;

pub use reason::TripReason;
pub use tenants::TenantBreakers;

/// Slow start: traffic shares after recovery, for two seconds each (starting at a tenth and doubling).
const SLOW_START_SHARES: [f64; 4] = [0.1, 0.2, 0.4, 0.8];

/// The backoff resets after the breaker has been closed for this long.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(30);

/// One verdict. It is closed at first.
#[derive(Clone, Debug, Default)]
pub struct CircuitBreaker {
    /// The breaker latches if it keeps reopening for this long.
    pub(crate) latch_after: Option<Duration>,
    state: BreakerState,
    /// When the current series of openings started, and its length.
    openings: Option<(Mono, u32)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum BreakerState {
    #[default]
    NeverOpened,
    Closed {
        since: Mono,
    },
    Open {
        reason: TripReason,
        since: Mono,
        next_probe: Mono,
    },
    Latched,
}

impl CircuitBreaker {
    pub const fn is_closed(&self) -> bool {
        matches!(self.state, BreakerState::NeverOpened | BreakerState::Closed { .. })
    }

    /// Whether the breaker stays open until [`CircuitBreaker::reset`].
    pub const fn is_latched(&self) -> bool {
        matches!(self.state, BreakerState::Latched)
    }

    /// The reason, if the breaker is open or half-open.
    pub const fn tripped(&self) -> Option<TripReason> {
        if let BreakerState::Open { reason, .. } = self.state { Some(reason) } else { None }
    }

    /// Whether the breaker is open although the upstream serves, only slowly.
    pub const fn is_open_for_slowness(&self) -> bool {
        matches!(self.tripped(), Some(TripReason::Slow | TripReason::Outlier))
    }

    /// When the next probe is due, if the breaker is open or half-open.
    pub const fn next_probe(&self) -> Option<Mono> {
        if let BreakerState::Open { next_probe, .. } = self.state { Some(next_probe) } else { None }
    }

    /// The same, unless the breaker is half-open.
    pub fn blocks_until(&self, now: Mono) -> Option<Mono> {
        self.next_probe().filter(|until| now < *until)
    }

    /// Whether the outcome of a call that `began` then is news, because the breaker has not changed since.
    pub fn is_current(&self, began: Mono) -> bool {
        match self.state {
            BreakerState::NeverOpened => true,
            BreakerState::Closed { since } => began >= since,
            BreakerState::Open { since, .. } => began > since,
            BreakerState::Latched => false,
        }
    }

    /// The fraction of calls that a replica may receive, from 0 to 1.
    pub fn traffic_share(&self, now: Mono) -> f64 {
        match self.state {
            BreakerState::NeverOpened => 1.0,
            BreakerState::Closed { since } => {
                let step = usize::try_from(now.since(since).as_secs() / 2).ok();
                step.and_then(|step| SLOW_START_SHARES.get(step)).copied().unwrap_or(1.0)
            }
            BreakerState::Open { .. } | BreakerState::Latched => 0.0,
        }
    }

    /// Opens the breaker for twice as long as the previous time. `random` is any random number.
    pub fn open(&mut self, reason: TripReason, now: Mono, random: u64) {
        if matches!(self.state, BreakerState::Closed { since } if now.since(since) >= BACKOFF_RESET_AFTER) {
            self.openings = None;
        }
        let (first, round) = self.openings.unwrap_or((now, 0));
        self.openings = Some((first, round.saturating_add(1)));
        if self.latch_after.is_some_and(|after| now.since(first) >= after) {
            self.latch();
        }
        self.enter(reason, now + reason.backoff().delay(round, random), now);
    }

    /// Opens the breaker for as long as an upstream has asked, unless it is open for longer.
    pub fn open_until(&mut self, reason: TripReason, until: Mono, now: Mono) {
        if self.next_probe().is_none_or(|known| known < until) {
            self.enter(reason, until, now);
        }
    }

    /// Returns whether a probe is due. If so, the next is due after `interval`.
    pub fn take_probe(&mut self, interval: Duration, now: Mono) -> bool {
        let BreakerState::Open { next_probe, .. } = &mut self.state else { return false };
        let is_due = now >= *next_probe;
        if is_due {
            *next_probe = now + interval;
        }
        is_due
    }

    /// Makes the next probe due at once, as after one that ended without an outcome.
    pub fn request_probe(&mut self, now: Mono) {
        if let BreakerState::Open { next_probe, .. } = &mut self.state {
            *next_probe = if base::mutant!(BreakerStuck) { Mono::FAR } else { now };
        }
    }

    /// Closes an open breaker. It remembers its backoff for a while.
    pub const fn close(&mut self, now: Mono) {
        if self.tripped().is_some() {
            self.state = BreakerState::Closed { since: now };
        }
    }

    /// Blocks all calls and probes until [`CircuitBreaker::reset`].
    pub const fn latch(&mut self) {
        self.state = BreakerState::Latched;
    }

    /// Closes the breaker from any state, and forgets its backoff.
    pub const fn reset(&mut self, now: Mono) {
        (self.state, self.openings) = (BreakerState::Closed { since: now }, None);
    }

    /// Whether the breaker has opened since it was made or reset.
    pub const fn has_opened(&self) -> bool {
        self.openings.is_some()
    }

    const fn enter(&mut self, reason: TripReason, next_probe: Mono, now: Mono) {
        if !self.is_latched() {
            self.state = BreakerState::Open { reason, since: now, next_probe };
        }
    }
}
