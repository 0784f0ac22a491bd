//! Limits concurrent claims. Claims precede the tenant's limits, so each tenant gets only a share of the slots.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use base::TenantName;
use runtime::Lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// A quarter of a connection's streams, which relayed calls also need.
const MAX_CLAIMS: usize = 512;
const MAX_CLAIMS_PER_TENANT: usize = 128;

/// A tenant permit and a node permit, released on drop.
pub(super) type ClaimSlot<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

/// Semaphores that limit concurrent idempotency claims, in total and per tenant.
#[derive(Debug)]
pub(super) struct ClaimSlots {
    all: Semaphore,
    /// Semaphores of the tenants that hold or await a slot.
    shares: Lock<BTreeMap<TenantName, Weak<Semaphore>>>,
}

impl ClaimSlots {
    pub(super) fn new() -> Self {
        Self { all: Semaphore::new(MAX_CLAIMS), shares: Lock::default() }
    }

    /// Waits for a slot, first within the tenant's share.
    pub(super) async fn acquire(&self, tenant: &TenantName) -> Option<ClaimSlot<'_>> {
        Some((self.share(tenant).acquire_owned().await.ok()?, self.all.acquire().await.ok()?))
    }

    fn share(&self, tenant: &TenantName) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(Semaphore::new(MAX_CLAIMS_PER_TENANT));
            shares.retain(|_tenant, share| share.strong_count() > 0);
            shares.insert(tenant.clone(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_flood_of_one_tenant_leaves_places_to_others() {
        let places = ClaimSlots::new();
        let acquire = |tenant: &str| places.acquire(&tenant.parse().unwrap()).now_or_never().flatten();
        let flood: Vec<_> = (0..MAX_CLAIMS).filter_map(|_claim| acquire("loud")).collect();
        assert!(acquire("quiet").is_some());
        assert_eq!(flood.len(), MAX_CLAIMS_PER_TENANT);
    }
}
