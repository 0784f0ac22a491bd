//! An LRU table that tenants share, bounded in bytes in total and per tenant.
//!
//! A tenant at its limit loses its own least recently used entry. A full table evicts from the tenant that holds the
//! most, so [`TenantLru::put`] never evicts from a tenant that holds at most an equal share. A table that is bounded in
//! entries gives each the size 1. An operation on one entry takes logarithmic time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Mono, TenantName};

/// Values by tenant and key. Uses are ordered by their time `T`, and then by the order of the calls.
///
/// An owner that must see each eviction calls [`Self::insert`], and removes what [`Self::next_eviction`] names.
#[derive(Debug)]
pub struct TenantLru<K, V, T = ()> {
    max_bytes: usize,
    max_tenant_bytes: usize,
    /// No partition is empty.
    tenants: BTreeMap<TenantName, Partition<K, V, T>>,
    by_size: BTreeMap<Rank, TenantName>,
    bytes: usize,
    count: usize,
    uses: u64,
}

/// A partition's size and its latest insertion. The greatest loses first: among equals, the one that has been idle
/// longest, so that more tenants than entries cannot lock a new one out.
type Rank = (usize, Reverse<u64>);

/// An entry that must go to make room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction<K> {
    /// The entry's owner.
    pub tenant: TenantName,
    /// The key of its least recently used entry.
    pub key: K,
    /// Whether the tenant's own limit is exceeded, and not only the total.
    pub is_tenant_full: bool,
}

/// One tenant's entries.
#[derive(Debug)]
struct Partition<K, V, T> {
    by_key: BTreeMap<K, Entry<V, T>>,
    by_use: BTreeMap<(T, u64), K>,
    bytes: usize,
    /// The number of the use that was the latest insertion.
    inserted: u64,
}

impl<K, V, T> Partition<K, V, T> {
    const fn rank(&self) -> Rank {
        (self.bytes, Reverse(self.inserted))
    }
}

#[derive(Debug)]
struct Entry<V, T> {
    value: V,
    bytes: usize,
    used: (T, u64),
}

impl<K: Clone + Ord, V, T: Copy + Ord> TenantLru<K, V, T> {
    /// An empty table.
    pub fn new(max_bytes: usize, max_tenant_bytes: usize) -> Self {
        let (tenants, by_size) = Default::default();
        Self { max_bytes, max_tenant_bytes, tenants, by_size, bytes: 0, count: 0, uses: 0 }
    }

    /// An empty table, all of which one tenant may use while no other needs it.
    pub fn with_capacity(max_bytes: usize) -> Self {
        Self::new(max_bytes, max_bytes)
    }

    /// The size of all entries.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of entries.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Whether an entry of this size is within both limits.
    pub fn can_hold(&self, bytes: usize) -> bool {
        bytes <= self.max_bytes.min(self.max_tenant_bytes)
    }

    /// The tenants that have entries.
    pub fn tenants(&self) -> Vec<TenantName> {
        self.tenants.keys().cloned().collect()
    }

    /// All entries, in the order of their tenants and keys.
    pub fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.tenants.values().flat_map(|partition| &partition.by_key);
        entries.map(|(key, entry)| (key, &entry.value))
    }

    /// A tenant's entries in the order of their keys.
    pub fn iter(&self, tenant: &TenantName) -> impl Iterator<Item = (K, &V)> {
        let entries = self.tenants.get(tenant).into_iter().flat_map(|partition| &partition.by_key);
        entries.map(|(key, entry)| (key.clone(), &entry.value))
    }

    /// A tenant's keys with the times of their last use, the least recent first.
    pub fn by_use(&self, tenant: &TenantName) -> impl DoubleEndedIterator<Item = (K, T)> {
        let uses = self.tenants.get(tenant).into_iter().flat_map(|partition| &partition.by_use);
        uses.map(|((time, _number), key)| (key.clone(), *time))
    }

    /// A value and the time of its last use. This is not a use.
    pub fn peek(&self, tenant: &TenantName, key: &K) -> Option<(&V, T)> {
        self.tenants.get(tenant)?.by_key.get(key).map(|entry| (&entry.value, entry.used.0))
    }

    /// A value to change, which keeps its size. This is not a use.
    pub fn peek_mut(&mut self, tenant: &TenantName, key: &K) -> Option<&mut V> {
        self.tenants.get_mut(tenant)?.by_key.get_mut(key).map(|entry| &mut entry.value)
    }

    /// Records a use at `time`, and returns the value.
    pub fn touch(&mut self, tenant: &TenantName, key: &K, time: T) -> Option<&V> {
        let partition = self.tenants.get_mut(tenant)?;
        let entry = partition.by_key.get_mut(key)?;
        partition.by_use.remove(&entry.used);
        self.uses += 1;
        entry.used = (time, self.uses);
        partition.by_use.insert(entry.used, key.clone());
        Some(&entry.value)
    }

    /// Inserts an entry, and evicts until the limits hold. Returns the number of evictions, which may include the entry.
    pub fn put(&mut self, tenant: &TenantName, key: K, value: V, bytes: usize, time: T) -> u64 {
        self.insert(tenant, key, value, bytes, time);
        let mut evicted = 0;
        while let Some(eviction) = self.next_eviction(tenant, 0) {
            self.remove(&eviction.tenant, &eviction.key);
            evicted += 1;
        }
        evicted
    }

    /// Adds or replaces an entry of size `bytes`, as used at `time`. This evicts nothing.
    pub fn insert(&mut self, tenant: &TenantName, key: K, value: V, bytes: usize, time: T) {
        self.remove(tenant, &key);
        self.uses += 1;
        let empty = || Partition { by_key: BTreeMap::new(), by_use: BTreeMap::new(), bytes: 0, inserted: 0 };
        let partition = self.tenants.entry(tenant.clone()).or_insert_with(empty);
        partition.by_key.insert(key.clone(), Entry { value, bytes, used: (time, self.uses) });
        partition.by_use.insert((time, self.uses), key);
        self.by_size.remove(&partition.rank());
        partition.bytes += bytes;
        partition.inserted = self.uses;
        self.by_size.insert(partition.rank(), tenant.clone());
        (self.bytes, self.count) = (self.bytes + bytes, self.count + 1);
    }

    /// Removes an entry, and returns its value.
    pub fn remove(&mut self, tenant: &TenantName, key: &K) -> Option<V> {
        let partition = self.tenants.get_mut(tenant)?;
        let entry = partition.by_key.remove(key)?;
        partition.by_use.remove(&entry.used);
        self.by_size.remove(&partition.rank());
        partition.bytes -= entry.bytes;
        if partition.by_key.is_empty() {
            self.tenants.remove(tenant);
        } else {
            self.by_size.insert(partition.rank(), tenant.clone());
        }
        (self.bytes, self.count) = (self.bytes - entry.bytes, self.count - 1);
        Some(entry.value)
    }

    /// Removes the tenant's entries that `keeps` rejects.
    pub fn retain(&mut self, tenant: &TenantName, mut keeps: impl FnMut(&K, &V) -> bool) {
        let rejected = self.iter(tenant).filter(|(key, value)| !keeps(key, value));
        let rejected: Vec<_> = rejected.map(|(key, _value)| key).collect();
        for key in rejected {
            self.remove(tenant, &key);
        }
    }

    /// Removes all entries of a tenant.
    pub fn clear_tenant(&mut self, tenant: &TenantName) {
        if let Some(partition) = self.tenants.remove(tenant) {
            self.by_size.remove(&partition.rank());
            (self.bytes, self.count) = (self.bytes - partition.bytes, self.count - partition.by_key.len());
        }
    }

    /// The entry to remove next, until the limits hold with `incoming` more bytes of `tenant`.
    pub fn next_eviction(&self, tenant: &TenantName, incoming: usize) -> Option<Eviction<K>> {
        let own = self.tenants.get(tenant).map(|partition| (partition.bytes + incoming, tenant));
        let is_tenant_full = own.is_some_and(|(bytes, _tenant)| bytes > self.max_tenant_bytes);
        let (_bytes, owner) = if is_tenant_full {
            own?
        } else if self.bytes + incoming > self.max_bytes {
            let ((most, _inserted), largest) = self.by_size.last_key_value()?;
            own.filter(|(bytes, _tenant)| bytes > most).unwrap_or((*most, largest))
        } else {
            return None;
        };
        let (key, _used) = self.by_use(owner).next()?;
        Some(Eviction { tenant: owner.clone(), key, is_tenant_full })
    }
}

impl<K: Clone + Ord, V> TenantLru<K, V, Mono> {
    /// Removes the entries that have not been used for `lifetime`. This visits every tenant.
    pub fn expire(&mut self, now: Mono, lifetime: Duration) {
        for tenant in self.tenants() {
            let expired: Vec<_> =
                self.by_use(&tenant).take_while(|(_key, used)| now.since(*used) >= lifetime).collect();
            for (key, _used) in expired {
                self.remove(&tenant, &key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_tenant_at_its_limit_loses_the_entry_with_the_earliest_use() {
        let mut table = TenantLru::new(100, 3);
        let own = tenant(0);
        for (key, time) in [('a', 5), ('b', 5), ('c', 4)] {
            table.insert(&own, key, (), 1, time);
        }
        table.touch(&own, &'a', 5);
        assert_eq!(table.by_use(&own).collect::<Vec<_>>(), [('c', 4), ('b', 5), ('a', 5)]);
        assert_eq!(table.next_eviction(&own, 0), None);
        assert_eq!(
            table.next_eviction(&own, 1),
            Some(Eviction { tenant: own, key: 'c', is_tenant_full: true })
        );
        assert!(table.can_hold(3) && !table.can_hold(4));
    }

    #[test]
    fn a_full_table_evicts_from_the_tenant_that_is_largest_with_the_incoming_bytes() {
        let mut table = TenantLru::new(10, 10);
        table.insert(&tenant(0), 's', (), 3, ());
        table.insert(&tenant(1), 'l', (), 7, ());
        let evicted = |(number, bytes)| table.next_eviction(&tenant(number), bytes).unwrap().key;
        assert_eq!([(0, 1), (0, 5), (2, 9)].map(evicted), ['l', 's', 'l']);
    }

    #[test]
    fn among_equal_tenants_the_one_that_added_nothing_for_longest_loses() {
        let mut table = TenantLru::new(2, 2);
        for number in [5, 1, 9] {
            table.insert(&tenant(number), number, (), 1, ());
        }
        assert_eq!(table.next_eviction(&tenant(9), 0).unwrap().key, 5);
    }

    #[test]
    fn entries_expire_by_their_last_use() {
        let minute = Duration::from_secs(60);
        let mut table = TenantLru::with_capacity(10);
        for (number, key) in [(0, 'a'), (0, 'b'), (1, 'c')] {
            table.put(&tenant(number), key, (), 1, Mono::ZERO);
        }
        table.touch(&tenant(0), &'a', Mono::ZERO + minute / 2);
        table.expire(Mono::ZERO + minute, minute);
        assert_eq!(table.entries().collect::<Vec<_>>(), [(&'a', &())]);
        assert_eq!(table.tenants(), [tenant(0)]);
    }

    proptest! {
        #[test]
        fn a_tenant_within_an_equal_share_loses_nothing(
            puts in proptest::collection::vec((0u8..5, 0usize..=70), 0..80),
        ) {
            let mut table = TenantLru::with_capacity(60);
            let held = |table: &TenantLru<usize, usize>, number| {
                table.iter(&tenant(number)).map(|(_key, bytes)| *bytes).sum::<usize>()
            };
            for (key, (number, bytes)) in puts.into_iter().enumerate() {
                let mut wanted = [0, 1, 2, 3, 4].map(|number| held(&table, number));
                wanted[usize::from(number)] += bytes;
                let share = 60 / wanted.iter().filter(|bytes| **bytes > 0).count().max(1);
                table.put(&tenant(number), key, bytes, bytes, ());
                prop_assert!(table.bytes() <= 60);
                for (number, wanted) in (0..).zip(wanted).filter(|(_number, wanted)| *wanted <= share) {
                    prop_assert_eq!(held(&table, number), wanted);
                }
            }
        }

        #[test]
        fn the_limits_hold_and_nothing_remains_of_removed_entries(
            puts in proptest::collection::vec((0u8..4, 0u8..6, 0usize..=10), 0..60),
        ) {
            let mut table = TenantLru::new(25, 10);
            let mut model = BTreeMap::new();
            for (number, key, bytes) in puts {
                let own = tenant(number);
                while let Some(Eviction { tenant, key, .. }) = table.next_eviction(&own, bytes) {
                    prop_assert_eq!(table.remove(&tenant, &key), model.remove(&(tenant, key)));
                }
                table.insert(&own, key, bytes, bytes, ());
                model.insert((own.clone(), key), bytes);
                prop_assert_eq!((table.bytes(), table.count()), (model.values().sum::<usize>(), model.len()));
                prop_assert!(table.bytes() <= 25 && table.tenants[&own].bytes <= 10);
            }
            for ((tenant, key), bytes) in model {
                prop_assert_eq!(table.remove(&tenant, &key), Some(bytes));
            }
            prop_assert_eq!((table.bytes(), table.tenants.len(), table.by_size.len()), (0, 0, 0));
        }
    }

    fn tenant(number: u8) -> TenantName {
        format!("t{number}").parse().unwrap()
    }
}
