//! Keeps an [`ObjectStore`]'s entries in step with a bucket that other edges change too.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base::TenantId;
use edge_stages::store::bucket::in_windows;
use edge_stages::store::bucket::tenants::{DATA, OBJECTS, key, split_key};

use super::ObjectStore;
use crate::stored::locate;

/// Parts without an entry are removed at this age. Younger ones may belong to an upload in progress.
const ORPHAN_AGE: Duration = Duration::from_secs(3_600);

/// The most batches whose removal waits for the bucket.
const MAX_DISCARDED: usize = 1_024;

impl ObjectStore {
    /// Reads one entry from the bucket, if there is one.
    pub(crate) async fn refresh(&self, tenant: &TenantId, id: &str) -> io::Result<()> {
        if self.storage.bucket().is_some() && locate::parse_id(id).is_some() {
            self.reload(tenant, id).await?;
        }
        Ok(())
    }

    /// Reads the entries that have changed in the bucket: those of one tenant, or of all.
    pub(crate) async fn refresh_all(&self, tenant: Option<&TenantId>) -> io::Result<()> {
        let Some(bucket) = self.storage.bucket() else { return Ok(()) };
        let cached = self.filter(|entry| tenant.is_none_or(|tenant| entry.owner.tenant == *tenant));
        let mut cached: BTreeMap<_, _> = cached
            .into_iter()
            .map(|entry| (key(OBJECTS, &entry.owner.tenant, &entry.id), entry.etag))
            .collect();
        let prefix = tenant.map_or_else(|| OBJECTS.to_owned(), |tenant| key(OBJECTS, tenant, ""));
        let mut listed = bucket.list(&prefix).await?;
        listed.retain(|one| cached.remove(&one.key).flatten().as_ref() != Some(&one.etag));
        let changed: Vec<_> = listed.into_iter().map(|one| one.key).chain(cached.into_keys()).collect();
        let named: Vec<_> = changed.iter().filter_map(|key| split_key(key)).collect();
        in_windows(&named, |(tenant, id)| self.reload(tenant, id)).await.map(drop)
    }

    /// Removes the parts that an interrupted upload or deletion has left. The entries must be fresh.
    pub(crate) async fn remove_orphans(&self) -> io::Result<()> {
        let Some(bucket) = self.storage.bucket() else { return Ok(()) };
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
}
