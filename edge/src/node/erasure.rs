//! Erases what this edge holds for deleted tenants.
//!
//! Content in memory goes as soon as the configuration lacks its tenant. Stored content is unreachable from then on, and
//! goes once central permits it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Feature, KeyHash, Mono, TenantId};
use edge_api::stored::{self, StoredObjects};
use edge_front::reuse::Retention;
use edge_front::snapshot::ConfigSnapshot;
use edge_pipeline::services::Edge;
use runtime::StopToken;
use wire::exchange::ERASURE;

/// The interval between sweeps after a deletion or a disk error.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// Sweeps go on for this long after a deletion, because calls and uploads in progress may still store something.
const SWEEP_PERIOD: Duration = Duration::from_secs(3_600);
/// The interval at which central is asked while this edge has content that waits for a permit.
const QUESTION_INTERVAL: Duration = Duration::from_secs(2);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);
const TENANTS_PER_QUESTION: usize = 1_024;

/// Follows the configuration until `stop`. The saved configuration must be installed, and central not yet connected.
pub(super) fn start(edge: &Arc<Edge>, objects: &Arc<StoredObjects>, stop: StopToken) {
    let own = Arc::clone(edge);
    let objects = Arc::clone(objects);
    let saved = edge.snapshots.load();
    drop(edge.host.spawn("erasure", async move {
        tokio::select! {
            biased;
            () = stop.requested() => {}
            () = erase_from_memory(&own, saved) => {}
            () = erase_from_disk(&own, &objects) => {}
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

async fn erase_from_disk(edge: &Edge, objects: &Arc<StoredObjects>) {
    let host = &edge.host;
    let snapshots = &edge.snapshots;
    let mut changes = snapshots.watch();
    let mut previous = Arc::<ConfigSnapshot>::default();
    let mut schedule = SweepSchedule::once();
    let mut next_question = host.now();
    loop {
        let current = snapshots.load();
        if !previous.catalog().tenants_missing_in(current.catalog()).is_empty() {
            schedule.restart(host.now());
        }
        if snapshots.age(host.now()) < Duration::MAX
            && schedule.take_due(host.now())
            && let Err(error) = sweep(edge, objects).await
        {
            tracing::warn!(%error, "cannot erase the content of deleted tenants; retrying");
            schedule.next = Some(host.now() + SWEEP_INTERVAL);
        }
        previous = current;
        if host.now() >= next_question {
            next_question = host.now() + QUESTION_INTERVAL;
            if Box::pin(renew_permits(edge)).await {
                schedule.next = Some(host.now());
                continue;
            }
        }
        let _changed_or_due = host.timeout(next_question.since(host.now()), changes.next()).await;
    }
}

/// Returns whether a permit is new.
async fn renew_permits(edge: &Edge) -> bool {
    let permits = edge.snapshots.permits();
    let mut has_new = false;
    for asked in permits.questions(edge.host.now()).chunks(TENANTS_PER_QUESTION) {
        let snapshot = edge.snapshots.load();
        let granted = ask_central(edge, &snapshot, asked).await;
        has_new |= permits.replace(asked, &granted, snapshot.catalog(), edge.host.now());
    }
    has_new
}

/// Asks the connected central nodes, nearest first, until one answers.
async fn ask_central(edge: &Edge, snapshot: &ConfigSnapshot, tenants: &[TenantId]) -> BTreeSet<TenantId> {
    let question = (snapshot.stamp().era, snapshot.epoch(), tenants.to_vec());
    let is_supported = edge.host.formats().supports(Feature::ObjectRetention);
    let links = edge.dispatcher.links();
    for link in links.central().iter().filter(|link| is_supported && link.rtt.is_some()) {
        let reply =
            edge.dispatcher.mesh().request(&link.address(), &ERASURE, &question, QUESTION_TIMEOUT).await;
        if let Ok(Some(granted)) = reply {
            return granted.into_iter().collect();
        }
    }
    BTreeSet::new()
}

/// A store that fails or is slow does not hold up the others.
async fn sweep(edge: &Edge, objects: &Arc<StoredObjects>) -> io::Result<()> {
    let snapshots = &edge.snapshots;
    let is_deleted = &|id: &TenantId| !snapshots.has_tenant(id) && snapshots.may_erase(id);
    edge.responses.sweep(snapshots);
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
