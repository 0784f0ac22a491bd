//! Retry policy: whether and when a failed attempt is followed by another.
//!
//! - Nothing is retried once a byte of the response has reached the client.
//! - An attempt that never reached an upstream (no connection, broken link) fails over immediately, up to
//!   [`MAX_ATTEMPTS`] attempts.
//! - After a 429, a 5xx or a timeout from an upstream, at most [`MAX_UPSTREAM_RETRIES`] retries follow. Another target
//!   is tried immediately, since a backoff protects only the upstream that failed. The same target is retried only for
//!   429, 5xx and connection failures, after a backoff.
//! - A request that one model refuses as too long, too large or not permitted goes on to other targets, and is never
//!   repeated. Any other 4xx is the client's error and is final.
//! - A node that does not know the model gets one retry after a backoff, because configuration does not reach all nodes
//!   at once.
//!
//! Every retry is paid from a [`RetryBudget`] that calls refill, so retries remain a small share of the load during
//! widespread failures.

use std::time::Duration;

use base::{Code, Elsewhere, Mono};

/// Maximum attempts per call, including the first.
pub const MAX_ATTEMPTS: u16 = 6;

/// Maximum retries after attempts that an upstream may have started to process.
pub const MAX_UPSTREAM_RETRIES: u16 = 2;

/// Initial backoff before retrying the same target; doubles with each attempt.
const INITIAL_BACKOFF: Duration = Duration::from_millis(300);

/// The longest backoff or `Retry-After` that is worth keeping a client waiting for.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// How long a call may queue for a slot when all of a model's servers are full. A client prefers waiting to retrying,
/// but after this long it should get an error.
pub const MAX_QUEUE_WAIT: Duration = Duration::from_secs(20);

/// An attempt that failed before the first byte of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedAttempt {
    /// The error code.
    pub code: Code,
    /// Whether the upstream may have started work.
    pub reached_upstream: bool,
    /// The upstream's `Retry-After`.
    pub retry_after: Option<Duration>,
    /// Whether one server answered with a 5xx status. If several did, the call has had its retries.
    pub is_single_5xx: bool,
}

/// The action after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// Try another target immediately.
    Failover {
        /// How to retry the same target if there is no other; `None` if that would not help.
        same_target: Option<SameTargetRetry>,
    },
    /// Return the error to the client.
    Stop,
}

/// How to retry the same target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SameTargetRetry {
    /// After this backoff.
    After(Duration),
    /// Immediately, queueing there for a slot for at most [`MAX_QUEUE_WAIT`], because nothing else serves the model.
    Queue,
}

impl FailedAttempt {
    /// Whether the node has no server for the model. A node whose servers are merely ejected sends `Retry-After`.
    pub const fn is_unknown_model(&self) -> bool {
        matches!(self.code, Code::NoTarget) && self.retry_after.is_none() && !self.reached_upstream
    }

    /// Whether a node that drains or is overloaded turned the call away.
    pub const fn is_declined(&self) -> bool {
        matches!(self.code, Code::Draining | Code::Overloaded) && !self.reached_upstream
    }

    /// Whether the upstream refused a request that another may accept.
    pub const fn is_refusal(&self) -> bool {
        // A pool that lacks an adapter says so without calling a replica.
        matches!(self.code, Code::ModelNotFound)
            || (self.reached_upstream
                && matches!(
                    self.code,
                    Code::ContextTooLong
                        | Code::BodyTooLarge
                        | Code::Forbidden
                        | Code::NotFound
                        | Code::ClientCredentialLimited
                ))
    }

    /// Whether the target had no free slot, so that no upstream was called.
    pub const fn is_full(&self) -> bool {
        matches!(self.code, Code::ModelOverloaded) && !self.reached_upstream
    }
}

/// The retry state of one call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryState {
    attempts: u16,
    upstream_attempts: u16,
    /// Whether the call has already queued for a slot.
    queued: bool,
    /// Whether the call has already backed off.
    backed_off: bool,
    /// Retries that a model's `retries` allows beyond [`MAX_UPSTREAM_RETRIES`].
    extra_retries: u16,
}

impl RetryState {
    /// Raises the limit of retries to those of a model that the call has tried.
    pub fn allow_retries(&mut self, retries: u8) {
        self.extra_retries = self.extra_retries.max(u16::from(retries).saturating_sub(MAX_UPSTREAM_RETRIES));
    }

    const fn max_retries(self) -> u16 {
        MAX_UPSTREAM_RETRIES + self.extra_retries
    }

    /// Records a failed attempt and decides the next action. `random` provides jitter.
    pub fn on_failure(&mut self, failed: &FailedAttempt, random: u64) -> RetryDecision {
        self.attempts += 1;
        self.upstream_attempts += u16::from(failed.reached_upstream && !failed.is_refusal());
        let elsewhere = match failed.code.elsewhere() {
            Elsewhere::Yes => true,
            Elsewhere::No => failed.is_refusal() || failed.is_declined(),
        };
        if !elsewhere || self.attempts >= MAX_ATTEMPTS || self.upstream_attempts > self.max_retries() {
            return RetryDecision::Stop;
        }
        if failed.is_full() && !self.queued {
            return RetryDecision::Failover { same_target: Some(SameTargetRetry::Queue) };
        }
        RetryDecision::Failover { same_target: self.backoff(failed, random).map(SameTargetRetry::After) }
    }

    /// Records that the call queues for a slot, which it may do only once.
    pub const fn mark_queued(&mut self) {
        self.queued = true;
    }

    /// Records that the call backs off before retrying a target.
    pub const fn mark_backed_off(&mut self) {
        self.backed_off = true;
    }

    /// Whether the call has backed off before retrying a target.
    pub const fn has_backed_off(&self) -> bool {
        self.backed_off
    }

    fn backoff(self, failed: &FailedAttempt, random: u64) -> Option<Duration> {
        let waiting_helps = matches!(
            failed.code,
            Code::UpstreamRateLimited
                | Code::ModelOverloaded
                | Code::UpstreamUnreachable
                | Code::MeshUnreachable
        ) || (failed.is_single_5xx
            && matches!(failed.code, Code::UpstreamError | Code::UpstreamTimeout));
        let doubled = if failed.is_unknown_model() && !self.backed_off {
            INITIAL_BACKOFF
        } else if waiting_helps && !failed.is_full() && self.attempts <= self.max_retries() {
            INITIAL_BACKOFF.saturating_mul(1 << (self.attempts - 1).min(8)).min(MAX_BACKOFF)
        } else {
            return None;
        };
        // Jitter between 50 % and 100 %, so that calls that failed together do not retry together.
        let share = u32::try_from(random % 512).unwrap_or_default() + 512;
        let wait = failed.retry_after.unwrap_or_default().max(doubled * share / 1024);
        (wait <= MAX_BACKOFF).then_some(wait)
    }
}

/// Thousandths of a retry that each call deposits: in the long run, retries are at most a fifth of calls.
const DEPOSIT_PER_CALL: u64 = 200;

/// Retries per second that are allowed regardless of load.
const MIN_RETRIES_PER_SECOND: u64 = 10;

/// Maximum balance in thousandths. It must cover the calls in flight when one of many targets dies.
const MAX_BALANCE: u64 = 1_000_000;

/// A node's retry budget: a token bucket that counts thousandths of a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryBudget {
    balance: u64,
    refilled_at: Mono,
}

impl RetryBudget {
    /// Creates a full budget.
    pub const fn new(now: Mono) -> Self {
        Self { balance: MAX_BALANCE, refilled_at: now }
    }

    /// Deposits the share of one call.
    pub fn deposit(&mut self) {
        self.balance = (self.balance + DEPOSIT_PER_CALL).min(MAX_BALANCE);
    }

    /// Withdraws one retry; returns false if the budget is exhausted.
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
        for code in [Code::InvalidRequest, Code::ContentFiltered, Code::UpstreamCut] {
            assert_eq!(RetryState::default().on_failure(&failed(code, true), 0), RetryDecision::Stop);
        }
    }

    #[test]
    fn a_refusal_goes_on_to_other_targets_only() {
        let mut retries = RetryState::default();
        for code in [Code::ContextTooLong, Code::BodyTooLarge, Code::Forbidden, Code::NotFound] {
            assert_eq!(
                retries.on_failure(&failed(code, true), 0),
                RetryDecision::Failover { same_target: None }
            );
        }
        assert_eq!(
            RetryState::default().on_failure(&failed(Code::BodyTooLarge, false), 0),
            RetryDecision::Stop
        );
    }

    /// REQ RES-3
    #[test]
    fn a_server_error_is_repeated_twice() {
        let mut retries = RetryState::default();
        let error = FailedAttempt { is_single_5xx: true, ..failed(Code::UpstreamError, true) };
        let wait = |ms| RetryDecision::Failover {
            same_target: Some(SameTargetRetry::After(Duration::from_millis(ms))),
        };
        assert_eq!(
            [(); 3].map(|()| retries.on_failure(&error, 0)),
            [wait(150), wait(300), RetryDecision::Stop]
        );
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
        let mut retries = RetryState::default();
        let unknown = failed(Code::NoTarget, false);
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
        FailedAttempt { code, reached_upstream, retry_after: None, is_single_5xx: false }
    }
}
