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
                self.change_store(|store| store.erase(change.key, self.host.now()));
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
        self.change_store(|store| store.expire(now));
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
        self.change_store(|store| {
            if self.owner(call).is_some() {
                store.insert(&call.tenant, new, now);
            }
        });
        Ok(())
    }

    /// The value of [`wire::blocks::BlocksAck::horizon`].
    pub(super) fn horizon(&self, call: &CallHead) -> Option<Duration> {
        self.owner(call).map(|tenant| self.store.lock().horizon(&tenant.name, self.host.now()))
    }

    /// Changes the store and reports its size under one lock, so that the gauge is never behind.
    fn change_store(&self, change: impl FnOnce(&mut ChunkStore)) {
        let mut store = self.store.lock();
        change(&mut store);
        self.metrics.set_retained(store.bytes());
    }

    /// The call's tenant, if both allow retention.
    fn owner(&self, call: &CallHead) -> Option<TenantId> {
        self.tenants
            .load()
            .get(&call.tenant)
            .filter(|tenant| call.may_retain && tenant.retains_chunks())
            .map(Tenant::id)
    }
}

#[cfg(test)]
mod tests {
    use telemetry::metrics::CentralMetrics;
    use test_kit::fixtures;

    use super::*;

    #[tokio::test]
    async fn the_gauge_follows_eviction_expiry_and_erasure_at_once() {
        let host = Host::real();
        let metrics = CentralMetrics::new();
        let options = EgressOptions {
            link: metrics.link.clone(),
            retained_bytes: 10_000,
            ..EgressOptions::new("n1".parse().unwrap())
        };
        let chunks = LinkChunks::new(&host, &options);
        let tenant = "acme".parse::<TenantName>().unwrap();
        chunks.set_tenants(&fixtures::catalog().tenants);
        let insert = |id: u64, len: usize| {
            chunks
                .change_store(|store| store.insert(&tenant, vec![(id, vec![0_u8; len].into())], host.now()));
        };
        let kilobytes = || {
            let page = metrics.exporter().render(None).unwrap().text;
            let value = page.lines().find_map(|line| line.strip_prefix("portolan_link_retained_bytes "));
            value.unwrap().parse::<usize>().unwrap() / 1_000
        };
        insert(1, 8_000);
        assert_eq!(kilobytes(), 8);
        insert(2, 3_000);
        assert_eq!(kilobytes(), 3);
        chunks.expire(host.now() + delta::RETENTION);
        assert_eq!(kilobytes(), 0);
        insert(3, 3_000);
        chunks.set_tenants(&SharedMap::new());
        assert_eq!(kilobytes(), 0);
    }
}
