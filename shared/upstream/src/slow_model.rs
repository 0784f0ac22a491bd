//! A circuit breaker for a model that is slow, for callers that can choose another model.
//!
//! An open breaker refuses nothing: it only moves the model to the end of a route.

use std::time::Duration;

use base::{Backoff, Mono};

use crate::{BreakerOutcome, OutcomeWindow};

/// The time between two probes. Each costs a client a slow response.
const PROBE_BACKOFF: Backoff = Backoff { first: Duration::from_secs(4), cap: Duration::from_secs(60) };

/// Tracks one model's times to first content.
#[derive(Clone, Debug)]
pub struct SlowModelBreaker {
    limit: Duration,
    window: OutcomeWindow,
    /// When the breaker opened, unless it is closed.
    opened: Option<Mono>,
    next_probe: Mono,
    rounds: u32,
}

impl SlowModelBreaker {
    /// Creates a closed breaker for which first content after `limit` is late.
    pub fn new(limit: Duration) -> Self {
        Self { limit, window: OutcomeWindow::new(limit), opened: None, next_probe: Mono::ZERO, rounds: 0 }
    }

    /// The time after which first content is late.
    pub const fn limit(&self) -> Duration {
        self.limit
    }

    /// Whether calls should prefer other models.
    pub fn is_open(&self, now: Mono) -> bool {
        self.opened.is_some() && now < self.next_probe
    }

    /// Records the start of a call that will be timed. If a probe is due, this call is it.
    pub fn begin(&mut self, now: Mono, random: u64) {
        if self.opened.is_some() && now >= self.next_probe {
            self.schedule_probe(now, random);
        }
    }

    /// Records that a call which `began` had its first content `after` this time. Returns whether the breaker opened.
    ///
    /// The limit is on the 99th percentile. A model that `has_spares` balances its own servers, so it is slow only if
    /// most calls are late.
    pub fn record(&mut self, began: Mono, after: Duration, has_spares: bool, now: Mono, random: u64) -> bool {
        if let Some(opened) = self.opened {
            if began > opened && !self.window.is_late(after) {
                self.opened = None;
                self.window.clear();
            }
            return false;
        }
        self.window.record(BreakerOutcome::Responded(after), now);
        let is_mostly_late = || {
            let counts = self.window.counts(OutcomeWindow::SPAN, now);
            counts.late * 2 > counts.calls
        };
        let opens =
            self.window.is_late(after) && self.window.is_slow(now) && (!has_spares || is_mostly_late());
        if opens {
            if now > self.next_probe + PROBE_BACKOFF.cap {
                self.rounds = 0;
            }
            self.opened = Some(now);
            self.schedule_probe(now, random);
        }
        opens
    }

    fn schedule_probe(&mut self, now: Mono, random: u64) {
        self.next_probe = now + PROBE_BACKOFF.delay(self.rounds, random);
        self.rounds = self.rounds.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Mono {
        Mono::from_nanos(seconds * 1_000_000_000)
    }

    fn respond(breaker: &mut SlowModelBreaker, began: u64, after: u64, has_spares: bool) -> bool {
        breaker.record(at(began), Duration::from_secs(after), has_spares, at(began + after), 0)
    }

    /// REQ RES-1
    #[test]
    fn three_late_calls_open_it_and_only_a_later_fast_call_closes_it() {
        let mut breaker = SlowModelBreaker::new(Duration::from_secs(3));
        assert_eq!([(); 3].map(|()| respond(&mut breaker, 0, 4, false)), [false, false, true]);
        respond(&mut breaker, 3, 1, false);
        assert_eq!([5, 6].map(|now| breaker.is_open(at(now))), [true, false]);
        breaker.begin(at(6), 0);
        respond(&mut breaker, 6, 4, false);
        assert_eq!([9, 10].map(|now| breaker.is_open(at(now))), [true, false]);
        breaker.begin(at(10), 0);
        assert!(breaker.is_open(at(11)));
        respond(&mut breaker, 10, 1, false);
        assert!(!breaker.is_open(at(11)));
    }

    #[test]
    fn a_model_with_several_servers_is_slow_only_if_most_calls_are() {
        let mut breaker = SlowModelBreaker::new(Duration::from_secs(3));
        assert_eq!([(); 4].map(|()| respond(&mut breaker, 3, 1, true)), [false; 4]);
        assert_eq!([(); 5].map(|()| respond(&mut breaker, 0, 4, true)), [false, false, false, false, true]);
    }
}
