//! The schedule and the effect of a basic health check, which a replica gets where a one-token inference is not possible.
//!
//! Such a check may not suit the server, and passing it proves no inference. So clients' calls still decide: a check that
//! has never passed ejects a replica only once, and a pass returns only a replica that the check saw failing.

use std::time::Duration;

use base::Mono;

use crate::{CircuitBreaker, TripReason};

const IDLE_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const EJECTED_INTERVAL: Duration = Duration::from_secs(5);
const MAX_FAILURES: u32 = 3;

/// The result of a basic health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    Passed,
    /// The server failed, perhaps only for this request.
    Failed,
    /// The server cannot serve: it is unreachable, or says that it lacks the model.
    Down,
}

/// The state of one replica's basic health check.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckTracker {
    /// The time of the last check or served call; `None` before the first tick.
    last: Option<Mono>,
    failures: u32,
    is_suspect: bool,
    /// Whether it has passed, and no client was served since while it failed.
    is_trusted: bool,
    is_down: bool,
    /// Whether a client was served after the check had ejected the replica.
    is_refuted: bool,
}

impl CheckTracker {
    /// Whether a check should start. A busy server may be unable to answer one, so it needs a reason.
    pub fn is_due(&mut self, is_busy: bool, now: Mono) -> bool {
        let interval = match self.failures {
            _ if self.is_suspect => RETRY_INTERVAL,
            _ if is_busy && (self.failures == 0 || self.is_refuted) => return false,
            _ if self.is_refuted => IDLE_INTERVAL,
            0 => IDLE_INTERVAL,
            1..MAX_FAILURES => RETRY_INTERVAL,
            MAX_FAILURES.. => EJECTED_INTERVAL,
        };
        now.since(*self.last.get_or_insert(now)) >= interval
    }

    /// Requests a check, because a client's call failed.
    pub const fn mark_suspect(&mut self) {
        self.is_suspect = true;
    }

    /// Records that a client was served.
    pub const fn record_served(&mut self, now: Mono) {
        if self.failures == 0 {
            self.last = Some(now);
        } else if self.failures >= MAX_FAILURES {
            (self.is_trusted, self.is_down, self.is_refuted) = (false, false, true);
        }
    }

    /// Whether the check can be relied on to notice the replica's recovery.
    pub const fn is_down(&self) -> bool {
        self.is_down
    }

    /// Applies an outcome to the replica's breaker. `random` is any random number.
    pub fn record(&mut self, outcome: CheckOutcome, breaker: &mut CircuitBreaker, now: Mono, random: u64) {
        if outcome == CheckOutcome::Passed {
            if self.failures > 0 {
                breaker.close(now);
            }
            *self = Self { last: Some(now), is_trusted: true, ..Self::default() };
            return;
        }
        (self.last, self.is_suspect, self.failures) = (Some(now), false, self.failures.saturating_add(1));
        self.is_down = self.failures >= MAX_FAILURES && (self.is_trusted || outcome == CheckOutcome::Down);
        if self.is_down || self.failures == MAX_FAILURES {
            breaker.open(TripReason::Consecutive, now, random);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CheckOutcome::{Down, Failed, Passed};
    use super::*;

    const NOW: Mono = Mono::ZERO;

    #[test]
    fn a_check_that_never_passed_ejects_a_serving_replica_only_once() {
        let mut check = CheckTracker::default();
        let mut breaker = CircuitBreaker::default();
        (0..3).for_each(|_| check.record(Failed, &mut breaker, NOW, 0));
        assert!(breaker.tripped().is_some() && !check.is_down());
        breaker.reset(NOW);
        check.record_served(NOW);
        (0..9).for_each(|_| check.record(Failed, &mut breaker, NOW, 0));
        assert_eq!(breaker.tripped(), None);
        check.record(Down, &mut breaker, NOW, 0);
        assert!(breaker.tripped().is_some() && check.is_down());
    }

    #[test]
    fn a_pass_returns_only_a_replica_that_the_check_saw_failing() {
        let mut check = CheckTracker::default();
        let mut breaker = CircuitBreaker::default();
        breaker.open(TripReason::Broken, NOW, 0);
        check.record(Passed, &mut breaker, NOW, 0);
        assert!(breaker.tripped().is_some());
        check.record(Down, &mut breaker, NOW, 0);
        check.record(Passed, &mut breaker, NOW, 0);
        assert_eq!(breaker.tripped(), None);
    }
}
