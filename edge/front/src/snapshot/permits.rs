//! Central's permits to erase tenants' content.
//!
//! A configuration shows that a tenant is missing, or that its settings exclude some content, but not why or since when.
//! A store that has such content therefore asks here, and keeps it until central has answered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, TenantId};
use runtime::Lock;
use wire::catalog::{Catalog, Tenant};

/// A permit is renewed for this long, which is enough for every store to sweep. Then one must ask again.
const LIFETIME: Duration = Duration::from_secs(600);

/// The tenants that stores have asked about, each with its permit.
#[derive(Debug, Default)]
pub struct ErasurePermits(Lock<BTreeMap<TenantId, Option<Permit>>>);

#[derive(Debug)]
struct Permit {
    /// The settings for which it holds; `None` for a missing tenant.
    tenant: Option<Tenant>,
    since: Mono,
}

impl ErasurePermits {
    pub(super) fn allow(&self, id: &TenantId, catalog: &Catalog) -> bool {
        let mut all = self.0.lock();
        let permit = all.entry(id.clone()).or_default();
        permit.as_ref().is_some_and(|permit| permit.tenant.as_ref() == catalog.tenant(id))
    }

    /// The tenants to ask central about.
    pub fn questions(&self, now: Mono) -> Vec<TenantId> {
        let mut all = self.0.lock();
        all.retain(|_id, permit| permit.as_ref().is_none_or(|permit| now.since(permit.since) < LIFETIME));
        all.keys().cloned().collect()
    }

    /// Replaces the permits of the `asked` tenants by those that were `granted` under `catalog`. Returns whether one is new.
    pub fn replace(
        &self,
        asked: &[TenantId],
        granted: &BTreeSet<TenantId>,
        catalog: &Catalog,
        now: Mono,
    ) -> bool {
        let mut all = self.0.lock();
        let mut has_new = false;
        for id in asked {
            let tenant = catalog.tenant(id);
            let permit = all.entry(id.clone()).or_default();
            if !granted.contains(id) {
                *permit = None;
            } else if permit.as_ref().is_none_or(|permit| permit.tenant.as_ref() != tenant) {
                *permit = Some(Permit { tenant: tenant.cloned(), since: now });
                has_new = true;
            }
        }
        has_new
    }
}
