//! Records in memory, by tenant and id, within limits on bytes and time. No I/O: the table lists the changes to save.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{TenantId, TenantLru, TenantName, WallMs};
use telemetry::metrics::StoreMetrics;
use wire::responses::StoreRecord;
use wire::stored::ObjectOwner;

/// Bytes counted per record, and per id or item in it, in addition to their contents.
const RECORD_OVERHEAD_BYTES: usize = 2_048;
const ITEM_OVERHEAD_BYTES: usize = 96;

/// Unsaved changes by record number; `None` is a removal.
pub(super) type Changes = BTreeMap<u128, Option<Arc<StoreRecord>>>;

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
    records: TenantLru<u128, Arc<StoreRecord>, WallMs>,
    /// The number of the record that has each id.
    numbers: BTreeMap<TenantName, BTreeMap<String, u128>>,
    /// The records that are not merely cached, with their tenants. Only these have files.
    local: BTreeMap<u128, TenantName>,
    changes: Changes,
}

/// The bytes that a record counts against the limits.
pub(super) fn size(record: &StoreRecord) -> usize {
    let ids: usize = record.ids.iter().map(|id| 2 * id.len() + ITEM_OVERHEAD_BYTES).sum();
    let items =
        record.turn.iter().flat_map(|turn| turn.input.iter().chain([&turn.response]).chain(&turn.sealed.0));
    RECORD_OVERHEAD_BYTES + ids + items.map(|item| item.len() + ITEM_OVERHEAD_BYTES).sum::<usize>()
}

impl RecordTable {
    pub(super) fn new(kind: &'static str, limits: TableLimits, metrics: StoreMetrics) -> Self {
        let records = TenantLru::new(limits.total, limits.per_tenant);
        Self {
            kind,
            limits,
            metrics,
            records,
            numbers: BTreeMap::new(),
            local: BTreeMap::new(),
            changes: Changes::new(),
        }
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

    /// Adds a record that the bucket has, unless the table has it too.
    pub(super) fn cache(&mut self, number: u128, record: Arc<StoreRecord>, now: WallMs) {
        if self.same(&record).is_none() && self.add(number, record, now) {
            self.local.remove(&number);
        }
    }

    /// Adds a record of another edge. Of two copies, the later use counts.
    pub(super) fn adopt(&mut self, number: u128, record: Arc<StoreRecord>, used: WallMs) {
        let own = self.same(&record).and_then(|own| self.records.peek(&record.tenant, &own));
        let used = own.map_or(used, |(_own, own_use)| used.max(own_use));
        self.insert(number, record, used);
    }

    /// Keeps a record only as a cached copy.
    pub(super) fn release(&mut self, record: &StoreRecord) {
        if let Some(number) = self.same(record) {
            self.remove_file(number);
        }
    }

    /// The records that are not merely cached, with their last uses.
    pub(super) fn local(&self) -> impl Iterator<Item = (&Arc<StoreRecord>, WallMs)> {
        self.local.iter().filter_map(|(number, tenant)| {
            // A later record may have taken the first id of this one, which then cannot be released.
            self.records.peek(tenant, number).filter(|(record, _used)| self.same(record) == Some(*number))
        })
    }

    /// The ids of up to `limit` responses that a record continues, the nearest first.
    pub(super) fn ancestors(&self, record: &StoreRecord, limit: usize) -> Vec<String> {
        let previous = |record: &StoreRecord| record.turn.as_ref()?.previous.clone();
        let parent =
            |id: &String| previous(self.records.peek(&record.tenant, &self.number(&record.tenant, id)?)?.0);
        std::iter::successors(previous(record), parent).take(limit).collect()
    }

    /// Times of use are not saved. This recovers those that matter: a response was used when it was continued.
    pub(super) fn inherit_uses(&mut self) {
        for tenant in self.records.tenants() {
            let newest_first: Vec<_> = self.records.by_use(&tenant).rev().collect();
            for (mut number, used) in newest_first {
                while let Some(older) = self.parent_used_before(&tenant, number, used) {
                    self.records.touch(&tenant, &older, used);
                    number = older;
                }
            }
        }
    }

    /// The owner's unexpired record with this id. Counts as a use.
    pub(super) fn get(&mut self, owner: &ObjectOwner, id: &str, now: WallMs) -> Option<Arc<StoreRecord>> {
        let tenant = &owner.tenant.name;
        let number = self.number(tenant, id)?;
        let (record, used) = self.records.peek(tenant, &number)?;
        if !record.belongs_to(owner) || now.since(used) >= self.limits.retention {
            return None;
        }
        self.records.touch(tenant, &number, now).cloned()
    }

    pub(super) fn belongs_to_another(&self, owner: &ObjectOwner, id: &str) -> bool {
        let mut records =
            self.numbers.iter().filter_map(|(name, numbers)| self.records.peek(name, numbers.get(id)?));
        records.any(|(record, _used)| !record.belongs_to(owner))
    }

    /// Whether anyone in the tenant has a record with this id.
    pub(super) fn contains(&self, tenant: &TenantId, id: &str) -> bool {
        let found = self.number(&tenant.name, id).and_then(|number| self.records.peek(&tenant.name, &number));
        found.is_some_and(|(record, _used)| record.tenant_id() == *tenant)
    }

    /// Removes the records of the tenants that are deleted.
    pub(super) fn erase(&mut self, is_deleted: impl Fn(&TenantId) -> bool) {
        for name in self.records.tenants() {
            let ended = self.records.iter(&name).filter(|(_number, record)| is_deleted(&record.tenant_id()));
            let numbers: Vec<_> = ended.map(|(number, _record)| number).collect();
            numbers.into_iter().for_each(|number| self.evict(&name, number, "disallowed"));
        }
    }

    /// Removes the record whose first id is `id`. Returns whether there was one.
    pub(super) fn delete(&mut self, owner: &ObjectOwner, id: &str, now: WallMs) -> bool {
        let tenant = &owner.tenant.name;
        let found = self.get(owner, id, now).and_then(|_record| self.identified(tenant, id));
        let Some((number, _created)) = found else { return false };
        self.remove(tenant, number);
        true
    }

    /// Removes expired records, and all of each tenant that is not allowed any.
    pub(super) fn sweep(&mut self, now: WallMs, is_allowed: impl Fn(&TenantName) -> bool) {
        for tenant in self.records.tenants() {
            let is_allowed = is_allowed(&tenant);
            let retention = self.limits.retention;
            let is_due = |(_number, used): &(u128, WallMs)| !is_allowed || now.since(*used) >= retention;
            let due: Vec<_> = self.records.by_use(&tenant).take_while(is_due).collect();
            for (number, _used) in due {
                self.evict(&tenant, number, if is_allowed { "expired" } else { "disallowed" });
            }
        }
    }

    pub(super) fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    fn add(&mut self, number: u128, record: Arc<StoreRecord>, used: WallMs) -> bool {
        let size = size(&record);
        let tenant = record.tenant.clone();
        let same = record.ids.first().and_then(|id| self.identified(&tenant, id));
        if !self.records.can_hold(size) || same.is_some_and(|(_number, created)| created > record.created) {
            return false;
        }
        if let Some((replaced, _created)) = same {
            self.remove(&tenant, replaced);
        }
        while let Some(eviction) = self.records.next_eviction(&tenant, size) {
            let reason = if eviction.is_tenant_full { "tenant_full" } else { "edge_full" };
            self.evict(&eviction.tenant, eviction.key, reason);
        }
        self.numbers
            .entry(tenant.clone())
            .or_default()
            .extend(record.ids.iter().map(|id| (id.clone(), number)));
        self.records.insert(&tenant, number, record, size, used);
        self.local.insert(number, tenant);
        self.metrics.set_size(self.kind, self.records.count(), self.records.bytes());
        true
    }

    fn evict(&mut self, tenant: &TenantName, number: u128, reason: &'static str) {
        self.remove(tenant, number);
        self.metrics.evicted(reason);
    }

    fn remove(&mut self, tenant: &TenantName, number: u128) {
        let Some(record) = self.records.remove(tenant, &number) else { return };
        if let Some(numbers) = self.numbers.get_mut(tenant) {
            for id in &record.ids {
                if numbers.get(id) == Some(&number) {
                    numbers.remove(id);
                }
            }
            if numbers.is_empty() {
                self.numbers.remove(tenant);
            }
        }
        self.metrics.set_size(self.kind, self.records.count(), self.records.bytes());
        self.remove_file(number);
    }

    fn remove_file(&mut self, number: u128) {
        // A record that was never saved has no file, so a slow disk cannot make the list outgrow the table.
        if self.local.remove(&number).is_some() && self.changes.remove(&number).is_none() {
            self.changes.insert(number, None);
        }
    }

    /// The number of this table's copy of a record.
    fn same(&self, record: &StoreRecord) -> Option<u128> {
        let (number, created) = self.identified(&record.tenant, record.ids.first()?)?;
        (created == record.created).then_some(number)
    }

    fn number(&self, tenant: &TenantName, id: &str) -> Option<u128> {
        self.numbers.get(tenant)?.get(id).copied()
    }

    /// The number and creation time of the record whose first id is `id`.
    fn identified(&self, tenant: &TenantName, id: &str) -> Option<(u128, WallMs)> {
        let number = self.number(tenant, id)?;
        let (record, _used) = self.records.peek(tenant, &number)?;
        (record.ids.first()? == id).then_some((number, record.created))
    }

    /// The response that record `number` continues, if its last use was before `time`.
    fn parent_used_before(&self, tenant: &TenantName, number: u128, time: WallMs) -> Option<u128> {
        let (record, _used) = self.records.peek(tenant, &number)?;
        let parent = self.number(tenant, record.turn.as_ref()?.previous.as_ref()?)?;
        let (_parent, used) = self.records.peek(tenant, &parent)?;
        (used < time).then_some(parent)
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
        assert_eq!(table.records.bytes(), table.limits.total);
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
        assert_eq!((table.records.bytes(), table.records.count(), table.numbers.len()), (0, 0, 0));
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
            turn: Some(StoredTurn {
                previous,
                input: Vec::new(),
                response: "{}".into(),
                held_by: None,
                sealed: None.into(),
            }),
            owner: None.into(),
            confinements: Vec::new().into(),
            runner: None.into(),
        })
    }

    fn put(table: &mut RecordTable, tenant: &str, number: u8, previous: Option<u8>) {
        let record = record(tenant, number, previous);
        assert!(table.insert(number.into(), record, WallMs::from_millis(number.into())));
    }

    fn has(table: &mut RecordTable, tenant: &str, number: u8, now: u64) -> bool {
        let owner = ObjectOwner { tenant: tenant.parse().unwrap(), app: "app".parse().unwrap(), user: None };
        table.get(&owner, &number.to_string(), WallMs::from_millis(now)).is_some()
    }
}
