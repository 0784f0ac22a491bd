//! Records in memory, by tenant and id, within limits on bytes and time. No I/O: the table lists the changes to save.
//!
//! A tenant at its limit loses its own least recently used record. A full table evicts from the tenant that holds the
//! most, so a small tenant is never displaced by a large one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{TenantName, WallMs};
use telemetry::metrics::StoreMetrics;
use wire::responses::StoreRecord;

/// Bytes counted per record, and per id or item in it, in addition to their contents.
const RECORD_OVERHEAD_BYTES: usize = 2_048;
const ITEM_OVERHEAD_BYTES: usize = 96;

/// Unsaved changes by record number; `None` is a removal.
pub(super) type Changes = BTreeMap<u128, Option<Arc<StoreRecord>>>;

/// The time of a use, and a counter that orders uses within a millisecond.
type LastUse = (WallMs, u64);

/// The limits of a table, in bytes and in time since a record's last use.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableLimits {
    pub(super) total: usize,
    pub(super) per_tenant: usize,
    pub(super) retention: Duration,
}

/// The records of one kind. Each has a random number, which names its file.
#[derive(Debug)]
pub(super) struct RecordTable {
    kind: &'static str,
    limits: TableLimits,
    metrics: StoreMetrics,
    tenants: BTreeMap<TenantName, Partition>,
    bytes: usize,
    count: usize,
    uses: u64,
    changes: Changes,
}

/// One tenant's records.
#[derive(Debug, Default)]
struct Partition {
    records: BTreeMap<u128, (Arc<StoreRecord>, LastUse)>,
    by_id: BTreeMap<String, u128>,
    by_use: BTreeMap<LastUse, u128>,
    bytes: usize,
}

/// The bytes that a record counts against the limits.
pub(super) fn size(record: &StoreRecord) -> usize {
    let ids: usize = record.ids.iter().map(|id| 2 * id.len() + ITEM_OVERHEAD_BYTES).sum();
    let items = record.turn.iter().flat_map(|turn| turn.input.iter().chain([&turn.response]));
    RECORD_OVERHEAD_BYTES + ids + items.map(|item| item.len() + ITEM_OVERHEAD_BYTES).sum::<usize>()
}

impl RecordTable {
    pub(super) fn new(kind: &'static str, limits: TableLimits, metrics: StoreMetrics) -> Self {
        let (tenants, changes) = Default::default();
        Self { kind, limits, metrics, tenants, bytes: 0, count: 0, uses: 0, changes }
    }

    /// Adds a new record. Returns false if it is too large, or older than one of the same first id.
    pub(super) fn insert(&mut self, number: u128, record: Arc<StoreRecord>, now: WallMs) -> bool {
        let is_added = self.add(number, Arc::clone(&record), now);
        if is_added {
            self.changes.insert(number, Some(record));
        }
        is_added
    }

    /// Adds a record that is already on disk. Returns false as [`Self::insert`] does.
    pub(super) fn restore(&mut self, number: u128, record: Arc<StoreRecord>) -> bool {
        let created = record.created;
        self.add(number, record, created)
    }

    /// Times of use are not saved. This recovers those that matter: a response was used when it was continued.
    pub(super) fn inherit_uses(&mut self) {
        for partition in self.tenants.values_mut() {
            let mut cursor = (WallMs::from_millis(u64::MAX), u64::MAX);
            while let Some((used, number)) = partition.by_use.range(..cursor).next_back() {
                cursor = *used;
                let mut next = partition.parent(*number);
                while let Some(older) = next.filter(|older| partition.used(*older) < Some(cursor.0)) {
                    self.uses += 1;
                    partition.touch(older, (cursor.0, self.uses));
                    next = partition.parent(older);
                }
            }
        }
    }

    /// The tenant's unexpired record with this id. Counts as a use.
    pub(super) fn get(&mut self, tenant: &TenantName, id: &str, now: WallMs) -> Option<Arc<StoreRecord>> {
        let partition = self.tenants.get_mut(tenant)?;
        let number = *partition.by_id.get(id)?;
        if now.since(partition.used(number)?) >= self.limits.retention {
            return None;
        }
        self.uses += 1;
        partition.touch(number, (now, self.uses))
    }

    pub(super) fn belongs_to_another(&self, tenant: &TenantName, id: &str) -> bool {
        self.tenants.iter().any(|(name, partition)| name != tenant && partition.by_id.contains_key(id))
    }

    /// Removes the record whose first id is `id`. Returns whether there was one.
    pub(super) fn delete(&mut self, tenant: &TenantName, id: &str, now: WallMs) -> bool {
        let found = self.get(tenant, id, now).and_then(|_record| self.tenants.get(tenant)?.identified(id));
        let Some((number, _created)) = found else { return false };
        self.remove(tenant, number);
        true
    }

    /// Removes expired records, and all of each tenant that is not allowed any.
    pub(super) fn sweep(&mut self, now: WallMs, is_allowed: impl Fn(&TenantName) -> bool) {
        for tenant in self.tenants.keys().cloned().collect::<Vec<_>>() {
            let (is_allowed, retention) = (is_allowed(&tenant), self.limits.retention);
            let is_due = |(used, _number): &(WallMs, u128)| !is_allowed || now.since(*used) >= retention;
            while self.oldest(&tenant).filter(is_due).is_some() {
                self.evict(&tenant, if is_allowed { "expired" } else { "disallowed" });
            }
        }
    }

    pub(super) fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    fn add(&mut self, number: u128, record: Arc<StoreRecord>, used: WallMs) -> bool {
        let (size, tenant) = (size(&record), record.tenant.clone());
        let same = record.ids.first().and_then(|id| self.tenants.get(&tenant)?.identified(id));
        if size > self.limits.per_tenant.min(self.limits.total)
            || same.is_some_and(|(_number, created)| created > record.created)
        {
            return false;
        }
        if let Some((replaced, _created)) = same {
            self.remove(&tenant, replaced);
        }
        while self.tenants.get(&tenant).is_some_and(|own| own.bytes + size > self.limits.per_tenant) {
            self.evict(&tenant, "tenant_full");
        }
        while self.bytes + size > self.limits.total {
            let held = |(name, partition): &(&TenantName, &Partition)| {
                partition.bytes + if **name == tenant { size } else { 0 }
            };
            let Some((largest, _partition)) = self.tenants.iter().max_by_key(held) else { break };
            self.evict(&largest.clone(), "edge_full");
        }
        self.uses += 1;
        let partition = self.tenants.entry(tenant).or_default();
        partition.by_id.extend(record.ids.iter().map(|id| (id.clone(), number)));
        partition.by_use.insert((used, self.uses), number);
        partition.records.insert(number, (record, (used, self.uses)));
        partition.bytes += size;
        (self.bytes, self.count) = (self.bytes + size, self.count + 1);
        self.metrics.set_size(self.kind, self.count, self.bytes);
        true
    }

    fn oldest(&self, tenant: &TenantName) -> Option<(WallMs, u128)> {
        self.tenants.get(tenant)?.by_use.first_key_value().map(|(used, number)| (used.0, *number))
    }

    fn evict(&mut self, tenant: &TenantName, reason: &'static str) {
        if let Some((_used, number)) = self.oldest(tenant) {
            self.remove(tenant, number);
            self.metrics.evicted(reason);
        }
    }

    fn remove(&mut self, tenant: &TenantName, number: u128) {
        let Some(partition) = self.tenants.get_mut(tenant) else { return };
        let Some((record, used)) = partition.records.remove(&number) else { return };
        partition.by_use.remove(&used);
        for id in &record.ids {
            if partition.by_id.get(id) == Some(&number) {
                partition.by_id.remove(id);
            }
        }
        let size = size(&record);
        partition.bytes -= size;
        if partition.records.is_empty() {
            self.tenants.remove(tenant);
        }
        (self.bytes, self.count) = (self.bytes - size, self.count - 1);
        self.metrics.set_size(self.kind, self.count, self.bytes);
        // A record that was never saved has no file, so a slow disk cannot make the list outgrow the table.
        if self.changes.remove(&number).is_none() {
            self.changes.insert(number, None);
        }
    }
}

impl Partition {
    /// The number and creation time of the record whose first id is `id`.
    fn identified(&self, id: &str) -> Option<(u128, WallMs)> {
        let number = *self.by_id.get(id)?;
        let (record, _used) = self.records.get(&number)?;
        (record.ids.first()? == id).then_some((number, record.created))
    }

    fn parent(&self, number: u128) -> Option<u128> {
        self.by_id.get(self.records.get(&number)?.0.turn.as_ref()?.previous.as_ref()?).copied()
    }

    fn used(&self, number: u128) -> Option<WallMs> {
        self.records.get(&number).map(|(_record, used)| used.0)
    }

    fn touch(&mut self, number: u128, at: LastUse) -> Option<Arc<StoreRecord>> {
        let (record, used) = self.records.get_mut(&number)?;
        self.by_use.remove(&std::mem::replace(used, at));
        self.by_use.insert(at, number);
        Some(Arc::clone(record))
    }
}

#[cfg(test)]
mod tests {
    use wire::catalog::Residency;
    use wire::responses::StoredTurn;

    use super::*;

    const RETENTION: Duration = Duration::from_millis(100);

    #[test]
    fn a_tenant_at_its_limit_loses_its_least_recently_used_record() {
        let mut table = table(10, 2);
        put(&mut table, "a", 1, None);
        put(&mut table, "a", 2, None);
        assert!(has(&mut table, "a", 1, 3));
        put(&mut table, "a", 4, None);
        assert_eq!([1, 2, 4].map(|number| has(&mut table, "a", number, 5)), [true, false, true]);
        assert_eq!(table.take_changes().into_keys().collect::<Vec<_>>(), [1, 4]);
        put(&mut table, "a", 6, None);
        assert_eq!(table.take_changes().get(&1), Some(&None));
    }

    #[test]
    fn a_full_table_evicts_from_the_largest_tenant() {
        let mut table = table(4, 4);
        put(&mut table, "b", 1, None);
        (2..=9).for_each(|number| put(&mut table, "a", number, None));
        assert!(has(&mut table, "b", 1, 9) && !has(&mut table, "a", 1, 9));
        assert_eq!([6, 7, 9].map(|number| has(&mut table, "a", number, 9)), [false, true, true]);
        assert_eq!(table.bytes, table.limits.total);
    }

    #[test]
    fn records_expire_after_their_last_use_also_after_a_restart() {
        let mut table = table(10, 10);
        for (number, previous) in [(1, None), (2, None), (3, Some(1)), (90, Some(3))] {
            assert!(table.restore(number.into(), record("a", number, previous)));
        }
        table.inherit_uses();
        assert!(!has(&mut table, "a", 2, 150));
        table.sweep(WallMs::from_millis(150), |_tenant| true);
        assert_eq!(table.take_changes(), [(2, None)].into());
        assert_eq!([1, 3, 90].map(|number| has(&mut table, "a", number, 150)), [true; 3]);
        table.sweep(WallMs::from_millis(150), |_tenant| false);
        assert_eq!((table.bytes, table.count, table.tenants.len()), (0, 0, 0));
    }

    /// A table with room for the given numbers of records.
    fn table(total: usize, per_tenant: usize) -> RecordTable {
        let one = size(&record("a", 1, None));
        let limits = TableLimits { total: total * one, per_tenant: per_tenant * one, retention: RETENTION };
        RecordTable::new("responses", limits, StoreMetrics::default())
    }

    /// A record whose number is also its id and its time.
    fn record(tenant: &str, number: u8, previous: Option<u8>) -> Arc<StoreRecord> {
        let previous = previous.map(|previous| previous.to_string());
        Arc::new(StoreRecord {
            tenant: tenant.parse().unwrap(),
            residency: Residency::default(),
            created: WallMs::from_millis(number.into()),
            ids: vec![number.to_string()],
            turn: Some(StoredTurn { previous, input: Vec::new(), response: "{}".into(), held_by: None }),
        })
    }

    fn put(table: &mut RecordTable, tenant: &str, number: u8, previous: Option<u8>) {
        let record = record(tenant, number, previous);
        assert!(table.insert(number.into(), record, WallMs::from_millis(number.into())));
    }

    fn has(table: &mut RecordTable, tenant: &str, number: u8, now: u64) -> bool {
        table.get(&tenant.parse().unwrap(), &number.to_string(), WallMs::from_millis(now)).is_some()
    }
}
