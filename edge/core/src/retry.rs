//! Whether a failed attempt is followed by another, and when (RES-3).
//!
//! Nothing is tried again once a byte of the answer reached the caller. What never reached an upstream (no connection,
//! a broken link) goes elsewhere at once, to as many targets as the plan has within [`MAX_ATTEMPTS`]. An upstream that
//! answered 429 or 5xx, or took too long, is followed by at most [`MAX_UPSTREAM_RETRIES`] others: at once where the plan
//! has another target, since waiting protects only the one that refused; at the same target only for 429 and 503 and
//! after a back-off. Any other 4xx is the caller's and final. A node that does not know the model is given one back-off to
//! hear of it: a configuration reaches nodes one after the other. Every retry is paid from a [`RetryBudget`] that calls fill,
//! so that retries stay a small share of the load when much fails at once.

use std::time::Duration;

use base::{Code, Elsewhere, Mono};

/// Attempts of one call, the first included.
pub const MAX_ATTEMPTS: u16 = 6;

/// Retries after upstreams that may have started work (RES-3: at most 2).
pub const MAX_UPSTREAM_RETRIES: u16 = 2;

/// First back-off before the same target is asked again (RES-3: 300 ms); doubled each time.
const INITIAL_BACKOFF: Duration = Duration::from_millis(300);

/// The longest back-off and the longest `Retry-After` worth waiting for with a caller on the line.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// How long a call may wait for a place at a model's servers when all of them are full. A caller on the line rather waits
/// than comes again; beyond this it should know.
pub const MAX_QUEUE_WAIT: Duration = Duration::from_secs(20);

/// What is known of an attempt that failed before its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedAttempt {
    /// What happened.
    pub code: Code,
    /// Whether the upstream may have started work.
    pub reached_upstream: bool,
    /// When the upstream asked to come back.
    pub retry_after: Option<Duration>,
}

/// What follows a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// Another target, at once; the same one again, when there is no other and that may help.
    Failover {
        /// How to ask the same target again; `None`: it would not help.
        same_target: Option<SameTargetRetry>,
    },
    /// The caller gets the failure.
    Stop,
}

/// How a target is asked once more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SameTargetRetry {
    /// After a back-off.
    After(Duration),
    /// At once, and the call waits there for a place, for [`MAX_QUEUE_WAIT`] at most: nothing else serves the model.
    Queue,
}

impl FailedAttempt {
    /// Whether the node that was asked has no server of the model. One whose servers are out says when to come back.
    #[must_use]
    pub const fn is_unknown_model(&self) -> bool {
        matches!(self.code, Code::NoTarget) && self.retry_after.is_none() && !self.reached_upstream
    }

    /// Whether the target had no place for the call, and nothing was asked of an upstream.
    const fn is_full(&self) -> bool {
        matches!(self.code, Code::ModelOverloaded) && !self.reached_upstream
    }
}

/// The retries of one call so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryState {
    attempts: u16,
    upstream_attempts: u16,
    /// Whether the call already waited for a place.
    queued: bool,
    /// Whether it already waited before it asked a target again.
    backed_off: bool,
}

impl RetryState {
    /// Takes note of a failed attempt and says what follows. `drawn` spreads waits.
    pub fn on_failure(&mut self, failed: &FailedAttempt, random: u64) -> RetryDecision {
        self.attempts += 1;
        self.upstream_attempts += u16::from(failed.reached_upstream);
        let elsewhere = match failed.code.elsewhere() {
            Elsewhere::Yes => true,
            Elsewhere::No => false,
        };
        if !elsewhere || self.attempts >= MAX_ATTEMPTS || self.upstream_attempts > MAX_UPSTREAM_RETRIES {
            return RetryDecision::Stop;
        }
        if failed.is_full() && !self.queued {
            return RetryDecision::Failover { same_target: Some(SameTargetRetry::Queue) };
        }
        RetryDecision::Failover { same_target: self.backoff(failed, random).map(SameTargetRetry::After) }
    }

    /// The call waits for a place now; it does so once.
    pub const fn mark_queued(&mut self) {
        self.queued = true;
    }

    /// The call waits now before it asks a target again.
    pub const fn mark_backed_off(&mut self) {
        self.backed_off = true;
    }

    fn backoff(self, failed: &FailedAttempt, random: u64) -> Option<Duration> {
        let waiting_helps = matches!(
            failed.code,
            Code::UpstreamRateLimited
                | Code::ModelOverloaded
                | Code::UpstreamUnreachable
                | Code::MeshUnreachable
        );
        let doubled = if failed.is_unknown_model() && !self.backed_off {
            INITIAL_BACKOFF
        } else if waiting_helps && !failed.is_full() && self.attempts <= MAX_UPSTREAM_RETRIES {
            INITIAL_BACKOFF.saturating_mul(1 << (self.attempts - 1).min(8))
        } else {
            return None;
        };
        // Between one half and the whole of it, so that calls that failed together do not come back together.
        let share = u32::try_from(random % 512).unwrap_or_default() + 512;
        let wait = failed.retry_after.unwrap_or_default().max(doubled * share / 1024);
        (wait <= MAX_BACKOFF).then_some(wait)
    }
}

/// Thousandths of a retry that each call adds: retries are at most a fifth of calls in the long run.
const DEPOSIT_PER_CALL: u64 = 200;

/// Retries per second that are there whatever the load.
const MIN_RETRIES_PER_SECOND: u64 = 10;

/// Thousandths that can be saved up: one dead target of many must not fail the calls that were under way.
const MAX_BALANCE: u64 = 1_000_000;

/// A node's allowance of retries, in thousandths of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryBudget {
    balance: u64,
    refilled_at: Mono,
}

impl RetryBudget {
    /// A full allowance.
    #[must_use]
    pub const fn new(now: Mono) -> Self {
        Self { balance: MAX_BALANCE, refilled_at: now }
    }

    /// A call was made.
    pub fn deposit(&mut self) {
        self.balance = (self.balance + DEPOSIT_PER_CALL).min(MAX_BALANCE);
    }

    /// Whether a retry may be made now; takes it from the allowance.
    pub fn try_withdraw(&mut self, now: Mono) -> bool {
        let elapsed = u64::try_from(now.since(self.refilled_at).as_millis()).unwrap_or(u64::MAX);
        self.balance =
            self.balance.saturating_add(elapsed.saturating_mul(MIN_RETRIES_PER_SECOND)).min(MAX_BALANCE);
        self.refilled_at = now.max(self.refilled_at);
        match self.balance.checked_sub(1_000) {
            Some(left) => {
                self.balance = left;
                true
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_never_reached_an_upstream_walks_the_whole_plan_at_once() {
        let mut retries = RetryState::default();
        let broken = failed(Code::MeshUnreachable, false);
        for _ in 1..MAX_ATTEMPTS {
            assert!(matches!(retries.on_failure(&broken, 0), RetryDecision::Failover { .. }));
        }
        assert_eq!(retries.on_failure(&broken, 0), RetryDecision::Stop);
    }

    #[test]
    fn an_upstream_that_answered_is_followed_by_two_others_at_most() {
        let mut retries = RetryState::default();
        let busy = failed(Code::UpstreamError, true);
        assert_eq!(retries.on_failure(&busy, 0), RetryDecision::Failover { same_target: None });
        assert_eq!(retries.on_failure(&busy, 0), RetryDecision::Failover { same_target: None });
        assert_eq!(retries.on_failure(&busy, 0), RetryDecision::Stop);
    }

    #[test]
    fn a_fault_of_the_caller_is_final() {
        for code in [Code::InvalidRequest, Code::ContextTooLong, Code::ContentFiltered, Code::UpstreamCut] {
            assert_eq!(RetryState::default().on_failure(&failed(code, true), 0), RetryDecision::Stop);
        }
    }

    #[test]
    fn the_same_target_is_asked_again_after_growing_waits_that_heed_retry_after() {
        let mut retries = RetryState::default();
        let limited = failed(Code::UpstreamRateLimited, true);
        let wait = |ms| RetryDecision::Failover {
            same_target: Some(SameTargetRetry::After(Duration::from_millis(ms))),
        };
        assert_eq!(retries.on_failure(&limited, 0), wait(150));
        assert_eq!(retries.on_failure(&limited, 0), wait(300));
        let told = FailedAttempt { retry_after: Some(Duration::from_secs(1)), ..limited };
        assert_eq!(RetryState::default().on_failure(&told, 0), wait(1_000));
        let long = FailedAttempt { retry_after: Some(Duration::from_secs(30)), ..limited };
        assert_eq!(RetryState::default().on_failure(&long, 0), RetryDecision::Failover { same_target: None });
    }

    #[test]
    fn a_node_that_does_not_know_the_model_is_waited_for_once() {
        let (mut retries, unknown) = (RetryState::default(), failed(Code::NoTarget, false));
        let soon = Some(SameTargetRetry::After(Duration::from_millis(150)));
        for _node in 0..3 {
            assert_eq!(retries.on_failure(&unknown, 0), RetryDecision::Failover { same_target: soon });
        }
        retries.mark_backed_off();
        assert_eq!(retries.on_failure(&unknown, 0), RetryDecision::Failover { same_target: None });
        let out = FailedAttempt { retry_after: Some(Duration::from_millis(100)), ..unknown };
        assert_eq!(RetryState::default().on_failure(&out, 0), RetryDecision::Failover { same_target: None });
    }

    #[test]
    fn a_call_without_a_place_waits_in_line_once() {
        let mut retries = RetryState::default();
        let full = FailedAttempt {
            retry_after: Some(Duration::from_secs(1)),
            ..failed(Code::ModelOverloaded, false)
        };
        assert_eq!(
            retries.on_failure(&full, 0),
            RetryDecision::Failover { same_target: Some(SameTargetRetry::Queue) }
        );
        retries.mark_queued();
        assert_eq!(retries.on_failure(&full, 0), RetryDecision::Failover { same_target: None });
    }

    proptest! {
        #[test]
        fn retries_never_exceed_the_saved_the_calls_and_the_time(
            calls in 0u64..2_000, seconds in 0u64..100, wanted in 0u64..5_000,
        ) {
            let mut budget = RetryBudget::new(Mono::ZERO);
            while budget.try_withdraw(Mono::ZERO) {}
            (0..calls).for_each(|_| budget.deposit());
            let now = Mono::ZERO + Duration::from_secs(seconds);
            let taken = (0..wanted).filter(|_| budget.try_withdraw(now)).count() as u64;
            let allowed = (calls * DEPOSIT_PER_CALL + seconds * 1_000 * MIN_RETRIES_PER_SECOND).min(MAX_BALANCE) / 1_000;
            prop_assert_eq!(taken, wanted.min(allowed));
        }
    }

    fn failed(code: Code, reached_upstream: bool) -> FailedAttempt {
        FailedAttempt { code, reached_upstream, retry_after: None }
    }
}
