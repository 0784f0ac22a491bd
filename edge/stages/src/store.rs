//! The response store: the turns of Responses API conversations, and the ids that providers have given to tenants.
//!
//! A record is written to the region's bucket, or else to disk, before a client learns of it. Memory has an index of the
//! disk and a cache. A record that this edge lacks is read from the bucket, or requested from other edges within the
//! caller's residency.

pub mod bucket;
pub(crate) mod capacity;
mod catch_up;
mod deletions;
pub mod disk;
pub mod durability;
pub mod lookup;
pub mod peers;
pub mod remote;
pub mod sealed;
pub mod storage;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, RateBucket, TenantId, TenantName, WallMs};
use bytes::Bytes;
use edge_front::config::{Config, ResponsesConfig};
use edge_front::snapshot::SnapshotStore;
use edge_route::context::NodeContext;
use egress::{Egress, MemoryBudget};
use runtime::{Host, Lock, StopToken};
use telemetry::metrics::StoreMetrics;
use tokio::sync::{mpsc, oneshot, watch};
use wire::codec;
use wire::responses::{StoreRecord, UpstreamCopy};
use wire::stored::ObjectOwner;

use bucket::Bucket;
use bucket::records::BucketRecords;
use bucket::tenants::{self, SUSPENDED};
use capacity::DiskState;
use deletions::MissedDeletions;
use disk::RecordFiles;
use peers::PeerEdges;
use storage::{Precondition, Storage};
use table::{Entry, RecordTable};

pub(crate) use dialect::view::ids::MAX_ID_BYTES;
pub use table::size as record_bytes;

/// Bytes of the cache, in total and per tenant.
const CACHE_BYTES: (usize, usize) = (256 << 20, 128 << 20);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which other edges are observed, and failed writes and deletions are repeated.
const TICK: Duration = Duration::from_secs(1);
/// The suffix of a background response's request.
pub const REQUEST_SUFFIX: &str = "@request";
/// Follows the key of a request, for the claim of the process that follows the response.
pub const CLAIM_SUFFIX: &str = "@claim";
/// Follows the key of a request, for the id of the one call that pays for the response.
pub const PAYER: &str = "@payer";
/// The suffix of a list of copies.
pub const COPIES_SUFFIX: &str = "@copies";
/// The most copies in one list.
const MAX_COPIES: usize = 1_024;
/// Successful lookups per second, for each tenant at each edge.
const LOOKUPS_PER_S: u64 = 1_000;
/// A lookup that finds nothing counts this many times, because it waits for every edge and its result is not stored.
const MISS_WEIGHT: u64 = 10;
/// A lookup counts once more for each such number of ids.
const IDS_PER_LOOKUP: u64 = 64;
/// The longest wait for a commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Without changes, the disk's space is read this often.
const SPACE_INTERVAL: Duration = Duration::from_secs(10);

/// How far the store has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Loading,
    /// The records of the earlier process are loaded.
    Loaded,
    /// None of them can have been deleted since, as far as the other edges know.
    Current,
    /// The other edges have been asked what was deleted since.
    CaughtUp,
}

/// One edge's stored responses and provider ids.
#[derive(Debug)]
pub struct ResponseStore {
    pub node: Arc<NodeContext>,
    pub peers: PeerEdges,
    pub bucket: Option<Arc<Bucket>>,
    /// The place of pending work: the bucket, or else the data directory.
    pub storage: Storage,
    /// The records in the bucket, unless this edge keeps responses in memory only.
    shared: Option<BucketRecords>,
    /// The edges of other regions whose last reply covered their region's bucket.
    bucket_edges: Lock<BTreeSet<Name>>,
    missed_deletions: Lock<MissedDeletions>,
    /// Memory budget for the replies that edges exchange.
    reply_memory: MemoryBudget,
    pub config: ResponsesConfig,
    pub metrics: StoreMetrics,
    turns: Lock<RecordTable>,
    ids: Lock<RecordTable>,
    tombstones: Lock<RecordTable>,
    /// Whole records that were used lately. The disk, the bucket or another edge has each.
    cache: Lock<RecordTable>,
    files: RecordFiles,
    disk: Lock<DiskState>,
    /// The memory that this process may use, which bounds the number of records.
    memory_bytes: std::sync::OnceLock<usize>,
    commits: mpsc::UnboundedSender<Commit>,
    stage: watch::Sender<Stage>,
    /// The upstreams' copies of erased responses, until they are saved as pending work.
    erased_copies: Lock<BTreeMap<TenantId, Vec<UpstreamCopy>>>,
    unowned: Lock<lookup::UnownedIds>,
    quota: Lock<LookupQuota>,
}

impl ResponseStore {
    /// Loads the records in the data directory in the background. Until `stop`, saves changes and removes records
    /// that have expired or that the configuration no longer allows.
    pub fn start(
        node: &Arc<NodeContext>,
        settings: &Config,
        peers: PeerEdges,
        egress: &Egress,
        reply_memory: MemoryBudget,
        stop: StopToken,
    ) -> Arc<Self> {
        let host = &node.host;
        let config = settings.responses;
        let metrics = node.metrics.store.clone();
        let table =
            |kind| Lock::new(RecordTable::new(kind, config.retention, config.persist, metrics.clone()));
        let (commits, requests) = mpsc::unbounded_channel();
        let identity = peers.links.endpoint().identity();
        let bucket =
            settings.bucket.as_ref().map(|one| Arc::new(Bucket::new(node, one, &identity.mesh, egress)));
        let shared = bucket.clone().filter(|_bucket| config.persist);
        let disk = || Storage::Disk(host.clone(), settings.data.clone());
        let started = Arc::new(Self {
            node: Arc::clone(node),
            peers,
            storage: bucket.clone().map_or_else(disk, Storage::Bucket),
            bucket,
            shared: shared.map(|bucket| BucketRecords::new(bucket, config.retention)),
            bucket_edges: Lock::default(),
            missed_deletions: Lock::default(),
            reply_memory,
            config,
            turns: table("responses"),
            ids: table("ids"),
            tombstones: table("deletions"),
            cache: Lock::new(RecordTable::cache(CACHE_BYTES, config.retention, metrics.clone())),
            metrics,
            files: RecordFiles::new(host, &settings.data),
            disk: Lock::default(),
            memory_bytes: std::sync::OnceLock::new(),
            commits,
            stage: watch::Sender::new(Stage::Loading),
            erased_copies: Lock::default(),
            unowned: Lock::new(lookup::UnownedIds::with_capacity(lookup::MAX_UNOWNED_IDS)),
            quota: Lock::default(),
        });
        let store = Arc::clone(&started);
        let snapshots = node.snapshots.clone();
        drop(host.spawn("response-store", async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = Box::pin(store.maintain(&snapshots, requests)) => {}
                () = Box::pin(store.maintain_bucket()) => {}
                () = Box::pin(remote::follow_peers(&store)) => {}
                () = Box::pin(catch_up::run(&store)) => {}
            }
        }));
        started
    }

    /// The owner's record with this id at this edge, or only its head. Counts as a use.
    pub fn get(&self, owner: &ObjectOwner, id: &str) -> Option<Arc<StoreRecord>> {
        let now = self.node.host.wall();
        let found = self.tables().map(|table| table.lock().get(owner, id, now));
        let record = found.into_iter().flatten().next()?;
        if let Some(shared) = &self.shared {
            shared.record_use(&record, now);
        }
        Some(record)
    }

    /// Whether anyone in the tenant has a record with this id at this edge.
    pub fn contains(&self, tenant: &TenantId, id: &str) -> bool {
        self.tables().into_iter().any(|table| {
            table
                .lock()
                .peek(&tenant.name, id)
                .is_some_and(|(_, entry, _)| entry.record.tenant_id() == *tenant)
        })
    }

    /// Removes the records of the tenants that are deleted.
    pub async fn erase(&self, is_deleted: &(dyn Fn(&TenantId) -> bool + Sync)) {
        self.reach(Stage::Loaded).await;
        for table in [&self.turns, &self.ids] {
            self.note_copies(&table.lock().erase(is_deleted));
        }
        for table in [&self.tombstones, &self.cache] {
            table.lock().erase(is_deleted);
        }
        self.flush().await;
    }

    /// The table of the `erased` records must still be locked, so that their files are not removed first.
    fn note_copies(&self, erased: &[Arc<StoreRecord>]) {
        let mut copies = self.erased_copies.lock();
        for record in erased {
            if let Some(copy) = copy_of(record) {
                copies.entry(record.tenant_id()).or_default().push(copy);
            }
        }
    }

    /// Waits until the store can answer for what an earlier process has left.
    pub async fn loaded(&self) {
        self.reach(Stage::Current).await;
    }

    /// Waits until the store knows of the deletions that an earlier process has missed.
    pub async fn caught_up(&self) {
        self.reach(Stage::CaughtUp).await;
    }

    /// Whether the records on disk are still being read.
    pub fn is_loading(&self) -> bool {
        *self.stage.borrow() == Stage::Loading
    }

    async fn reach(&self, stage: Stage) {
        drop(self.stage.subscribe().wait_for(|reached| *reached >= stage).await);
    }

    /// The first of `ids` that someone else owns at this edge.
    fn foreign<'a>(&self, owner: &ObjectOwner, ids: &'a [String]) -> Option<&'a String> {
        let is_foreign = |id: &&String| {
            [&self.ids, &self.cache].into_iter().any(|table| table.lock().belongs_to_another(owner, id))
        };
        ids.iter().find(is_foreign)
    }

    /// The tables that a lookup reads, the one with whole records first.
    const fn tables(&self) -> [&Lock<RecordTable>; 3] {
        [&self.cache, &self.turns, &self.ids]
    }

    fn table_of(&self, record: &StoreRecord) -> &Lock<RecordTable> {
        match (&record.turn, deletions::deleted_id(record)) {
            (Some(_turn), _) => &self.turns,
            (None, Some(_id)) => &self.tombstones,
            (None, None) => &self.ids,
        }
    }

    /// Removes expired records, and those of tenants that have opted out or may no longer use this region.
    pub fn sweep(&self, snapshots: &SnapshotStore) {
        let snapshot = snapshots.load();
        let now = self.node.host.retention_wall();
        self.quota.lock().sweep(self.node.host.now());
        let is_allowed = |name: &TenantName, has_prompts: bool| {
            snapshot.catalog().tenants.get(name).is_none_or(|tenant| {
                (tenant.steering.residency.allows(snapshots.home())
                    && !(has_prompts && tenant.storage.discards_responses))
                    || !snapshots.may_erase(&tenant.id())
            })
        };
        self.note_copies(&self.turns.lock().sweep(now, |name| is_allowed(name, true)));
        for (table, has_prompts) in [(&self.cache, true), (&self.ids, false), (&self.tombstones, false)] {
            table.lock().sweep(now, |name| is_allowed(name, has_prompts));
        }
    }

    /// Waits until all changes so far are durable.
    ///
    /// Requests that wait at the same time share one commit.
    ///
    /// # Errors
    /// The disk has failed. The changes are tried again each [`TICK`].
    pub async fn commit(&self) -> io::Result<()> {
        let (commit, reply) = oneshot::channel();
        drop(self.commits.send(commit));
        let reply = self.node.host.timeout(COMMIT_TIMEOUT, reply).await;
        if matches!(reply, Ok(Ok(true))) {
            Ok(())
        } else {
            Err(io::Error::other("cannot save stored responses"))
        }
    }

    /// As [`Self::commit`], for changes that no client waits for.
    pub async fn flush(&self) {
        drop(self.commit().await);
    }

    /// Loads the files, and then saves changes and sweeps. Never returns.
    async fn maintain(&self, snapshots: &SnapshotStore, mut requests: mpsc::UnboundedReceiver<Commit>) {
        let host = &self.node.host;
        let memory_bytes = capacity::memory_bytes(host).await;
        self.memory_bytes.get_or_init(|| memory_bytes);
        self.load().await;
        let mut next_sweep = host.now();
        let mut next_measurement = host.now();
        let mut waiting = Vec::<Commit>::new();
        loop {
            if host.now() >= next_sweep {
                self.sweep(snapshots);
                next_sweep = host.now() + SWEEP_INTERVAL;
            }
            let saved = self.save_changes().await;
            for commit in waiting.drain(..) {
                let _waits_or_left = commit.send(saved != Some(false));
            }
            if self.config.persist && (saved.is_some() || host.now() >= next_measurement) {
                let space = self.files.space().await;
                self.disk.lock().space = space;
                next_measurement = host.now() + SPACE_INTERVAL;
            }
            let _asked_or_due = host.timeout(TICK, requests.recv_many(&mut waiting, usize::MAX)).await;
        }
    }

    /// Whether the changes are durable; `None` if there are none.
    async fn save_changes(&self) -> Option<bool> {
        let tables = [&self.turns, &self.ids, &self.tombstones];
        let taken = tables.map(|table| table.lock().take_changes());
        let changes: Vec<_> = taken.iter().flatten().map(|(number, change)| (*number, change)).collect();
        self.save_erased_copies().await;
        if changes.is_empty() {
            return None;
        }
        let result = self.files.apply(&changes).await;
        for (table, changes) in tables.into_iter().zip(taken) {
            table.lock().conclude(changes, result.is_ok());
        }
        let had_failed = std::mem::replace(&mut self.disk.lock().has_failed, result.is_err());
        if let Err(error) = &result {
            self.metrics.count("disk_error");
            if !had_failed {
                tracing::error!(%error, "cannot save stored responses; refusing new ones");
            }
        }
        Some(result.is_ok())
    }

    /// Those that cannot be saved wait for the next round. Their records still go, which makes room on a full disk.
    async fn save_erased_copies(&self) {
        let mut taken = std::mem::take(&mut *self.erased_copies.lock());
        while let Some((tenant, mut copies)) = taken.pop_first() {
            while let Some(list) = copies.chunks(MAX_COPIES).next_back()
                && let Ok(body) = encode_copies(list)
            {
                let key = new_pending_key(&self.node.host, &tenant, COPIES_SUFFIX);
                if self.storage.write(&key, &body, Precondition::Absent).await.is_err() {
                    self.erased_copies.lock().entry(tenant).or_default().append(&mut copies);
                    break;
                }
                copies.truncate(copies.len() - list.len());
            }
        }
    }

    async fn load(&self) {
        let now = self.node.host.wall();
        let restore = |number, entry: Entry| {
            let is_wanted = self.config.persist && (self.config.store || entry.record.turn.is_none());
            is_wanted && self.table_of(&entry.record).lock().restore(number, entry, now)
        };
        if let Err(error) = self.files.load(restore).await {
            self.metrics.count("disk_error");
            tracing::warn!(%error, "cannot load stored responses");
        }
        self.turns.lock().inherit_uses();
        self.stage.send_replace(Stage::Loaded);
    }
}

/// The copy of a record's response at an upstream. Before level 5, a record names that upstream only if its model has
/// no other.
pub fn copy_of(record: &StoreRecord) -> Option<UpstreamCopy> {
    record.copy.as_deref().cloned().or_else(|| {
        let model = record.turn.as_ref()?.held_by.clone()?;
        let holder = wire::call::SessionOwner::Provider(None);
        Some(UpstreamCopy { id: record.ids.first()?.clone(), model, provider: None, holder })
    })
}

/// A key for unfinished work at a provider, which any later process continues: a background response to follow, or the copy
/// of an erased response to delete. It has its tenant, the time in milliseconds, a random number and a suffix.
pub(crate) fn new_pending_key(host: &Host, tenant: &TenantId, suffix: &str) -> String {
    let name = format!("{}@{:016x}{suffix}", host.wall().as_millis(), host.random_u64());
    tenants::key(SUSPENDED, tenant, &name)
}

/// The tenant of a key, and the time at which it was made.
pub fn parse_pending_key(key: &str) -> Option<(TenantId, WallMs)> {
    key.strip_prefix(SUSPENDED).filter(|name| !name.contains('/'))?;
    let (tenant, rest) = tenants::split_key(key)?;
    Some((tenant, WallMs::from_millis(rest.split('@').next()?.parse().ok()?)))
}

pub fn encode_copies(copies: &[UpstreamCopy]) -> io::Result<Bytes> {
    codec::encode_state(copies).map(Bytes::from).map_err(io::Error::other)
}

/// The usage of the tenants that have made lookups lately. Lookups at other edges happen before a request is admitted, so
/// the tenant's own rate limits do not cover them.
#[derive(Debug, Default)]
struct LookupQuota(BTreeMap<TenantName, RateBucket>);

/// A lookup that has been counted as a miss.
#[derive(Clone, Copy, Debug)]
struct LookupCharge {
    lookups: u64,
    refilled_at: Mono,
}

impl LookupQuota {
    /// Counts a lookup of `ids` ids.
    ///
    /// # Errors
    /// The time until the lookup is allowed.
    fn take(&mut self, tenant: &TenantName, ids: usize, now: Mono) -> Result<LookupCharge, Duration> {
        let full = || RateBucket::new(LOOKUPS_PER_S, Duration::from_secs(1));
        let bucket = self.0.entry(tenant.clone()).or_insert_with(full);
        let lookups = 1 + ids as u64 / IDS_PER_LOOKUP;
        let allowed_at = bucket.available_at(lookups * MISS_WEIGHT, now);
        if allowed_at > now {
            return Err(allowed_at.since(now));
        }
        Ok(LookupCharge { lookups, refilled_at: bucket.take(lookups * MISS_WEIGHT, now) })
    }

    /// Counts a lookup as successful instead.
    fn record_hit(&mut self, tenant: &TenantName, charge: LookupCharge) {
        if let Some(bucket) = self.0.get_mut(tenant) {
            bucket.settle(charge.lookups * MISS_WEIGHT, charge.lookups, charge.refilled_at);
        }
    }

    /// Removes the tenants whose whole quota is available.
    fn sweep(&mut self, now: Mono) {
        self.0.retain(|_tenant, bucket| bucket.full_at() > now);
    }
}

/// A request to save all changes so far. The reply tells whether they are durable.
type Commit = oneshot::Sender<bool>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_its_own_quota_and_misses_use_it_ten_times_as_fast() {
        let mut quota = LookupQuota::default();
        let now = Mono::ZERO;
        let [missing, finding] = ["a", "b"].map(|name| name.parse::<TenantName>().unwrap());
        assert_eq!((0..500).filter(|_lookup| quota.take(&missing, 1, now).is_ok()).count(), 100);
        assert_eq!(quota.take(&missing, 1, now).unwrap_err(), Duration::from_millis(10));
        for _lookup in 0..900 {
            let charge = quota.take(&finding, 1, now).unwrap();
            quota.record_hit(&finding, charge);
        }
        assert_eq!(quota.take(&finding, 640, now).unwrap_err(), Duration::from_millis(10));
        quota.sweep(now + Duration::from_millis(950));
        assert_eq!(quota.0.keys().collect::<Vec<_>>(), [&missing]);
    }
}
