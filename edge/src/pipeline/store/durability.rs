//! Moves records between an edge's response store and the places where they outlive it.
//!
//! A new record is *local*: this edge is responsible for it, and has a file for it. Once the bucket or another edge has
//! it, it is only cached here.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use wire::responses::{StoreQuery, StoreRecord};
use wire::stored::ObjectOwner;

use super::bucket::records::{BucketRecords, SavedRecord};
use super::bucket::{Bucket, in_windows};
use super::{ResponseStore, SWEEP_INTERVAL, TICK, table};

/// The predecessors that a record in the bucket names.
const MAX_ANCESTORS: usize = 32;

/// A tenant's records in the bucket are listed once in this many sweeps, unless it writes much.
const SWEEPS_PER_LISTING: u32 = 10;

/// A newer record is left to the request that has made it.
const UPLOAD_DELAY: Duration = Duration::from_secs(2);

/// A record with the time of its last use.
pub(crate) type UsedRecord = (Arc<StoreRecord>, WallMs);

impl ResponseStore {
    /// Fails if responses belong in a bucket that is down.
    pub(crate) fn check_bucket(&self) -> io::Result<()> {
        self.shared.as_ref().map_or(Ok(()), |shared| shared.bucket.check())
    }

    /// Writes a new record to the bucket, if there is one. After a failure it stays local, and is written later.
    pub(crate) async fn persist(&self, record: Arc<StoreRecord>) {
        let Some(shared) = self.shared.as_ref().filter(|_shared| !base::mutant!(ResponseSavedLate)) else {
            return;
        };
        let used = record.created;
        if Box::pin(self.upload(shared, (record, used))).await.is_err() {
            self.metrics.count_transfer("bucket_deferred");
        }
    }

    /// Writes to the bucket the local records that are at least `min_age` old.
    pub(crate) async fn upload_local(&self, min_age: Duration) -> io::Result<()> {
        let Some(shared) = &self.shared else { return Ok(()) };
        shared.bucket.check()?;
        let now = self.node.host.wall();
        let mut due =
            self.local_records(usize::MAX, &|one| self.node.snapshots.has_tenant(&one.tenant_id())).await;
        due.retain(|(record, _used)| now.since(record.created) >= min_age);
        in_windows(&due, |one| self.upload(shared, one.clone())).await.map(drop)
    }

    /// Local records that are wanted, until they have `max_bytes`.
    pub(crate) async fn local_records(
        &self,
        max_bytes: usize,
        is_wanted: &(dyn Fn(&StoreRecord) -> bool + Sync),
    ) -> Vec<UsedRecord> {
        self.loaded().await;
        let mut taken = Vec::new();
        let mut bytes = 0;
        for one in [&self.turns, &self.ids] {
            let locked = one.lock();
            for (record, used) in locked.local() {
                if bytes >= max_bytes {
                    break;
                }
                if is_wanted(record) {
                    bytes += table::size(record);
                    taken.push((Arc::clone(record), used));
                }
            }
        }
        taken
    }

    /// Notes that a local record is stored elsewhere now.
    pub(crate) fn release(&self, record: &Arc<StoreRecord>) {
        self.table_of(record).lock().release(record);
        self.changed.notify_one();
    }

    /// Takes over the records of a stopping edge. Returns false if this edge cannot.
    pub(crate) async fn adopt(&self, records: Vec<UsedRecord>) -> bool {
        self.loaded().await;
        if !self.config.store {
            return false;
        }
        for (record, used) in records {
            if !self.is_deleted(&record) {
                self.table_of(&record).lock().adopt(self.node.host.random_u128(), record, used);
            }
        }
        self.flush().await;
        true
    }

    pub(crate) async fn flush_uses(&self) {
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
        if let StoreQuery::Find(ids) = query {
            found = shared.find(tenant, &self.uncached(owner, ids), max_bytes).await?;
            shared.drop_expired(tenant, &mut found).await?;
        } else if let StoreQuery::Chain(id) = query {
            // These have not expired, since each use of their successor was a use of them.
            found = shared.find(tenant, &self.uncached(owner, std::slice::from_ref(id)), max_bytes).await?;
            let ancestors = found.first().map(|one| self.uncached(owner, &one.ancestors)).unwrap_or_default();
            found.extend(shared.find(tenant, &ancestors, max_bytes).await?);
        }
        let mut records: Vec<_> = found.into_iter().map(|one| one.record).collect();
        records.retain(|record| record.belongs_to(owner) && !self.is_deleted(record));
        for record in &records {
            let number = self.node.host.random_u128();
            let now = self.node.host.wall();
            shared.record_use(record, now);
            self.metrics.count("fetched");
            if self.config.store || record.turn.is_none() {
                self.table_of(record).lock().cache(number, Arc::clone(record), now);
            }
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
        let ancestors = self.turns.lock().ancestors(&record, MAX_ANCESTORS);
        shared.save(SavedRecord { record: Arc::clone(&record), used, ancestors }).await?;
        self.release(&record);
        // A deletion may have overtaken the write.
        if self.is_deleted(&record) { shared.remove(&record).await } else { Ok(()) }
    }

    fn uncached(&self, owner: &ObjectOwner, ids: &[String]) -> Vec<String> {
        ids.iter().filter(|id| self.get(owner, id).is_none()).cloned().collect()
    }
}
