//! Expiry of the records in the bucket by last use, and each tenant's quota.
//!
//! A use does not rewrite its record, which could undo a deletion. Each edge instead writes its recent uses to a new
//! object under `uses/`, and a sweep merges those. A sweep also writes the tenant's bytes under `sizes/`, to which each
//! edge adds what it has written since.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base::{TenantId, WallMs};
use runtime::Lock;
use wire::responses::StoreRecord;

use super::records::{BucketRecords, IDS, SavedRecord, TURNS, decode, encode, hash, remove_keys};
use super::{ListedObject, Precondition, tenants, unavailable};
use crate::store::capacity::{Demand, StoreFull};
use crate::store::table;

pub(super) const USES: &str = "uses/";
pub(super) const SIZES: &str = "sizes/";

/// Beyond this, a tenant's keys are listed in 16 parts, because a listing has a limit.
const MAX_SINGLE_LISTING_BYTES: u64 = 1 << 30;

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
    sizes: Lock<BTreeMap<TenantId, Sizes>>,
}

/// A tenant's bytes of responses, and of ids.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    listed: [u64; 2],
    /// This edge's writes, less its deletions, since its own last listing.
    added: [i64; 2],
}

impl Sizes {
    fn is_tight(self, limit: u64) -> bool {
        self.estimate().iter().chain(&self.listed).any(|bytes| *bytes >= limit - limit / 16)
    }

    const fn estimate(self) -> [u64; 2] {
        let [turns, ids] = self.listed;
        [turns.saturating_add_signed(self.added[0]), ids.saturating_add_signed(self.added[1])]
    }
}

impl Retention {
    pub(super) fn new(period: Duration) -> Self {
        Self { period, uses: Lock::default(), sizes: Lock::default() }
    }

    /// Counts a record that was written (`sign` 1) or deleted (-1).
    pub(super) fn count(&self, record: &StoreRecord, sign: i64) {
        let aliases = record.ids.len().saturating_sub(1) as u64 * MIN_ACCOUNTED_BYTES;
        let bytes = aliases + MIN_ACCOUNTED_BYTES.max(table::size(record) as u64);
        let mut sizes = self.sizes.lock();
        let [turns, ids] = &mut sizes.entry(record.tenant_id()).or_default().added;
        *(if record.turn.is_some() { turns } else { ids }) += sign * bytes.cast_signed();
    }
}

impl BucketRecords {
    pub(crate) fn check_room(&self, tenant: &TenantId, demand: Demand) -> Result<(), StoreFull> {
        let [turns, ids] = self.retention.sizes.lock().get(tenant).copied().unwrap_or_default().estimate();
        let used = usize::try_from(if matches!(demand, Demand::Turn(_)) { turns } else { ids })
            .unwrap_or(usize::MAX);
        demand.require(used, self.bucket.config.response_bytes, StoreFull::Bucket)
    }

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

    /// Reads a tenant's size. If that `is_due`, or if the size may be wrong by enough to matter, also removes its expired
    /// records and counts the others.
    pub(crate) async fn sweep(&self, tenant: &TenantId, is_due: bool) -> io::Result<()> {
        let limit = self.bucket.config.response_bytes as u64;
        let known = self.retention.sizes.lock().get(tenant).copied().unwrap_or_default();
        if !is_due && known.added == [0, 0] && !known.is_tight(limit) {
            return Ok(());
        }
        let key = tenants::key(SIZES, tenant, "");
        let listed =
            self.bucket.get(&key).await?.and_then(|object| decode::<Vec<u64>>(&object.body)?.try_into().ok());
        let before = {
            let mut all = self.retention.sizes.lock();
            let sizes = all.entry(tenant.clone()).or_default();
            sizes.listed = listed.unwrap_or_default();
            *sizes
        };
        let changed = before.added.iter().map(|bytes| bytes.unsigned_abs()).sum::<u64>();
        if !is_due && changed < limit / 16 && !(before.is_tight(limit) && changed > 0) {
            return Ok(());
        }
        let (uses, sources) = self.read_uses(tenant).await?;
        let mut kept = Uses::new();
        let mut counted = [0; 2];
        for ((kind, known), bytes) in [TURNS, IDS].into_iter().zip(before.estimate()).zip(&mut counted) {
            let digits = (0..16).map(|digit| format!("{digit:x}"));
            let parts = if known > MAX_SINGLE_LISTING_BYTES { digits.collect() } else { vec![String::new()] };
            for part in parts {
                *bytes += self.expire(&tenants::key(kind, tenant, &part), &uses, &mut kept).await?;
            }
        }
        if let Some(sizes) = self.retention.sizes.lock().get_mut(tenant) {
            let added = [sizes.added[0] - before.added[0], sizes.added[1] - before.added[1]];
            *sizes = Sizes { listed: counted, added };
        }
        if counted != before.listed {
            self.bucket.put(&key, &encode(&counted.to_vec())?, Precondition::None).await?;
        }
        if sources.len() > 1 || kept.len() < uses.len() {
            self.write_uses(tenant, &kept).await?;
            self.bucket.delete_all(&sources).await?;
        }
        Ok(())
    }

    /// Removes the expired objects below `prefix`. Returns the bytes of the others, and adds their `uses` to `kept`.
    async fn expire(&self, prefix: &str, uses: &Uses, kept: &mut Uses) -> io::Result<u64> {
        let listed = self.bucket.list(prefix).await?;
        let now = self.bucket.now();
        let mut bytes = 0_u64;
        let mut removed = Vec::new();
        for (used, hash, object) in listed.into_iter().filter_map(|object| with_use(object, uses)) {
            if now.since(used) >= self.retention.period + GRACE {
                self.bucket.node.metrics.store.evicted("expired");
                removed.push(object.key);
            } else {
                bytes = bytes.saturating_add(object.size.max(MIN_ACCOUNTED_BYTES));
                kept.extend(uses.contains_key(&hash).then_some((hash, used)));
            }
        }
        remove_keys(&self.bucket, removed).await.map(|()| bytes)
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
        let body = encode(uses)?;
        self.bucket.register(tenant).await?;
        self.bucket.put(&key, &body, Precondition::None).await.map(drop)
    }
}

/// An object with its last use and the hash in its key.
fn with_use(object: ListedObject, uses: &Uses) -> Option<(WallMs, u128, ListedObject)> {
    let hash = u128::from_str_radix(object.key.rsplit_once('@')?.1, 16).ok()?;
    Some((uses.get(&hash).map_or(object.modified, |used| object.modified.max(*used)), hash, object))
}
