//! Repeats for a moment the refusal of a call that no relay or peer had processor time for. This comes before admission,
//! because every admitted call has a receipt, and storing those of a flood would take the time that the relay lacks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{KeyHash, Mono, Priority};
use runtime::Lock;

/// A fifth of the work in a limited queue, which therefore does not run empty.
const REPEAT_FOR: Duration = Duration::from_millis(100);
const MAX_REFUSALS: usize = 1_024;

/// The key, requested priority and model name of calls that share a refusal.
pub(super) type CallGroup = (KeyHash, Priority, String);

/// The time until which each group of calls is refused.
#[derive(Debug, Default)]
pub(super) struct RecentRefusals {
    /// Requests take no lock while this is false.
    is_used: AtomicBool,
    until: Lock<BTreeMap<CallGroup, Mono>>,
}

impl RecentRefusals {
    pub(super) fn is_empty(&self) -> bool {
        !self.is_used.load(Ordering::Relaxed)
    }

    pub(super) fn insert(&self, group: CallGroup, now: Mono) {
        let mut until = self.until.lock();
        if until.len() >= MAX_REFUSALS {
            until.clear();
        }
        until.insert(group, now + REPEAT_FOR);
        self.is_used.store(true, Ordering::Relaxed);
    }

    pub(super) fn contains(&self, group: &CallGroup, now: Mono) -> bool {
        let mut until = self.until.lock();
        while until.first_key_value().is_some_and(|(_group, end)| *end <= now) {
            until.pop_first();
        }
        self.is_used.store(!until.is_empty(), Ordering::Relaxed);
        until.get(group).is_some_and(|end| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_repeated_briefly_and_only_for_its_key_and_model() {
        let refusals = RecentRefusals::default();
        let group = |key: u8, model: &str| (KeyHash([key; 32]), Priority::Interactive, model.to_owned());
        refusals.insert(group(1, "a"), Mono::ZERO);
        let groups = [group(1, "a"), group(1, "b"), group(2, "a")];
        assert_eq!(groups.map(|group| refusals.contains(&group, Mono::ZERO)), [true, false, false]);
        assert!(!refusals.is_empty());
        assert!(!refusals.contains(&group(1, "a"), Mono::ZERO + REPEAT_FOR));
        assert!(refusals.is_empty());
    }
}
