//! Chooses the edge that runs each batch in the bucket.
//!
//! The runner keeps rewriting the batch's lease, and empties it when it stops. Another edge takes a lease that is empty,
//! or that it has seen unchanged for [`LEASE_TIMEOUT`], so no clocks are compared. Safety does not depend on leases: the
//! new runner writes its fencing token into the batch, and the old one then cannot commit, and so starts no call.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use edge_stages::store::bucket::Bucket;
use edge_stages::store::bucket::tenants::{DATA, LEASES, key, split_key};
use edge_stages::store::storage::{ListedObject, Precondition};

use super::batch::BatchJob;
use super::content::until_available;
use super::store::{ObjectStore, StoredEntry, StoredObject};
use super::{StoredObjects, runner};

/// The interval of renewals, and of looking for leases to take.
const INTERVAL: Duration = Duration::from_secs(2);

const LEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// When each version of a lease was first seen, by key and version.
type FirstSeen = BTreeMap<(String, String), Mono>;

/// Takes over batches until the node stops.
pub(super) async fn watch(objects: Arc<StoredObjects>) {
    let edge = &objects.edge;
    let mut seen = FirstSeen::new();
    let Some(bucket) = &edge.responses.bucket else { return };
    while edge.host.timeout(INTERVAL, edge.node.draining.requested()).await.is_err() {
        let taken = Box::pin(take_expired(&objects, bucket, &seen)).await;
        // After an outage, every runner has the whole timeout again.
        seen = taken.unwrap_or_default();
    }
}

/// Runs a batch whose lease this edge has just written, until it ends, the node stops, or another edge takes it.
pub(super) async fn run(
    objects: &Arc<StoredObjects>,
    bucket: &Bucket,
    entry: &StoredEntry,
) -> io::Result<()> {
    let store = objects.primary();
    let drained = objects.drained.subscribe();
    let token = store.host.random_u64();
    let is_cancelled = AtomicBool::new(false);
    let claim = |batch: &mut BatchJob| batch.runner = token;
    // A claim that is retried for long could displace a later runner, so the lease is left to expire instead.
    store.update(&entry.id, None, &claim).await?;
    tokio::select! {
        biased;
        () = drained.requested() => {}
        () = Box::pin(hold(store, bucket, entry, token, &is_cancelled)) => return Ok(()),
        result = Box::pin(runner::run(objects, &entry.id, token, &is_cancelled)) => result?,
    }
    if store.get(&entry.id).is_some_and(|entry| entry.running().is_some()) {
        bucket.put(&lease_key(entry), &Bytes::new(), Precondition::None).await.map(drop)
    } else {
        bucket.delete(&lease_key(entry)).await
    }
}

pub(super) async fn renew(store: &ObjectStore, entry: &StoredEntry) -> io::Result<()> {
    write(store, &lease_key(entry), new_lease(store), Precondition::None).await
}

/// Gives a batch an empty lease if it has none.
pub(super) async fn ensure(store: &ObjectStore, entry: &StoredEntry) -> io::Result<()> {
    write(store, &lease_key(entry), Bytes::new(), Precondition::Absent).await
}

/// A busy runner's commits could overtake another edge's change of the batch for ever, so this has a key of its own.
pub(super) async fn request_cancellation(store: &ObjectStore, entry: &StoredEntry) -> io::Result<()> {
    write(store, &cancellation_key(entry), Bytes::new(), Precondition::None).await
}

/// Renews the lease, and follows other edges' changes. Returns if the batch is erased or has another runner.
async fn hold(
    store: &ObjectStore,
    bucket: &Bucket,
    entry: &StoredEntry,
    token: u64,
    is_cancelled: &AtomicBool,
) {
    loop {
        store.host.sleep(INTERVAL).await;
        drop(until_available(&store.host, || store.refresh(&entry.owner.tenant, &entry.id)).await);
        let current = store.get(&entry.id).map(|entry| entry.object);
        if !matches!(current, Some(StoredObject::Batch(batch)) if batch.is_run_by(token)) {
            return;
        }
        drop(renew(store, entry).await);
        if let Ok(Some(_request)) = bucket.get(&cancellation_key(entry)).await {
            is_cancelled.store(true, Ordering::Relaxed);
        }
    }
}

async fn take_expired(
    objects: &Arc<StoredObjects>,
    bucket: &Bucket,
    before: &FirstSeen,
) -> io::Result<FirstSeen> {
    objects.primary().remove_discarded().await?;
    // Time in which the bucket does not answer is not the runner's fault.
    let asked = objects.edge.host.now();
    let leases = bucket.list(LEASES).await?;
    let now = objects.edge.host.now();
    let mut seen = FirstSeen::new();
    for lease in leases {
        let version = (lease.key.clone(), lease.etag.clone());
        let since = before.get(&version).copied().unwrap_or(now);
        seen.insert(version, since);
        if lease.size == 0 || asked.since(since) >= LEASE_TIMEOUT {
            take(objects, bucket, &lease).await?;
        }
    }
    Ok(seen)
}

async fn take(objects: &Arc<StoredObjects>, bucket: &Bucket, lease: &ListedObject) -> io::Result<()> {
    let edge = &objects.edge;
    let store = objects.primary();
    let Some((tenant, id)) = split_key(&lease.key) else { return Ok(()) };
    if objects.is_stopping() || !edge.warm.load(Ordering::Relaxed) || objects.running.lock().contains(id) {
        return Ok(());
    }
    store.refresh(&tenant, id).await?;
    let Some(entry) = store.get(id).filter(|entry| entry.running().is_some()) else {
        return bucket.delete(&lease.key).await;
    };
    if runner::can_adopt(edge, &entry)
        && bucket.put(&lease.key, &new_lease(store), Precondition::Version(&lease.etag)).await?.is_some()
    {
        tracing::info!(batch = id, "taking over a batch");
        edge.responses.metrics.count_transfer("batch_taken_over");
        runner::start(objects, &entry);
    }
    Ok(())
}

async fn write(store: &ObjectStore, key: &str, body: Bytes, only_if: Precondition<'_>) -> io::Result<()> {
    let Some(bucket) = store.storage.bucket() else { return Ok(()) };
    bucket.put(key, &body, only_if).await.map(drop)
}

/// A version is usually a hash of the content, which must therefore change.
fn new_lease(store: &ObjectStore) -> Bytes {
    store.host.random_u64().to_string().into()
}

fn lease_key(entry: &StoredEntry) -> String {
    key(LEASES, &entry.owner.tenant, &entry.id)
}

fn cancellation_key(entry: &StoredEntry) -> String {
    key(DATA, &entry.owner.tenant, &format!("{}@cancel", entry.id))
}
