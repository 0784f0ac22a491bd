//! A rate limiter that takes the time as an argument: it tracks usage and computes when more is allowed.
//!
//! An idle bucket allows a burst of its whole limit, and refills evenly at one limit per span. This is the generic cell
//! rate algorithm (GCRA), which needs no refill timer and has no window boundaries. Amounts are units times nanoseconds
//! in 128 bits, so nothing is lost to rounding. The bucket does not know what it counts or for whom.

use std::time::Duration;

use crate::Mono;

/// A rate limit of `limit` units per span, with its current usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateBucket {
    limit: u64,
    /// Nanoseconds in which the whole limit refills.
    span: u64,
    /// Usage not yet refilled at `at`, in units times nanoseconds of the span.
    used: u128,
    at: Mono,
}

impl RateBucket {
    /// A full bucket. `span` is at most 584 years; a limit of 0 allows nothing.
    pub fn new(limit: u64, span: Duration) -> Self {
        Self { limit, span: u64::try_from(span.as_nanos()).unwrap_or(u64::MAX), used: 0, at: Mono::ZERO }
    }

    /// The units allowed per span.
    pub const fn limit(&self) -> u64 {
        self.limit
    }

    /// The same bucket with another limit. Raising the limit preserves the amount used. Lowering it preserves the
    /// fraction used, so that the change makes no call wait longer than one span.
    #[must_use]
    pub fn with_limit(self, limit: u64, now: Mono) -> Self {
        let used = self.used_at(now);
        let used = match limit.checked_sub(self.limit) {
            Some(_grown) => used,
            None => (used / u128::from(self.limit.max(1))).saturating_mul(limit.into()),
        };
        Self { limit, used, at: self.at.max(now), ..self }
    }

    /// A bucket of the same span and of `limit`, with the least usage that takes `full_in` to refill.
    #[must_use]
    pub fn with_state(self, limit: u64, full_in: Duration, now: Mono) -> Self {
        let used =
            full_in.as_nanos().saturating_mul(limit.into()).saturating_sub(limit.saturating_sub(1).into());
        Self { limit, used, at: now, ..self }
    }

    /// The time at which `amount` is allowed if nothing else is taken first: `now` if immediately, [`Mono::FAR`] if
    /// never. An amount above the limit needs a full bucket, and an amount of 0 needs one free unit.
    pub fn available_at(&self, amount: u64, now: Mono) -> Mono {
        if self.limit == 0 {
            return Mono::FAR;
        }
        let left = self.limit - amount.clamp(1, self.limit);
        let headroom = u128::from(left) * u128::from(self.span);
        match self.used_at(now).checked_sub(headroom).filter(|over| *over > 0) {
            Some(over) => self.refilled_at(now, over),
            None => now,
        }
    }

    /// Whether a line of a batch can take `amount` and leave the [`batch_reserve`].
    pub fn has_spare(&self, amount: u64, now: Mono) -> bool {
        self.available_at(amount.saturating_add(batch_reserve(self.limit)), now) <= now
    }

    /// Consumes `amount`, even if that exceeds the limit. Returns the time at which the bucket is full again, to be
    /// passed to [`RateBucket::settle`].
    pub fn take(&mut self, amount: u64, now: Mono) -> Mono {
        self.used = self.used_at(now).saturating_add(self.scaled(amount));
        self.at = self.at.max(now);
        self.full_at()
    }

    /// Corrects an estimate `taken` to the `actual` amount. `free` is the result of [`RateBucket::take`]. The part that
    /// has already refilled is not returned again, so usage is at least what it would be had `actual` been taken from the
    /// start. Where estimates overlap, it can fall short of that by the refill during the longest of them: `free` does
    /// not reflect refunds made since.
    pub fn settle(&mut self, taken: u64, actual: u64, free: Mono) {
        match taken.checked_sub(actual) {
            Some(less) => {
                let not_refilled = u128::from(free.as_nanos().saturating_sub(self.at.as_nanos()));
                let not_refilled = not_refilled.saturating_mul(self.limit.into());
                self.used = self.used.saturating_sub(self.scaled(less).min(not_refilled));
            }
            None => self.used = self.used.saturating_add(self.scaled(actual - taken)),
        }
    }

    /// The whole units that are available now.
    pub fn remaining(&self, now: Mono) -> u64 {
        let left = self.scaled(self.limit).saturating_sub(self.used_at(now));
        u64::try_from(left / u128::from(self.span.max(1))).unwrap_or(u64::MAX)
    }

    /// The time at which the bucket is full if nothing more is taken.
    pub fn full_at(&self) -> Mono {
        self.refilled_at(self.at, self.used)
    }

    fn used_at(&self, now: Mono) -> u128 {
        let elapsed = u128::from(now.as_nanos().saturating_sub(self.at.as_nanos()));
        self.used.saturating_sub(elapsed * u128::from(self.limit))
    }

    fn scaled(&self, amount: u64) -> u128 {
        u128::from(amount) * u128::from(self.span)
    }

    /// The time by which `used` has refilled, counting from `from`.
    fn refilled_at(&self, from: Mono, used: u128) -> Mono {
        if self.limit == 0 {
            return Mono::FAR;
        }
        let wait = used.div_ceil(u128::from(self.limit));
        Mono::from_nanos(from.as_nanos().saturating_add(u64::try_from(wait).unwrap_or(u64::MAX)))
    }
}

/// The part of a limit that the lines of batches leave to other requests.
pub const fn batch_reserve(limit: u64) -> u64 {
    limit / 4
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn the_limit_passes_at_once_and_the_rest_as_it_comes_free() {
        let mut pace = RateBucket::new(60, MINUTE);
        assert_eq!(pace.available_at(60, at(0)), at(0));
        pace.take(60, at(0));
        assert_eq!((pace.available_at(1, at(0)), pace.available_at(3, at(0))), (at(1_000), at(3_000)));
        assert_eq!((pace.remaining(at(2_500)), pace.full_at()), (2, at(60_000)));
    }

    #[test]
    fn more_than_the_whole_passes_when_nothing_is_used_and_is_paid_for_after() {
        let mut pace = RateBucket::new(60, MINUTE);
        pace.take(1, at(0));
        assert_eq!(pace.available_at(200, at(0)), at(1_000));
        pace.take(200, at(1_000));
        assert_eq!(pace.available_at(1, at(1_000)), at(142_000));
    }

    #[test]
    fn a_limit_of_none_lets_nothing_pass_and_one_beyond_all_clocks_is_exact() {
        assert_eq!(RateBucket::new(0, MINUTE).available_at(1, at(5)), Mono::FAR);
        let mut huge = RateBucket::new(u64::MAX, Duration::from_secs(86_400));
        huge.take(u64::MAX, at(0));
        assert_eq!(huge.remaining(at(0)), 0);
        assert_eq!(huge.remaining(at(86_400_000)), u64::MAX);
    }

    #[test]
    fn a_higher_limit_helps_at_once_and_a_lower_one_keeps_the_share_used() {
        let mut pace = RateBucket::new(100, MINUTE);
        pace.take(100, at(0));
        assert_eq!(pace.with_limit(1_000, at(0)).remaining(at(0)), 900);
        assert_eq!(pace.with_limit(10, at(0)).full_at(), at(60_000));
        assert_eq!(pace.with_limit(0, at(0)).available_at(1, at(0)), Mono::FAR);
    }

    #[test]
    fn what_was_not_needed_comes_back_and_what_came_free_does_not_come_twice() {
        let mut pace = RateBucket::new(60, MINUTE);
        let free = pace.take(60, at(0));
        pace.settle(60, 10, free);
        assert_eq!(pace.remaining(at(0)), 50);

        let mut pace = RateBucket::new(60, MINUTE);
        let free = pace.take(30, at(0));
        // The first amount refilled before the second was taken.
        pace.take(60, at(30_000));
        pace.settle(30, 0, free);
        assert_eq!(pace.remaining(at(30_000)), 0);
        // The actual amount exceeds the estimate, so the schedule moves ahead.
        pace.settle(60, 90, pace.full_at());
        assert_eq!(pace.available_at(1, at(30_000)), at(61_000));
    }

    proptest! {
        /// Reference model: current usage is the maximum over all suffixes of the history, each starting from a full
        /// bucket.
        #[test]
        fn it_agrees_with_the_sum_over_all_runs(
            limit in 1u64..1_000, uses in proptest::collection::vec((0u64..20_000, 0u64..2_000), 1..60),
        ) {
            let mut pace = RateBucket::new(limit, MINUTE);
            let mut now = at(0);
            let mut told = Vec::new();
            for (wait, amount) in uses {
                now = now + Duration::from_millis(wait);
                prop_assert_eq!(pace.used_at(now), reference(&told, limit, now));
                let when = pace.available_at(amount, now);
                let mut then = pace;
                then.take(0, when);
                prop_assert_eq!(then.available_at(amount, when), when);
                if when > now {
                    let early = Mono::from_nanos(when.as_nanos() - 1);
                    prop_assert!(pace.available_at(amount, early) > early, "not a moment too late");
                }
                pace.take(amount, now);
                told.push((now, amount));
            }
        }

        /// After settling, usage is never below what it would be had the actual amounts been taken from the start, less
        /// the refill during the longest estimate that was open while an earlier one was refunded.
        #[test]
        fn settled_it_lets_no_more_pass_than_truth_would(
            limit in 1u64..1_000,
            uses in proptest::collection::vec((0u64..20_000, 0u64..1_000, 0u64..1_000, 0usize..8), 1..60),
        ) {
            let mut pace = RateBucket::new(limit, MINUTE);
            let mut now = at(0);
            let mut truth = Vec::new();
            let mut open = Vec::new();
            let mut slack = 0;
            for (wait, one, other, settled) in uses {
                now = now + Duration::from_millis(wait);
                let taken = one.max(other);
                let actual = one.min(other);
                open.push((taken, actual, pace.take(taken, now), now, false));
                truth.push((now, actual));
                if settled < open.len() {
                    let (taken, actual, free, since, is_stale) = open.remove(settled);
                    pace.settle(taken, actual, free);
                    open.iter_mut().skip(settled).for_each(|later| later.4 |= taken > actual);
                    if is_stale {
                        slack = slack.max(now.since(since).as_nanos() * u128::from(limit));
                    }
                }
                prop_assert!(pace.used_at(now) + slack >= reference(&truth, limit, now));
            }
        }
    }

    fn reference(told: &[(Mono, u64)], limit: u64, now: Mono) -> u128 {
        let run = |from: usize| {
            let sum: u128 =
                told[from..].iter().map(|(_at, amount)| u128::from(*amount) * MINUTE.as_nanos()).sum();
            sum.saturating_sub(now.since(told[from].0).as_nanos() * u128::from(limit))
        };
        (0..told.len()).map(run).max().unwrap_or(0)
    }

    fn at(ms: u64) -> Mono {
        Mono::ZERO + Duration::from_millis(ms)
    }
}
