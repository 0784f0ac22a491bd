//! Keeps results by their keys in memory, bounded in bytes and in time. A full table evicts from its largest tenant.

use std::fmt;
use std::time::Duration;

use base::{Mono, TenantId, TenantLru, TenantName};
use runtime::Lock;
use wire::catalog::Catalog;

use super::{Fingerprints, ResultKey};

/// The number of parts with a lock and a share of the bytes each.
const SHARDS: u8 = 16;
/// The approximate size of a key and of its places in the maps.
const ENTRY_OVERHEAD_BYTES: usize = 192;
/// A use is recorded at most this often, since that costs more than the lookup.
const TOUCH_INTERVAL: Duration = Duration::from_secs(5);

/// The results of one kind of work. `Debug` shows none.
pub struct ResultTable<V> {
    shards: Vec<Lock<TenantLru<ResultKey, Entry<V>, Mono>>>,
    idle_lifetime: Duration,
}

struct Entry<V> {
    value: V,
    is_of_stored_request: bool,
}

/// The facts that decide which results may stay.
pub struct Retention<'a> {
    pub catalog: &'a Catalog,
    /// The tenants that were just deleted. The catalog may have new ones of the same names.
    pub deleted: &'a [TenantId],
    pub now: Mono,
}

impl<V: Clone> ResultTable<V> {
    /// A table whose results go when they have not been used for `idle_lifetime`.
    pub fn new(max_bytes: usize, idle_lifetime: Duration) -> Self {
        let bytes = max_bytes / usize::from(SHARDS);
        Self {
            shards: (0..SHARDS).map(|_shard| Lock::new(TenantLru::with_capacity(bytes))).collect(),
            idle_lifetime,
        }
    }

    pub fn get(&self, request: &Fingerprints, key: ResultKey) -> Option<V> {
        let mut shard = self.shards.get(shard_of(key))?.lock();
        let (entry, used) = shard.peek(&request.tenant, &key)?;
        let value = entry.value.clone();
        if request.created.since(used) >= TOUCH_INTERVAL {
            shard.touch(&request.tenant, &key, request.created);
        }
        Some(value)
    }

    /// Keeps a value that refers to `bytes` of other memory, unless that is more than a quarter of its shard.
    pub fn insert(&self, request: &Fingerprints, key: ResultKey, value: V, bytes: usize) {
        let Some(mut shard) = self.shards.get(shard_of(key)).map(Lock::lock) else { return };
        if !shard.can_hold(bytes.saturating_mul(4)) {
            return;
        }
        let entry = Entry { value, is_of_stored_request: request.is_stored_request };
        shard.put(&request.tenant, key, entry, ENTRY_OVERHEAD_BYTES + bytes, request.created);
    }

    /// Removes idle results, and those of tenants that are deleted or have turned retention off.
    pub fn sweep(&self, retention: &Retention<'_>) {
        for mut shard in self.shards.iter().map(Lock::lock) {
            shard.expire(retention.now, self.idle_lifetime);
            for tenant in shard.tenants() {
                match retention.setting(&tenant) {
                    Some(true) => {}
                    Some(false) => shard.retain(&tenant, |_key, entry| entry.is_of_stored_request),
                    None => shard.clear_tenant(&tenant),
                }
            }
        }
    }
}

impl Retention<'_> {
    /// Whether a tenant allows retention. `None` if it is deleted.
    fn setting(&self, name: &TenantName) -> Option<bool> {
        let tenant = self.catalog.tenants.get(name)?;
        self.deleted.iter().all(|deleted| deleted.name != *name).then(|| tenant.policy.retains_prompts())
    }
}

impl<V> fmt::Debug for ResultTable<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ResultTable(..)")
    }
}

fn shard_of(ResultKey(key): ResultKey) -> usize {
    let [lowest, ..] = key.to_le_bytes();
    usize::from(lowest % SHARDS)
}
