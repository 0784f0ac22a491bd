//! Rolling budgets, implemented as a token bucket.
//!
//! The bucket's capacity `b` is a fifth of the limit. It is refilled at rate `r` with the other four fifths per span.
//! Credit that edges hold and have not spent counts against the capacity:
//!
//! ```text
//! minted ≤ spent + b,   b + r · span ≤ limit
//! ```
//!
//! So for any span: spent at its end − spent at its start ≤ minted at its end − (minted at its start − b) ≤ b + r ·
//! span ≤ limit, no matter which edges hold the credit meanwhile. Time is the log clock, which never runs ahead of real
//! time.

use base::Amount;
use serde::{Deserialize, Serialize};

use crate::LogMs;

/// The bucket's capacity is the limit divided by this.
const BUCKET_DIVISOR: u64 = 5;

/// The limit of a rolling budget.
#[derive(Clone, Copy, Debug)]
pub(super) struct RollingLimit {
    /// Maximum spending in any span.
    pub(super) limit: Amount,
    /// Length of the span.
    pub(super) seconds: u32,
}

impl RollingLimit {
    pub(super) fn bucket(self) -> u64 {
        self.limit.0.div_ceil(BUCKET_DIVISOR)
    }

    const fn span_ms(self) -> u128 {
        let seconds = if self.seconds == 0 { 1 } else { self.seconds };
        seconds as u128 * 1_000
    }
}

/// The total credit minted for a rolling budget so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RollingBucket {
    pub(super) total: u128,
    /// The log clock at the last refill.
    at: LogMs,
    /// The fraction of a unit carried over, in units times milliseconds of the span.
    remainder: u128,
}

impl RollingBucket {
    /// Refills the bucket up to `clock`, given the known spending at that time.
    pub(super) fn next(before: Option<Self>, roll: RollingLimit, spent: u128, clock: LogMs) -> Self {
        let ceiling = spent + u128::from(roll.bucket());
        let Some(before) = before else {
            return Self { total: ceiling, at: clock, remainder: 0 };
        };
        let elapsed_ms = u128::from(clock.0.saturating_sub(before.at.0));
        let parts = u128::from(roll.limit.0 - roll.bucket()) * elapsed_ms + before.remainder;
        let (more, remainder) = (parts / roll.span_ms(), parts % roll.span_ms());
        let total = before.total.saturating_add(more);
        // A full bucket carries no fraction over. Lowering the limit does not take back minted credit.
        let (total, remainder) =
            if total >= ceiling { (ceiling.max(before.total), 0) } else { (total, remainder) };
        Self { total, at: before.at.max(clock), remainder }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_bucket_is_full_at_first_and_fills_within_a_span() {
        let roll = RollingLimit { limit: Amount(100), seconds: 60 };
        let first = RollingBucket::next(None, roll, 0, LogMs(5));
        assert_eq!(first.total, 20);
        let idle = RollingBucket::next(Some(first), roll, 0, LogMs(1_000_005));
        assert_eq!(idle.total, 20, "nothing more comes free while nothing is spent");
        let used = RollingBucket::next(Some(idle), roll, 20, LogMs(1_007_505));
        assert_eq!(used.total, 30, "80 per minute");
        assert_eq!(RollingBucket::next(Some(used), roll, 20, LogMs(0)), used);
    }

    proptest! {
        /// Spends all or part of the available credit at arbitrary intervals. No span may exceed the limit.
        #[test]
        fn no_span_spends_more_than_the_limit(
            limit in 1u64..5_000,
            seconds in 1u32..100,
            steps in prop::collection::vec((0u64..20_000, 0u64..3_000), 1..80),
        ) {
            let roll = RollingLimit { limit: Amount(limit), seconds };
            let (mut minted, mut now, mut spent) = (None, 0, 0u128);
            let mut history: Vec<(u64, u128, u128)> = Vec::new();
            for (pause, wish) in steps {
                now += pause;
                let next = RollingBucket::next(minted, roll, spent, LogMs(now));
                minted = Some(next);
                let before = spent;
                spent += u128::from(wish).min(next.total - spent);
                history.push((now, before, spent));
            }
            for (from, before, _) in &history {
                let within = history.iter().filter(|(at, ..)| at >= from && at - from <= u64::from(seconds) * 1_000);
                let ceiling = within.map(|(_, _, after)| after - before).max().unwrap_or(0);
                prop_assert!(ceiling <= u128::from(limit), "{ceiling} of {limit}");
            }
        }
    }
}
