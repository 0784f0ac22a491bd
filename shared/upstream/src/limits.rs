//! Concurrency and rate limits of an upstream instance or key.

use std::time::Duration;

use base::{Mono, RateBucket};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

/// The limits of an instance or a key.
pub type UpstreamLimits = wire::catalog::Limits;

/// The times at which the per-minute and the per-day limit have replenished a call's tokens.
pub(crate) type ReplenishedAt = [Mono; 2];

/// The rate limiter state for one set of [`UpstreamLimits`].
#[derive(Clone, Debug, Default)]
pub(crate) struct UpstreamRates {
    per_s: Option<RateBucket>,
    per_min: Option<RateBucket>,
    /// Tokens per minute and per day.
    tokens: [Option<RateBucket>; 2],
}

impl UpstreamRates {
    pub(crate) fn new(limits: &UpstreamLimits) -> Self {
        Self::default().with_limits(limits, Mono::ZERO)
    }

    /// Applies new limits and carries over current usage.
    pub(crate) fn with_limits(&self, limits: &UpstreamLimits, now: Mono) -> Self {
        let pace = |before: Option<RateBucket>, limit: Option<u64>, span| {
            let limit = limit?;
            Some(before.map_or_else(|| RateBucket::new(limit, span), |pace| pace.with_limit(limit, now)))
        };
        let [per_min, per_day] = self.tokens;
        Self {
            per_s: pace(self.per_s, limits.requests_per_s.map(u64::from), SECOND),
            per_min: pace(self.per_min, limits.requests_per_min.map(u64::from), MINUTE),
            tokens: [pace(per_min, limits.tokens_per_min, MINUTE), pace(per_day, limits.tokens_per_day, DAY)],
        }
    }

    /// When the rates admit a call of `tokens`, or `None` if they do now.
    pub(crate) fn ready_at(&self, tokens: u64, now: Mono) -> Option<Mono> {
        let requests = [self.per_s, self.per_min].into_iter().flatten().map(|pace| pace.available_at(1, now));
        let tokens = self.tokens.iter().flatten().map(|pace| pace.available_at(tokens, now));
        requests.chain(tokens).max().filter(|when| *when > now)
    }

    /// Whether every rate has room for a batch's line of `tokens`.
    pub(crate) fn has_spare(&self, tokens: u64, now: Mono) -> bool {
        [self.per_s, self.per_min].iter().flatten().all(|rate| rate.has_spare(1, now))
            && self.tokens.iter().flatten().all(|rate| rate.has_spare(tokens, now))
    }

    /// Charges a call of `tokens`. Returns when those tokens are replenished.
    pub(crate) fn take(&mut self, tokens: u64, now: Mono) -> ReplenishedAt {
        for pace in [&mut self.per_s, &mut self.per_min].into_iter().flatten() {
            pace.take(1, now);
        }
        self.tokens.each_mut().map(|pace| pace.as_mut().map_or(now, |pace| pace.take(tokens, now)))
    }

    /// Returns the request of a call that was not made.
    pub(crate) fn refund_request(&mut self) {
        for pace in [&mut self.per_s, &mut self.per_min].into_iter().flatten() {
            pace.settle(1, 0, Mono::FAR);
        }
    }

    /// Corrects an estimate of `tokens` to `actual`.
    pub(crate) fn settle(&mut self, tokens: u64, actual: u64, replenished_at: ReplenishedAt) {
        for (pace, replenished_at) in self.tokens.iter_mut().zip(replenished_at) {
            if let Some(pace) = pace {
                pace.settle(tokens, actual, replenished_at);
            }
        }
    }
}
