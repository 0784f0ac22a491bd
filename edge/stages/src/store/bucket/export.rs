//! Reads all records of a region's bucket, for the region's removal.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use base::{TenantId, WallMs};
use wire::responses::{BucketRecord, StoreRecord};

use super::records::{BucketRecords, IDS, TURNS, decode, hash};
use super::retention::SIZES;
use super::tenants::{TENANTS, key, split_key};
use super::{WINDOW, in_windows};
use crate::store::ResponseStore;
use crate::store::durability::UsedRecord;

/// One pass over the records, tenant by tenant.
pub struct RecordExport<'a> {
    records: &'a BucketRecords,
    tenants: BTreeSet<TenantId>,
    /// The unread keys of the current tenant, and its times of use.
    keys: Vec<String>,
    uses: BTreeMap<u128, WallMs>,
}

impl<'a> RecordExport<'a> {
    /// `None` if the store keeps no records in a bucket.
    pub async fn begin(store: &'a ResponseStore) -> io::Result<Option<Self>> {
        let Some(records) = &store.shared else { return Ok(None) };
        let listed = records.bucket.list(TENANTS).await?;
        let tenants = listed.iter().filter_map(|one| Some(split_key(&one.key)?.0)).collect();
        Ok(Some(Self { records, tenants, keys: Vec::new(), uses: BTreeMap::new() }))
    }

    /// The bytes of each unread tenant's responses at its last listing.
    pub async fn sizes(&self) -> io::Result<BTreeMap<TenantId, u64>> {
        let keys: Vec<_> = self.tenants.iter().map(|tenant| key(SIZES, tenant, "")).collect();
        let objects = self.records.bucket.get_all(&keys).await?;
        let sizes = objects.into_iter().map(|object| decode::<Vec<u64>>(&object?.body)?.first().copied());
        Ok(self.tenants.iter().cloned().zip(sizes.map(Option::unwrap_or_default)).collect())
    }

    /// The next few records; `None` after the last.
    pub async fn next(&mut self) -> io::Result<Option<Vec<UsedRecord>>> {
        let bucket = &self.records.bucket;
        while self.keys.is_empty() {
            let Some(tenant) = self.tenants.pop_first() else { return Ok(None) };
            self.uses = self.records.read_uses(&tenant).await?.0;
            for kind in [TURNS, IDS] {
                self.keys.extend(bucket.list(&key(kind, &tenant, "")).await?.into_iter().map(|one| one.key));
            }
        }
        let window = self.keys.split_off(self.keys.len().saturating_sub(WINDOW));
        let mut found = Vec::new();
        for object in bucket.get_all(&window).await?.into_iter().flatten() {
            if let Some(BucketRecord::Record { record, used, .. }) = decode(&object.body) {
                let later = record.ids.first().and_then(|id| self.uses.get(&hash(id)));
                found.push((Arc::from(record), later.map_or(used, |later| used.max(*later))));
            }
        }
        Ok(Some(found))
    }

    /// Removes records that another region has now.
    pub async fn remove(&self, records: &[UsedRecord]) -> io::Result<()> {
        let records: Vec<&StoreRecord> = records.iter().map(|(record, _used)| &**record).collect();
        in_windows(&records, |record| self.records.remove(record)).await.map(drop)
    }
}
