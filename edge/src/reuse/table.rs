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
pub(crate) struct ResultTable<V> {
    shards: Vec<Lock<TenantLru<ResultKey, Entry<V>, Mono>>>,
    idle_lifetime: Duration,
}

struct Entry<V> {
    value: V,
    is_of_stored_request: bool,
}

/// The facts that decide which results may stay.
pub(crate) struct Retention<'a> {
    pub(crate) catalog: &'a Catalog,
    /// The tenants that were just deleted. The catalog may have new ones of the same names.
    pub(crate) deleted: &'a [TenantId],
    pub(crate) now: Mono,
}

impl<V: Clone> ResultTable<V> {
    /// A table whose results go when they have not been used for `idle_lifetime`.
    pub(crate) fn new(max_bytes: usize, idle_lifetime: Duration) -> Self {
        let bytes = max_bytes / usize::from(SHARDS);
        Self {
            shards: (0..SHARDS).map(|_shard| Lock::new(TenantLru::new(bytes, bytes))).collect(),
            idle_lifetime,
        }
    }

    pub(crate) fn get(&self, request: &Fingerprints, key: ResultKey) -> Option<V> {
        let mut shard = self.shards.get(shard_of(key))?.lock();
        let (entry, used) = shard.peek(&request.tenant, &key)?;
        let value = entry.value.clone();
        if request.created.since(used) >= TOUCH_INTERVAL {
            shard.touch(&request.tenant, &key, request.created);
        }
        Some(value)
    }

    /// Keeps a value that refers to `bytes` of other memory, unless that is more than a quarter of its shard.
    pub(crate) fn insert(&self, request: &Fingerprints, key: ResultKey, value: V, bytes: usize) {
        let Some(mut shard) = self.shards.get(shard_of(key)).map(Lock::lock) else { return };
        if !shard.can_hold(bytes.saturating_mul(4)) {
            return;
        }
        let entry = Entry { value, is_of_stored_request: request.is_stored_request };
        shard.insert(&request.tenant, key, entry, ENTRY_OVERHEAD_BYTES + bytes, request.created);
        while let Some(evicted) = shard.next_eviction(&request.tenant, 0) {
            shard.remove(&evicted.tenant, &evicted.key);
        }
    }

    /// Removes idle results, and those of tenants that are deleted or have turned retention off.
    pub(crate) fn sweep(&self, retention: &Retention<'_>) {
        for mut shard in self.shards.iter().map(Lock::lock) {
            for tenant in shard.tenants() {
                let idle = shard
                    .by_use(&tenant)
                    .take_while(|(_key, used)| retention.now.since(*used) >= self.idle_lifetime);
                let mut ended: Vec<_> = idle.map(|(key, _used)| key).collect();
                let retains = retention.setting(&tenant);
                if retains != Some(true) {
                    let barred = shard
                        .iter(&tenant)
                        .filter(|(_key, entry)| retains.is_none() || !entry.is_of_stored_request);
                    ended.extend(barred.map(|(key, _entry)| key));
                }
                for key in ended {
                    shard.remove(&tenant, &key);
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
