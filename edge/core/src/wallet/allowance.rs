//! The atomics of one account: credit that calls take without the wallet's lock, and the demand that they record.
//!
//! All credit is in one atomic word, in the budget's unit. Calls only subtract from it; only the wallet adds to it or
//! drains it. Each unit therefore leaves exactly once, to one call or back to the wallet. The other words are hints: a
//! stale value affects how much credit is requested and when, but never what may be spent.

#[cfg(not(test))]
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};

use base::{Amount, Mono};

use super::demand::BudgetDemand;
#[cfg(test)]
use super::tests::loom::AtomicU64;

/// Credit published to the fast path. It has its own cache line, so that calls under different budgets do not contend.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct Allowance {
    left: AtomicU64,
    /// When less than this is left, the ceiling should be raised.
    low_water: AtomicU64,
    /// Sum of the holds since the wallet last collected them, which it does before publishing more.
    requested: AtomicU64,
    /// The largest of those holds.
    largest: AtomicU64,
    /// Time of the last hold, in nanoseconds of [`Mono`].
    last: AtomicU64,
}

impl Allowance {
    /// Takes all of `amount` or nothing, and returns whether it succeeded.
    pub(super) fn take(&self, amount: Amount) -> bool {
        self.left.try_update(AcqRel, Acquire, |left| left.checked_sub(amount.0)).is_ok()
    }

    /// Records a hold as demand. Returns whether the ceiling may need to be raised.
    pub(super) fn record_demand(&self, amount: Amount, now: Mono) -> bool {
        let largest = self.largest.fetch_max(amount.0, Relaxed).max(amount.0);
        self.last.store(now.as_nanos(), Relaxed);
        self.requested.fetch_add(amount.0, Release);
        // The low-water mark ignores calls since it was set. Allow for them with twice the largest hold.
        self.left().0 < self.low_water.load(Relaxed).max(largest.saturating_mul(2))
    }

    /// Moves the recorded demand into `demand`.
    pub(super) fn collect(&self, demand: &mut BudgetDemand) {
        if self.requested.load(Relaxed) > 0 {
            let sum = Amount(self.requested.swap(0, Acquire));
            let largest = Amount(self.largest.swap(0, Relaxed));
            demand.record_holds(sum, largest, Mono::from_nanos(self.last.load(Relaxed)));
        }
    }

    /// The remaining credit. Concurrent calls may reduce it at any time.
    pub(super) fn left(&self) -> Amount {
        Amount(self.left.load(Acquire))
    }

    /// Publishes more credit. All published credit is below one ceiling, so the sum cannot overflow.
    pub(super) fn add(&self, amount: Amount) {
        if amount > Amount::ZERO {
            self.left.fetch_add(amount.0, Release);
        }
    }

    /// Takes back all remaining credit.
    pub(super) fn drain(&self) -> Amount {
        Amount(self.left.swap(0, AcqRel))
    }

    pub(super) fn set_low_water(&self, amount: Amount) {
        self.low_water.store(amount.0, Relaxed);
    }
}
