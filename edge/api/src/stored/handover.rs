//! A stopping edge gives the files, batches and responses that only it has to the bucket, or else to other edges of its
//! region. If it will not return, the rest goes to other regions within each tenant's residency. An edge that is stopping
//! too refuses them. What no edge takes stays on the disk.
//!
//! A batch must never run at two edges. Once the receiver has all bytes, the sender durably marks its own copy as
//! failed, and only then lets the receiver commit. Without a confirmation, that copy keeps the results so far. It is
//! served only until the receiver's tombstone for that handover arrives.

mod channel;
pub mod evacuation;
mod pending;
mod receive;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Feature, RegionName, TenantId};
use edge_pipeline::services::Edge;
use edge_stages::store::durability::UsedRecord;
use futures_util::TryStreamExt as _;
use futures_util::future::{join, join_all};
use runtime::AbortOnDrop;
use wire::catalog::Residency;
use wire::codec;
use wire::control::NodeAddr;
use wire::edge_query::ObjectPlace;
use wire::responses::StoreRecord;
use wire::stored::HandoverMessage;

use super::StoredObjects;
use super::batch::BatchStatus;
use super::content::Content;
use super::store::{ObjectStore, StoredObject};
use super::transfer::Transfer;
use channel::Channel;
pub use receive::accept;

/// The interval of attempts during the drain.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// The attempts after the drain.
const FINAL_PASSES: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const CONCURRENT_TRANSFERS: usize = 8;

/// A message takes no further records once it has this many bytes.
const RECORD_BYTES: usize = 2 << 20;

/// A handover in progress.
#[derive(Debug)]
pub struct Handover {
    objects: Arc<StoredObjects>,
    task: AbortOnDrop<()>,
}

impl Handover {
    /// Starts with the drain, so that a batch does not wait for other clients' calls.
    pub fn begin(objects: &Arc<StoredObjects>) -> Self {
        let task = objects.edge.host.spawn("handover", run(Arc::clone(objects))).abort_on_drop();
        Self { objects: Arc::clone(objects), task }
    }

    /// Hands over what the drain has left. Returns the number of objects that no edge took.
    pub async fn finish(self) -> usize {
        let Self { objects, task } = self;
        objects.drained.stop();
        let timed_out = objects.edge.host.timeout(objects.config.handover_timeout, task).await.is_err();
        objects.edge.responses.flush().await;
        let mut left = count_local(&objects).await;
        if objects.is_stop_final() {
            left += objects.edge.guardrails.log.tenants().await.len();
        }
        if left > 0 && !objects.evacuation.has_begun() {
            tracing::warn!(
                objects = left,
                timed_out,
                "no other edge took these stored objects; they return only with this data directory"
            );
        }
        left
    }
}

async fn run(objects: Arc<StoredObjects>) {
    let host = &objects.edge.host;
    let drained = objects.drained.subscribe();
    while host.timeout(PASS_INTERVAL, drained.requested()).await.is_err() {
        give_local(&objects).await;
    }
    objects.transfers.wait().await;
    while !objects.running.lock().is_empty() {
        host.sleep(POLL_INTERVAL).await;
    }
    for passes_left in (0..FINAL_PASSES).rev() {
        give_local(&objects).await;
        if passes_left == 0 || !is_worth_repeating(&objects).await {
            break;
        }
        host.sleep(PASS_INTERVAL).await;
    }
    objects.edge.responses.flush_uses().await;
}

async fn give_local(objects: &Arc<StoredObjects>) {
    let files = async {
        if let Ok(local) = ObjectStore::open(objects).await {
            give_objects(objects, local).await;
        }
    };
    join(Box::pin(files), Box::pin(give_records(objects))).await;
    drop(Box::pin(pending::give(objects, ObjectPlace::Disk)).await);
}

/// The files, batches and records that only this edge has.
async fn count_local(objects: &StoredObjects) -> usize {
    let work = pending::list(&objects.edge, ObjectPlace::Disk).await.map_or(0, |keys| keys.len());
    work + objects.edge.responses.local_heads().await.len() + objects.local.filter(|_entry| true).len()
}

/// An edge that has just started may lack a link or a key for a moment.
async fn is_worth_repeating(objects: &StoredObjects) -> bool {
    !candidates(objects, "").is_empty() && count_local(objects).await > 0
}

/// The regions to which a tenant's files in `home` may go; `None` if the configuration lacks the tenant.
fn residency_of_files(edge: &Edge, tenant: &TenantId, home: &RegionName) -> Option<Residency> {
    Some(edge.snapshots.load().catalog().tenant(tenant)?.steering.of_work_in(home))
}

/// As [`residency_of_files`]. A record knows the residency of the call that made it.
fn residency_of_record(edge: &Edge, record: &StoreRecord) -> Option<Residency> {
    Some(
        edge.snapshots
            .load()
            .catalog()
            .tenant(&record.tenant_id())?
            .steering
            .residency
            .intersect(&record.residency),
    )
}

fn may_move(residency: Option<Residency>, from: &RegionName, to: &RegionName) -> bool {
    from == to || residency.is_some_and(|residency| residency.allows(to))
}

/// The edges to offer an object to, in an order that depends on `key`. Those of this region come first, and have the
/// time of the drain to themselves.
fn candidates(objects: &StoredObjects, key: &str) -> Vec<NodeAddr> {
    let edge = &objects.edge;
    if base::mutant!(HandoverSkipped) {
        return Vec::new();
    }
    let mut all = edge.responses.peers.siblings(key);
    let is_due = all.is_empty() || objects.drained.subscribe().is_requested();
    if is_due && objects.is_stop_final() && edge.host.formats().supports(Feature::ObjectRetention) {
        all.extend(edge.responses.peers.listed().into_iter().filter(|one| one.region != edge.node.region));
    }
    all
}

/// The edges that accept a handover now. One of this region would return the bucket's objects to it before their removal.
async fn receivers(objects: &StoredObjects, is_from_bucket: bool) -> Vec<NodeAddr> {
    let edge = &objects.edge;
    let mut all = candidates(objects, edge.node.name.as_str());
    all.retain(|one| !is_from_bucket || one.region != edge.node.region);
    let opening: Vec<_> = all.iter().map(|one| Channel::open(edge, one)).collect();
    let opened = join_all(opening).await;
    all.into_iter().zip(opened).filter_map(|(one, opened)| opened.is_ok().then_some(one)).collect()
}

async fn give_objects(objects: &StoredObjects, store: &ObjectStore) {
    let ids = Transfer::candidates(store, |_tenant| true);
    let is_from_bucket = store.storage.bucket().is_some();
    let receivers = if ids.is_empty() { Vec::new() } else { receivers(objects, is_from_bucket).await };
    if receivers.is_empty() && objects.shared.is_none() {
        return;
    }
    for window in ids.chunks(CONCURRENT_TRANSFERS) {
        let transfers: Vec<_> = window.iter().map(|id| give_object(objects, store, id, &receivers)).collect();
        join_all(transfers).await;
    }
}

async fn give_object(objects: &StoredObjects, store: &ObjectStore, id: &str, receivers: &[NodeAddr]) {
    let Some(mut transfer) = Transfer::begin(objects, store, id).await else { return };
    let Some(tenant) = transfer.entries.first().map(|entry| entry.owner.tenant.clone()) else { return };
    // Despite an error, the bucket may have an unfinished batch, which an edge without the bucket would run again.
    if let Some(shared) = objects.shared.as_ref().filter(|_shared| store.storage.bucket().is_none())
        && (Box::pin(transfer.move_to_bucket(shared)).await.is_ok() || transfer.entries.len() > 1)
    {
        return;
    }
    let home = &objects.edge.node.region;
    let mut order = candidates(objects, id);
    order.retain(|one| {
        receivers.contains(one)
            && may_move(residency_of_files(&objects.edge, &tenant, home), home, &one.region)
    });
    for receiver in order {
        match Box::pin(send_objects(objects, &mut transfer, &receiver)).await {
            Ok(()) => return remove_given(objects, &transfer).await,
            Err(error) => {
                tracing::debug!(id, edge = %receiver.name, %error, "an edge did not take a stored object");
            }
        }
    }
}

async fn remove_given(objects: &StoredObjects, transfer: &Transfer<'_>) {
    objects.edge.responses.metrics.count_transfer("handed_over");
    if let Err(error) = transfer.complete().await {
        tracing::warn!(%error, "cannot remove a stored object that another edge has taken");
    }
}

async fn send_objects(objects: &StoredObjects, transfer: &mut Transfer<'_>, to: &NodeAddr) -> io::Result<()> {
    let mut channel = Channel::open(&objects.edge, to).await?;
    let mut offered = transfer.entries.clone();
    for entry in offered.iter_mut().filter(|entry| entry.running().is_some()) {
        entry.offers.push(format!("handover {:032x}", objects.edge.host.random_u128()));
    }
    channel.send_bytes(HandoverMessage::Objects, serde_json::to_vec(&offered)?.into()).await?;
    let contents: Vec<_> = transfer.entries.iter().flat_map(Content::with_tails).collect();
    for (content, tail) in contents {
        let mut chunks = transfer.store.read(content).await?;
        while let Some(chunk) = chunks.try_next().await? {
            channel.send_bytes(HandoverMessage::Content, chunk).await?;
        }
        if !tail.is_empty() {
            channel.send_bytes(HandoverMessage::Content, tail).await?;
        }
    }
    channel.wait_for(HandoverMessage::Accepted).await?;
    transfer.entries = offered;
    for entry in &mut transfer.entries {
        if let StoredObject::Batch(batch) = &mut entry.object
            && !batch.is_finished()
        {
            batch.progress.ending.get_or_insert(BatchStatus::Failed);
            match transfer.store.put(entry.clone()).await {
                Ok(true) => {}
                Ok(false) => return Err(io::Error::other("another edge has changed the batch")),
                // A full disk cannot write the mark, but can remove the batch.
                Err(_full) if transfer.store.storage.bucket().is_none() => {
                    transfer.store.remove(&entry.owner.tenant, &entry.id).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }
    channel.send(HandoverMessage::Commit).await?;
    channel.wait_for(HandoverMessage::Accepted).await
}

async fn give_records(objects: &StoredObjects) {
    let edge = &*objects.edge;
    let store = &edge.responses;
    let home = &edge.node.region;
    drop(store.upload_local(Duration::ZERO).await);
    if store.local_records(1, &|_record| true).await.is_empty() {
        return;
    }
    // The edges of this region take turns, and other regions get what is left.
    for group in
        receivers(objects, false).await.chunk_by(|one, next| (one.region == *home) == (next.region == *home))
    {
        let mut turns: VecDeque<_> = group.iter().collect();
        while let Some(receiver) = turns.pop_front() {
            let is_allowed =
                |record: &StoreRecord| may_move(residency_of_record(edge, record), home, &receiver.region);
            let records = store.local_records(RECORD_BYTES, &is_allowed).await;
            if !records.is_empty() && send_records(objects, &records, receiver).await.is_ok() {
                for (record, _used) in &records {
                    store.release(record);
                }
                turns.push_back(receiver);
            }
        }
    }
}

async fn send_records(objects: &StoredObjects, records: &[UsedRecord], to: &NodeAddr) -> io::Result<()> {
    let mut channel = Channel::open(&objects.edge, to).await?;
    let encoded = codec::encode_state(records).map_err(io::Error::other)?;
    channel.send_bytes(HandoverMessage::Records, encoded.into()).await?;
    channel.wait_for(HandoverMessage::Accepted).await?;
    for _record in records {
        objects.edge.responses.metrics.count_transfer("handed_over");
    }
    Ok(())
}
