//! The response store: the turns of Responses API conversations, and the ids that providers have given to tenants.
//!
//! Records are held in memory, by tenant, and written to the region's bucket, or else to disk in the background. A
//! record that this edge lacks is read from the bucket, or requested from other edges within the caller's residency.

pub(crate) mod bucket;
mod deletions;
pub(crate) mod disk;
pub(crate) mod durability;
pub(crate) mod lookup;
pub(crate) mod peers;
mod quota;
pub(crate) mod remote;
pub(crate) mod sealed;
pub(crate) mod storage;
mod table;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, TenantId};
use egress::{Egress, MemoryBudget};
use runtime::{Lock, StopToken};
use telemetry::metrics::StoreMetrics;
use tokio::sync::{Mutex, Notify, watch};
use wire::responses::StoreRecord;
use wire::stored::ObjectOwner;

use crate::config::{Config, ResponsesConfig};
use crate::pipeline::context::NodeContext;
use crate::snapshot::SnapshotStore;
use bucket::Bucket;
use bucket::records::BucketRecords;
use deletions::Deletions;
use disk::RecordFiles;
use peers::PeerEdges;
use quota::LookupQuota;
use table::{RecordTable, TableLimits};

pub(super) use dialect::view::ids::MAX_ID_BYTES;

/// Bytes of the records of provider ids, in total and per tenant. They have their own limits, so that prompts do not
/// evict them.
const ID_BYTES: (usize, usize) = (128 << 20, 64 << 20);

/// Changes are collected for this long before they are written.
const WRITE_DELAY: Duration = Duration::from_millis(200);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which other edges are observed, and failed writes and deletions are repeated.
const TICK: Duration = Duration::from_secs(1);

/// One edge's stored responses and provider ids.
#[derive(Debug)]
pub(crate) struct ResponseStore {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) peers: PeerEdges,
    pub(crate) bucket: Option<Arc<Bucket>>,
    /// The records in the bucket, unless this edge keeps responses in memory only.
    shared: Option<BucketRecords>,
    /// The edges of other regions whose last reply covered their region's bucket.
    bucket_edges: Lock<BTreeSet<Name>>,
    deletions: Lock<Deletions>,
    /// Memory budget for the replies that edges exchange.
    reply_memory: MemoryBudget,
    pub(crate) config: ResponsesConfig,
    pub(crate) metrics: StoreMetrics,
    turns: Lock<RecordTable>,
    ids: Lock<RecordTable>,
    /// Locked while files are loaded or written.
    files: Mutex<RecordFiles>,
    changed: Notify,
    is_loaded: watch::Sender<bool>,
    unowned: Lock<lookup::UnownedIds>,
    quota: Lock<LookupQuota>,
}

impl ResponseStore {
    /// Loads the records in the data directory in the background. Until `stop`, saves changes and removes records
    /// that have expired or that the configuration no longer allows.
    pub(crate) fn start(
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
        let table = |kind, (total, per_tenant)| {
            let limits = TableLimits { total, per_tenant, retention: config.retention };
            Lock::new(RecordTable::new(kind, limits, metrics.clone()))
        };
        let identity = peers.links.endpoint().identity();
        let bucket =
            settings.bucket.as_ref().map(|one| Arc::new(Bucket::new(node, one, &identity.mesh, egress)));
        let shared = bucket.clone().filter(|_bucket| config.persist);
        let started = Arc::new(Self {
            node: Arc::clone(node),
            peers,
            bucket,
            shared: shared.map(|bucket| BucketRecords::new(bucket, config.retention)),
            bucket_edges: Lock::default(),
            deletions: Lock::default(),
            reply_memory,
            config,
            turns: table("responses", (config.stored_bytes, config.tenant_bytes)),
            ids: table("ids", ID_BYTES),
            metrics,
            files: Mutex::new(RecordFiles::new(host, &settings.data)),
            changed: Notify::new(),
            is_loaded: watch::Sender::new(false),
            unowned: Lock::new(lookup::UnownedIds::with_capacity(lookup::MAX_UNOWNED_IDS)),
            quota: Lock::default(),
        });
        let store = Arc::clone(&started);
        let snapshots = node.snapshots.clone();
        drop(host.spawn("response-store", async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = store.maintain(&snapshots) => {}
                () = Box::pin(store.maintain_bucket()) => {}
                () = Box::pin(remote::follow_peers(&store)) => {}
            }
        }));
        started
    }

    /// Adds a record. Returns false if responses are not stored here, or if it exceeds its tenant's limit.
    pub(crate) fn insert(&self, record: Arc<StoreRecord>) -> bool {
        if record.turn.is_some() && !self.config.store {
            return false;
        }
        let number = self.node.host.random_u128();
        let now = self.node.host.wall();
        let is_stored = self.table_of(&record).lock().insert(number, record, now);
        self.metrics.count(if is_stored { "stored" } else { "too_large" });
        self.changed.notify_one();
        is_stored
    }

    /// The owner's record with this id at this edge. Counts as a use.
    pub(crate) fn get(&self, owner: &ObjectOwner, id: &str) -> Option<Arc<StoreRecord>> {
        let now = self.node.host.wall();
        let record =
            [&self.turns, &self.ids].into_iter().find_map(|table| table.lock().get(owner, id, now))?;
        if let Some(shared) = &self.shared {
            shared.record_use(&record, now);
        }
        Some(record)
    }

    /// Whether anyone in the tenant has a record with this id at this edge.
    pub(crate) fn contains(&self, tenant: &TenantId, id: &str) -> bool {
        [&self.turns, &self.ids].into_iter().any(|table| table.lock().contains(tenant, id))
    }

    /// Removes the records of the tenants that are deleted.
    pub(crate) async fn erase(&self, is_deleted: &(dyn Fn(&TenantId) -> bool + Sync)) {
        self.loaded().await;
        [&self.turns, &self.ids].into_iter().for_each(|table| table.lock().erase(is_deleted));
        self.changed.notify_one();
    }

    /// Writes all changes so far to disk.
    pub(crate) async fn flush(&self) {
        let mut files = self.files.lock().await;
        let changes = [&self.turns, &self.ids].map(|table| table.lock().take_changes());
        // Files of an earlier process are removed even if nothing is saved now.
        let changes = changes.into_iter().flatten();
        let changes: Vec<_> = changes.filter(|(_, record)| self.config.persist || record.is_none()).collect();
        if let Err(error) = files.apply(changes).await {
            self.metrics.count("disk_error");
            tracing::warn!(%error, "cannot save stored responses; a restart will lose some");
        }
    }

    /// Deletes a response, or the record of its ids, from memory and disk. Returns whether this edge had it.
    async fn delete(&self, owner: &ObjectOwner, id: &str) -> bool {
        self.loaded().await;
        let now = self.node.host.wall();
        self.deletions.lock().add(owner, id, now, BTreeSet::new());
        let existed =
            [&self.turns, &self.ids].map(|table| table.lock().delete(owner, id, now)).contains(&true);
        if existed {
            self.changed.notify_one();
        }
        existed
    }

    fn is_deleted(&self, record: &StoreRecord) -> bool {
        self.deletions.lock().covers(record)
    }

    /// The first of `ids` that someone else owns at this edge.
    fn foreign<'a>(&self, owner: &ObjectOwner, ids: &'a [String]) -> Option<&'a String> {
        ids.iter().find(|id| self.ids.lock().belongs_to_another(owner, id))
    }

    /// Waits until the records of the earlier process are loaded.
    async fn loaded(&self) {
        drop(self.is_loaded.subscribe().wait_for(|is_loaded| *is_loaded).await);
    }

    const fn table_of(&self, record: &StoreRecord) -> &Lock<RecordTable> {
        if record.turn.is_some() { &self.turns } else { &self.ids }
    }

    async fn maintain(&self, snapshots: &SnapshotStore) {
        self.load().await;
        let mut next_sweep = self.node.host.now();
        loop {
            if self.node.host.now() >= next_sweep {
                self.sweep(snapshots);
                next_sweep = self.node.host.now() + SWEEP_INTERVAL;
            }
            self.flush().await;
            if self
                .node
                .host
                .timeout(next_sweep.since(self.node.host.now()), self.changed.notified())
                .await
                .is_ok()
            {
                self.node.host.sleep(WRITE_DELAY).await;
            }
        }
    }

    async fn load(&self) {
        let restore = |number, record: StoreRecord| {
            let is_wanted = self.config.persist && (self.config.store || record.turn.is_none());
            is_wanted && self.table_of(&record).lock().restore(number, Arc::new(record))
        };
        if let Err(error) = self.files.lock().await.load(restore).await {
            self.metrics.count("disk_error");
            tracing::warn!(%error, "cannot load stored responses");
        }
        self.turns.lock().inherit_uses();
        self.is_loaded.send_replace(true);
    }

    /// Removes expired records, and those of tenants that have opted out or may no longer use this region.
    pub(crate) fn sweep(&self, snapshots: &SnapshotStore) {
        let snapshot = snapshots.load();
        let now = self.node.host.retention_wall();
        self.quota.lock().sweep(self.node.host.now());
        for (table, has_prompts) in [(&self.turns, true), (&self.ids, false)] {
            table.lock().sweep(now, |name| {
                snapshot.catalog().tenants.get(name).is_none_or(|tenant| {
                    (tenant.steering.residency.allows(snapshots.home())
                        && !(has_prompts && tenant.storage.discards_responses))
                        || !snapshots.may_erase(&tenant.id())
                })
            });
        }
    }
}
