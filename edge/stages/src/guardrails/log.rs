//! The content log: the redacted texts of a tenant's calls, on the disk of the edge that received them.
//!
//! A call only [`collect`]s its texts. One task redacts and writes them; when its queue is full, entries are dropped and
//! counted. [`segments`] has the files, and [`search`] reads them.

mod collect;
mod search;
mod segments;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{RegionName, TenantId, TenantName};
pub(super) use collect::LoggedCall;
use collect::PendingEntry;
use edge_front::snapshot::SnapshotStore;
use egress::{BodyBuffer, MemoryBudget};
use runtime::{Host, StopToken};
use segments::SegmentStore;
use serde::{Deserialize, Serialize};
use telemetry::metrics::GuardrailMetrics;
use telemetry::rotating::Segment;
use tokio::sync::{Semaphore, mpsc, oneshot};
use wire::catalog::policy::content_log::ContentLog;
use wire::edge_query::{ContentEntry, ContentReply};

/// The most entries that wait to be written.
const QUEUE_CAPACITY: usize = 1_024;
const MAX_BATCH: usize = 128;
const CONCURRENT_SEARCHES: usize = 2;
/// The interval between deletions of expired segments.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The handle of the content log.
#[derive(Debug)]
pub struct ContentLogger {
    host: Host,
    snapshots: SnapshotStore,
    metrics: GuardrailMetrics,
    commands: mpsc::Sender<Command>,
    /// The places in the queue, of which one tenant cannot take all.
    places: MemoryBudget,
    searches: Semaphore,
}

/// One line of a segment.
#[derive(Serialize, Deserialize)]
struct StoredEntry {
    /// The regions whose nodes may read it.
    regions: Vec<RegionName>,
    entry: ContentEntry,
}

/// A message to the writer. Each takes effect after those before it.
enum Command {
    Append(Box<PendingEntry>, BodyBuffer),
    List(TenantId, oneshot::Sender<Vec<Segment>>),
    Tenants(oneshot::Sender<Vec<TenantId>>),
    Delete(TenantId, oneshot::Sender<io::Result<()>>),
}

/// The task that owns the files.
struct LogWriter {
    host: Host,
    snapshots: SnapshotStore,
    metrics: GuardrailMetrics,
    store: SegmentStore,
    is_failing: bool,
}

impl ContentLogger {
    pub(super) fn start(
        host: &Host,
        dir: PathBuf,
        snapshots: &SnapshotStore,
        metrics: &GuardrailMetrics,
        stop: &StopToken,
    ) -> Self {
        let host = host.clone();
        let snapshots = snapshots.clone();
        let metrics = metrics.clone();
        let (commands, queue) = mpsc::channel(QUEUE_CAPACITY);
        let store = SegmentStore::new(Arc::clone(host.disk()), dir);
        let writer = LogWriter {
            host: host.clone(),
            snapshots: snapshots.clone(),
            metrics: metrics.clone(),
            store,
            is_failing: false,
        };
        drop(host.spawn("content-log", stop.track(writer.run(queue, stop.clone()))));
        let places = MemoryBudget::new(QUEUE_CAPACITY);
        let searches = Semaphore::new(CONCURRENT_SEARCHES);
        Self { host, snapshots, metrics, commands, places, searches }
    }

    /// Deletes a tenant's entries.
    pub async fn delete(&self, tenant: &TenantName) -> ContentReply {
        let deleted = self.erase(&|id| id.name == *tenant).await;
        ContentReply { error: deleted.err().map(|error| error.to_string()), ..ContentReply::default() }
    }

    /// The tenants whose entries at this edge can be read.
    pub async fn tenants(&self) -> Vec<TenantId> {
        let mut tenants = self.ask(Command::Tenants).await.unwrap_or_default();
        tenants.retain(|tenant| settings_of(&self.snapshots, tenant).is_some());
        tenants
    }

    /// Deletes the entries of the selected tenants.
    pub async fn erase(&self, is_selected: &(dyn Fn(&TenantId) -> bool + Sync)) -> io::Result<()> {
        for tenant in self.ask(Command::Tenants).await? {
            if is_selected(&tenant) {
                self.ask(|reply| Command::Delete(tenant, reply)).await??;
            }
        }
        Ok(())
    }

    fn submit(&self, entry: PendingEntry) {
        let place = self.places.for_tenant(&entry.tenant.name).reserve(1);
        if !place.is_ok_and(|place| self.commands.try_send(Command::Append(Box::new(entry), place)).is_ok()) {
            self.metrics.count_log_entries("dropped", 1);
        }
    }

    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> io::Result<T> {
        let (reply, replied) = oneshot::channel();
        drop(self.commands.send(command(reply)).await);
        replied.await.map_err(|_stopped| io::Error::other("the edge is shutting down"))
    }
}

impl LogWriter {
    async fn run(mut self, mut queue: mpsc::Receiver<Command>, stop: StopToken) {
        if let Err(error) = self.store.load().await {
            tracing::warn!(%error, "cannot list the content log, so its older entries are neither found nor deleted");
        }
        let mut next_sweep = self.host.now();
        loop {
            let mut batch = Vec::new();
            tokio::select! {
                biased;
                () = self.host.sleep_until(next_sweep), if !self.store.is_empty() => {
                    self.sweep().await;
                    next_sweep = self.host.now() + SWEEP_INTERVAL;
                }
                received = queue.recv_many(&mut batch, MAX_BATCH) => if received == 0 { return },
                () = stop.requested() => return,
            }
            self.execute(batch).await;
            self.metrics.set_log_bytes(self.store.bytes());
        }
    }

    async fn execute(&mut self, batch: Vec<Command>) {
        let mut entries = Vec::new();
        for command in batch {
            match command {
                Command::Append(entry, _place) => entries.push(*entry),
                Command::List(tenant, reply) => {
                    self.append(std::mem::take(&mut entries)).await;
                    drop(reply.send(self.store.segments(&tenant)));
                }
                Command::Tenants(reply) => {
                    self.append(std::mem::take(&mut entries)).await;
                    drop(reply.send(self.store.tenants()));
                }
                Command::Delete(tenant, reply) => {
                    self.append(std::mem::take(&mut entries)).await;
                    drop(reply.send(self.store.trim(&tenant, None, self.host.wall()).await));
                }
            }
        }
        self.append(entries).await;
    }

    async fn append(&mut self, mut entries: Vec<PendingEntry>) {
        if entries.is_empty() {
            return;
        }
        entries.sort_by(|one, other| one.tenant.cmp(&other.tenant));
        let mut failed = entries.len();
        let encode = |entry: PendingEntry| Some((entry.tenant.clone(), entry.into_line()?));
        let lines: Vec<_> = self
            .host
            .compute(move || entries.into_iter().filter_map(encode).collect())
            .await
            .unwrap_or_default();
        let mut rest = lines.as_slice();
        while let Some((tenant, _line)) = rest.first() {
            let (own, others) = rest.split_at(rest.partition_point(|(other, _line)| other == tenant));
            rest = others;
            let Some(settings) = settings_of(&self.snapshots, tenant) else { continue };
            let own: Vec<_> = own.iter().map(|(_tenant, line)| line.as_slice()).collect();
            let written = self.store.append(tenant, &settings, &own, self.host.wall()).await;
            if written.is_ok() {
                failed -= own.len();
                self.metrics.count_log_entries("written", own.len());
            }
            self.report(written);
        }
        self.metrics.count_log_entries("failed", failed);
    }

    async fn sweep(&mut self) {
        // Without a configuration, every tenant would seem to have turned its log off.
        if self.snapshots.age(self.host.now()) == Duration::MAX {
            return;
        }
        for tenant in self.store.tenants() {
            if let Err(error) = self.trim(&tenant).await {
                self.report(Err(error));
            }
        }
    }

    /// Entries last as long as the settings under which they were written say. Stricter ones need central's permit.
    async fn trim(&mut self, tenant: &TenantId) -> io::Result<()> {
        let now = self.host.retention_wall();
        self.store.expire(tenant, settings_of(&self.snapshots, tenant).as_deref(), now).await?;
        let settings = settings_of(&self.snapshots, tenant);
        if self.store.has_excess(tenant, settings.as_deref(), now) && self.snapshots.may_erase(tenant) {
            self.store.trim(tenant, settings.as_deref(), now).await?;
        }
        Ok(())
    }

    /// Logs the first of consecutive failures.
    fn report(&mut self, result: io::Result<()>) {
        if !std::mem::replace(&mut self.is_failing, result.is_err())
            && let Err(error) = result
        {
            tracing::warn!(%error, "cannot update the content log; check the edge's data directory");
        }
    }
}

/// A tenant's current settings, if its log may be kept in this region.
fn settings_of(snapshots: &SnapshotStore, tenant: &TenantId) -> Option<Arc<ContentLog>> {
    let settings = snapshots.load().catalog().tenant(tenant)?.policy.content_log.clone()?;
    settings.regions.contains(snapshots.home()).then_some(settings)
}
