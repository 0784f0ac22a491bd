//! The conclusions of claims that central has not committed yet. Tenants share its room and each batch equally.

use std::collections::VecDeque;

use base::{RequestId, TenantLru};
use runtime::StopHandle;
use wire::idempotency::{ClaimConclusion, KeyClaim, MAX_CONCLUSIONS};

/// Beyond this many, the tenant with the most loses its oldest.
const MAX_PENDING_CONCLUSIONS: usize = 65_536;

/// Each tenant's conclusions, in the order in which its calls ended.
#[derive(Debug)]
pub(super) struct ConclusionOutbox(TenantLru<RequestId, PendingConclusion>);

/// The outcome of a claim, queued until central has committed it.
#[derive(Debug)]
struct PendingConclusion {
    claim: KeyClaim,
    conclusion: ClaimConclusion,
    _reported: Option<StopHandle>,
}

impl Default for ConclusionOutbox {
    fn default() -> Self {
        Self(TenantLru::with_capacity(MAX_PENDING_CONCLUSIONS))
    }
}

impl ConclusionOutbox {
    pub(super) const fn len(&self) -> usize {
        self.0.count()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a conclusion. Returns false if one was evicted. `reported` is dropped when it is removed.
    pub(super) fn push(
        &mut self,
        claim: KeyClaim,
        conclusion: ClaimConclusion,
        reported: Option<StopHandle>,
    ) -> bool {
        let tenant = claim.key.tenant.clone();
        let request = claim.request;
        self.0.put(&tenant, request, PendingConclusion { claim, conclusion, _reported: reported }, 1, ()) == 0
    }

    /// The conclusions to report next, taken from the tenants in turn.
    pub(super) fn batch(&self) -> Vec<(KeyClaim, ClaimConclusion)> {
        let tenants = self.0.tenants();
        let mut queues: VecDeque<_> = tenants.iter().map(|tenant| (tenant, self.0.by_use(tenant))).collect();
        let mut batch = Vec::new();
        while batch.len() < MAX_CONCLUSIONS
            && let Some((tenant, mut queue)) = queues.pop_front()
        {
            if let Some((pending, ())) = queue.next().and_then(|(request, ())| self.0.peek(tenant, &request))
            {
                batch.push((pending.claim.clone(), pending.conclusion));
                queues.push_back((tenant, queue));
            }
        }
        batch
    }

    /// Removes the conclusions that central has committed.
    pub(super) fn remove(&mut self, batch: &[(KeyClaim, ClaimConclusion)]) {
        for (claim, _conclusion) in batch {
            self.0.remove(&claim.key.tenant, &claim.request);
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::idempotency::{IdempotencyKey, ShortDigest};

    use super::*;

    #[test]
    fn a_tenant_that_fills_the_outbox_neither_evicts_nor_delays_another() {
        let mut outbox = ConclusionOutbox::default();
        for number in 1..=MAX_PENDING_CONCLUSIONS as u128 {
            assert!(outbox.push(claim("loud", number), ClaimConclusion::Release, None));
        }
        assert!(!outbox.push(claim("quiet", 0), ClaimConclusion::Release, None));

        let batch = outbox.batch();
        let first: Vec<_> = batch.iter().take(4).map(|(claim, _conclusion)| claim.request.0).collect();
        assert_eq!(first, [2, 0, 3, 4]);
        outbox.remove(&batch);
        assert_eq!(outbox.len(), MAX_PENDING_CONCLUSIONS - MAX_CONCLUSIONS);
    }

    fn claim(tenant: &str, number: u128) -> KeyClaim {
        let hash = ShortDigest(number.to_be_bytes());
        let key = IdempotencyKey { hash, tenant: tenant.parse().unwrap() };
        KeyClaim { key, fingerprint: hash, request: RequestId(number) }
    }
}
