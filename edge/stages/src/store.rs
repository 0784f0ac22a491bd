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
pub mod pending;
mod quota;
pub mod remote;
pub mod sealed;
pub mod storage;
mod table;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Name, TenantId, TenantName};
use edge_front::config::{Config, ResponsesConfig};
use edge_front::snapshot::SnapshotStore;
use edge_route::context::NodeContext;
use egress::{Egress, MemoryBudget};
use runtime::{Lock, StopToken};
use telemetry::metrics::StoreMetrics;
use tokio::sync::{mpsc, watch};
use wire::responses::{StoreRecord, UpstreamCopy};
use wire::stored::ObjectOwner;

use bucket::Bucket;
use bucket::records::BucketRecords;
use capacity::DiskState;
use deletions::MissedDeletions;
use disk::RecordFiles;
use peers::PeerEdges;
use quota::LookupQuota;
use storage::Storage;
use table::RecordTable;

pub(crate) use dialect::view::ids::MAX_ID_BYTES;
pub use table::size as record_bytes;

/// Bytes of the cache, in total and per tenant.
const CACHE_BYTES: (usize, usize) = (256 << 20, 128 << 20);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which other edges are observed, and failed writes and deletions are repeated.
const TICK: Duration = Duration::from_secs(1);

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
    /// The place of [`pending`] work: the bucket, or else the data directory.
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
    commits: mpsc::UnboundedSender<writer::Commit>,
    stage: watch::Sender<Stage>,
    /// The upstreams' copies of erased responses, until they are saved as [`pending`] work.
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
