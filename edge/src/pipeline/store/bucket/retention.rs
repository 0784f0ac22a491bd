//! Expiry and eviction of the records in the bucket, both by last use.
//!
//! A use does not rewrite its record, which could undo a deletion. Each edge instead writes its recent uses to a new
//! object under `uses/`, and a sweep merges those.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base::{TenantId, WallMs};
use bytes::Bytes;
use runtime::Lock;
use wire::responses::StoreRecord;

use super::records::{BucketRecords, IDS, SavedRecord, TURNS, decode, encode, hash, remove_keys};
use super::{ListedObject, Precondition, tenants, unavailable};

pub(super) const USES: &str = "uses/";

/// The least size that an object counts, so that the quota also bounds their number.
const MIN_ACCOUNTED_BYTES: u64 = 4_096;

/// An expired record is kept for this long, since other edges may not have written its last use yet.
const GRACE: Duration = Duration::from_secs(90);

/// Times of last use, by the hash of an id.
type Uses = BTreeMap<u128, WallMs>;

/// This edge's activity since its last sweep.
#[derive(Debug)]
pub(super) struct Retention {
    period: Duration,
    uses: Lock<BTreeMap<TenantId, Uses>>,
    written: Lock<BTreeMap<TenantId, u64>>,
}

impl Retention {
    pub(super) fn new(period: Duration) -> Self {
        Self { period, uses: Lock::default(), written: Lock::default() }
    }

    pub(super) fn count_written(&self, tenant: &TenantId, objects: &[(String, Bytes)]) {
        let bytes: u64 = objects.iter().map(|(_key, body)| MIN_ACCOUNTED_BYTES.max(body.len() as u64)).sum();
        *self.written.lock().entry(tenant.clone()).or_default() += bytes;
    }
}

impl BucketRecords {
    pub(crate) fn record_use(&self, record: &StoreRecord, now: WallMs) {
        let uses: Vec<_> = record.ids.iter().map(|id| (hash(id), now)).collect();
        self.retention.uses.lock().entry(record.tenant_id()).or_default().extend(uses);
    }

    /// Writes the uses since the last call. After a failure they are lost, and the next use makes up for that.
    pub(crate) async fn flush_uses(&self) -> io::Result<()> {
        let all = std::mem::take(&mut *self.retention.uses.lock());
        for (tenant, uses) in all {
            if self.bucket.node.snapshots.has_tenant(&tenant) {
                self.write_uses(&tenant, &uses).await?;
            }
        }
        Ok(())
    }

    /// Drops those of a tenant's records that have expired but are not swept yet.
    pub(crate) async fn drop_expired(
        &self,
        tenant: &TenantId,
        found: &mut Vec<SavedRecord>,
    ) -> io::Result<()> {
        let now = self.bucket.node.host.wall();
        let period = self.retention.period;
        if found.iter().any(|one| now.since(one.used) >= period) {
            let (uses, _keys) = self.read_uses(tenant).await?;
            found.retain(|one| {
                let later = one.record.ids.first().and_then(|id| uses.get(&hash(id)));
                now.since(later.map_or(one.used, |later| one.used.max(*later))) < period
            });
        }
        Ok(())
    }

    /// Removes a tenant's expired records and those beyond its quota, if that `is_due`, or if this edge has written
    /// much since it last did so.
    pub(crate) async fn sweep(&self, tenant: &TenantId, is_due: bool) -> io::Result<()> {
        let limit = self.bucket.config.response_bytes as u64;
        if !is_due && self.retention.written.lock().get(tenant).is_none_or(|bytes| *bytes < limit / 16) {
            return Ok(());
        }
        self.retention.written.lock().remove(tenant);
        let (uses, sources) = self.read_uses(tenant).await?;
        let mut kept = Uses::new();
        for kind in [TURNS, IDS] {
            let listed = self.bucket.list(&tenants::key(kind, tenant, "")).await?;
            let now = self.bucket.now();
            let mut bytes = 0_u64;
            let mut removed = Vec::new();
            for (used, hash, object) in newest_first(listed, &uses) {
                bytes = bytes.saturating_add(object.size.max(MIN_ACCOUNTED_BYTES));
                let is_expired = now.since(used) >= self.retention.period + GRACE;
                if is_expired || bytes > limit {
                    self.bucket.node.metrics.store.evicted(if is_expired {
                        "expired"
                    } else {
                        "tenant_full"
                    });
                    removed.push(object.key);
                } else if uses.contains_key(&hash) {
                    kept.insert(hash, used);
                }
            }
            remove_keys(&self.bucket, removed).await?;
        }
        if sources.len() > 1 || kept.len() < uses.len() {
            self.write_uses(tenant, &kept).await?;
            self.bucket.delete_all(&sources).await?;
        }
        Ok(())
    }

    /// All written uses of a tenant, and the keys that hold them.
    pub(super) async fn read_uses(&self, tenant: &TenantId) -> io::Result<(Uses, Vec<String>)> {
        let listed = self.bucket.list(&tenants::key(USES, tenant, "")).await?;
        let keys: Vec<_> = listed.into_iter().map(|one| one.key).collect();
        let mut all = Uses::new();
        for object in self.bucket.get_all(&keys).await? {
            let object = object.ok_or_else(|| unavailable("another edge is merging the times of use"))?;
            for (hash, used) in decode::<Uses>(&object.body).unwrap_or_default() {
                all.entry(hash).and_modify(|known| *known = used.max(*known)).or_insert(used);
            }
        }
        Ok((all, keys))
    }

    async fn write_uses(&self, tenant: &TenantId, uses: &Uses) -> io::Result<()> {
        if uses.is_empty() {
            return Ok(());
        }
        let key = tenants::key(USES, tenant, &format!("{:016x}", self.bucket.node.host.random_u64()));
        let body = encode(&self.bucket, uses)?;
        self.bucket.register(tenant).await?;
        self.bucket.put(&key, &body, Precondition::None).await.map(drop)
    }
}

/// Each object with its last use and the hash in its key.
fn newest_first(listed: Vec<ListedObject>, uses: &Uses) -> Vec<(WallMs, u128, ListedObject)> {
    let with_use = |object: ListedObject| {
        let hash = u128::from_str_radix(object.key.rsplit_once('@')?.1, 16).ok()?;
        Some((uses.get(&hash).map_or(object.modified, |used| object.modified.max(*used)), hash, object))
    };
    let mut all: Vec<_> = listed.into_iter().filter_map(with_use).collect();
    all.sort_by_key(|(used, ..)| std::cmp::Reverse(*used));
    all
}
