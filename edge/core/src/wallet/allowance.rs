//! The atomics of one account: credit that calls take without the wallet's lock, and the demand that they leave behind.
//!
//! All credit is in one word, in the budget's unit. Calls only subtract from it; only the wallet adds to it or empties it. Each
//! unit put in therefore comes out exactly once, to one call or back to the wallet. The other words are hints: a stale one
//! changes how much credit is asked for, or when, and never what may be spent.

#[cfg(not(test))]
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};

use base::{Amount, Mono};

use super::demand::BudgetDemand;
#[cfg(test)]
use super::tests::loom::AtomicU64;

/// Credit on offer. It has a cache line of its own, so that calls under different budgets do not slow each other.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct Allowance {
    left: AtomicU64,
    /// With less than this left, the ceiling is due to be raised.
    low_water: AtomicU64,
    /// The sum of the holds since the wallet last collected them, which it does before it offers more.
    requested: AtomicU64,
    /// The largest of them.
    largest: AtomicU64,
    /// When the last was taken, in nanoseconds of [`Mono`].
    last: AtomicU64,
}

impl Allowance {
    /// Takes all of `amount` or nothing. Whether it did.
    pub(super) fn take(&self, amount: Amount) -> bool {
        self.left.fetch_update(AcqRel, Acquire, |left| left.checked_sub(amount.0)).is_ok()
    }

    /// Counts a hold as demand. Whether the ceiling may be due to be raised.
    pub(super) fn record_demand(&self, amount: Amount, now: Mono) -> bool {
        let largest = self.largest.fetch_max(amount.0, Relaxed).max(amount.0);
        self.last.store(now.as_nanos(), Relaxed);
        self.requested.fetch_add(amount.0, Release);
        // The low-water mark does not know of calls since it was set; it is at most two of the largest for their sake.
        self.left().0 < self.low_water.load(Relaxed).max(largest.saturating_mul(2))
    }

    /// Moves what was counted into `demand`.
    pub(super) fn collect(&self, demand: &mut BudgetDemand) {
        if self.requested.load(Relaxed) > 0 {
            let sum = Amount(self.requested.swap(0, Acquire));
            let largest = Amount(self.largest.swap(0, Relaxed));
            demand.record_holds(sum, largest, Mono::from_nanos(self.last.load(Relaxed)));
        }
    }

    /// What no call has taken. It may be less by the time it is looked at.
    pub(super) fn left(&self) -> Amount {
        Amount(self.left.load(Acquire))
    }

    /// Offers more. All that is on offer is below one ceiling, so the sum cannot overflow.
    pub(super) fn add(&self, amount: Amount) {
        if amount > Amount::ZERO {
            self.left.fetch_add(amount.0, Release);
        }
    }

    /// Takes back all that no call has taken.
    pub(super) fn drain(&self) -> Amount {
        Amount(self.left.swap(0, AcqRel))
    }

    pub(super) fn set_low_water(&self, amount: Amount) {
        self.low_water.store(amount.0, Relaxed);
    }
}
