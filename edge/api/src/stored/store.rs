//! The metadata of files and batches, on this edge's disk or in the region's bucket. Clients see only durable objects.
//!
//! On disk, `ID.json` holds the metadata and is replaced atomically. `ID.data` holds a file's bytes and is synced before
//! the metadata is written. Of a bucket, the entries are a cache that [`mirror`] refreshes.

mod encoding;
mod mirror;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, TenantId, WallMs};
use edge_front::config::FilesConfig;
use edge_front::rejection::{DEFAULT_RETRY_AFTER, Rejection};
use edge_stages::store::ResponseStore;
use edge_stages::store::bucket::tenants::{self, OBJECTS};
use edge_stages::store::bucket::unavailable;
use edge_stages::store::storage::{Precondition, Storage};
use runtime::{Host, Lock};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard, OnceCell};
use wire::stored::ObjectOwner;

use super::batch::{self, BatchJob};
use super::files::{self, StoredFile};
use super::{StoredObjects, runner};

/// Retention in seconds: 30 days, as for OpenAI's batch files.
pub(super) const RETENTION_S: u64 = 30 * 86_400;

/// Minimum size counted per object, so that byte quotas also bound the number of objects.
const MIN_ACCOUNTED_BYTES: u64 = 256 * 1024;

/// A finished batch counts less, because clients cannot delete it.
const FINISHED_BATCH_BYTES: u64 = 16 * 1024;

/// Tries of a change that other edges' changes overtake, and the pause between them.
const CONFLICT_RETRIES: (usize, Duration) = (200, Duration::from_millis(25));

/// A change to a batch. It may be applied more than once.
pub(super) type BatchChange<'a> = &'a (dyn Fn(&mut BatchJob) + Sync);

/// The files and batches of one disk or bucket.
#[derive(Debug)]
pub(super) struct ObjectStore {
    pub(super) host: Host,
    pub(super) storage: Storage,
    /// The keeper of tombstones.
    responses: Arc<ResponseStore>,
    /// The objects that are being moved, or just were, each with the time until which clients are told so.
    pub(super) moving: Lock<BTreeMap<String, Mono>>,
    /// Batches that the bucket may have, although their clients got an error.
    discarded: Lock<Vec<(TenantId, String)>>,
    /// Each entry with whether it is durable. One that is not already counts against the quotas.
    entries: Lock<BTreeMap<String, (StoredEntry, bool)>>,
    /// The objects of deleted tenants that may still have files.
    erasing: Lock<Vec<String>>,
    opened: OnceCell<()>,
    changing: Mutex<()>,
}

/// The metadata of one object. Times are Unix seconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredEntry {
    pub(super) id: String,
    pub(super) owner: ObjectOwner,
    pub(super) created_at: u64,
    #[serde(rename = "kept_until")]
    pub(super) retained_until: u64,
    #[serde(rename = "thing")]
    pub(super) object: StoredObject,
    /// The handovers that may have given its batch to another edge. The tombstone of one makes this copy obsolete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) offers: Vec<String>,
    /// The number of changes.
    #[serde(default)]
    version: u64,
    /// The storage's name for this version; `None` if it does not have the entry yet.
    #[serde(skip)]
    pub(super) etag: Option<String>,
}

/// The metadata of a stored file or batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredObject {
    File(StoredFile),
    Batch(Box<BatchJob>),
}

impl StoredEntry {
    /// The object as the API returns it.
    pub(super) fn to_json(&self) -> Value {
        match &self.object {
            StoredObject::File(file) => file.to_json(self),
            StoredObject::Batch(batch) => batch.to_json(self),
        }
    }

    /// The batch, if this is an unfinished one.
    pub(super) fn running(&self) -> Option<&BatchJob> {
        if let StoredObject::Batch(batch) = &self.object {
            (!batch.is_finished()).then_some(batch)
        } else {
            None
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        MIN_ACCOUNTED_BYTES.max(match &self.object {
            StoredObject::File(file) => file.bytes,
            StoredObject::Batch(batch) if batch.is_finished() => return FINISHED_BATCH_BYTES,
            StoredObject::Batch(batch) => batch.progress.results.iter().map(|file| file.bytes).sum(),
        })
    }
}

impl ObjectStore {
    pub(super) fn new(responses: &Arc<ResponseStore>, storage: Storage) -> Self {
        Self {
            host: responses.node.host.clone(),
            storage,
            responses: Arc::clone(responses),
            moving: Lock::default(),
            discarded: Lock::default(),
            entries: Lock::default(),
            erasing: Lock::default(),
            opened: OnceCell::new(),
            changing: Mutex::new(()),
        }
    }

    /// The store on the edge's disk. The first call loads it and resumes its batches.
    pub(super) async fn open(retain: &Arc<StoredObjects>) -> io::Result<&Self> {
        let store = &retain.local;
        let opening = || async {
            store.host.disk().restrict(&retain.edge.uploads.scratch.dir).await;
            store.load().await?;
            if retain.shared.is_some() || store.used_bytes(None) > 0 {
                store.responses.caught_up().await;
            }
            store.running().iter().for_each(|entry| runner::start(retain, entry));
            io::Result::Ok(())
        };
        store.opened.get_or_try_init(opening).await?;
        Ok(store)
    }

    pub(super) fn now(&self) -> u64 {
        self.host.wall().as_millis() / 1_000
    }

    /// A new entry that is retained for `retention_s` seconds.
    pub(super) fn entry(
        &self,
        id: String,
        owner: ObjectOwner,
        retention_s: u64,
        object: StoredObject,
    ) -> StoredEntry {
        StoredEntry {
            id,
            owner,
            created_at: self.now(),
            retained_until: self.now() + retention_s,
            object,
            offers: Vec::new(),
            version: 0,
            etag: None,
        }
    }

    pub(super) fn get(&self, id: &str) -> Option<StoredEntry> {
        self.entries
            .lock()
            .get(id)
            .filter(|(_entry, durable)| *durable)
            .map(|(entry, _durable)| entry.clone())
    }

    /// Looks up an object. One of another owner is reported as not found.
    pub(super) fn find(&self, owner: &ObjectOwner, prefix: &str, id: &str) -> Result<StoredEntry, Rejection> {
        let found = self.get(id).filter(|entry| self.is_visible(entry, owner, prefix));
        found.ok_or_else(|| self.check_unmoved(id).err().unwrap_or_else(|| not_found(prefix)))
    }

    fn is_visible(&self, entry: &StoredEntry, owner: &ObjectOwner, prefix: &str) -> bool {
        entry.owner == *owner && entry.id.starts_with(prefix) && !self.is_obsolete(entry)
    }

    /// Whether an entry is a copy that an interrupted handover has left, of a deleted file or a batch that runs elsewhere.
    fn is_obsolete(&self, entry: &StoredEntry) -> bool {
        let mut ids = entry.offers.iter().chain([&entry.id]);
        ids.any(|id| self.responses.has_deleted(&entry.owner, id, WallMs::default()))
    }

    /// Fails while an object is being moved. The edge that has the client then looks for it again.
    pub(super) fn check_unmoved(&self, id: &str) -> Result<(), Rejection> {
        if self.moving.lock().get(id).is_none_or(|until| self.host.now() >= *until) {
            return Ok(());
        }
        let message = "This object is being moved to another node. Retry shortly.";
        Err(Rejection::new(Code::Draining, message).retry_after(DEFAULT_RETRY_AFTER))
    }

    /// The rejection for an operation that failed, perhaps because its object was moved meanwhile.
    pub(super) fn explain(&self, id: &str, error: io::Error) -> Rejection {
        if error.kind() == io::ErrorKind::InvalidData {
            let message =
                "The stored copy of this file is damaged. Upload it again, or contact your operator.";
            return Rejection::new(Code::StorageFull, message).without_retry(None);
        }
        self.check_unmoved(id).err().unwrap_or_else(|| error.into())
    }

    pub(super) fn list(&self, owner: &ObjectOwner, prefix: &str) -> Vec<Value> {
        self.filter(|entry| self.is_visible(entry, owner, prefix)).iter().map(StoredEntry::to_json).collect()
    }

    pub(super) fn running(&self) -> Vec<StoredEntry> {
        self.filter(|entry| entry.running().is_some())
    }

    /// Whether `id` is an unfinished batch, or a file that one reads or writes.
    pub(super) fn is_in_use(&self, id: &str) -> bool {
        let uses = |batch: &BatchJob| {
            batch.order.input_file_id == id || batch.progress.results.iter().any(|file| file.id == id)
        };
        !self.filter(|entry| entry.running().is_some_and(|batch| entry.id == id || uses(batch))).is_empty()
    }

    /// The bytes of one tenant, or of all.
    pub(super) fn used_bytes(&self, tenant: Option<&TenantId>) -> u64 {
        let counts = |entry: &&StoredEntry| tenant.is_none_or(|tenant| entry.owner.tenant == *tenant);
        self.entries.lock().values().map(|(entry, _)| entry).filter(counts).map(StoredEntry::bytes).sum()
    }

    /// Checks the tenant's and the store's byte quotas.
    pub(super) fn check_quota(&self, tenant: &TenantId, config: &FilesConfig) -> Result<(), Rejection> {
        if self.used_bytes(Some(tenant)) > config.tenant_bytes as u64 {
            return Err(Rejection::new(
                Code::BodyTooLarge,
                format!("Your tenant's files would exceed {} bytes. Delete some.", config.tenant_bytes),
            ));
        }
        if self.used_bytes(None) > config.stored_bytes as u64 {
            Err(Rejection::new(
                Code::StorageFull,
                "The gateway's file storage is full. Contact your operator.",
            ))
        } else {
            Ok(())
        }
    }

    /// Reserves quota for a new entry, awaits `first`, and makes the entry durable.
    pub(super) async fn add(
        &self,
        entry: StoredEntry,
        config: &FilesConfig,
        first: impl Future<Output = io::Result<()>>,
    ) -> Result<Value, Rejection> {
        let id = &entry.id;
        let tenant = &entry.owner.tenant;
        self.entries.lock().insert(id.clone(), (entry.clone(), false));
        let adding = async {
            self.check_quota(tenant, config)?;
            first.await?;
            self.put(entry.clone()).await.map_err(Rejection::from)
        };
        let added = adding.await;
        if added.is_err() {
            self.entries.lock().remove(id);
            if self.remove(tenant, id).await.is_err()
                && self.storage.bucket().is_some()
                && entry.running().is_some()
            {
                self.discard_later(tenant, id);
            }
        }
        added.map(|_is_first_try| entry.to_json())
    }

    /// Returns false if the storage has another version than the one from which `entry` was made, and caches that.
    pub(super) async fn put(&self, entry: StoredEntry) -> io::Result<bool> {
        let tenant = &entry.owner.tenant;
        let key = self.key(tenant, &entry.id);
        let body = encoding::encode(&entry, self.storage.bucket().is_some())?;
        let only_if = entry.etag.as_deref().map_or(Precondition::Absent, Precondition::Version);
        let etag = Box::pin(self.storage.put(tenant, &key, &body, only_if)).await?;
        if etag.is_none() {
            return Box::pin(self.reload(tenant, &entry.id)).await.map(|()| false);
        }
        self.cache(StoredEntry { etag, ..entry });
        Ok(true)
    }

    async fn reload(&self, tenant: &TenantId, id: &str) -> io::Result<()> {
        let key = self.key(tenant, id);
        match self.storage.get(&key).await?.map(encoding::decode) {
            Some(Some(entry)) if entry.id == id && entry.owner.tenant == *tenant => self.cache(entry),
            Some(_damaged) => tracing::warn!(%key, "a stored object is damaged; delete it"),
            // Another tenant may have asked for this id.
            None if self.get(id).is_some_and(|entry| entry.owner.tenant == *tenant) => {
                self.entries.lock().remove(id);
            }
            None => {}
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

    fn key(&self, tenant: &TenantId, id: &str) -> String {
        match self.storage {
            Storage::Disk(..) => format!("{id}.json"),
            Storage::Bucket(_) => tenants::key(OBJECTS, tenant, id),
        }
    }

    /// The lock to hold across a read-modify-write of entries.
    pub(super) async fn lock_changes(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Changes a batch. Fails with `NotFound` if it is gone, being moved, or taken over from `runner`.
    pub(super) async fn update(
        &self,
        id: &str,
        runner: Option<u64>,
        change: BatchChange<'_>,
    ) -> io::Result<StoredEntry> {
        let _changing = if self.storage.bucket().is_none() { Some(self.lock_changes().await) } else { None };
        for tries in 0..CONFLICT_RETRIES.0 {
            let mut entry = self
                .get(id)
                .filter(|_entry| self.check_unmoved(id).is_ok())
                .ok_or(io::ErrorKind::NotFound)?;
            match &mut entry.object {
                StoredObject::Batch(batch) if runner.is_none_or(|runner| batch.is_run_by(runner)) => {
                    change(batch);
                }
                StoredObject::Batch(_) | StoredObject::File(_) => return Err(io::ErrorKind::NotFound.into()),
            }
            entry.version += 1;
            if self.put(entry.clone()).await? {
                return Ok(entry);
            }
            if tries > 0 {
                self.host.sleep(CONFLICT_RETRIES.1).await;
            }
        }
        Err(unavailable("other edges keep changing the batch"))
    }

    pub(super) async fn remove(&self, tenant: &TenantId, id: &str) -> io::Result<()> {
        self.storage.delete(&[self.key(tenant, id)]).await?;
        self.entries.lock().remove(id);
        self.storage.delete_file(tenant, id).await
    }

    /// Removes all objects of the tenants that are deleted, which also ends their batches.
    pub(super) async fn erase(&self, is_deleted: &(dyn Fn(&TenantId) -> bool + Sync)) -> io::Result<()> {
        let changing = self.lock_changes().await;
        for entry in self.filter(|entry| is_deleted(&entry.owner.tenant)) {
            self.entries.lock().remove(&entry.id);
            let results = entry.running().into_iter().flat_map(|batch| &batch.progress.results);
            self.erasing.lock().extend([&entry.id].into_iter().chain(results.map(|file| &file.id)).cloned());
        }
        drop(changing);
        let keys: Vec<_> =
            self.erasing.lock().iter().flat_map(|id| [format!("{id}.json"), format!("{id}.data")]).collect();
        self.storage.delete(&keys).await.map(|()| self.erasing.lock().clear())
    }

    pub(super) async fn sweep(&self) -> io::Result<()> {
        self.moving.lock().retain(|_id, until| self.host.now() < *until);
        let now = self.storage.now();
        for entry in
            self.filter(|entry| entry.retained_until <= now.as_millis() / 1_000 || self.is_obsolete(entry))
        {
            let _changing = self.lock_changes().await;
            if !self.is_in_use(&entry.id) {
                self.remove(&entry.owner.tenant, &entry.id).await?;
            }
        }
        Ok(())
    }

    pub(super) fn filter(&self, predicate: impl Fn(&StoredEntry) -> bool) -> Vec<StoredEntry> {
        self.entries
            .lock()
            .values()
            .filter(|(entry, durable)| *durable && predicate(entry))
            .map(|(entry, _durable)| entry.clone())
            .collect()
    }

    /// Loads the entries and removes partial files left by a crash. Unrelated files are left alone.
    async fn load(&self) -> io::Result<()> {
        let mut names = self.storage.list("").await?;
        names.retain(|name| {
            [files::PREFIX, batch::PREFIX, "upload-"].iter().any(|prefix| {
                name.strip_prefix(prefix)
                    .and_then(|rest| rest.get(..32))
                    .is_some_and(|number| u128::from_str_radix(number, 16).is_ok())
            })
        });
        let (entries, mut others): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| name.ends_with(".json"));
        for name in entries {
            let entry = self.storage.get(&name).await?.and_then(encoding::decode);
            self.cache(entry.ok_or_else(|| io::Error::other(format!("{name} is damaged; move it away")))?);
        }
        others.retain(|name| {
            !name.strip_suffix(".data").is_some_and(|id| self.get(id).is_some() || self.is_in_use(id))
        });
        self.storage.delete(&others).await
    }
}

pub(super) fn not_found(prefix: &str) -> Rejection {
    let kind = prefix.trim_end_matches(['-', '_']);
    Rejection::new(Code::NotFound, format!("Your application has no such {kind}; it may have expired."))
}
