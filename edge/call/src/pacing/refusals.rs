//! Repeats for a moment the refusal of a call that no relay or peer had processor time for. This comes before admission,
//! because every admitted call has a receipt, and storing those of a flood would take the time that the relay lacks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{KeyHash, Mono, Priority, TenantLru, TenantName};
use runtime::Lock;

/// A fifth of the work in a limited queue, which therefore does not run empty.
const REPEAT_FOR: Duration = Duration::from_millis(100);
/// Beyond this many, the tenant with the most loses its oldest.
const MAX_REFUSALS: usize = 1_024;

/// The key, requested priority and model name of calls that share a refusal.
pub(super) type CallGroup = (KeyHash, Priority, String);

/// The groups of calls that were refused a moment ago.
#[derive(Debug)]
pub(super) struct RecentRefusals {
    /// Requests take no lock while this is false.
    is_used: AtomicBool,
    table: Lock<RefusalTable>,
}

#[derive(Debug)]
struct RefusalTable {
    groups: TenantLru<CallGroup, (), Mono>,
    next_sweep: Mono,
}

impl Default for RecentRefusals {
    fn default() -> Self {
        let table = RefusalTable { groups: TenantLru::with_capacity(MAX_REFUSALS), next_sweep: Mono::ZERO };
        Self { is_used: AtomicBool::new(false), table: Lock::new(table) }
    }
}

impl RecentRefusals {
    pub(super) fn is_empty(&self) -> bool {
        !self.is_used.load(Ordering::Relaxed)
    }

    pub(super) fn insert(&self, tenant: &TenantName, group: CallGroup, now: Mono) {
        let mut table = self.table.lock();
        table.groups.put(tenant, group, (), 1, now);
        self.is_used.store(true, Ordering::Relaxed);
    }

    pub(super) fn contains(&self, tenant: &TenantName, group: &CallGroup, now: Mono) -> bool {
        let mut table = self.table.lock();
        if now >= table.next_sweep {
            table.next_sweep = now + REPEAT_FOR;
            table.groups.expire(now, REPEAT_FOR);
            self.is_used.store(table.groups.count() > 0, Ordering::Relaxed);
        }
        table.groups.peek(tenant, group).is_some_and(|((), refused)| now.since(refused) < REPEAT_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_repeated_briefly_and_only_for_its_key_and_model() {
        let refusals = RecentRefusals::default();
        let tenant = "acme".parse().unwrap();
        refusals.insert(&tenant, group(1, "a"), Mono::ZERO);
        let groups = [group(1, "a"), group(1, "b"), group(2, "a")];
        assert_eq!(groups.map(|group| refusals.contains(&tenant, &group, Mono::ZERO)), [true, false, false]);
        assert!(!refusals.is_empty());
        assert!(!refusals.contains(&tenant, &group(1, "a"), Mono::ZERO + REPEAT_FOR));
        assert!(refusals.is_empty());
    }

    #[test]
    fn other_tenants_refusals_do_not_evict_a_refusal() {
        let refusals = RecentRefusals::default();
        let [quiet, loud]: [TenantName; 2] = ["quiet", "loud"].map(|name| name.parse().unwrap());
        refusals.insert(&quiet, group(1, "a"), Mono::ZERO);
        for model in 0..MAX_REFUSALS {
            refusals.insert(&loud, group(2, &model.to_string()), Mono::ZERO);
        }
        assert!(refusals.contains(&quiet, &group(1, "a"), Mono::ZERO));
        assert!(!refusals.contains(&loud, &group(2, "0"), Mono::ZERO));
    }

    fn group(key: u8, model: &str) -> CallGroup {
        (KeyHash([key; 32]), Priority::Interactive, model.to_owned())
    }
}
