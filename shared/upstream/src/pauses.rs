//! The pauses that an upstream's rate limit responses ask for, by the size of the refused call.
//!
//! A limit of tokens refuses a large call while small ones still fit. So a pause covers the calls from about half its size,
//! and covers all once a small one is refused too.

use std::time::Duration;

use base::{Mono, Tokens};

use crate::{CircuitBreaker, TripReason};

/// Inputs below twice this size are all alike.
const SMALL_INPUT: u64 = 128;

/// A circuit breaker for each size that was refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct RatePauses(Vec<(u32, CircuitBreaker)>);

/// A call's refusal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RateLimitResponse {
    pub(crate) input: Tokens,
    pub(crate) began: Mono,
    /// The response's `Retry-After`.
    pub(crate) wait: Option<Duration>,
}

impl RatePauses {
    /// The end of the pause of calls with this `input`. That of no input concerns all calls.
    pub(crate) fn blocks_until(&self, input: Tokens, now: Mono) -> Option<Mono> {
        let covering = self.0.iter().filter(|(size, _breaker)| *size <= size_of(input));
        covering.filter_map(|(_size, breaker)| breaker.blocks_until(now)).max()
    }

    /// Records a refusal. Without a `Retry-After`, concurrent refusals count as one round of the backoff.
    pub(crate) fn record_limit(&mut self, response: RateLimitResponse, now: Mono, random: u64) {
        let size = size_of(response.input);
        if self.0.iter().all(|(known, _breaker)| *known != size) {
            self.0.push((size, CircuitBreaker::default()));
        }
        for (_size, breaker) in self.0.iter_mut().filter(|(known, _breaker)| *known == size) {
            match response.wait {
                Some(_) if base::mutant!(PaceIgnored) => {}
                Some(wait) => breaker.open_until(TripReason::RateLimited, now + wait, now),
                None if breaker.is_current(response.began) => {
                    breaker.open(TripReason::RateLimited, now, random);
                }
                None => {}
            }
        }
    }

    /// Records the success of a call that `began` then, which ends the backoff of calls up to its size.
    pub(crate) fn record_success(&mut self, input: Tokens, began: Mono) {
        self.0.retain(|(size, breaker)| *size > size_of(input) || !breaker.is_current(began));
    }
}

/// The number of doublings above a small input.
fn size_of(input: Tokens) -> u32 {
    (input.0 / SMALL_INPUT).max(1).ilog2()
}
