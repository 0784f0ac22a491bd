//! What an instance takes: calls at once, and calls and tokens in spans of time.

use std::time::Duration;

use base::{Mono, RateBucket};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// What an instance takes; `None` is unlimited. Rates let a whole span's worth pass at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpstreamLimits {
    /// Calls at once.
    pub concurrency: Option<u32>,
    /// Calls per second.
    pub requests_per_s: Option<u32>,
    /// Calls per minute.
    pub requests_per_min: Option<u32>,
    /// Input and output tokens per minute.
    pub tokens_per_min: Option<u64>,
}

/// The rates of an instance and what is used of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct UpstreamRates {
    per_s: Option<RateBucket>,
    per_min: Option<RateBucket>,
    tokens: Option<RateBucket>,
}

impl UpstreamRates {
    pub(crate) fn new(limits: &UpstreamLimits) -> Self {
        Self::default().with_limits(limits, Mono::ZERO)
    }

    /// The same under new terms.
    pub(crate) fn with_limits(&self, limits: &UpstreamLimits, now: Mono) -> Self {
        let pace = |before: Option<RateBucket>, limit: Option<u64>, span| {
            let limit = limit?;
            Some(before.map_or_else(|| RateBucket::new(limit, span), |pace| pace.with_limit(limit, now)))
        };
        Self {
            per_s: pace(self.per_s, limits.requests_per_s.map(u64::from), SECOND),
            per_min: pace(self.per_min, limits.requests_per_min.map(u64::from), MINUTE),
            tokens: pace(self.tokens, limits.tokens_per_min, MINUTE),
        }
    }

    /// When a call of so many tokens passes; `None`: now.
    pub(crate) fn ready_at(&self, tokens: u64, now: Mono) -> Option<Mono> {
        let requests = [self.per_s, self.per_min].into_iter().flatten().map(|pace| pace.available_at(1, now));
        let tokens = self.tokens.map(|pace| pace.available_at(tokens, now));
        requests.chain(tokens).max().filter(|when| *when > now)
    }

    /// A call of so many tokens is given to the instance. Says when its tokens come free.
    pub(crate) fn take(&mut self, tokens: u64, now: Mono) -> Mono {
        for pace in [&mut self.per_s, &mut self.per_min].into_iter().flatten() {
            pace.take(1, now);
        }
        self.tokens.as_mut().map_or(now, |pace| pace.take(tokens, now))
    }

    /// A call of so many tokens, which come free at `free`, was one of `actual`.
    pub(crate) fn settle(&mut self, tokens: u64, actual: u64, replenished_at: Mono) {
        if let Some(pace) = &mut self.tokens {
            pace.settle(tokens, actual, replenished_at);
        }
    }
}
