//! Takes files and batches out of a store, and moves those on this edge's disk into the bucket.
//!
//! An unfinished batch moves together with its input. While they move they can be read, but not changed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, TenantId};

use super::content::{Content, RESULT_PART_BYTES};
use super::store::{ObjectStore, StoredEntry, StoredObject};
use super::{StoredObjects, leases};

/// For this long after a move, a search that began before it is told to start again.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(1);

const MIGRATION_INTERVAL: Duration = Duration::from_secs(1);

/// Objects that move together. They cannot be changed until this is dropped.
pub(super) struct Transfer<'a> {
    pub(super) store: &'a ObjectStore,
    /// A finished batch, or a file followed by the unfinished batches that read it.
    pub(super) entries: Vec<StoredEntry>,
}

impl<'a> Transfer<'a> {
    /// The ids with which transfers begin: first the inputs of unfinished batches, then the newest objects.
    pub(super) fn candidates(store: &ObjectStore, is_wanted: impl Fn(&TenantId) -> bool) -> Vec<String> {
        let running = store.running();
        let batches = || running.iter().filter_map(StoredEntry::running);
        let mut all = store.filter(|entry| {
            entry.running().is_none()
                && is_wanted(&entry.owner.tenant)
                && batches().all(|batch| batch.progress.results.iter().all(|file| file.id != entry.id))
        });
        all.sort_by_cached_key(|entry| {
            (batches().any(|batch| batch.order.input_file_id == entry.id), entry.created_at)
        });
        all.into_iter().rev().map(|entry| entry.id).collect()
    }

    /// `None` if the object is gone or moving, or one of its batches has a runner.
    pub(super) async fn begin(objects: &StoredObjects, store: &'a ObjectStore, id: &str) -> Option<Self> {
        let _changing = store.lock_changes().await;
        store.check_unmoved(id).ok()?;
        let mut entries = vec![store.get(id)?];
        entries
            .extend(store.filter(|one| one.running().is_some_and(|batch| batch.order.input_file_id == id)));
        if std::ptr::eq(store, objects.primary())
            && entries.iter().any(|entry| objects.running.lock().contains(&entry.id))
        {
            return None;
        }
        store.moving.lock().extend(entries.iter().map(|entry| (entry.id.clone(), Mono::FAR)));
        Some(Self { store, entries })
    }

    /// Removes the objects from their store.
    pub(super) async fn complete(&self) -> io::Result<()> {
        for entry in self.entries.iter().rev() {
            self.store.remove(&entry.owner.tenant, &entry.id).await?;
            for content in Content::all_of(entry) {
                if content.id != entry.id {
                    self.store.remove(&entry.owner.tenant, &content.id).await?;
                }
            }
        }
        Ok(())
    }

    /// Can be repeated: it replaces no entry, and writes only parts that never change.
    pub(super) async fn move_to_bucket(&self, shared: &ObjectStore) -> io::Result<()> {
        for mut entry in self.entries.clone() {
            if let Some(content) = Content::of_file(&entry) {
                let reader = self.store.reader(content.unchecked()).await?;
                shared.write(&content, reader.into_windows(content.bytes)).await?;
            } else if let StoredObject::Batch(batch) = &mut entry.object
                && !batch.is_finished()
            {
                for file in &mut batch.progress.results {
                    let content = Content::of_results(&entry.owner.tenant, file);
                    let reader = self.store.reader(content.unchecked()).await?;
                    let in_parts = file.bytes - file.bytes % RESULT_PART_BYTES as u64;
                    file.tail = reader.read_prefix(in_parts..file.bytes, RESULT_PART_BYTES).await?;
                    shared.write(&content, reader.into_windows(in_parts)).await?;
                }
            }
            entry.etag = None;
            shared.put(entry.clone()).await?;
            if entry.running().is_some() {
                leases::ensure(shared, &entry).await?;
            }
        }
        self.complete().await
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        for entry in &self.entries {
            let is_gone = self.store.get(&entry.id).is_none();
            let until = if is_gone { self.store.host.now() + SEARCH_TIME } else { Mono::ZERO };
            self.store.moving.lock().insert(entry.id.clone(), until);
        }
    }
}

/// Moves into the bucket what the disk has from before it, or gets from an edge without it, until the node drains.
pub(super) async fn migrate(objects: Arc<StoredObjects>) {
    let edge = &objects.edge;
    let mut has_warned = false;
    let Some((shared, bucket)) = objects.shared.as_ref().zip(edge.responses.bucket.as_ref()) else { return };
    while edge.host.timeout(MIGRATION_INTERVAL, edge.node.draining.requested()).await.is_err() {
        if ObjectStore::open(&objects).await.is_err() {
            continue;
        }
        for id in Transfer::candidates(&objects.local, |tenant| edge.snapshots.has_tenant(tenant)) {
            if bucket.check().is_ok()
                && !edge.node.draining.is_requested()
                && let Some(_awaited) = objects.transfers.try_enter()
                && let Some(transfer) = Transfer::begin(&objects, &objects.local, &id).await
                && let Err(error) = Box::pin(transfer.move_to_bucket(shared)).await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(id, %error, "cannot move a stored object into the bucket; retrying");
            }
        }
    }
}
