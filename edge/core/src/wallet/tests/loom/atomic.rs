//! The atomic type of allowances in tests: loom's while a model runs on this thread, otherwise the standard one. Models
//! and other tests thus share one build, and models run the production wallet code.

use std::cell::Cell;
use std::sync::atomic::Ordering;

thread_local! {
    /// Loom runs all threads of a model on the test's thread.
    pub(super) static MODEL: Cell<Option<Variant>> = const { Cell::new(None) };
}

/// The real code, or a variant with an injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Sound,
    /// A call checks the allowance and subtracts from it in two steps.
    TornTake,
    /// The wallet reads the allowance and empties it in two steps.
    TornDrain,
}

#[derive(Debug)]
pub(in crate::wallet) enum AtomicU64 {
    Standard(std::sync::atomic::AtomicU64),
    Loom(loom::sync::atomic::AtomicU64),
}

macro_rules! either {
    ($atomic:ident.$($call:tt)+) => {
        match $atomic {
            Self::Standard(atomic) => atomic.$($call)+,
            Self::Loom(atomic) => atomic.$($call)+,
        }
    };
}

impl AtomicU64 {
    pub(in crate::wallet) fn load(&self, order: Ordering) -> u64 {
        either!(self.load(order))
    }

    pub(in crate::wallet) fn store(&self, value: u64, order: Ordering) {
        either!(self.store(value, order));
    }

    pub(in crate::wallet) fn fetch_add(&self, value: u64, order: Ordering) -> u64 {
        either!(self.fetch_add(value, order))
    }

    pub(in crate::wallet) fn fetch_max(&self, value: u64, order: Ordering) -> u64 {
        either!(self.fetch_max(value, order))
    }

    pub(in crate::wallet) fn swap(&self, value: u64, order: Ordering) -> u64 {
        let early = (MODEL.get() == Some(Variant::TornDrain)).then(|| self.newest());
        let old = either!(self.swap(value, order));
        early.unwrap_or(old)
    }

    pub(in crate::wallet) fn try_update(
        &self,
        set: Ordering,
        fetch: Ordering,
        update: impl Fn(u64) -> Option<u64>,
    ) -> Result<u64, u64> {
        if MODEL.get() == Some(Variant::TornTake) {
            let old = self.newest();
            return update(old).map(|new| self.swap(new, set)).ok_or(old);
        }
        either!(self.try_update(set, fetch, update))
    }

    /// Never stale, so that an injected fault shows only when another thread runs between its two steps.
    fn newest(&self) -> u64 {
        self.fetch_add(0, Ordering::AcqRel)
    }
}

impl Default for AtomicU64 {
    fn default() -> Self {
        match MODEL.get() {
            Some(_variant) => Self::Loom(loom::sync::atomic::AtomicU64::new(0)),
            None => Self::Standard(0.into()),
        }
    }
}
