//! Rate and concurrency limits of one level (node, tenant, application, key or model): request rates, token rates,
//! concurrent calls and concurrent streams.
//!
//! A [`Limiter`] decides whether a call may start now and, if not, when the same request would pass. Each rate uses
//! virtual scheduling (GCRA, see [`RateBucket`]). Tokens are reserved at their likely number and corrected once the actual
//! usage is known. A limiter counts only this edge's calls; `upstream::sharing` adds those of others.

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, RateBucket};
use wire::catalog::Limits;

/// The unit and period of a rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RateKind {
    /// Requests per second.
    #[strum(serialize = "requests_per_s")]
    RequestsPerS,
    /// Requests per minute.
    RequestsPerMin,
    /// Tokens per minute.
    TokensPerMin,
    /// Tokens per 24 hours.
    TokensPerDay,
}

impl RateKind {
    /// The rate's name in configuration, metrics and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Whether the rate counts tokens rather than requests.
    pub const fn counts_tokens(self) -> bool {
        matches!(self, Self::TokensPerMin | Self::TokensPerDay)
    }

    const fn period(self) -> Duration {
        Duration::from_secs(match self {
            Self::RequestsPerS => 1,
            Self::RequestsPerMin | Self::TokensPerMin => 60,
            Self::TokensPerDay => 86_400,
        })
    }

    /// The rates that `limits` sets.
    fn of(limits: &Limits) -> impl Iterator<Item = (Self, u64)> {
        let requests = [
            (Self::RequestsPerS, limits.requests_per_s.map(u64::from)),
            (Self::RequestsPerMin, limits.requests_per_min.map(u64::from)),
        ];
        let tokens =
            [(Self::TokensPerMin, limits.tokens_per_min), (Self::TokensPerDay, limits.tokens_per_day)];
        requests.into_iter().chain(tokens).filter_map(|(kind, limit)| Some((kind, limit?)))
    }
}

/// The capacity that a call requests from a limiter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Whether this counts as a new call. False when a call that is already admitted adds details.
    pub is_new_call: bool,
    /// Whether the call takes a stream slot.
    pub stream: bool,
    /// The call's likely tokens.
    pub tokens: u64,
}

/// The limit that rejected a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitExceeded {
    /// A rate limit. The same request passes at the given instant, or never if that is [`Mono::FAR`].
    Rate(RateKind, Mono),
    /// The concurrency limit. Another call must end first.
    Concurrency,
    /// The limit on concurrent streams. Another stream must end first.
    Streams,
}

impl LimitExceeded {
    /// When the rate limit allows the request; `None` for a concurrency or stream limit.
    pub const fn until(self) -> Option<Mono> {
        match self {
            Self::Rate(_kind, when) => Some(when),
            Self::Concurrency | Self::Streams => None,
        }
    }

    /// The longer-lasting of two rejections, which is the one to report. A rate limit outlasts a concurrency limit,
    /// because a call in progress may end at any moment.
    pub fn longer(self, other: Self) -> Self {
        if other.until() > self.until() { other } else { self }
    }

    /// The shorter-lasting of two rejections.
    pub fn shorter(self, other: Self) -> Self {
        if other.until() < self.until() { other } else { self }
    }
}

/// The capacity that a call took from a limiter. Return it with [`Limiter::release`], or with [`Limiter::undo`] if the
/// call was not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimiterPermit {
    cost: Cost,
    /// When the capacity taken from each rate is replenished, indexed by [`RateKind`].
    free: [Mono; 4],
}

/// The current state of one rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateStatus {
    /// Capacity per period.
    pub limit: u64,
    /// Capacity available now.
    pub remaining: u64,
    /// Time until the full capacity is available again, if no more is taken.
    pub reset: Duration,
}

/// The limits of one level, and the calls in progress under them.
#[derive(Clone, Debug)]
pub struct Limiter {
    /// The name under which edges share the limits; `None` if they never do.
    pub subject: Option<Arc<str>>,
    limits: Limits,
    /// Only the configured rates; most limiters have none.
    rates: Box<[(RateKind, RateBucket)]>,
    calls: u32,
    streams: u32,
}

impl Limiter {
    /// Creates a limiter with all capacity available.
    pub fn new(limits: Limits) -> Self {
        let rates = RateKind::of(&limits)
            .map(|(kind, limit)| (kind, RateBucket::new(limit, kind.period())))
            .collect();
        Self { subject: None, limits, rates, calls: 0, streams: 0 }
    }

    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether any limit is set. A limiter without one only counts calls, for a limit that is set later.
    #[inline]
    pub fn has_limits(&self) -> bool {
        !self.rates.is_empty() || self.limits.concurrency.is_some() || self.limits.streams.is_some()
    }

    /// Changes the limits. Lower limits reject new calls but do not end calls in progress.
    pub fn set_limits(&mut self, limits: Limits, now: Mono) {
        if self.limits == limits {
            return;
        }
        let rate = |(kind, limit)| {
            let before = self.rates.iter().find(|(other, _rate)| *other == kind);
            let fresh = || RateBucket::new(limit, kind.period());
            (kind, before.map_or_else(fresh, |(_kind, rate)| rate.with_limit(limit, now)))
        };
        self.rates = RateKind::of(&limits).map(rate).collect();
        self.limits = limits;
    }

    /// Checks whether a call may start now, without taking capacity.
    ///
    /// # Errors
    /// The longest-lasting limit that the call exceeds.
    pub fn check(&self, now: Mono, cost: &Cost) -> Result<(), LimitExceeded> {
        let full = |most: Option<u32>, current| most.is_some_and(|most| current >= most);
        let calls = cost.is_new_call && full(self.limits.concurrency, self.calls);
        let streams = cost.stream && full(self.limits.streams, self.streams);
        let late = self.exceeded_rates(now, *cost).map(|(kind, until)| LimitExceeded::Rate(kind, until));
        let in_progress =
            if calls { Some(LimitExceeded::Concurrency) } else { streams.then_some(LimitExceeded::Streams) };
        late.reduce(LimitExceeded::longer).or(in_progress).map_or(Ok(()), Err)
    }

    /// The rates that have no room for `cost`, each with the time at which it will.
    pub fn exceeded_rates(&self, now: Mono, cost: Cost) -> impl Iterator<Item = (RateKind, Mono)> {
        let counted = self.rates.iter().filter(move |(kind, _rate)| kind.counts_tokens() || cost.is_new_call);
        counted
            .map(move |(kind, rate)| (*kind, rate.available_at(cost.amount(*kind), now)))
            .filter(move |(_kind, until)| *until > now)
    }

    /// Takes capacity for a call that passed [`Limiter::check`].
    pub fn acquire(&mut self, now: Mono, cost: Cost) -> LimiterPermit {
        let mut permit = LimiterPermit { cost, free: [Mono::ZERO; 4] };
        for (kind, rate) in &mut self.rates {
            if let Some(free) = permit.free.get_mut(*kind as usize) {
                *free = rate.take(cost.amount(*kind), now);
            }
        }
        self.calls += u32::from(cost.is_new_call);
        self.streams += u32::from(cost.stream);
        permit
    }

    /// Counts work towards the rates that needs no slot of its own.
    pub fn charge(&mut self, now: Mono, cost: Cost) {
        let permit = self.acquire(now, cost);
        self.release(&permit, cost.tokens);
    }

    /// Releases the permit of a finished call that used `tokens`.
    pub fn release(&mut self, permit: &LimiterPermit, tokens: u64) {
        self.settle(permit, u64::from(permit.cost.is_new_call), tokens);
    }

    /// Frees a call's concurrency and stream slots. Its tokens stay reserved until [`Limiter::release`].
    pub fn release_slots(&mut self, permit: &mut LimiterPermit) {
        self.calls = self.calls.saturating_sub(std::mem::take(&mut permit.cost.is_new_call).into());
        self.streams = self.streams.saturating_sub(std::mem::take(&mut permit.cost.stream).into());
    }

    /// Returns all capacity of a call that was admitted but not made.
    pub fn undo(&mut self, permit: &LimiterPermit) {
        self.settle(permit, 0, 0);
    }

    fn settle(&mut self, permit: &LimiterPermit, calls: u64, tokens: u64) {
        let cost = &permit.cost;
        for (kind, rate) in &mut self.rates {
            let actual = if kind.counts_tokens() { tokens } else { calls };
            let free = permit.free.get(*kind as usize).copied().unwrap_or(Mono::ZERO);
            rate.settle(cost.amount(*kind), actual, free);
        }
        self.calls = self.calls.saturating_sub(cost.is_new_call.into());
        self.streams = self.streams.saturating_sub(cost.stream.into());
    }

    /// Calls and streams in progress.
    pub const fn in_progress(&self) -> (u32, u32) {
        (self.calls, self.streams)
    }

    /// The current state of each configured rate.
    pub fn rate_statuses(&self, now: Mono) -> impl Iterator<Item = (RateKind, RateStatus)> {
        self.rates.iter().map(move |(kind, rate)| {
            let reset = rate.full_at().since(now);
            (*kind, RateStatus { limit: rate.limit(), remaining: rate.remaining(now), reset })
        })
    }
}

impl Cost {
    const fn amount(&self, kind: RateKind) -> u64 {
        if kind.counts_tokens() { self.tokens } else { self.is_new_call as u64 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const CALL: Cost = Cost { is_new_call: true, stream: false, tokens: 0 };
    const STREAM: Cost = Cost { stream: true, ..CALL };

    #[test]
    fn a_second_of_burst_passes_and_the_next_call_is_told_when() {
        let mut limiter = Limiter::new(Limits { requests_per_s: Some(10), ..Limits::default() });
        let start = Mono::ZERO + SECOND;
        for _call in 0..10 {
            enter(&mut limiter, start, CALL).unwrap();
        }
        let when = start + SECOND / 10;
        assert_eq!(limiter.check(start, &CALL), Err(LimitExceeded::Rate(RateKind::RequestsPerS, when)));
        assert_eq!(limiter.check(when, &CALL), Ok(()));
    }

    #[test]
    fn a_rate_of_none_admits_never() {
        for limits in [
            Limits { requests_per_s: Some(0), ..Limits::default() },
            Limits { requests_per_min: Some(0), ..Limits::default() },
            Limits { tokens_per_min: Some(0), ..Limits::default() },
            Limits { tokens_per_day: Some(0), ..Limits::default() },
        ] {
            let refused = Limiter::new(limits).check(Mono::ZERO + SECOND, &CALL).unwrap_err();
            assert_eq!(refused.until(), Some(Mono::FAR));
        }
    }

    #[test]
    fn streams_count_as_calls_too_and_places_come_back() {
        let mut limiter =
            Limiter::new(Limits { concurrency: Some(2), streams: Some(1), ..Limits::default() });
        let stream = enter(&mut limiter, Mono::ZERO, STREAM).unwrap();
        assert_eq!(limiter.check(Mono::ZERO, &STREAM), Err(LimitExceeded::Streams));
        enter(&mut limiter, Mono::ZERO, CALL).unwrap();
        assert_eq!(limiter.check(Mono::ZERO, &CALL), Err(LimitExceeded::Concurrency));
        let more = Cost { is_new_call: false, ..STREAM };
        assert_eq!(limiter.check(Mono::ZERO, &more), Err(LimitExceeded::Streams));
        limiter.release(&stream, 0);
        enter(&mut limiter, Mono::ZERO, more).unwrap();
        assert_eq!(limiter.in_progress(), (1, 1));
    }

    #[test]
    fn the_refusal_told_is_the_one_that_lasts_longest() {
        let limits = Limits {
            requests_per_s: Some(1),
            requests_per_min: Some(2),
            tokens_per_min: Some(600),
            concurrency: Some(2),
            ..Limits::default()
        };
        let mut limiter = Limiter::new(limits);
        let cost = Cost { tokens: 300, ..CALL };
        let first = enter(&mut limiter, Mono::ZERO, cost).unwrap();
        let half = Mono::ZERO + SECOND / 2;
        assert_eq!(
            limiter.check(half, &cost),
            Err(LimitExceeded::Rate(RateKind::RequestsPerS, Mono::ZERO + SECOND))
        );
        enter(&mut limiter, Mono::ZERO + SECOND, cost).unwrap();
        let now = Mono::ZERO + SECOND;
        assert_eq!(limiter.check(now, &cost).unwrap_err().until(), Some(Mono::ZERO + SECOND * 30));
        limiter.release(&first, 300);
        let most = Cost { tokens: 600, ..CALL };
        let full = LimitExceeded::Rate(RateKind::TokensPerMin, Mono::ZERO + SECOND * 60);
        assert_eq!(limiter.check(now, &most), Err(full));
    }

    #[test]
    fn tokens_are_settled_at_what_a_call_was_and_one_not_made_took_nothing() {
        let limits = Limits { requests_per_min: Some(2), tokens_per_min: Some(100), ..Limits::default() };
        let mut limiter = Limiter::new(limits);
        let cost = Cost { tokens: 80, ..CALL };
        let left = |limiter: &Limiter| {
            limiter.rate_statuses(Mono::ZERO).map(|(_kind, stands)| stands.remaining).collect::<Vec<_>>()
        };
        let permit = enter(&mut limiter, Mono::ZERO, cost).unwrap();
        assert_eq!(left(&limiter), [1, 20]);
        limiter.undo(&permit);
        assert_eq!((left(&limiter), limiter.in_progress()), (vec![2, 100], (0, 0)));
        let permit = enter(&mut limiter, Mono::ZERO, cost).unwrap();
        limiter.release(&permit, 30);
        assert_eq!(left(&limiter), [1, 70]);
        let permit = enter(&mut limiter, Mono::ZERO, Cost { tokens: 10, ..CALL }).unwrap();
        limiter.release(&permit, 90);
        assert_eq!(left(&limiter), [0, 0]);
        let when = Mono::ZERO + SECOND * 30;
        assert_eq!(
            limiter.check(Mono::ZERO, &CALL),
            Err(LimitExceeded::Rate(RateKind::RequestsPerMin, when))
        );
    }

    #[test]
    fn lowered_limits_refuse_newcomers_and_keep_the_rate_already_used() {
        let mut limiter = Limiter::new(Limits { requests_per_s: Some(2), ..Limits::default() });
        let both = [CALL, CALL].map(|call| enter(&mut limiter, Mono::ZERO, call).unwrap());
        limiter.set_limits(Limits { concurrency: Some(1), ..Limits::default() }, Mono::ZERO);
        assert_eq!(limiter.check(Mono::ZERO, &CALL), Err(LimitExceeded::Concurrency));
        both.iter().for_each(|permit| limiter.release(permit, 0));
        assert_eq!(limiter.check(Mono::ZERO, &CALL), Ok(()));

        let mut limiter = Limiter::new(Limits { requests_per_s: Some(2), ..Limits::default() });
        let _both = [CALL, CALL].map(|call| enter(&mut limiter, Mono::ZERO, call).unwrap());
        limiter.set_limits(Limits { requests_per_s: Some(1), ..Limits::default() }, Mono::ZERO);
        let when = Mono::ZERO + SECOND;
        assert_eq!(limiter.check(Mono::ZERO, &CALL), Err(LimitExceeded::Rate(RateKind::RequestsPerS, when)));
    }

    proptest! {
        #[test]
        fn no_span_admits_more_than_its_rates_and_what_is_said_of_when_is_true(
            per_s in 1u32..50, per_min in 1u64..5_000,
            calls in proptest::collection::vec((0u64..80_000_000, 0u64..200), 1..400),
        ) {
            let limits =
                Limits { requests_per_s: Some(per_s), tokens_per_min: Some(per_min), ..Limits::default() };
            let mut limiter = Limiter::new(limits);
            let mut now = Mono::ZERO;
            let mut admitted = 0u128;
            let mut tokens = 0u128;
            for (gap, wanted) in calls {
                now = now + Duration::from_nanos(gap);
                let cost = Cost { tokens: wanted.min(per_min), ..CALL };
                match enter(&mut limiter, now, cost) {
                    Ok(_entered) => {
                        admitted += 1;
                        tokens += u128::from(cost.tokens);
                    }
                    Err(refused) => prop_assert_eq!(limiter.check(refused.until().unwrap(), &cost), Ok(())),
                }
            }
            let passed = u128::from(now.as_nanos());
            prop_assert!(admitted <= u128::from(per_s) * (1 + passed.div_ceil(1_000_000_000)));
            prop_assert!(tokens * 60_000_000_000 <= u128::from(per_min) * (60_000_000_000 + passed));
        }
    }

    fn enter(limiter: &mut Limiter, now: Mono, cost: Cost) -> Result<LimiterPermit, LimitExceeded> {
        limiter.check(now, &cost)?;
        Ok(limiter.acquire(now, cost))
    }
}
