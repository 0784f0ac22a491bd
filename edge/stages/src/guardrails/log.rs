//! The content log: the redacted texts of a tenant's calls, on the disk of the edge that received them.
//!
//! A call only [`collect`]s its texts. One task redacts and writes them; when its queue is full, entries are dropped and
//! counted. [`segments`] has the files, and [`ContentLogger::search`] reads them.

mod collect;
mod segments;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{RegionName, TenantId, TenantName, WallMs};
use edge_front::snapshot::SnapshotStore;
use egress::{BodyBuffer, MemoryBudget};
use memchr::memmem;
use runtime::{Host, StopToken};
use serde::{Deserialize, Serialize};
use telemetry::metrics::GuardrailMetrics;
use telemetry::rotating::{Segment, or_absent};
use tokio::sync::{Semaphore, mpsc, oneshot};
use wire::catalog::Tenant;
use wire::catalog::policy::ContentLog;
use wire::edge_query::{ContentEntry, ContentLogQuery, ContentReply, MAX_CONTENT_ENTRIES};

use collect::PendingEntry;
use segments::{SegmentStore, retention};

pub(super) use collect::LoggedCall;

/// The most entries that wait to be written.
const QUEUE_CAPACITY: usize = 1_024;
const MAX_BATCH: usize = 128;
const CONCURRENT_SEARCHES: usize = 2;
/// The interval between deletions of expired segments.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// A reply ends with the entry that takes it beyond this size.
const MAX_REPLY_BYTES: usize = 2 << 20;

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

    /// The entries that match `query` and that a node in the region `reader` may read.
    pub async fn search(&self, query: &ContentLogQuery, reader: &RegionName) -> ContentReply {
        let _turn = self.searches.acquire().await;
        let failed =
            |error: io::Error| ContentReply { error: Some(error.to_string()), ..ContentReply::default() };
        self.read(query, reader).await.unwrap_or_else(failed)
    }

    async fn read(&self, query: &ContentLogQuery, reader: &RegionName) -> io::Result<ContentReply> {
        let tenant = self.snapshots.load().catalog().tenants.get(&query.tenant).map(Tenant::id);
        let Some((settings, tenant)) = tenant.and_then(|id| Some((settings_of(&self.snapshots, &id)?, id)))
        else {
            return Ok(ContentReply::default());
        };
        let expired = self.host.wall().as_millis().saturating_sub(retention(&settings).as_secs() * 1_000);
        let mut search = LogSearch {
            query: query.clone(),
            since: query.since.unwrap_or_default().max(WallMs::from_millis(expired)),
            reader: settings.regions.contains(reader).then(|| reader.clone()),
            reply: ContentReply::default(),
            bytes: 0,
        };
        for segment in self.ask(|reply| Command::List(tenant, reply)).await? {
            if search.reply.more || (query.request.is_some() && !search.reply.entries.is_empty()) {
                break;
            }
            if segment.end >= search.since {
                let lines = or_absent(self.host.disk().read(&segment.path).await)?;
                search = self
                    .host
                    .compute(move || search.scan(&lines))
                    .await
                    .map_err(|_stopped| io::ErrorKind::Interrupted)?;
            }
        }
        Ok(search.reply)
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

/// A search in progress.
struct LogSearch {
    query: ContentLogQuery,
    /// The time of the oldest entry that is wanted and has not expired.
    since: WallMs,
    /// The region of the node that asks; `None` if the tenant's current settings exclude it.
    reader: Option<RegionName>,
    reply: ContentReply,
    bytes: usize,
}

impl LogSearch {
    /// Adds the matches of one segment. A line that a crash has cut is skipped.
    fn scan(mut self, lines: &[u8]) -> Self {
        let request = self.query.request.map(|request| request.to_string());
        if request.as_ref().is_some_and(|request| memmem::find(lines, request.as_bytes()).is_none()) {
            return self;
        }
        let limit = self.query.limit.min(MAX_CONTENT_ENTRIES) as usize;
        for line in lines.rsplit(|byte| *byte == b'\n') {
            let Ok(StoredEntry { regions, entry }) = serde_json::from_slice(line) else { continue };
            let is_match = entry.at >= self.since
                && self.query.until.is_none_or(|until| entry.at < until)
                && self.query.key.as_ref().is_none_or(|key| *key == entry.key)
                && request.as_ref().is_none_or(|request| *request == entry.request);
            if !is_match {
                continue;
            }
            // Pages are addressed by time, so the next one could not continue the newest millisecond.
            let is_full = self.reply.entries.len() >= limit
                && self.reply.entries.first().is_none_or(|newest| entry.at < newest.at);
            if self.reader.as_ref().is_none_or(|reader| !regions.contains(reader)) {
                self.reply.withheld += 1;
            } else if is_full || self.bytes >= MAX_REPLY_BYTES {
                self.reply.more = true;
                break;
            } else {
                self.bytes += line.len();
                self.reply.entries.push(entry);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_has_all_entries_of_its_newest_millisecond() {
        let line = |at: u64| {
            format!(
                r#"{{"regions":["eu"],"entry":{{"request":"r","at":{at},"node":"n","key":"k","model":"m","input":[],"output":[],"truncated":false}}}}"#
            )
        };
        let tenant = "acme".parse().unwrap();
        let search = LogSearch {
            query: ContentLogQuery { tenant, request: None, key: None, since: None, until: None, limit: 2 },
            since: WallMs::default(),
            reader: "eu".parse().ok(),
            reply: ContentReply::default(),
            bytes: 0,
        };
        let reply = search.scan([4, 5, 5, 5].map(line).join("\n").as_bytes()).reply;
        assert_eq!((reply.entries.len(), reply.more), (3, true));
    }
}
