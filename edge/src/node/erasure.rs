//! Erases what this edge holds for deleted tenants.
//!
//! Content in memory goes as soon as the configuration lacks its tenant. Content on disk goes only with [`evidence`] of a
//! deletion; without it, the content is unreachable, and stays until it expires or its tenant returns.

mod evidence;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, KeyHash, Mono, TenantId};
use runtime::StopToken;

use crate::api::stored::{self, StoredObjects};
use crate::pipeline::services::Edge;
use crate::reuse::Retention;
use crate::snapshot::ConfigSnapshot;
use evidence::SeenTenants;

/// The interval between sweeps after a deletion or a disk error.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// Sweeps go on for this long after a deletion, because calls and uploads in progress may still store something.
const SWEEP_PERIOD: Duration = Duration::from_secs(3_600);
const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Follows the configuration until `stop`. The saved configuration must be installed, and central not yet connected.
pub(super) fn start(edge: &Arc<Edge>, objects: &Arc<StoredObjects>, data: &Path, stop: StopToken) {
    let own = Arc::clone(edge);
    let objects = Arc::clone(objects);
    let path = data.join("tenants");
    let started = edge.host.now();
    let saved = edge.snapshots.load();
    drop(edge.host.spawn("erasure", async move {
        tokio::select! {
            biased;
            () = stop.requested() => {}
            () = erase_from_memory(&own, saved) => {}
            () = erase_from_disk(&own, &objects, &path, started) => {}
        }
    }));
}

async fn erase_from_memory(edge: &Edge, mut previous: Arc<ConfigSnapshot>) {
    let mut changes = edge.snapshots.watch();
    let mut schedule = SweepSchedule::default();
    let mut results_swept = edge.host.now();
    loop {
        let current = edge.snapshots.load();
        edge.dispatcher.egress().chunks().set_tenants(&current.catalog().tenants);
        let deleted = previous.catalog().tenants_missing_in(current.catalog());
        if !deleted.is_empty() {
            edge.reporter.erase(&deleted);
            edge.dispatcher.egress().erase_captures(&deleted);
            schedule.restart(edge.host.now());
        }
        if schedule.take_due(edge.host.now()) {
            let was_of_deleted = |key: &KeyHash| {
                previous.principal(key).is_some_and(|one| !current.catalog().has_tenant(&one.tenant_id))
            };
            edge.idempotency.erase(|key| current.principal(key).is_none() || was_of_deleted(key));
            edge.cache.sweep();
        }
        if !deleted.is_empty() || edge.host.now().since(results_swept) >= SWEEP_INTERVAL {
            results_swept = edge.host.now();
            sweep_results(edge, Arc::clone(&current), deleted).await;
        }
        previous = current;
        let _changed_or_due = edge.host.timeout(SWEEP_INTERVAL, changes.next()).await;
    }
}

/// Sweeps token counts, scans and verdicts. Full tables would delay the requests of a worker.
async fn sweep_results(edge: &Edge, current: Arc<ConfigSnapshot>, deleted: Vec<TenantId>) {
    if !edge.node.fingerprints.is_used() {
        return;
    }
    let counter = edge.node.token_counter.clone();
    let guardrails = Arc::clone(&edge.guardrails);
    let now = edge.host.now();
    let sweeping = edge.host.compute(move || {
        let retention = Retention { catalog: current.catalog(), deleted: &deleted, now };
        counter.counts().sweep(&retention);
        guardrails.sweep(&retention);
    });
    let _done_or_stopped = sweeping.await;
}

async fn erase_from_disk(edge: &Edge, objects: &Arc<StoredObjects>, path: &Path, started: Mono) {
    let host = &edge.host;
    let snapshots = &edge.snapshots;
    let mut changes = edge.snapshots.watch();
    let mut previous = snapshots.load();
    let mut seen = SeenTenants::load(host, path).await;
    seen.add(&ConfigSnapshot::default(), &previous);
    // After a crash, the saved configuration may be older than a tenant whose files are on disk.
    let is_confirmed =
        |now: Mono| snapshots.age(now) < now.since(started) && snapshots.load().epoch() > Epoch(0);
    while !is_confirmed(host.now()) {
        let _changed_or_due = host.timeout(CONFIRMATION_POLL_INTERVAL, changes.next()).await;
    }
    let mut schedule = SweepSchedule::once();
    loop {
        let current = snapshots.load();
        seen.add(&previous, &current);
        if let Err(error) = seen.save(host, path).await {
            tracing::warn!(%error, "cannot save the list of tenants");
        }
        if evidence::may_show_deletion(previous.catalog(), current.catalog()) {
            schedule.restart(host.now());
        }
        // A rollback may bring a tenant back during the sweep.
        let is_deleted = |id: &TenantId| seen.is_deleted(id, &current) && !snapshots.has_tenant(id);
        if schedule.take_due(host.now())
            && let Err(error) = sweep(edge, objects, &is_deleted).await
        {
            tracing::warn!(%error, "cannot erase the content of deleted tenants; retrying");
            schedule.next = Some(host.now() + SWEEP_INTERVAL);
        }
        previous = current;
        let _changed_or_due = host.timeout(SWEEP_INTERVAL, changes.next()).await;
    }
}

/// A store that fails or is slow does not hold up the others.
async fn sweep(
    edge: &Edge,
    objects: &Arc<StoredObjects>,
    is_deleted: &(dyn Fn(&TenantId) -> bool + Sync),
) -> io::Result<()> {
    let ((), files, content, failures) = futures_util::future::join4(
        edge.responses.erase(is_deleted),
        stored::erase(objects, is_deleted),
        edge.guardrails.log.erase(is_deleted),
        edge.reporter.failures.erase(is_deleted),
    )
    .await;
    files.and(content).and(failures)
}

/// The time of the next sweep, and the time after which no other follows.
#[derive(Default)]
struct SweepSchedule {
    next: Option<Mono>,
    until: Mono,
}

impl SweepSchedule {
    const fn once() -> Self {
        Self { next: Some(Mono::ZERO), until: Mono::ZERO }
    }

    fn restart(&mut self, now: Mono) {
        *self = Self { next: Some(now), until: now + SWEEP_PERIOD };
    }

    fn take_due(&mut self, now: Mono) -> bool {
        let is_due = self.next.is_some_and(|next| next <= now);
        if is_due {
            self.next = (now < self.until).then(|| now + SWEEP_INTERVAL);
        }
        is_due
    }
}
