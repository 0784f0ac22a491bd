//! One instance's limits: how many calls it serves, how fast, and whether it asked to be left alone. Whether it is healthy
//! is its [`crate::CircuitBreaker`]'s to say.

use std::time::Duration;

use base::Mono;

use crate::UpstreamLimits;
use crate::limits::UpstreamRates;

/// Longest time for which an upstream's `Retry-After` keeps calls away.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// What a call's end says about the instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthSignal {
    /// It answered.
    Good,
    /// Nothing: the caller left, or the call itself was at fault.
    Unknown,
    /// It failed.
    Failed,
    /// It took too long.
    TimedOut,
    /// It cannot serve for now; one such failure is enough.
    Broken,
    /// It answered that calls should stay away for this long.
    Overloaded(Duration),
    /// It refused the credential: the fault of the key that the call was made with, if it was made with one.
    AuthRejected,
    /// It refused the model to the key, which it may know otherwise.
    ModelForbidden,
    /// It says that there is no such model, or none that the key may see.
    ModelMissing,
    /// The key has used what it may, and is to stay away for this long if it said so.
    RateLimited(Option<Duration>),
}

impl HealthSignal {
    /// Whether it says something about the key of a call rather than about the instance.
    #[must_use]
    pub const fn is_key_specific(self) -> bool {
        matches!(self, Self::AuthRejected | Self::ModelForbidden | Self::ModelMissing | Self::RateLimited(_))
    }
}

/// What an instance can do for a call now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// Take it.
    Free,
    /// It serves as many calls, or as much in a span of time, as it may.
    Full {
        /// When its rates let the call pass; `None`: once a call ends.
        until: Option<Mono>,
    },
    /// It takes no calls.
    Ejected {
        /// Until when.
        until: Mono,
    },
}

impl Availability {
    /// The better of two: a call rather waits for one that is full than is turned away.
    #[must_use]
    pub fn best(self, other: Self) -> Self {
        std::cmp::min_by_key(self, other, |offer| match *offer {
            Self::Free => (0, None),
            Self::Full { until } => (if until.is_some() { 1 } else { 2 }, until),
            Self::Ejected { until } => (3, Some(until)),
        })
    }
}

/// A call's place at an instance. Tell [`InstanceLimiter::end`] of it, whatever happened.
#[derive(Debug, PartialEq, Eq)]
pub struct InstanceTicket {
    tokens: u64,
    /// When those come free.
    replenished_at: Mono,
}

/// One instance's state.
#[derive(Clone, Debug)]
pub struct InstanceLimiter {
    concurrency: Option<u32>,
    rates: UpstreamRates,
    outstanding: u32,
    retry_after_until: Mono,
}

impl InstanceLimiter {
    /// An instance without calls.
    #[must_use]
    pub fn new(limits: &UpstreamLimits) -> Self {
        Self {
            concurrency: limits.concurrency,
            rates: UpstreamRates::new(limits),
            outstanding: 0,
            retry_after_until: Mono::ZERO,
        }
    }

    /// Calls it serves.
    #[must_use]
    pub const fn outstanding(&self) -> u32 {
        self.outstanding
    }

    /// Changes what it takes; the calls it has go on.
    pub fn set_limits(&mut self, limits: &UpstreamLimits, now: Mono) {
        self.concurrency = limits.concurrency;
        self.rates = self.rates.with_limits(limits, now);
    }

    /// What it can do at `now` for a call of `tokens` at most.
    #[must_use]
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

    /// Takes a call of `tokens` at most; `None` when the offer changed since it was made.
    pub fn acquire(&mut self, tokens: u64, now: Mono) -> Option<InstanceTicket> {
        (self.availability(tokens, now) == Availability::Free).then(|| {
            self.outstanding = self.outstanding.saturating_add(1);
            InstanceTicket { tokens, replenished_at: self.rates.take(tokens, now) }
        })
    }

    /// It is known of how many tokens a call was.
    pub fn settle(&mut self, ticket: &mut InstanceTicket, tokens: u64) {
        self.rates.settle(ticket.tokens, tokens, ticket.replenished_at);
        ticket.tokens = tokens;
    }

    /// A call ended.
    pub fn end(&mut self, health: HealthSignal, now: Mono) {
        self.outstanding = self.outstanding.saturating_sub(1);
        if let HealthSignal::Overloaded(wait) | HealthSignal::RateLimited(Some(wait)) = health {
            self.retry_after_until = self.retry_after_until.max(now + wait.min(MAX_RETRY_AFTER));
        }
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
        instance.end(HealthSignal::Good, at(0));
        assert_eq!(instance.availability(0, at(0)), Availability::Free);
    }

    #[test]
    fn a_paced_instance_is_left_alone_and_counts_no_failure() {
        let mut instance = InstanceLimiter::new(&UpstreamLimits::default());
        instance.end(HealthSignal::Overloaded(Duration::from_secs(2)), at(0));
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
