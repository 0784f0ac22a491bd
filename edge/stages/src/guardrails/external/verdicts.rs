//! A cache of what external guards have said about single texts, images and calls. A conversation repeats its earlier
//! messages with every turn, and should pay only for the new ones.
//!
//! A guard's failure is no verdict, and is never kept.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use edge_front::reuse::{Fingerprints, ResultKey, ResultTable, Retention};

use super::{CallPolicy, GuardCheck};

/// A verdict is reused for this long, so that a change of the guard's own settings takes effect.
const LIFETIME: Duration = Duration::from_secs(3_600);
const CACHE_BYTES: usize = 64 << 20;
/// The approximate size of a category and of its place in a set.
const CATEGORY_BYTES: usize = 128;

/// `None` if the call's verdicts are neither reused nor kept.
pub(super) type VerdictKey = Option<ResultKey>;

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
#[derive(Debug)]
pub(crate) struct VerdictCache(ResultTable<(Mono, ItemVerdict)>);

impl Default for VerdictCache {
    fn default() -> Self {
        Self(ResultTable::new(CACHE_BYTES, LIFETIME))
    }
}

impl VerdictCache {
    pub(crate) fn sweep(&self, retention: &Retention<'_>) {
        self.0.sweep(retention);
    }

    fn get(&self, request: &Fingerprints, key: ResultKey, now: Mono) -> Option<ItemVerdict> {
        let (given, verdict) = self.0.get(request, key)?;
        (now.since(given) < LIFETIME).then_some(verdict)
    }
}

impl ItemVerdict {
    fn size(&self) -> usize {
        match self {
            Self::Passed | Self::Unread => 0,
            Self::Blocked(categories) => categories.len() * CATEGORY_BYTES,
            Self::Rewritten(text) => text.len(),
            Self::Analyzed(response) => response.len(),
        }
    }
}

impl CallPolicy {
    /// The fingerprints under which a guard's verdicts on this call are reused, if they are.
    pub(super) fn verdict_fingerprints(&self, rechecks_history: bool) -> Option<Box<Fingerprints>> {
        let node = &self.services.node;
        let principal = self.caller.principal();
        // A batch repeats a deferred line until its window ends, and would pay for each check.
        let is_batch = self.origin.connection.http == "batch";
        let retains = principal.tenant_policy.retains_prompts() && !self.origin.no_store;
        (is_batch || (!rechecks_history && retains)).then(|| {
            Box::new(node.fingerprints.begin(&node.host, &principal.tenant_id, Bytes::new()).stored(is_batch))
        })
    }
}

impl GuardCheck<'_> {
    /// The key of an item. `parts` are all that the guard's verdict depends on, besides its settings and the tenant.
    pub(super) fn key(&self, parts: &[&str]) -> VerdictKey {
        let mut all: Vec<&[u8]> = vec![self.guardrail.digest.as_ref()];
        all.extend(parts.iter().map(|part| part.as_bytes()));
        Some(self.fingerprints.as_ref()?.key(&all))
    }

    pub(super) fn recall(&self, key: &VerdictKey) -> Option<ItemVerdict> {
        let services = &self.policy.services;
        services.verdicts.get(self.fingerprints.as_deref()?, (*key)?, services.node.host.now())
    }

    pub(super) fn remember(&self, key: VerdictKey, verdict: ItemVerdict) {
        if let Some((request, key)) = self.fingerprints.as_deref().zip(key) {
            let services = &self.policy.services;
            let bytes = verdict.size();
            services.verdicts.0.insert(request, key, (services.node.host.now(), verdict), bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use edge_front::reuse::FingerprintSecret;
    use runtime::Host;

    use super::*;

    #[tokio::test]
    async fn a_verdict_expires_even_if_it_is_used() {
        let request =
            FingerprintSecret::default().begin(&Host::real(), &"acme".parse().unwrap(), Bytes::new());
        let cache = VerdictCache::default();
        let key = request.key(&[]);
        cache.0.insert(&request, key, (Mono::ZERO, ItemVerdict::Passed), 0);
        assert!(cache.get(&request, key, Mono::ZERO + LIFETIME / 2).is_some());
        assert!(cache.get(&request, key, Mono::ZERO + LIFETIME).is_none());
    }
}
