//! Stored responses and provider ids in the bucket. An id's hash is its key, so a lookup needs no other edge.
//!
//! A record is stored under its first id, and an alias under each other id. `owners/HASH` names the tenant of a
//! provider's id, so that other tenants can be refused it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{TenantId, WallMs};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::codec;
use wire::responses::{BucketRecord, StoreRecord};
use wire::stored::ObjectOwner;

use super::retention::{Retention, SIZES, USES};
use super::{Bucket, Precondition, WINDOW, tenants};
use crate::store::{COPIES_SUFFIX, MAX_COPIES, copy_of, encode_copies, new_pending_key, storage, table};

/// Records with a turn.
pub(super) const TURNS: &str = "responses/";
/// Records of ids alone.
pub(super) const IDS: &str = "ids/";
const OWNERS: &str = "owners/";

/// The records of a region.
#[derive(Debug)]
pub(crate) struct BucketRecords {
    pub(crate) bucket: Arc<Bucket>,
    pub(super) retention: Retention,
}

/// A record as it was written.
#[derive(Debug)]
pub(crate) struct SavedRecord {
    pub(crate) record: Arc<StoreRecord>,
    pub(crate) used: WallMs,
    pub(crate) ancestors: Vec<String>,
}

impl BucketRecords {
    pub(crate) fn new(bucket: Arc<Bucket>, retention: Duration) -> Self {
        Self { bucket, retention: Retention::new(retention) }
    }

    pub(crate) async fn save(&self, SavedRecord { record, used, ancestors }: SavedRecord) -> io::Result<()> {
        let Some(first) = record.ids.first() else { return Ok(()) };
        let whole =
            encode(&BucketRecord::Record { record: Box::new(StoreRecord::clone(&record)), used, ancestors })?;
        let tenant = record.tenant_id();
        let alias = encode(&BucketRecord::Alias(first.clone()))?;
        let mut objects = Vec::new();
        for id in &record.ids {
            objects.push((
                key(kind(&record), &tenant, id),
                if id == first { whole.clone() } else { alias.clone() },
            ));
            if record.turn.is_none() {
                objects.push((owner_key(id), Bytes::from(tenant.to_string())));
            }
        }
        self.bucket.register(&tenant).await?;
        self.bucket.put_all(&objects).await?;
        self.retention.count(&record, 1);
        Ok(())
    }

    /// A tenant's records with these ids, whoever owns them. It stops once they have `max_bytes`.
    pub(crate) async fn find(
        &self,
        tenant: &TenantId,
        ids: &[String],
        max_bytes: usize,
    ) -> io::Result<Vec<SavedRecord>> {
        let mut found = Vec::new();
        let mut known = BTreeSet::<String>::new();
        let mut bytes = 0;
        for kind in [TURNS, IDS] {
            for window in ids.chunks(WINDOW) {
                let mut wanted: BTreeSet<String> = window.iter().cloned().collect();
                // The second round reads the records that aliases name.
                for _round in 0..2 {
                    let keys: Vec<_> = wanted.difference(&known).map(|id| key(kind, tenant, id)).collect();
                    if bytes >= max_bytes {
                        return Ok(found);
                    }
                    wanted.clear();
                    let objects = self.bucket.get_all(&keys).await?;
                    for object in objects.into_iter().flatten() {
                        match decode(&object.body) {
                            Some(BucketRecord::Alias(first)) => wanted.extend([first]),
                            Some(BucketRecord::Record { record, used, ancestors }) => {
                                bytes += table::size(&record);
                                known.extend(record.ids.iter().cloned());
                                found.push(SavedRecord { record: Arc::from(record), used, ancestors });
                            }
                            None => self.bucket.node.metrics.store.count("disk_error"),
                        }
                    }
                }
            }
        }
        Ok(found)
    }

    /// One of a provider's `ids` that belongs to someone other than `owner`.
    pub(crate) async fn foreign(&self, owner: &ObjectOwner, ids: &[String]) -> io::Result<Option<String>> {
        let keys: Vec<_> = ids.iter().map(|id| owner_key(id)).collect();
        let tenants = self.bucket.get_all(&keys).await?;
        for (id, tenant) in ids.iter().zip(tenants) {
            let tenant =
                tenant.and_then(|object| str::from_utf8(&object.body).ok()?.parse::<TenantId>().ok());
            let Some(tenant) = tenant else { continue };
            let found = self.find(&tenant, std::slice::from_ref(id), usize::MAX).await?;
            if found.iter().any(|one| !one.record.belongs_to(owner)) {
                return Ok(Some(id.clone()));
            }
        }
        Ok(None)
    }

    /// Deletes the owner's record whose first id is `id`. Returns whether there was one.
    pub(crate) async fn delete(&self, owner: &ObjectOwner, id: &str) -> io::Result<bool> {
        let mut found = self.find(&owner.tenant, &[id.to_owned()], usize::MAX).await?;
        found.retain(|one| {
            one.record.belongs_to(owner) && one.record.ids.first().is_some_and(|first| first == id)
        });
        for one in &found {
            self.remove(&one.record).await?;
        }
        Ok(!found.is_empty())
    }

    pub(crate) async fn remove(&self, record: &StoreRecord) -> io::Result<()> {
        let keys = record.ids.iter().map(|id| key(kind(record), &record.tenant_id(), id)).collect();
        remove_keys(&self.bucket, keys).await?;
        self.retention.count(record, -1);
        Ok(())
    }
}

/// Removes a tenant's responses, and with `is_total` its other records too.
pub(super) async fn erase(bucket: &Bucket, tenant: &TenantId, is_total: bool) -> io::Result<()> {
    for kind in [TURNS, IDS, USES, SIZES] {
        if is_total || kind == TURNS {
            let listed = bucket.list(&tenants::key(kind, tenant, "")).await?;
            let keys: Vec<_> = listed.into_iter().map(|one| one.key).collect();
            for part in keys.chunks(MAX_COPIES) {
                if [TURNS, IDS].contains(&kind) {
                    list_copies(bucket, tenant, part).await?;
                }
                remove_keys(bucket, part.to_vec()).await?;
            }
        }
    }
    Ok(())
}

/// Saves the upstreams' copies of the records at `keys` as pending work.
async fn list_copies(bucket: &Bucket, tenant: &TenantId, keys: &[String]) -> io::Result<()> {
    let mut copies = Vec::new();
    for window in keys.chunks(WINDOW) {
        for object in bucket.get_all(window).await?.into_iter().flatten() {
            if let Some(BucketRecord::Record { record, .. }) = decode(&object.body) {
                copies.extend(copy_of(&record));
            }
        }
    }
    if !copies.is_empty() {
        let key = new_pending_key(&bucket.node.host, tenant, COPIES_SUFFIX);
        bucket.put(&key, &encode_copies(&copies)?, Precondition::None).await?;
    }
    Ok(())
}

/// Removes records and aliases, after the objects that name their tenant.
pub(super) async fn remove_keys(bucket: &Bucket, keys: Vec<String>) -> io::Result<()> {
    let owners: Vec<_> = keys
        .iter()
        .filter_map(|key| Some(format!("{OWNERS}{}", key.strip_prefix(IDS)?.rsplit_once('@')?.1)))
        .collect();
    bucket.delete_all(&owners).await?;
    bucket.delete_all(&keys).await
}

/// Ids come from providers and clients, and can hold any character.
pub(super) fn hash(id: &str) -> u128 {
    u128::from_be_bytes(blake3::hash(id.as_bytes()).as_bytes().first_chunk().copied().unwrap_or_default())
}

const fn kind(record: &StoreRecord) -> &'static str {
    if record.turn.is_some() { TURNS } else { IDS }
}

fn key(kind: &str, tenant: &TenantId, id: &str) -> String {
    tenants::key(kind, tenant, &format!("{:032x}", hash(id)))
}

fn owner_key(id: &str) -> String {
    format!("{OWNERS}{:032x}", hash(id))
}

pub(super) fn encode(value: &impl Serialize) -> io::Result<Bytes> {
    Ok(storage::with_checksum(&codec::encode_state(value).map_err(super::unavailable)?))
}

/// `None` if the value is damaged: with its checksum in front, it does not decode as one that has none.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode_state(storage::verify(bytes).unwrap_or(bytes)).ok()
}
