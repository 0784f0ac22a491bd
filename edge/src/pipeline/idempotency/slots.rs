//! How many claims may be under way at once. Claims come before a tenant's limits, so each tenant has only a share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use base::TenantName;
use runtime::Lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// A quarter of the streams of a connection, which relayed calls need, too.
const ALL: usize = 512;
const OF_TENANT: usize = 128;

/// One of a tenant's share and one of all, given back when dropped.
pub(super) type Place<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

#[derive(Debug)]
pub(super) struct Places {
    all: Semaphore,
    /// Of the tenants that have or await a place.
    shares: Lock<BTreeMap<TenantName, Weak<Semaphore>>>,
}

impl Places {
    pub(super) fn new() -> Self {
        Self { all: Semaphore::new(ALL), shares: Lock::default() }
    }

    /// Waits for a place, first among the tenant's own claims.
    pub(super) async fn take(&self, tenant: &TenantName) -> Option<Place<'_>> {
        Some((self.share(tenant).acquire_owned().await.ok()?, self.all.acquire().await.ok()?))
    }

    fn share(&self, tenant: &TenantName) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(Semaphore::new(OF_TENANT));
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
        let places = Places::new();
        let take = |tenant: &str| places.take(&tenant.parse().unwrap()).now_or_never().flatten();
        let flood: Vec<_> = (0..ALL).filter_map(|_claim| take("loud")).collect();
        assert!(take("quiet").is_some());
        assert_eq!(flood.len(), OF_TENANT);
    }
}
