//! Moves records between an edge's response store and the places where they outlive it.
//!
//! A *local* record is one that this edge is responsible for, and has a file for. Once the bucket or another edge has it,
//! it is at most cached here.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use wire::responses::{StoreQuery, StoreRecord};
use wire::stored::ObjectOwner;

use super::bucket::records::{BucketRecords, SavedRecord};
use super::bucket::{Bucket, in_windows};
use super::capacity::{Demand, StoreFull};
use super::{ResponseStore, SWEEP_INTERVAL, TICK, table};

/// The predecessors that a record in the bucket names.
const MAX_ANCESTORS: usize = 32;

/// A tenant's records in the bucket are listed once in this many sweeps, unless it writes much.
const SWEEPS_PER_LISTING: u32 = 10;

/// A newer record is left for a while, because the bucket has just failed to take it.
const UPLOAD_DELAY: Duration = Duration::from_secs(2);

/// The most bytes of local records that are read at once.
const MAX_BATCH_BYTES: usize = 32 << 20;

/// A record with the time of its last use.
pub type UsedRecord = (Arc<StoreRecord>, WallMs);

impl ResponseStore {
    /// Fails if responses belong in a bucket that is down.
    pub(crate) fn check_bucket(&self) -> io::Result<()> {
        self.shared.as_ref().map_or(Ok(()), |shared| shared.bucket.check())
    }

    /// Stores new records in the bucket, or else on disk, from where they reach the bucket later.
    ///
    /// # Errors
    /// They may not survive a crash, so no client may learn of them.
    pub async fn save(&self, records: Vec<Arc<StoreRecord>>) -> io::Result<()> {
        let mut has_local = false;
        for record in records {
            let now = record.created;
            self.metrics.count("stored");
            if let Some(shared) = self.shared.as_ref().filter(|_shared| !base::mutant!(ResponseSavedLate)) {
                if Box::pin(self.upload(shared, (Arc::clone(&record), now))).await.is_ok() {
                    continue;
                }
                self.metrics.count_transfer("bucket_deferred");
            }
            self.keep(record, now);
            has_local = true;
        }
        if has_local { self.commit().await } else { Ok(()) }
    }

    /// Writes to the bucket the local records that are at least `min_age` old.
    pub async fn upload_local(&self, min_age: Duration) -> io::Result<()> {
        let Some(shared) = &self.shared else { return Ok(()) };
        let now = self.node.host.wall();
        let is_due = |record: &StoreRecord| {
            now.since(record.created) >= min_age && self.node.snapshots.has_tenant(&record.tenant_id())
        };
        loop {
            shared.bucket.check()?;
            let due = self.local_records(usize::MAX, &is_due).await;
            if due.is_empty() {
                return Ok(());
            }
            in_windows(&due, |one| self.upload(shared, one.clone())).await?;
        }
    }

    /// Notes that a local record is stored elsewhere now.
    pub fn release(&self, record: &Arc<StoreRecord>) {
        self.table_of(record).lock().release(record);
    }

    /// Takes over the records of a stopping edge, and saves them. Returns false if this edge cannot. A tenant's share
    /// does not apply, since the records are acknowledged.
    pub async fn adopt(&self, records: Vec<UsedRecord>) -> bool {
        self.loaded().await;
        let mut bytes = 0;
        for (record, _used) in &records {
            bytes += table::size(record);
            let tenant = record.tenant_id();
            let demand = if record.turn.is_some() { Demand::Turn(bytes) } else { Demand::Ids };
            let has_room = matches!(self.check_own_room(&tenant, demand), Ok(()) | Err(StoreFull::Tenant));
            if !has_room || !self.config.store {
                return false;
            }
        }
        for (record, used) in records {
            if !self.is_deleted(&record) {
                self.keep(record, used);
            }
        }
        self.commit().await.is_ok()
    }

    /// Makes a record local. It is durable after the next commit.
    pub(super) fn keep(&self, record: Arc<StoreRecord>, used: WallMs) {
        // Without files, the table keeps the whole record itself.
        if self.config.persist {
            self.cache.lock().insert(self.node.host.random_u128(), Arc::clone(&record), used);
        }
        self.table_of(&record).lock().insert(self.node.host.random_u128(), record, used);
    }

    /// Keeps another edge's record if there is room, so that a conversation which goes on here outlives that edge.
    pub(super) fn keep_copy(&self, record: Arc<StoreRecord>) {
        if table::is_head(&record) || (record.turn.is_some() && !self.config.store) {
            return;
        }
        self.metrics.count("fetched");
        let demand = if record.turn.is_some() { Demand::Turn(table::size(&record)) } else { Demand::Ids };
        match self.check_room(&record.tenant_id(), demand) {
            Ok(()) => self.keep(record, self.node.host.wall()),
            Err(_full) => self.remember(&record),
        }
    }

    /// Caches a record that is stored elsewhere.
    pub(super) fn remember(&self, record: &Arc<StoreRecord>) {
        if self.config.store || record.turn.is_none() {
            self.cache.lock().insert(self.node.host.random_u128(), Arc::clone(record), self.node.host.wall());
        }
    }

    /// The whole record of a head. `None` if it has been removed, or its file is damaged.
    pub(super) async fn whole(&self, record: Arc<StoreRecord>) -> io::Result<Option<Arc<StoreRecord>>> {
        if !table::is_head(&record) {
            return Ok(Some(record));
        }
        let Some(number) = self.turns.lock().same(&record) else { return Ok(None) };
        let read = self.files.record(number).await.inspect_err(|_error| self.metrics.count("disk_error"))?;
        // A deletion may have overtaken the read.
        let is_present = self.turns.lock().same(&record).is_some();
        if read.is_none() && is_present {
            self.metrics.count("disk_error");
            self.release(&record);
        }
        Ok(read.filter(|_read| is_present).map(Arc::new))
    }

    /// The heads of the local records, each with the bytes that the whole counts.
    pub async fn local_heads(&self) -> Vec<(Arc<StoreRecord>, usize)> {
        self.loaded().await;
        let mut heads = Vec::new();
        for table in [&self.turns, &self.ids] {
            heads.extend(table.lock().entries().map(|(_number, one)| (Arc::clone(&one.record), one.bytes)));
        }
        heads
    }

    /// Local records whose heads are wanted, until they have `max_bytes` or [`MAX_BATCH_BYTES`].
    pub async fn local_records(
        &self,
        max_bytes: usize,
        is_wanted: &(dyn Fn(&StoreRecord) -> bool + Sync),
    ) -> Vec<UsedRecord> {
        self.loaded().await;
        let mut heads = Vec::new();
        let mut bytes = 0;
        for table in [&self.turns, &self.ids] {
            let table = table.lock();
            for (_number, entry) in table.entries() {
                let record = &entry.record;
                if bytes >= max_bytes.min(MAX_BATCH_BYTES) {
                    break;
                }
                if is_wanted(record) {
                    bytes += entry.bytes;
                    let found = record.ids.first().and_then(|id| table.peek(&record.tenant, id));
                    heads.push((Arc::clone(record), found.map_or(entry.used, |(_, _, used)| used)));
                }
            }
        }
        let mut records = Vec::new();
        for (head, used) in heads {
            records.extend(self.whole(head).await.ok().flatten().map(|record| (record, used)));
        }
        records
    }

    pub async fn flush_uses(&self) {
        if let Some(shared) = &self.shared {
            drop(shared.flush_uses().await);
        }
    }

    /// Caches and returns the owner's records in the bucket that a query asks for and this edge lacks.
    pub(super) async fn download(
        &self,
        shared: &BucketRecords,
        owner: &ObjectOwner,
        query: &StoreQuery,
        max_bytes: usize,
    ) -> io::Result<Vec<Arc<StoreRecord>>> {
        let tenant = &owner.tenant;
        let mut found = Vec::new();
        let ids = match query {
            StoreQuery::Find(ids) => ids.as_slice(),
            StoreQuery::Head(id) => std::slice::from_ref(id),
            StoreQuery::Chain(_)
            | StoreQuery::Foreign(_)
            | StoreQuery::Delete(_)
            | StoreQuery::Deletions(_) => &[],
        };
        if !ids.is_empty() {
            found = shared.find(tenant, &self.uncached(owner, ids), max_bytes).await?;
            shared.drop_expired(tenant, &mut found).await?;
        } else if let StoreQuery::Chain(id) = query {
            // These have not expired, since each use of their successor was a use of them.
            found = shared.find(tenant, &self.uncached(owner, std::slice::from_ref(id)), max_bytes).await?;
            let ancestors = found.first().map(|one| self.uncached(owner, &one.ancestors)).unwrap_or_default();
            found.extend(shared.find(tenant, &ancestors, max_bytes).await?);
        }
        let mut records = Vec::new();
        for SavedRecord { record, .. } in found.into_iter().filter(|one| one.record.belongs_to(owner)) {
            if self.is_deleted(&record) {
                // Every edge of this region was away when it was deleted.
                drop(shared.remove(&record).await);
                continue;
            }
            shared.record_use(&record, self.node.host.wall());
            self.metrics.count("fetched");
            self.remember(&record);
            records.push(record);
        }
        Ok(records)
    }

    /// Probes, migrates and sweeps the bucket, and writes local records to it. Never returns.
    pub(super) async fn maintain_bucket(&self) {
        let Some(bucket) = &self.bucket else { return std::future::pending().await };
        let host = &self.node.host;
        let uploading = async {
            loop {
                host.sleep(TICK).await;
                drop(self.upload_local(UPLOAD_DELAY).await);
            }
        };
        let flushing = async {
            loop {
                host.sleep(SWEEP_INTERVAL / 2).await;
                self.flush_uses().await;
            }
        };
        let sweeping = async {
            for round in (0..SWEEPS_PER_LISTING).cycle() {
                host.sleep(SWEEP_INTERVAL).await;
                let is_due = round == 0 || self.config.retention < SWEEP_INTERVAL * SWEEPS_PER_LISTING;
                if let Err(error) = self.sweep_bucket(bucket, is_due).await {
                    tracing::debug!(%error, "cannot sweep the bucket");
                }
            }
        };
        let ((), (), (), (), ()) = futures_util::future::join5(
            bucket.watch(&self.peers.regions.bucket),
            bucket.run_migrations(),
            uploading,
            flushing,
            sweeping,
        )
        .await;
    }

    async fn sweep_bucket(&self, bucket: &Bucket, is_due: bool) -> io::Result<()> {
        let tenants = bucket.sweep_tenants().await?;
        let mut result = Ok(());
        let Some(shared) = &self.shared else { return result };
        for tenant in tenants {
            let swept =
                shared.sweep(&tenant, is_due && self.peers.is_responsible(tenant.name.as_str())).await;
            result = result.and(swept);
        }
        result
    }

    async fn upload(&self, shared: &BucketRecords, (record, used): UsedRecord) -> io::Result<()> {
        let previous = |record: &StoreRecord| record.turn.as_ref()?.previous.clone();
        let parent = |id: &String| {
            self.tables()
                .into_iter()
                .find_map(|table| previous(&table.lock().peek(&record.tenant, id)?.1.record))
        };
        let ancestors = std::iter::successors(previous(&record), parent).take(MAX_ANCESTORS).collect();
        shared.save(SavedRecord { record: Arc::clone(&record), used, ancestors }).await?;
        self.release(&record);
        // A deletion may have overtaken the write.
        if self.is_deleted(&record) {
            return shared.remove(&record).await;
        }
        self.remember(&record);
        Ok(())
    }

    fn uncached(&self, owner: &ObjectOwner, ids: &[String]) -> Vec<String> {
        ids.iter().filter(|id| self.get(owner, id).is_none()).cloned().collect()
    }
}
