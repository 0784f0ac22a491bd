//! The concurrency limit, rate limits and `Retry-After` cooldown of one instance. Its health is tracked by
//! [`crate::CircuitBreaker`].

use std::time::Duration;

use base::{Mono, Tokens};

use crate::UpstreamLimits;
use crate::limits::{ReplenishedAt, UpstreamRates};
use crate::pauses::{RateLimitResponse, RatePauses};

/// Upper bound on a cooldown requested by `Retry-After`.
pub(crate) const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The evidence that a finished call gives about its instance or key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthSignal {
    /// The call succeeded.
    Good,
    /// No evidence: the client disconnected or the request was invalid.
    Unknown,
    /// The upstream failed.
    Failed,
    /// The upstream timed out.
    TimedOut,
    /// The upstream cannot serve for now. One such failure opens the circuit breaker.
    Broken,
    /// A model server refused the call or kept it waiting, because it has too many others.
    Busy,
    /// The upstream is overloaded and asked for no requests for this long.
    Overloaded(Duration),
    /// The upstream rejected the credential. This counts against the key, if the call used one.
    AuthRejected,
    /// The upstream refused the call. The cause may be the request, or the key's access to the model.
    ModelForbidden,
    /// The model does not exist or is not visible to the key.
    ModelMissing,
    /// The key hit a rate limit of the model, with the `Retry-After` delay if there was one.
    RateLimited(Option<Duration>),
    /// The key's account has no credit or quota left.
    AccountLimited(Option<Duration>),
}

impl HealthSignal {
    /// Whether the signal concerns the call's key rather than the instance.
    pub const fn is_key_specific(self) -> bool {
        matches!(
            self,
            Self::AuthRejected
                | Self::ModelForbidden
                | Self::ModelMissing
                | Self::RateLimited(_)
                | Self::AccountLimited(_)
        )
    }
}

/// Whether an instance can accept a call now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// The instance can accept the call.
    Free,
    /// The instance is at its concurrency or rate limit.
    Full {
        /// When the rate limits admit the call. `None` if another call must end first.
        until: Option<Mono>,
    },
    /// The instance accepts no calls.
    Ejected {
        /// When it may accept calls again.
        until: Mono,
    },
}

impl Availability {
    /// Returns the better of the two. Waiting for a full instance is better than being rejected.
    pub fn best(self, other: Self) -> Self {
        std::cmp::min_by_key(self, other, |offer| match *offer {
            Self::Free => (0, None),
            Self::Full { until } => (if until.is_some() { 1 } else { 2 }, until),
            Self::Ejected { until } => (3, Some(until)),
        })
    }
}

/// A call's slot on an instance. Call [`InstanceLimiter::end`] for it, whatever the outcome.
#[derive(Debug, PartialEq, Eq)]
pub struct InstanceTicket {
    tokens: u64,
    /// When the rate limit has replenished those tokens.
    replenished_at: ReplenishedAt,
    is_stream: bool,
}

impl InstanceTicket {
    /// Whether the call counts as a stream.
    pub const fn is_stream(&self) -> bool {
        self.is_stream
    }
}

/// Enforces the limits of one instance.
#[derive(Clone, Debug)]
pub struct InstanceLimiter {
    concurrency: Option<u32>,
    rates: UpstreamRates,
    outstanding: u32,
    max_streams: Option<u32>,
    streams: u32,
    /// The end of the cooldown that an overloaded upstream requested.
    retry_after_until: Mono,
    pauses: RatePauses,
}

impl InstanceLimiter {
    /// Creates a limiter with no calls in flight.
    pub fn new(limits: &UpstreamLimits) -> Self {
        Self {
            concurrency: limits.concurrency,
            rates: UpstreamRates::new(limits),
            outstanding: 0,
            max_streams: limits.streams,
            streams: 0,
            retry_after_until: Mono::ZERO,
            pauses: RatePauses::default(),
        }
    }

    /// Calls in flight.
    pub const fn outstanding(&self) -> u32 {
        self.outstanding
    }

    /// Changes the limits without affecting calls in flight.
    pub fn set_limits(&mut self, limits: &UpstreamLimits, now: Mono) {
        self.concurrency = limits.concurrency;
        self.max_streams = limits.streams;
        self.rates = self.rates.with_limits(limits, now);
    }

    /// Returns the availability at `now` for a call of at most `tokens`.
    pub fn availability(&self, tokens: u64, now: Mono) -> Availability {
        if self.concurrency.is_some_and(|max| self.outstanding >= max) {
            return Availability::Full { until: None };
        }
        if now < self.retry_after_until {
            return Availability::Ejected { until: self.retry_after_until };
        }
        self.rates
            .ready_at(tokens, now)
            .map_or(Availability::Free, |ready_at| Availability::Full { until: Some(ready_at) })
    }

    /// The end of the pause that a rate limit response has requested for calls with this `input`.
    pub fn rate_limited_until(&self, input: Tokens, now: Mono) -> Option<Mono> {
        self.pauses.blocks_until(input, now)
    }

    /// When the configured rates admit a call of `tokens`, or `None` if they do now.
    pub fn over_rate_until(&self, tokens: u64, now: Mono) -> Option<Mono> {
        self.rates.ready_at(tokens, now)
    }

    /// Acquires a slot for a call of at most `tokens`. Returns `None` if availability changed since it was checked.
    pub fn acquire(&mut self, tokens: u64, now: Mono) -> Option<InstanceTicket> {
        (self.availability(tokens, now) == Availability::Free).then(|| {
            self.outstanding = self.outstanding.saturating_add(1);
            InstanceTicket { tokens, replenished_at: self.rates.take(tokens, now), is_stream: false }
        })
    }

    /// Whether the limit on streams admits one more.
    pub fn admits_stream(&self) -> bool {
        self.max_streams.is_none_or(|max| self.streams < max)
    }

    /// Counts the ticket's call as a stream until [`InstanceLimiter::end_stream`].
    pub const fn begin_stream(&mut self, ticket: &mut InstanceTicket) {
        self.streams = self.streams.saturating_add(1);
        ticket.is_stream = true;
    }

    /// Releases the ticket's stream slot, if it has one.
    pub fn end_stream(&mut self, ticket: &mut InstanceTicket) {
        self.streams = self.streams.saturating_sub(std::mem::take(&mut ticket.is_stream).into());
    }

    /// Replaces the ticket's token estimate with the actual count.
    pub fn settle(&mut self, ticket: &mut InstanceTicket, tokens: u64) {
        self.rates.settle(ticket.tokens, tokens, ticket.replenished_at);
        ticket.tokens = tokens;
    }

    /// Returns what a call that was not made took from the rates.
    pub fn refund(&mut self, ticket: &mut InstanceTicket) {
        self.settle(ticket, 0);
        self.rates.refund_request();
    }

    /// Releases the slot of a call with this `input`, and starts a cooldown if the upstream requested one.
    pub fn end(&mut self, health: HealthSignal, input: Tokens, now: Mono) {
        self.outstanding = self.outstanding.saturating_sub(1);
        let (input, wait) = match health {
            HealthSignal::RateLimited(Some(wait)) => (input, wait),
            HealthSignal::AccountLimited(Some(wait)) => (Tokens(0), wait),
            HealthSignal::Overloaded(wait) => {
                self.retry_after_until = self.retry_after_until.max(now + wait.min(MAX_RETRY_AFTER));
                return;
            }
            _without_a_wait => return,
        };
        let response = RateLimitResponse { input, began: now, wait: Some(wait.min(MAX_RETRY_AFTER)) };
        self.pauses.record_limit(response, now, 0);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const fn at(ms: u64) -> Mono {
        Mono::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn concurrency_is_never_exceeded() {
        let mut instance =
            InstanceLimiter::new(&UpstreamLimits { concurrency: Some(2), ..UpstreamLimits::default() });
        let _first = instance.acquire(0, at(0)).unwrap();
        let _second = instance.acquire(0, at(0)).unwrap();
        assert_eq!(
            (instance.availability(0, at(0)), instance.acquire(0, at(0))),
            (Availability::Full { until: None }, None)
        );
        instance.end(HealthSignal::Good, Tokens(0), at(0));
        assert_eq!(instance.availability(0, at(0)), Availability::Free);
    }

    #[test]
    fn a_paced_instance_is_left_alone_and_counts_no_failure() {
        let mut instance = InstanceLimiter::new(&UpstreamLimits::default());
        instance.end(HealthSignal::Overloaded(Duration::from_secs(2)), Tokens(0), at(0));
        assert_eq!(instance.availability(0, at(1999)), Availability::Ejected { until: at(2000) });
        assert_eq!(instance.availability(0, at(2000)), Availability::Free);
    }

    #[test]
    fn over_its_rate_it_is_full_until_the_call_passes_and_what_was_not_needed_comes_back() {
        let limits = UpstreamLimits {
            requests_per_s: Some(2),
            tokens_per_min: Some(600),
            ..UpstreamLimits::default()
        };
        let mut instance = InstanceLimiter::new(&limits);
        let mut first = instance.acquire(500, at(0)).unwrap();
        assert_eq!(instance.availability(200, at(0)), Availability::Full { until: Some(at(10_000)) });
        assert_eq!(instance.acquire(200, at(0)), None);
        instance.settle(&mut first, 50);
        instance.acquire(200, at(0)).unwrap();
        assert_eq!(instance.availability(1, at(0)), Availability::Full { until: Some(at(500)) });
        instance.set_limits(&UpstreamLimits { concurrency: Some(3), ..UpstreamLimits::default() }, at(0));
        assert_eq!(instance.availability(1_000, at(0)), Availability::Free);
    }

    /// REQ LIM-1
    #[test]
    fn tokens_per_day_outlast_the_minute_and_unused_ones_come_back() {
        let limits = UpstreamLimits {
            tokens_per_min: Some(6_000),
            tokens_per_day: Some(864),
            ..UpstreamLimits::default()
        };
        let mut instance = InstanceLimiter::new(&limits);
        let mut ticket = instance.acquire(864, at(0)).unwrap();
        assert_eq!(instance.availability(10, at(0)), Availability::Full { until: Some(at(1_000_000)) });
        instance.settle(&mut ticket, 854);
        assert_eq!(instance.availability(10, at(0)), Availability::Free);
        assert_eq!(instance.availability(11, at(0)), Availability::Full { until: Some(at(100_000)) });
    }

    #[test]
    fn the_full_come_before_the_out_and_the_sooner_before_the_later() {
        let offers = [
            Availability::Free,
            Availability::Full { until: Some(at(5)) },
            Availability::Full { until: Some(at(9)) },
            Availability::Full { until: None },
            Availability::Ejected { until: at(1) },
            Availability::Ejected { until: at(2) },
        ];
        assert!(offers.windows(2).all(|pair| pair[1].best(pair[0]) == pair[0]));
    }
}
