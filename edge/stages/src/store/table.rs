//! An index of records, by tenant and id. No I/O: the table lists the changes to save.
//!
//! A saved record is kept only as its *head*, which lacks the turn's content.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{TenantId, TenantLru, TenantName, WallMs};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use telemetry::metrics::StoreMetrics;
use wire::responses::{StoreRecord, StoredTurn};
use wire::stored::ObjectOwner;

/// Bytes counted per record, and per id or item in it, in addition to their contents.
const RECORD_OVERHEAD_BYTES: usize = 2_048;
const ITEM_OVERHEAD_BYTES: usize = 96;

/// A use is saved if the saved one is older than this fraction of the retention: an hour of 30 days.
const USES_PER_RETENTION: u32 = 720;

/// A record or its head, as the table has it. It belongs to a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) record: Arc<StoreRecord>,
    /// The [`size`] of the whole record.
    pub(super) bytes: usize,
    /// The last use that is saved.
    pub(super) used: WallMs,
}

/// A change to the files of one record.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Write(Entry),
    Use(Entry),
    Remove,
}

/// The records and bytes of a tenant or a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) records: usize,
    pub(super) bytes: usize,
}

/// The records of one kind. Each has a random number, which names its file.
#[derive(Debug)]
pub(super) struct RecordTable {
    kind: &'static str,
    retention: Duration,
    metrics: StoreMetrics,
    /// Only a cache has limits here, because they evict.
    records: TenantLru<u128, Entry, WallMs>,
    /// The number of the record that has each id.
    numbers: BTreeMap<TenantName, BTreeMap<String, u128>>,
    usage: BTreeMap<TenantName, Usage>,
    /// `None` if the records have no files.
    changes: Option<BTreeMap<u128, Change>>,
}

/// The bytes that a record counts against the limits.
pub fn size(record: &StoreRecord) -> usize {
    let ids: usize = record.ids.iter().map(|id| 2 * id.len() + ITEM_OVERHEAD_BYTES).sum();
    let items =
        record.turn.iter().flat_map(|turn| turn.input.iter().chain([&turn.response]).chain(&turn.sealed));
    RECORD_OVERHEAD_BYTES + ids + items.map(|item| item.len() + ITEM_OVERHEAD_BYTES).sum::<usize>()
}

/// The record without the content of its turn.
pub(super) fn head(record: &StoreRecord) -> StoreRecord {
    let empty = |turn| StoredTurn { input: Vec::new(), response: Bytes::new(), sealed: None, ..turn };
    let record = record.clone();
    StoreRecord { turn: record.turn.map(empty), ..record }
}

/// Whether the record lacks the content of its turn.
pub(super) fn is_head(record: &StoreRecord) -> bool {
    record.turn.as_ref().is_some_and(|turn| turn.response.is_empty() && turn.sealed.is_none())
}

impl Entry {
    pub(super) fn new(record: Arc<StoreRecord>, used: WallMs) -> Self {
        Self { bytes: size(&record), record, used }
    }

    pub(super) fn to_head(&self) -> Self {
        Self { record: Arc::new(head(&self.record)), ..*self }
    }
}

impl RecordTable {
    /// A table that keeps each record until it expires or is removed.
    pub(super) fn new(
        kind: &'static str,
        retention: Duration,
        has_files: bool,
        metrics: StoreMetrics,
    ) -> Self {
        Self {
            kind,
            retention,
            metrics,
            records: TenantLru::with_capacity(usize::MAX / 2),
            numbers: BTreeMap::new(),
            usage: BTreeMap::new(),
            changes: has_files.then(BTreeMap::new),
        }
    }

    /// A table for copies, which evicts beyond these bytes in total and per tenant.
    pub(super) fn cache(
        (total, per_tenant): (usize, usize),
        retention: Duration,
        metrics: StoreMetrics,
    ) -> Self {
        Self { records: TenantLru::new(total, per_tenant), ..Self::new("cached", retention, false, metrics) }
    }

    /// The usage of a tenant, and of the whole table.
    pub(super) fn usage(&self, tenant: &TenantName) -> [Usage; 2] {
        [self.usage.get(tenant).copied().unwrap_or_default(), self.total()]
    }

    pub(super) const fn total(&self) -> Usage {
        Usage { records: self.records.count(), bytes: self.records.bytes() }
    }

    /// Adds a whole record, unless a later one has its first id. Of two copies, the later use counts.
    pub(super) fn insert(&mut self, number: u128, record: Arc<StoreRecord>, used: WallMs) {
        if let Some(own) = self.same(&record) {
            return self.touch(&record.tenant, own, used);
        }
        let entry = Entry::new(record, used);
        if self.add(number, entry.clone(), used) {
            self.change(number, Change::Write(entry));
        }
    }

    /// Adds the head of a record that is on disk. Returns false if a later one has its first id.
    pub(super) fn restore(&mut self, number: u128, entry: Entry, now: WallMs) -> bool {
        let used = entry.used.plus(self.retention / USES_PER_RETENTION).min(now);
        self.add(number, entry, used)
    }

    /// Removes the table's copy of a record.
    pub(super) fn release(&mut self, record: &StoreRecord) {
        if let Some(number) = self.same(record) {
            self.remove(&record.tenant, number);
        }
    }

    /// The number and the entry of each record that has an id of its own.
    pub(super) fn entries(&self) -> impl Iterator<Item = (u128, &Entry)> {
        // A later record may have taken the first id of this one, which then cannot be released.
        let all = self.records.entries().map(|(number, entry)| (*number, entry));
        all.filter(|(number, entry)| self.same(&entry.record) == Some(*number))
    }

    /// A tenant's records that were created at `time` or later.
    pub(super) fn created_since(&self, tenant: &TenantName, time: WallMs) -> Vec<Arc<StoreRecord>> {
        let recent = self.records.by_use(tenant).rev().take_while(|(_number, used)| *used >= time);
        let records =
            recent.filter_map(|(number, _used)| Some(&self.records.peek(tenant, &number)?.0.record));
        records.filter(|record| record.created >= time).cloned().collect()
    }

    pub(super) fn tenants(&self) -> Vec<TenantName> {
        self.records.tenants()
    }

    /// Times of use are not in the files of release 0.4. A response was at least used when it was continued.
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

    /// The number, the entry and the last use of a tenant's record with this id.
    pub(super) fn peek(&self, tenant: &TenantName, id: &str) -> Option<(u128, &Entry, WallMs)> {
        let number = *self.numbers.get(tenant)?.get(id)?;
        self.records.peek(tenant, &number).map(|(entry, used)| (number, entry, used))
    }

    /// The owner's unexpired record with this id. Counts as a use.
    pub(super) fn get(&mut self, owner: &ObjectOwner, id: &str, now: WallMs) -> Option<Arc<StoreRecord>> {
        let (number, entry, used) = self.peek(&owner.tenant.name, id)?;
        if !entry.record.belongs_to(owner) || now.since(used) >= self.retention {
            return None;
        }
        let record = Arc::clone(&entry.record);
        self.touch(&owner.tenant.name, number, now);
        Some(record)
    }

    pub(super) fn belongs_to_another(&self, owner: &ObjectOwner, id: &str) -> bool {
        let mut entries = self.numbers.keys().filter_map(|name| self.peek(name, id));
        entries.any(|(_number, entry, _used)| !entry.record.belongs_to(owner))
    }

    /// Removes and returns the records of the tenants that are deleted.
    pub(super) fn erase(&mut self, is_deleted: impl Fn(&TenantId) -> bool) -> Vec<Arc<StoreRecord>> {
        let mut erased = Vec::new();
        for name in self.records.tenants() {
            let ended = self.records.iter(&name).filter(|(_number, one)| is_deleted(&one.record.tenant_id()));
            let numbers: Vec<_> = ended.map(|(number, _entry)| number).collect();
            erased.extend(numbers.into_iter().filter_map(|number| self.evict(&name, number, "disallowed")));
        }
        erased
    }

    /// Removes expired records, and all of each tenant that is not allowed any. Returns the latter.
    pub(super) fn sweep(
        &mut self,
        now: WallMs,
        is_allowed: impl Fn(&TenantName) -> bool,
    ) -> Vec<Arc<StoreRecord>> {
        let mut disallowed = Vec::new();
        for tenant in self.records.tenants() {
            let is_allowed = is_allowed(&tenant);
            let retention = self.retention;
            let is_due = |(_number, used): &(u128, WallMs)| !is_allowed || now.since(*used) >= retention;
            let due: Vec<_> = self.records.by_use(&tenant).take_while(is_due).collect();
            for (number, _used) in due {
                let evicted = self.evict(&tenant, number, if is_allowed { "expired" } else { "disallowed" });
                disallowed.extend(evicted.filter(|_record| !is_allowed));
            }
        }
        disallowed
    }

    pub(super) fn take_changes(&mut self) -> BTreeMap<u128, Change> {
        self.changes.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Keeps only the heads of the records that were written. Changes that have failed are listed again.
    pub(super) fn conclude(&mut self, taken: BTreeMap<u128, Change>, is_saved: bool) {
        for (number, change) in taken {
            match change {
                Change::Write(written) if is_saved => {
                    if let Some(entry) = self.records.peek_mut(&written.record.tenant, &number) {
                        *entry = entry.to_head();
                    }
                }
                Change::Use(_) | Change::Remove if is_saved => {}
                Change::Write(_) | Change::Use(_) | Change::Remove => self.change(number, change),
            }
        }
    }

    /// A removal supersedes a write, and a write a use.
    fn change(&mut self, number: u128, change: Change) {
        let Some(changes) = &mut self.changes else { return };
        match (changes.get(&number), &change) {
            (Some(Change::Remove), _) | (Some(Change::Write(_)), Change::Use(_)) => {}
            _ => drop(changes.insert(number, change)),
        }
    }

    fn touch(&mut self, tenant: &TenantName, number: u128, now: WallMs) {
        if self.records.peek(tenant, &number).is_some_and(|(_entry, used)| used <= now) {
            self.records.touch(tenant, &number, now);
        }
        let interval = self.retention / USES_PER_RETENTION;
        if let Some(entry) =
            self.records.peek_mut(tenant, &number).filter(|one| now.since(one.used) > interval)
        {
            entry.used = now;
            let change = Change::Use(entry.clone());
            self.change(number, change);
        }
    }

    fn add(&mut self, number: u128, entry: Entry, used: WallMs) -> bool {
        let Entry { record, bytes, .. } = entry.clone();
        let tenant = &record.tenant;
        let same = record.ids.first().and_then(|id| self.identified(tenant, id));
        if same.is_some_and(|(_number, created)| created > record.created) {
            return false;
        }
        if let Some((replaced, _created)) = same {
            self.remove(tenant, replaced);
        }
        if !self.records.can_hold(bytes) {
            return false;
        }
        while let Some(eviction) = self.records.next_eviction(tenant, bytes) {
            self.remove(&eviction.tenant, eviction.key);
        }
        self.numbers
            .entry(tenant.clone())
            .or_default()
            .extend(record.ids.iter().map(|id| (id.clone(), number)));
        self.records.insert(tenant, number, entry, bytes, used);
        let usage = self.usage.entry(tenant.clone()).or_default();
        *usage = Usage { records: usage.records + 1, bytes: usage.bytes + bytes };
        self.metrics.set_size(self.kind, self.records.count(), self.records.bytes());
        true
    }

    fn evict(&mut self, tenant: &TenantName, number: u128, reason: &'static str) -> Option<Arc<StoreRecord>> {
        self.metrics.evicted(reason);
        self.remove(tenant, number)
    }

    fn remove(&mut self, tenant: &TenantName, number: u128) -> Option<Arc<StoreRecord>> {
        let Entry { record, bytes, .. } = self.records.remove(tenant, &number)?;
        if let Some((numbers, usage)) = self.numbers.get_mut(tenant).zip(self.usage.get_mut(tenant)) {
            for id in &record.ids {
                if numbers.get(id) == Some(&number) {
                    numbers.remove(id);
                }
            }
            *usage = Usage { records: usage.records - 1, bytes: usage.bytes - bytes };
            if usage.records == 0 {
                self.numbers.remove(tenant);
                self.usage.remove(tenant);
            }
        }
        self.metrics.set_size(self.kind, self.records.count(), self.records.bytes());
        self.change(number, Change::Remove);
        Some(record)
    }

    /// The number of this table's copy of a record.
    pub(super) fn same(&self, record: &StoreRecord) -> Option<u128> {
        let (number, created) = self.identified(&record.tenant, record.ids.first()?)?;
        (created == record.created).then_some(number)
    }

    /// The number and creation time of the record whose first id is `id`.
    fn identified(&self, tenant: &TenantName, id: &str) -> Option<(u128, WallMs)> {
        let (number, Entry { record, .. }, _used) = self.peek(tenant, id)?;
        (record.ids.first()? == id).then_some((number, record.created))
    }

    /// The response that record `number` continues, if its last use was before `time`.
    fn parent_used_before(&self, tenant: &TenantName, number: u128, time: WallMs) -> Option<u128> {
        let (entry, _used) = self.records.peek(tenant, &number)?;
        let (parent, _entry, used) = self.peek(tenant, entry.record.turn.as_ref()?.previous.as_ref()?)?;
        (used < time).then_some(parent)
    }
}

#[cfg(test)]
mod tests {
    use wire::catalog::Residency;

    use super::*;

    const RETENTION: Duration = Duration::from_millis(100);

    #[test]
    fn a_record_stays_whole_until_it_is_saved_and_then_still_counts_its_size() {
        let mut table = table();
        put(&mut table, "a", 1);
        let usage = table.total();
        for (is_saved, is_whole) in [(false, true), (true, false)] {
            let changes = table.take_changes();
            assert!(matches!(changes[&1], Change::Write(_)));
            table.conclude(changes, is_saved);
            assert_eq!(!is_head(&table.peek(&"a".parse().unwrap(), "1").unwrap().1.record), is_whole);
        }
        assert_eq!((table.total(), table.take_changes().len()), (usage, 0));
    }

    #[test]
    fn a_failed_write_does_not_bring_back_a_record_that_was_removed_meanwhile() {
        let mut table = table();
        put(&mut table, "a", 1);
        let changes = table.take_changes();
        table.release(&record("a", 1, None));
        table.conclude(changes, false);
        assert!(matches!(table.take_changes()[&1], Change::Remove));
    }

    #[test]
    fn a_full_cache_evicts_from_the_largest_tenant() {
        let bytes = 4 * size(&record("a", 1, None));
        let mut table = RecordTable::cache((bytes, bytes), RETENTION, StoreMetrics::default());
        put(&mut table, "b", 1);
        (2..=9).for_each(|number| put(&mut table, "a", number));
        assert!(has(&mut table, "b", 1, 9) && !has(&mut table, "a", 1, 9));
        assert_eq!([6, 7, 9].map(|number| has(&mut table, "a", number, 9)), [false, true, true]);
        assert_eq!(table.total().bytes, bytes);
    }

    #[test]
    fn records_expire_after_their_last_use_also_after_a_restart() {
        let mut table = table();
        for (number, previous) in [(1, None), (2, None), (3, Some(1)), (90, Some(3))] {
            let entry = Entry::new(record("a", number, previous), WallMs::from_millis(number.into()));
            assert!(table.restore(number.into(), entry, WallMs::from_millis(100)));
        }
        table.inherit_uses();
        assert!(!has(&mut table, "a", 2, 150));
        table.sweep(WallMs::from_millis(150), |_tenant| true);
        assert_eq!(table.take_changes().into_keys().collect::<Vec<_>>(), [2]);
        assert_eq!([1, 3, 90].map(|number| has(&mut table, "a", number, 150)), [true; 3]);
        assert!(matches!(&table.take_changes()[&3], Change::Use(entry) if entry.used.as_millis() == 150));
        assert_eq!(table.sweep(WallMs::from_millis(150), |_tenant| false).len(), 3);
        assert_eq!((table.total(), table.numbers.len(), table.usage.len()), (Usage::default(), 0, 0));
    }

    fn table() -> RecordTable {
        RecordTable::new("responses", RETENTION, true, StoreMetrics::default())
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
                sealed: None,
            }),
            owner: None,
            confinements: Vec::new(),
            runner: None,
            copy: None,
        })
    }

    fn put(table: &mut RecordTable, tenant: &str, number: u8) {
        table.insert(number.into(), record(tenant, number, None), WallMs::from_millis(number.into()));
    }

    fn has(table: &mut RecordTable, tenant: &str, number: u8, now: u64) -> bool {
        let owner = ObjectOwner { tenant: tenant.parse().unwrap(), app: "app".parse().unwrap(), user: None };
        table.get(&owner, &number.to_string(), WallMs::from_millis(now)).is_some()
    }
}
