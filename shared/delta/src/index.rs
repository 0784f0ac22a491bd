//! A sender's knowledge of the chunks that other nodes have. It holds ids, and no content.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, Name, TenantLru, TenantName};
use bytes::Buf as _;

use crate::store::ENTRY_BYTES;
use crate::{ChunkId, RETENTION};

/// A chunk's time is renewed, and its id shared with other senders, at most this often.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
/// A chunk that is this close to its expiry may be gone when a reference arrives.
const EXPIRY_MARGIN: Duration = Duration::from_secs(15);

/// The chunks that receivers have acknowledged, with the time of that.
#[derive(Debug)]
pub struct ChunkIndex {
    /// The key combines the receiver's hash with the chunk's id.
    known: TenantLru<u64, (), Mono>,
    /// By tenant and receiver's hash, the last [`crate::ChunkStore::horizon`] and the time of its report.
    horizons: BTreeMap<(TenantName, u64), (Duration, Mono)>,
}

impl ChunkIndex {
    pub fn new(max_bytes: usize) -> Self {
        Self { known: TenantLru::with_capacity(max_bytes), horizons: BTreeMap::new() }
    }

    /// Returns a test of whether `receiver` probably has a chunk.
    pub fn known_at(&self, receiver: &Name, tenant: &TenantName, now: Mono) -> impl Fn(ChunkId) -> bool {
        let receiver = hash_of(receiver);
        let max_age =
            self.horizons.get(&(tenant.clone(), receiver)).map_or(Duration::ZERO, |(horizon, reported)| {
                (*horizon + now.since(*reported)).min(RETENTION - EXPIRY_MARGIN)
            });
        move |id| self.is_within(tenant, receiver ^ id, max_age, now)
    }

    /// Records that `receiver` has these chunks now. Leaves in `ids` those that other senders should hear of.
    pub fn record(
        &mut self,
        receiver: &Name,
        tenant: &TenantName,
        ids: &mut Vec<ChunkId>,
        horizon: Duration,
        now: Mono,
    ) {
        let receiver = hash_of(receiver);
        self.horizons.insert((tenant.clone(), receiver), (horizon, now));
        ids.retain(|id| !self.is_within(tenant, receiver ^ id, RENEWAL_INTERVAL.min(horizon / 4), now));
        for id in &*ids {
            self.known.put(tenant, receiver ^ id, (), ENTRY_BYTES, now);
        }
    }

    /// Forgets all chunks of a tenant.
    pub fn erase(&mut self, tenant: &TenantName) {
        self.known.clear_tenant(tenant);
    }

    /// Forgets the chunks that have expired at their receivers.
    pub fn expire(&mut self, now: Mono) {
        self.known.expire(now, RETENTION);
        self.horizons.retain(|_owner, (_horizon, reported)| now.since(*reported) < RETENTION);
    }

    fn is_within(&self, tenant: &TenantName, key: u64, max_age: Duration, now: Mono) -> bool {
        self.known.peek(tenant, &key).is_some_and(|((), recorded)| now.since(recorded) <= max_age)
    }
}

fn hash_of(node: &Name) -> u64 {
    blake3::hash(node.as_str().as_bytes()).as_bytes().as_slice().get_u64()
}
