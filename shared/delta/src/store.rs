//! The chunks that a node has received, by tenant. A full store evicts from the tenant that holds the most.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::{Eviction, Mono, TenantLru, TenantName};

use crate::{ChunkId, NewChunks};

/// The time for which a chunk is kept after its last use.
pub const RETENTION: Duration = Duration::from_secs(600);

/// The memory that a table needs for one entry, in bytes.
pub(crate) const ENTRY_BYTES: usize = 160;

/// A receiver's chunks.
pub struct ChunkStore {
    chunks: TenantLru<ChunkId, Arc<[u8]>, Mono>,
    created: Mono,
    /// For each tenant, the last use of the newest chunk that was removed before its time.
    lost_until: BTreeMap<TenantName, Mono>,
}

impl ChunkStore {
    pub fn new(max_bytes: usize, now: Mono) -> Self {
        Self { chunks: TenantLru::with_capacity(max_bytes), created: now, lost_until: BTreeMap::new() }
    }

    /// The memory in use.
    pub const fn bytes(&self) -> usize {
        self.chunks.bytes()
    }

    /// The chunks with these ids, unless one is missing. Each counts as used.
    pub fn lookup(&mut self, tenant: &TenantName, ids: &[ChunkId], now: Mono) -> Option<Vec<Arc<[u8]>>> {
        ids.iter().map(|id| self.chunks.touch(tenant, id, now).cloned()).collect()
    }

    /// Adds chunks. One with a known id replaces the old one, which may be damaged.
    pub fn insert(&mut self, tenant: &TenantName, chunks: NewChunks, now: Mono) {
        for (id, chunk) in chunks {
            let bytes = chunk.len() + ENTRY_BYTES;
            self.chunks.insert(tenant, id, chunk, bytes, now);
        }
        while let Some(Eviction { tenant: owner, key, .. }) = self.chunks.next_eviction(tenant, 0) {
            let used = self.chunks.peek(&owner, &key).map_or(now, |(_chunk, used)| used);
            self.chunks.remove(&owner, &key);
            self.lost_until.insert(owner, used);
        }
    }

    /// The store has every chunk of the tenant that was used within this time. Senders refer to no older ones, so that a
    /// restart or a store that is too small does not cost every conversation a round trip.
    pub fn horizon(&self, tenant: &TenantName, now: Mono) -> Duration {
        now.since(self.lost_until.get(tenant).copied().unwrap_or(self.created)).min(RETENTION)
    }

    /// Removes all chunks of a tenant.
    pub fn erase(&mut self, tenant: &TenantName, now: Mono) {
        self.chunks.clear_tenant(tenant);
        self.lost_until.insert(tenant.clone(), now);
    }

    /// Removes the chunks that were unused for [`RETENTION`].
    pub fn expire(&mut self, now: Mono) {
        self.chunks.expire(now, RETENTION);
        self.lost_until.retain(|_tenant, lost| now.since(*lost) < RETENTION);
    }
}

impl fmt::Debug for ChunkStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkStore({} bytes)", self.bytes())
    }
}
