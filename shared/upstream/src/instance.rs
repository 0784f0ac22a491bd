//! One instance's limits: how many calls it serves, how fast, and whether it asked to be left alone. Whether it is healthy
//! is its [`crate::Breaker`]'s to say.

use std::time::Duration;

use base::Mono;

use crate::Terms;
use crate::terms::Paces;

/// Longest time for which an upstream's `Retry-After` keeps calls away.
const MAX_PACE: Duration = Duration::from_secs(60);

/// What a call's end says about the instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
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
    Paced(Duration),
    /// It refused the credential: the fault of the key that the call was made with, if it was made with one.
    Refused,
    /// It refused the model to the key, which it may know otherwise.
    Forbidden,
    /// It says that there is no such model, or none that the key may see.
    Missing,
    /// The key has used what it may, and is to stay away for this long if it said so.
    Limited(Option<Duration>),
}

impl Health {
    /// Whether it says something about the key of a call rather than about the instance.
    #[must_use]
    pub const fn is_of_key(self) -> bool {
        matches!(self, Self::Refused | Self::Forbidden | Self::Missing | Self::Limited(_))
    }
}

/// What an instance can do for a call now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Take it.
    Free,
    /// It serves as many calls, or as much in a span of time, as it may.
    Full {
        /// When its rates let the call pass; `None`: once a call ends.
        until: Option<Mono>,
    },
    /// It takes no calls.
    Out {
        /// Until when.
        until: Mono,
    },
}

impl Offer {
    /// The better of two: a call rather waits for one that is full than is turned away.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        std::cmp::min_by_key(self, other, |offer| match *offer {
            Self::Free => (0, None),
            Self::Full { until } => (if until.is_some() { 1 } else { 2 }, until),
            Self::Out { until } => (3, Some(until)),
        })
    }
}

/// A call's place at an instance. Tell [`Instance::end`] of it, whatever happened.
#[derive(Debug, PartialEq, Eq)]
pub struct Ticket {
    tokens: u64,
    /// When those come free.
    free: Mono,
}

/// One instance's state.
#[derive(Clone, Debug)]
pub struct Instance {
    concurrency: Option<u32>,
    paces: Paces,
    outstanding: u32,
    paced_until: Mono,
}

impl Instance {
    /// An instance without calls.
    #[must_use]
    pub fn new(terms: &Terms) -> Self {
        Self {
            concurrency: terms.concurrency,
            paces: Paces::new(terms),
            outstanding: 0,
            paced_until: Mono::ZERO,
        }
    }

    /// Calls it serves.
    #[must_use]
    pub const fn outstanding(&self) -> u32 {
        self.outstanding
    }

    /// Changes what it takes; the calls it has go on.
    pub fn limit(&mut self, terms: &Terms, now: Mono) {
        self.concurrency = terms.concurrency;
        self.paces = self.paces.under(terms, now);
    }

    /// What it can do at `now` for a call of `tokens` at most.
    #[must_use]
    pub fn offer(&self, tokens: u64, now: Mono) -> Offer {
        if self.concurrency.is_some_and(|most| self.outstanding >= most) {
            return Offer::Full { until: None };
        }
        if now < self.paced_until {
            return Offer::Out { until: self.paced_until };
        }
        self.paces.late(tokens, now).map_or(Offer::Free, |late| Offer::Full { until: Some(late) })
    }

    /// Takes a call of `tokens` at most; `None` when the offer changed since it was made.
    pub fn take(&mut self, tokens: u64, now: Mono) -> Option<Ticket> {
        (self.offer(tokens, now) == Offer::Free).then(|| {
            self.outstanding = self.outstanding.saturating_add(1);
            Ticket { tokens, free: self.paces.take(tokens, now) }
        })
    }

    /// It is known of how many tokens a call was.
    pub fn settle(&mut self, ticket: &mut Ticket, tokens: u64) {
        self.paces.settle(ticket.tokens, tokens, ticket.free);
        ticket.tokens = tokens;
    }

    /// A call ended.
    pub fn end(&mut self, health: Health, now: Mono) {
        self.outstanding = self.outstanding.saturating_sub(1);
        if let Health::Paced(wait) | Health::Limited(Some(wait)) = health {
            self.paced_until = self.paced_until.max(now + wait.min(MAX_PACE));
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
        let mut instance = Instance::new(&Terms { concurrency: Some(2), ..Terms::default() });
        let _first = instance.take(0, at(0)).unwrap();
        let _second = instance.take(0, at(0)).unwrap();
        assert_eq!((instance.offer(0, at(0)), instance.take(0, at(0))), (Offer::Full { until: None }, None));
        instance.end(Health::Good, at(0));
        assert_eq!(instance.offer(0, at(0)), Offer::Free);
    }

    #[test]
    fn a_paced_instance_is_left_alone_and_counts_no_failure() {
        let mut instance = Instance::new(&Terms::default());
        instance.end(Health::Paced(Duration::from_secs(2)), at(0));
        assert_eq!(instance.offer(0, at(1999)), Offer::Out { until: at(2000) });
        assert_eq!(instance.offer(0, at(2000)), Offer::Free);
    }

    #[test]
    fn over_its_rate_it_is_full_until_the_call_passes_and_what_was_not_needed_comes_back() {
        let terms = Terms { requests_per_s: Some(2), tokens_per_min: Some(600), ..Terms::default() };
        let mut instance = Instance::new(&terms);
        let mut first = instance.take(500, at(0)).unwrap();
        assert_eq!(instance.offer(200, at(0)), Offer::Full { until: Some(at(10_000)) });
        assert_eq!(instance.take(200, at(0)), None);
        instance.settle(&mut first, 50);
        instance.take(200, at(0)).unwrap();
        assert_eq!(instance.offer(1, at(0)), Offer::Full { until: Some(at(500)) });
        instance.limit(&Terms { concurrency: Some(3), ..Terms::default() }, at(0));
        assert_eq!(instance.offer(1_000, at(0)), Offer::Free);
    }

    #[test]
    fn the_full_come_before_the_out_and_the_sooner_before_the_later() {
        let offers = [
            Offer::Free,
            Offer::Full { until: Some(at(5)) },
            Offer::Full { until: Some(at(9)) },
            Offer::Full { until: None },
            Offer::Out { until: at(1) },
            Offer::Out { until: at(2) },
        ];
        assert!(offers.windows(2).all(|pair| pair[1].or(pair[0]) == pair[0]));
    }
}
