//! A node's state for references on distant links: the chunks that it has, and those that it knows other nodes to have.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Mono, Name, SharedMap, TenantId, TenantName};
use delta::{BodyDecoder, ChunkIndex, ChunkScope, ChunkStore, DecodeError, PlannedBlock};
use runtime::{Host, Lock};
use telemetry::metrics::LinkMetrics;
use tokio::sync::Notify;
use wire::blocks::ChunkNote;
use wire::call::CallHead;
use wire::catalog::Tenant;

use crate::{Egress, EgressOptions};

/// The index may take the store's memory divided by this, which describes about three full stores.
const INDEX_DIVISOR: usize = 8;
/// Further notes are dropped while this many ids wait for the other edges.
const MAX_UNSHARED_IDS: usize = 32 * 1024;

/// The chunks of requests that crossed distant links.
#[derive(Debug)]
pub struct LinkChunks {
    host: Host,
    metrics: LinkMetrics,
    tenants: ArcSwap<SharedMap<TenantName, Tenant>>,
    store: Lock<ChunkStore>,
    index: Lock<ChunkIndex>,
    /// The notes for other edges, and the number of their ids.
    unshared: Lock<(Vec<ChunkNote>, usize)>,
    noted: Notify,
}

impl Egress {
    #[must_use]
    pub fn chunks(&self) -> &LinkChunks {
        &self.shared.chunks
    }
}

impl LinkChunks {
    pub(crate) fn new(host: &Host, options: &EgressOptions) -> Self {
        Self {
            host: host.clone(),
            metrics: options.link.clone(),
            tenants: ArcSwap::from_pointee(SharedMap::new()),
            store: Lock::new(ChunkStore::new(options.retained_bytes, host.now())),
            index: Lock::new(ChunkIndex::new(options.retained_bytes / INDEX_DIVISOR)),
            unshared: Lock::default(),
            noted: Notify::new(),
        }
    }

    /// Follows the configuration. A tenant's chunks are erased when it is deleted, turns retention off or changes its
    /// residency. Nothing is kept for an unknown tenant.
    pub fn set_tenants(&self, tenants: &SharedMap<TenantName, Tenant>) {
        let previous = self.tenants.swap(Arc::new(tenants.clone()));
        for change in previous.diff(tenants) {
            let Some(old) = change.old else { continue };
            let stays =
                |new: &Tenant| new.retains_chunks() && new.id() == old.id() && new.steering == old.steering;
            if !change.new.is_some_and(stays) {
                self.store.lock().erase(change.key, self.host.now());
                self.index.lock().erase(change.key);
            }
        }
    }

    /// Waits for acknowledgements that the other edges of the region should hear of. Cancel safe.
    pub async fn next_notes(&self) -> Vec<ChunkNote> {
        loop {
            let (notes, _ids) = mem::take(&mut *self.unshared.lock());
            if !notes.is_empty() {
                return notes;
            }
            self.noted.notified().await;
        }
    }

    /// Records an acknowledgement, and leaves in `note` the ids that were news.
    pub fn learn(&self, note: &mut ChunkNote) {
        self.index.lock().record(&note.receiver, &note.tenant, &mut note.ids, note.horizon, self.host.now());
    }

    pub(crate) fn expire(&self, now: Mono) {
        self.index.lock().expire(now);
        let mut store = self.store.lock();
        store.expire(now);
        self.metrics.set_retained(store.bytes());
    }

    /// Records an acknowledgement to this node, also for the other edges.
    pub(super) fn learn_and_share(&self, mut note: ChunkNote) {
        self.learn(&mut note);
        let (notes, ids) = &mut *self.unshared.lock();
        if !note.ids.is_empty() && *ids < MAX_UNSHARED_IDS {
            *ids += note.ids.len();
            notes.push(note);
            self.noted.notify_one();
        }
    }

    /// The scope of the call's chunks; `None` if they must not be kept.
    pub(super) fn scope(&self, call: &CallHead) -> Option<ChunkScope> {
        self.owner(call).map(|tenant| ChunkScope::new(&tenant, &call.key))
    }

    /// Replaces the chunks that `receiver` has by references, and returns their length.
    pub(super) fn refer(&self, block: &mut PlannedBlock<'_>, receiver: &Name, tenant: &TenantName) -> usize {
        block.refer_to(self.index.lock().known_at(receiver, tenant, self.host.now()))
    }

    /// Decodes a block, and keeps its new chunks if that is allowed. No lock is held while it is expanded and hashed.
    pub(super) fn decode(
        &self,
        decoder: &mut BodyDecoder,
        block: &[u8],
        call: &CallHead,
    ) -> Result<(), DecodeError> {
        let now = self.host.now();
        let new = decoder.push(block, |ids| self.store.lock().lookup(&call.tenant, ids, now))?;
        // The permission is read under the lock, so that no chunk is added after an erasure.
        let mut store = self.store.lock();
        if self.owner(call).is_some() {
            store.insert(&call.tenant, new, now);
        }
        Ok(())
    }

    /// The value of [`wire::blocks::BlocksAck::horizon`].
    pub(super) fn horizon(&self, call: &CallHead) -> Option<Duration> {
        self.owner(call).map(|tenant| self.store.lock().horizon(&tenant.name, self.host.now()))
    }

    /// The call's tenant, if both allow retention.
    fn owner(&self, call: &CallHead) -> Option<TenantId> {
        self.tenants
            .load()
            .get(&call.tenant)
            .filter(|tenant| *call.may_retain && tenant.retains_chunks())
            .map(Tenant::id)
    }
}
