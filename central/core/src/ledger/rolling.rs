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
//!
//! That bucket stops refilling while long calls or lost edges hold its credit. From level 3, [`RecentSpending`] therefore
//! gives the guarantee, and the bucket only spreads grants: it refills at the whole rate from when credit is granted.
//!
//! ```text
//! minted ≤ granted + b,   minted ≤ spent a span ago + limit
//! ```
//!
//! End users' accounts keep the first form, which needs no history. In both, the credit of a lost edge counts as
//! spent when its [lifetime](wire::catalog::Budget::credit_lifetime) ends.

use std::collections::VecDeque;

use base::Amount;
use serde::{Deserialize, Serialize};

use crate::LogMs;

/// The bucket's capacity is the limit divided by this.
const BUCKET_DIVISOR: u64 = 5;

/// A span's spending is recorded in this many steps.
const HISTORY_STEPS: u64 = 60;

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

    pub(super) const fn span_ms(self) -> u64 {
        let seconds = if self.seconds == 0 { 1 } else { self.seconds };
        seconds as u64 * 1_000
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
        Self::refilled(before, roll, roll.limit.0 - roll.bucket(), spent + u128::from(roll.bucket()), clock)
    }

    /// Refills the bucket at the whole rate, given the credit that is granted and not returned, and the spending a span ago.
    pub(super) fn next_sliding(
        before: Option<Self>,
        roll: RollingLimit,
        committed: u128,
        spent_before: u128,
        clock: LogMs,
    ) -> Self {
        let ceiling = (committed + u128::from(roll.bucket())).min(spent_before + u128::from(roll.limit.0));
        let next = Self::refilled(before, roll, roll.limit.0, ceiling, clock);
        // Returned credit does not add to a full bucket.
        Self { total: next.total.min(ceiling.max(committed)), ..next }
    }

    fn refilled(
        before: Option<Self>,
        roll: RollingLimit,
        per_span: u64,
        ceiling: u128,
        clock: LogMs,
    ) -> Self {
        let Some(before) = before else {
            return Self { total: ceiling, at: clock, remainder: 0 };
        };
        let elapsed_ms = u128::from(clock.0.saturating_sub(before.at.0));
        let parts = u128::from(per_span) * elapsed_ms + before.remainder;
        let more = parts / u128::from(roll.span_ms());
        let remainder = parts % u128::from(roll.span_ms());
        let total = before.total.saturating_add(more);
        // A full bucket carries no fraction over. Lowering the limit does not take back minted credit.
        let (total, remainder) =
            if total >= ceiling { (ceiling.max(before.total), 0) } else { (total, remainder) };
        Self { total, at: before.at.max(clock), remainder }
    }
}

/// An account's total spending at times within the last span.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecentSpending {
    /// The spending a span ago; `None` until the record is that old.
    before: Option<u128>,
    /// The end of each step that had a report, and the spending known by then.
    steps: VecDeque<(LogMs, u128)>,
}

impl RecentSpending {
    pub(super) fn new(is_new_account: bool) -> Self {
        Self { before: is_new_account.then_some(0), steps: VecDeque::new() }
    }

    /// The spending a span before `clock`, or a little earlier.
    pub(super) fn span_ago(&self, roll: RollingLimit, clock: LogMs) -> Option<u128> {
        let ended = self.steps.iter().rfind(|(end, _known)| clock.0.saturating_sub(end.0) >= roll.span_ms());
        ended.map(|(_end, known)| *known).or(self.before)
    }

    /// Records the spending at `clock`. Returns the spending a span ago, or a little earlier.
    pub(super) fn record(&mut self, roll: RollingLimit, spent: u128, clock: LogMs) -> Option<u128> {
        match self.steps.back_mut() {
            Some((end, known)) if clock < *end => *known = spent,
            Some(_) | None => {
                self.steps.push_back((LogMs(clock.0.saturating_add(roll.span_ms() / HISTORY_STEPS)), spent));
            }
        }
        while self.steps.front().is_some_and(|(end, _known)| clock.0.saturating_sub(end.0) >= roll.span_ms())
        {
            self.before = self.steps.pop_front().map(|(_end, known)| known);
        }
        self.before.map(|before| before.min(spent))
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

    #[test]
    fn held_credit_does_not_stop_the_refill_and_steady_load_gets_nearly_the_whole_limit() {
        let roll = RollingLimit { limit: Amount(6_000), seconds: 60 };
        let first = RollingBucket::next_sliding(None, roll, 0, 0, LogMs(0));
        assert_eq!(RollingBucket::next_sliding(Some(first), roll, 1_200, 0, LogMs(10_000)).total, 2_200);
        let mut bucket = first;
        let mut recent = RecentSpending::new(true);
        for clock in (0..600_000).step_by(250).map(LogMs) {
            let before = recent.record(roll, bucket.total, clock).unwrap();
            bucket = RollingBucket::next_sliding(Some(bucket), roll, bucket.total, before, clock);
        }
        assert!((54_000..=60_000).contains(&bucket.total), "{bucket:?}");
    }

    proptest! {
        /// Takes all credit, and spends it at any later time.
        #[test]
        fn no_span_exceeds_the_limit_however_long_credit_is_held(
            limit in 1u64..5_000,
            steps in prop::collection::vec((0u64..20_000, 0u64..3_000, any::<bool>()), 1..80),
        ) {
            let roll = RollingLimit { limit: Amount(limit), seconds: 60 };
            let mut bucket = None;
            let mut recent = RecentSpending::new(true);
            let mut now = 0u64;
            let mut granted = 0u128;
            let mut spent = 0u128;
            let mut history = Vec::new();
            for (pause, wish, spends) in steps {
                now += pause;
                let before = recent.record(roll, spent, LogMs(now)).unwrap();
                let next = RollingBucket::next_sliding(bucket, roll, granted, before, LogMs(now));
                (bucket, granted) = (Some(next), next.total);
                history.push((now, spent));
                spent += if spends { u128::from(wish).min(granted - spent) } else { 0 };
                let first = history.iter().find(|(at, _spent)| now - at <= 60_000).unwrap();
                prop_assert!(spent - first.1 <= u128::from(limit));
            }
        }

        /// Spends all or part of the available credit at arbitrary intervals. No span may exceed the limit.
        #[test]
        fn no_span_spends_more_than_the_limit(
            limit in 1u64..5_000,
            seconds in 1u32..100,
            steps in prop::collection::vec((0u64..20_000, 0u64..3_000), 1..80),
        ) {
            let roll = RollingLimit { limit: Amount(limit), seconds };
            let mut minted = None;
            let mut now = 0;
            let mut spent = 0u128;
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
