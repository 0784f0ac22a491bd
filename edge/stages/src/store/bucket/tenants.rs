//! The tenants that have content in the bucket, and the erasure of deleted ones.
//!
//! Keys have the form `KIND/TENANT@GENERATION@REST`. Before it stores content, an edge writes
//! `tenants/TENANT@GENERATION@ERA`, by which sweeps find the tenant. It holds the configuration's revision, from which
//! release 0.4 tells a deleted tenant from one that it does not know yet.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Era, Mono, Stamp, TenantId};
use runtime::Lock;
use tokio::sync::OnceCell;

use super::{Bucket, ListedObject, Precondition, records};

/// The metadata of files and batches.
pub const OBJECTS: &str = "objects/";
/// The parts of files.
pub const DATA: &str = "data/";
/// The leases of unfinished batches.
pub const LEASES: &str = "leases/";
/// Unfinished work at providers. That of an erased tenant is ended there, and then removed.
pub const SUSPENDED: &str = "suspended/";
pub(super) const TENANTS: &str = "tenants/";

/// An edge that goes on storing repeats a registration after this long.
const REGISTRATION_TTL: Duration = Duration::from_secs(30);

/// A deleted tenant's registration is kept, and its erasure repeated, until it has this age.
const REGISTRATION_GRACE: Duration = Duration::from_secs(600);

/// When this process last began to register each tenant, and whether that has succeeded. Concurrent requests share
/// one write, because stores limit the writes of a key.
pub(super) type Registered = Lock<BTreeMap<TenantId, (Mono, Arc<OnceCell<()>>)>>;

/// A key of a tenant, or with an empty `rest` the prefix of all its keys of one kind.
pub fn key(kind: &str, tenant: &TenantId, rest: &str) -> String {
    format!("{kind}{}@{}@{rest}", tenant.name, tenant.generation)
}

/// The tenant and the rest of a key.
pub fn split_key(key: &str) -> Option<(TenantId, &str)> {
    let mut parts = key.split_once('/')?.1.splitn(3, '@');
    let tenant = TenantId { name: parts.next()?.parse().ok()?, generation: parts.next()?.parse().ok()? };
    Some((tenant, parts.next()?))
}

impl Bucket {
    /// Must precede the writing of a tenant's content.
    pub async fn register(&self, tenant: &TenantId) -> io::Result<()> {
        let write = || async {
            let snapshot = self.node.snapshots.load();
            if !snapshot.catalog().has_tenant(tenant) {
                return Err(super::unavailable("the tenant is not in this edge's configuration"));
            }
            self.write_registration(tenant, snapshot.stamp()).await
        };
        let registration = self.registration(tenant);
        // The timeout leaves the first request the time to fail by itself, and so to trigger a probe.
        let timeout = super::TIMEOUT + super::PROBE_INTERVAL;
        let written = self.node.host.timeout(timeout, registration.get_or_try_init(write)).await;
        written.map_err(|_elapsed| super::unavailable("the request timed out"))?.copied()
    }

    fn registration(&self, tenant: &TenantId) -> Arc<OnceCell<()>> {
        let now = self.node.host.now();
        let mut registered = self.registered.lock();
        let known = registered.entry(tenant.clone()).or_insert_with(|| (now, Arc::default()));
        if now.since(known.0) >= REGISTRATION_TTL {
            *known = (now, Arc::default());
        }
        Arc::clone(&known.1)
    }

    /// Erases the content of deleted tenants, and the responses that a tenant may no longer have here. Returns the
    /// tenants that exist.
    pub async fn sweep_tenants(&self) -> io::Result<Vec<TenantId>> {
        let now = self.node.host.now();
        let mut present = Vec::new();
        self.registered.lock().retain(|_tenant, (at, _written)| now.since(*at) < REGISTRATION_TTL);
        for listed in self.list(TENANTS).await? {
            let Some((id, era)) = split_key(&listed.key) else { continue };
            let snapshot = self.node.snapshots.load();
            let stamp = snapshot.stamp();
            let catalog = snapshot.catalog();
            // No wait may separate the configuration from the permit, which holds only for it.
            let Some(tenant) = catalog.tenant(&id) else {
                if self.node.snapshots.may_erase(&id) || base::mutant!(NewTenantErased) {
                    self.erase(&id, &listed).await?;
                }
                continue;
            };
            let is_excluded = !tenant.steering.residency.allows(&self.node.region);
            if (is_excluded || tenant.storage.discards_responses) && self.node.snapshots.may_erase(&id) {
                records::erase(self, &id, is_excluded).await?;
            }
            if era.parse().is_ok_and(|era| Era(era) < stamp.era) {
                self.write_registration(&id, stamp).await?;
                self.delete(&listed.key).await?;
            }
            present.push(id);
        }
        Ok(present)
    }

    async fn write_registration(&self, tenant: &TenantId, stamp: Stamp) -> io::Result<()> {
        let key = key(TENANTS, tenant, &stamp.era.0.to_string());
        let body = serde_json::to_vec(&stamp)?;
        self.put(&key, &body.into(), Precondition::None).await.map(drop)
    }

    async fn erase(&self, tenant: &TenantId, registration: &ListedObject) -> io::Result<()> {
        for kind in [OBJECTS, LEASES, DATA] {
            self.delete_prefix(&key(kind, tenant, "")).await?;
        }
        records::erase(self, tenant, true).await?;
        if self.now().since(registration.modified) >= REGISTRATION_GRACE {
            self.delete(&registration.key).await?;
        }
        Ok(())
    }
}
