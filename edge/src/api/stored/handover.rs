//! A stopping edge gives the files, batches and responses that only it has to the bucket, or else to other edges of its
//! region. An edge that is stopping too refuses them. What no edge takes stays on the disk.
//!
//! A batch must never run at two edges. Once the receiver has all bytes, the sender durably marks its own copy as
//! failed, and only then lets the receiver commit. Without a confirmation, that copy keeps the results so far.

mod channel;
mod receive;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::Feature;
use futures_util::TryStreamExt as _;
use futures_util::future::{join, join_all};
use runtime::AbortOnDrop;
use wire::codec;
use wire::control::NodeAddr;
use wire::stored::HandoverMessage;

use super::StoredObjects;
use super::batch::BatchStatus;
use super::content::Content;
use super::store::{ObjectStore, StoredObject};
use super::transfer::Transfer;
use crate::pipeline::store::durability::UsedRecord;
use channel::Channel;
pub(crate) use receive::accept;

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
pub(crate) struct Handover {
    objects: Arc<StoredObjects>,
    task: AbortOnDrop<()>,
}

impl Handover {
    /// Starts with the drain, so that a batch does not wait for other clients' calls.
    pub(crate) fn begin(objects: &Arc<StoredObjects>) -> Self {
        let task = objects.edge.host.spawn("handover", run(Arc::clone(objects))).abort_on_drop();
        Self { objects: Arc::clone(objects), task }
    }

    /// Hands over what the drain has left.
    pub(crate) async fn finish(self) {
        let Self { objects, task } = self;
        let responses = &objects.edge.responses;
        objects.drained.stop();
        let timed_out = objects.edge.host.timeout(objects.config.handover_timeout, task).await.is_err();
        responses.flush().await;
        let records = responses.local_records(usize::MAX).await.len();
        let files_and_batches = objects.local.filter(|_entry| true).len();
        if records + files_and_batches > 0 {
            tracing::warn!(
                files_and_batches,
                records,
                timed_out,
                "no other edge took these stored objects; they return only with this data directory"
            );
        }
    }
}

async fn run(objects: Arc<StoredObjects>) {
    let host = &objects.edge.host;
    let drained = objects.drained.subscribe();
    while host.timeout(PASS_INTERVAL, drained.requested()).await.is_err() {
        join(Box::pin(give_objects(&objects)), Box::pin(give_records(&objects))).await;
    }
    objects.transfers.wait().await;
    while !objects.running.lock().is_empty() {
        host.sleep(POLL_INTERVAL).await;
    }
    for passes_left in (0..FINAL_PASSES).rev() {
        join(Box::pin(give_objects(&objects)), Box::pin(give_records(&objects))).await;
        if passes_left == 0 || !is_worth_repeating(&objects).await {
            break;
        }
        host.sleep(PASS_INTERVAL).await;
    }
    objects.edge.responses.flush_uses().await;
}

/// An edge that has just started may lack a link or a tenant for a moment.
async fn is_worth_repeating(objects: &StoredObjects) -> bool {
    let store = &objects.edge.responses;
    let is_done = Transfer::candidates(objects).is_empty() && store.local_records(1).await.is_empty();
    !is_done
        && objects.edge.host.formats().supports(Feature::Handover)
        && !store.peers.siblings("").is_empty()
}

/// The edges that accept a handover now.
async fn receivers(objects: &StoredObjects) -> Vec<NodeAddr> {
    let edge = &objects.edge;
    if !edge.host.formats().supports(Feature::Handover) || base::mutant!(HandoverSkipped) {
        return Vec::new();
    }
    let siblings = edge.responses.peers.siblings(edge.node.name.as_str());
    let opening: Vec<_> = siblings.iter().map(|one| Channel::open(edge, one)).collect();
    let opened = join_all(opening).await;
    siblings.into_iter().zip(opened).filter_map(|(one, opened)| opened.is_ok().then_some(one)).collect()
}

async fn give_objects(objects: &Arc<StoredObjects>) {
    let Ok(_loaded) = ObjectStore::open(objects).await else { return };
    let ids = Transfer::candidates(objects);
    let receivers = if ids.is_empty() { Vec::new() } else { receivers(objects).await };
    if receivers.is_empty() && objects.shared.is_none() {
        return;
    }
    for window in ids.chunks(CONCURRENT_TRANSFERS) {
        let transfers: Vec<_> = window.iter().map(|id| give_object(objects, id, &receivers)).collect();
        join_all(transfers).await;
    }
}

async fn give_object(objects: &StoredObjects, id: &str, receivers: &[NodeAddr]) {
    let Some(mut transfer) = Transfer::begin(objects, id).await else { return };
    // Despite an error, the bucket may have an unfinished batch, which an edge without the bucket would run again.
    if let Some(shared) = &objects.shared
        && (Box::pin(transfer.move_to_bucket(shared)).await.is_ok() || transfer.entries.len() > 1)
    {
        return;
    }
    let mut order = objects.edge.responses.peers.siblings(id);
    order.retain(|one| receivers.contains(one));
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
    channel.send_bytes(HandoverMessage::Objects, serde_json::to_vec(&transfer.entries)?.into()).await?;
    let contents: Vec<_> = transfer.entries.iter().flat_map(Content::all_of).collect();
    for content in contents {
        let mut chunks = transfer.store.read(content).await?;
        while let Some(chunk) = chunks.try_next().await? {
            channel.send_bytes(HandoverMessage::Content, chunk).await?;
        }
    }
    channel.wait_for(HandoverMessage::Accepted).await?;
    for entry in &mut transfer.entries {
        if let StoredObject::Batch(batch) = &mut entry.object
            && !batch.is_finished()
        {
            batch.progress.ending.get_or_insert(BatchStatus::Failed);
            // A full disk cannot write the mark, but can remove the batch.
            if transfer.store.put(entry.clone()).await.is_err() {
                transfer.store.remove(&entry.owner.tenant, &entry.id).await?;
            }
        }
    }
    channel.send(HandoverMessage::Commit).await?;
    channel.wait_for(HandoverMessage::Accepted).await
}

async fn give_records(objects: &StoredObjects) {
    let store = &objects.edge.responses;
    drop(store.upload_local(Duration::ZERO).await);
    let mut records = store.local_records(RECORD_BYTES).await;
    let mut receivers = if records.is_empty() { Vec::new() } else { receivers(objects).await };
    while !records.is_empty()
        && let Some(receiver) = receivers.pop()
    {
        if send_records(objects, &records, &receiver).await.is_ok() {
            for (record, _used) in &records {
                store.release(record);
                store.metrics.count_transfer("handed_over");
            }
            records = store.local_records(RECORD_BYTES).await;
            receivers.insert(0, receiver);
        }
    }
}

async fn send_records(objects: &StoredObjects, records: &[UsedRecord], to: &NodeAddr) -> io::Result<()> {
    let mut channel = Channel::open(&objects.edge, to).await?;
    let encoded = codec::encode_state(records).map_err(io::Error::other)?;
    channel.send_bytes(HandoverMessage::Records, encoded.into()).await?;
    channel.wait_for(HandoverMessage::Accepted).await
}
