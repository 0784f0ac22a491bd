//! A cache of what external guards have said about single texts, images and calls. A conversation repeats its earlier
//! messages with every turn, and should pay only for the new ones.
//!
//! A hit lets content skip its guard, so keys are BLAKE3 hashes of the whole content. They include the tenant, so that
//! timing reveals nothing about the texts of others.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::{GenerationCache, Mono};
use bytes::Bytes;
use runtime::Lock;

use super::GuardCheck;

/// A verdict is reused for this long, so that a change of the guard's own settings takes effect.
const LIFETIME: Duration = Duration::from_secs(3_600);
const GENERATION_BYTES: usize = 32 << 20;
const MAX_ENTRY_BYTES: usize = 1 << 20;
/// The approximate size of a key and of its place in the map.
const ENTRY_OVERHEAD_BYTES: usize = 128;

pub(super) type VerdictKey = [u8; 32];

/// A guard's verdict on one item.
#[derive(Clone)]
pub(super) enum ItemVerdict {
    Passed,
    /// With the categories, if the guard names any.
    Blocked(BTreeSet<String>),
    Rewritten(Arc<str>),
    /// Presidio's response, which holds offsets and entity types.
    Analyzed(Bytes),
    /// The guard takes no such content.
    Unread,
}

/// Verdicts with the times at which they were given.
pub(crate) struct VerdictCache(Lock<GenerationCache<VerdictKey, (Mono, ItemVerdict)>>);

impl Default for VerdictCache {
    fn default() -> Self {
        Self(Lock::new(GenerationCache::weighted(GENERATION_BYTES, |(_given, verdict)| verdict.size())))
    }
}

impl VerdictCache {
    /// Forgets the rewritten texts after a tenant's deletion. Keys do not show their tenants, so all verdicts go.
    pub(crate) fn erase_texts(&self) {
        std::mem::swap(&mut *self.0.lock(), &mut *Self::default().0.lock());
    }

    fn get(&self, key: &VerdictKey, now: Mono) -> Option<ItemVerdict> {
        let (given, verdict) = self.0.lock().get(key)?;
        (now.since(given) < LIFETIME).then_some(verdict)
    }

    fn insert(&self, key: VerdictKey, verdict: ItemVerdict, now: Mono) {
        if verdict.size() <= MAX_ENTRY_BYTES {
            self.0.lock().insert(key, (now, verdict));
        }
    }
}

impl fmt::Debug for VerdictCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VerdictCache(..)")
    }
}

impl ItemVerdict {
    fn size(&self) -> usize {
        let content = match self {
            Self::Passed | Self::Unread => 0,
            Self::Blocked(categories) => categories.len() * ENTRY_OVERHEAD_BYTES,
            Self::Rewritten(text) => text.len(),
            Self::Analyzed(response) => response.len(),
        };
        ENTRY_OVERHEAD_BYTES + content
    }
}

impl GuardCheck<'_> {
    /// The key of an item. `parts` are all that the guard's verdict depends on, besides its settings and the tenant.
    pub(super) fn key(&self, parts: &[&str]) -> VerdictKey {
        let (mut hasher, tenant) = (blake3::Hasher::new(), &self.policy.caller.principal().tenant_id);
        hasher.update(self.guardrail.digest.as_ref()).update(&tenant.generation.to_be_bytes());
        for part in [tenant.name.as_str()].iter().chain(parts) {
            hasher.update(&part.len().to_le_bytes()).update(part.as_bytes());
        }
        hasher.finalize().into()
    }

    pub(super) fn recall(&self, key: &VerdictKey) -> Option<ItemVerdict> {
        let services = &self.policy.services;
        // A batch repeats a deferred line until its window ends, and would pay for each check.
        let reuses =
            !self.guardrail.options().rechecks_history || self.policy.origin.connection.http == "batch";
        services.verdicts.get(key, services.node.host.now()).filter(|_verdict| reuses)
    }

    pub(super) fn remember(&self, key: VerdictKey, verdict: ItemVerdict) {
        self.policy.services.verdicts.insert(key, verdict, self.policy.services.node.host.now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_is_dropped_by_age_or_after_two_generations_without_use() {
        let large = ItemVerdict::Analyzed(vec![0; MAX_ENTRY_BYTES - ENTRY_OVERHEAD_BYTES].into());
        for (generations, is_kept) in [(1, true), (2, false)] {
            let cache = VerdictCache::default();
            cache.insert([0; 32], ItemVerdict::Passed, Mono::ZERO);
            assert!(cache.get(&[0; 32], Mono::ZERO + LIFETIME).is_none());
            for insertion in 0..=generations * GENERATION_BYTES / MAX_ENTRY_BYTES {
                cache.insert([(insertion + 1).try_into().unwrap(); 32], large.clone(), Mono::ZERO);
            }
            assert_eq!(cache.get(&[0; 32], Mono::ZERO).is_some(), is_kept);
        }
    }
}
