//! An [`ObjectStore`]'s entries in the bucket. Every write is conditional on the version that it replaces.
//!
//! An entry is a line of JSON. That of an unfinished batch is followed by the tails of its two result files, after the
//! length of the first, so that one write commits both progress and results.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base::TenantId;
use bytes::Bytes;

use super::{ObjectStore, StoredEntry, StoredObject};
use crate::api::stored::locate;
use crate::pipeline::store::bucket::tenants::{DATA, OBJECTS, key, split_key};
use crate::pipeline::store::bucket::{Bucket, Object, Precondition, WINDOW};

/// Parts without an entry are removed at this age. Younger ones may belong to an upload in progress.
const ORPHAN_AGE: Duration = Duration::from_secs(3_600);

/// The most batches whose removal waits for the bucket.
const MAX_DISCARDED: usize = 1_024;

impl ObjectStore {
    /// Reads one entry from the bucket, if there is one.
    pub(crate) async fn refresh(&self, tenant: &TenantId, id: &str) -> io::Result<()> {
        match &self.bucket {
            Some(bucket) if locate::parse_id(id).is_some() => {
                self.reload(bucket, &[key(OBJECTS, tenant, id)]).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Reads the entries that have changed in the bucket: those of one tenant, or of all.
    pub(crate) async fn refresh_all(&self, tenant: Option<&TenantId>) -> io::Result<()> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let cached = self.filter(|entry| tenant.is_none_or(|tenant| entry.owner.tenant == *tenant));
        let mut cached: BTreeMap<_, _> = cached
            .into_iter()
            .map(|entry| (key(OBJECTS, &entry.owner.tenant, &entry.id), entry.etag))
            .collect();
        let prefix = tenant.map_or_else(|| OBJECTS.to_owned(), |tenant| key(OBJECTS, tenant, ""));
        let mut listed = bucket.list(&prefix).await?;
        listed.retain(|one| cached.remove(&one.key).flatten().as_ref() != Some(&one.etag));
        let changed: Vec<_> = listed.into_iter().map(|one| one.key).chain(cached.into_keys()).collect();
        for window in changed.chunks(WINDOW) {
            self.reload(bucket, window).await?;
        }
        Ok(())
    }

    /// Removes the parts that an interrupted upload or deletion has left. The entries must be fresh.
    pub(crate) async fn remove_orphans(&self) -> io::Result<()> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let mut old = BTreeMap::<_, Vec<_>>::new();
        for part in bucket.list(DATA).await? {
            if let Some((tenant, rest)) = split_key(&part.key)
                && let Some((id, _number)) = rest.split_once('@')
                && bucket.now().since(part.modified) >= ORPHAN_AGE
            {
                old.entry((tenant, id.to_owned())).or_default().push(part.key.clone());
            }
        }
        for ((tenant, id), parts) in old {
            if self.get(&id).is_none()
                && !self.is_in_use(&id)
                && bucket.get(&key(OBJECTS, &tenant, &id)).await?.is_none()
            {
                bucket.delete_all(&parts).await?;
            }
        }
        Ok(())
    }

    /// Removes the batches whose creation has failed, before another edge takes them over.
    pub(crate) async fn remove_discarded(&self) -> io::Result<()> {
        let discarded = self.discarded.lock().clone();
        for (tenant, id) in discarded {
            self.remove(&tenant, &id).await?;
            self.discarded.lock().retain(|(_tenant, other)| *other != id);
        }
        Ok(())
    }

    pub(super) fn discard_later(&self, tenant: &TenantId, id: &str) {
        let mut discarded = self.discarded.lock();
        discarded.push((tenant.clone(), id.to_owned()));
        discarded.truncate(MAX_DISCARDED);
    }

    pub(super) async fn put_in(&self, bucket: &Bucket, entry: StoredEntry) -> io::Result<bool> {
        let key = key(OBJECTS, &entry.owner.tenant, &entry.id);
        let body = encode(&entry)?;
        bucket.register(&entry.owner.tenant).await?;
        let only_if = entry.etag.as_deref().map_or(Precondition::Absent, Precondition::Version);
        let Some(etag) = bucket.put(&key, &body, only_if).await? else {
            return self.reload(bucket, &[key]).await.map(|()| false);
        };
        self.cache(StoredEntry { etag: Some(etag), ..entry });
        Ok(true)
    }

    pub(super) async fn remove_from(&self, bucket: &Bucket, tenant: &TenantId, id: &str) -> io::Result<()> {
        bucket.delete(&key(OBJECTS, tenant, id)).await?;
        self.entries.lock().remove(id);
        // Parts that remain are orphans.
        drop(bucket.delete_prefix(&key(DATA, tenant, &format!("{id}@"))).await);
        Ok(())
    }

    async fn reload(&self, bucket: &Bucket, keys: &[String]) -> io::Result<()> {
        let objects = bucket.get_all(keys).await?;
        for (key, object) in keys.iter().zip(objects) {
            let Some((tenant, id)) = split_key(key) else { continue };
            match object.map(decode) {
                Some(Some(entry)) if entry.id == id && entry.owner.tenant == tenant => self.cache(entry),
                Some(_damaged) => tracing::warn!(%key, "an object in the bucket is damaged; delete it"),
                // Another tenant may have asked for this id.
                None if self.get(id).is_some_and(|entry| entry.owner.tenant == tenant) => {
                    self.entries.lock().remove(id);
                }
                None => {}
            }
        }
        Ok(())
    }

    /// A slow read must not replace a later version.
    fn cache(&self, entry: StoredEntry) {
        let mut entries = self.entries.lock();
        if entries.get(&entry.id).is_none_or(|(known, _durable)| known.version <= entry.version) {
            entries.insert(entry.id.clone(), (entry, true));
        }
    }
}

fn encode(entry: &StoredEntry) -> io::Result<Bytes> {
    let mut body = serde_json::to_vec(entry)?;
    body.push(b'\n');
    if let Some([successes, failures]) = entry.running().map(|batch| &batch.progress.results) {
        body.extend((successes.tail.len() as u64).to_be_bytes());
        body.extend_from_slice(&successes.tail);
        body.extend_from_slice(&failures.tail);
    }
    Ok(body.into())
}

fn decode(Object { mut body, etag }: Object) -> Option<StoredEntry> {
    let json = body.split_to(memchr::memchr(b'\n', &body)? + 1);
    let mut entry: StoredEntry = serde_json::from_slice(&json).ok()?;
    if let StoredObject::Batch(batch) = &mut entry.object
        && !batch.is_finished()
    {
        let (length, tails) = body.split_first_chunk()?;
        let (first, second) = tails.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)?;
        let [successes, failures] = &mut batch.progress.results;
        (successes.tail, failures.tail) = (body.slice_ref(first), body.slice_ref(second));
    }
    Some(StoredEntry { etag: Some(etag), ..entry })
}
