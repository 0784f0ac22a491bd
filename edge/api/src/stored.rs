//! Objects that outlive a request: resumable streams, files and batches.
//!
//! Files and batches are in the region's bucket, where each of its edges serves them. Without a bucket they are on the
//! disk of one edge, which hands them to another when it stops. A stream stays with its call.

mod batch;
mod content;
mod files;
pub mod handover;
mod jsonl;
mod leases;
pub(crate) mod locate;
mod results;
pub(crate) mod resumable;
mod runner;
mod store;
mod transfer;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Role, TenantId};
pub(crate) use batch::BatchRequest;
use edge_call::settle::wait_group::WaitGroup;
use edge_front::config::{Config, FilesConfig};
use edge_front::identity;
use edge_front::ingress::ResponseBody;
use edge_front::rejection::Rejection;
use edge_pipeline::services::Edge;
use edge_route::arrival::submitter;
use edge_stages::store::storage::Storage;
pub(crate) use files::upload;
use mesh::{FrameReceiver, FrameSender, MeshError};
use resumable::ResumableStreams;
pub use resumable::resume;
pub(crate) use resumable::{is_resumable, resumable};
use runtime::{BoxFuture, Lock, StopHandle};
use serde_json::Value;
use store::ObjectStore;
use wire::exchange;
use wire::stored::{ObjectOwner, StoredOperation, StoredRequest};

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The resumable streams, files and batches that this edge serves.
#[derive(Debug)]
pub struct StoredObjects {
    edge: Arc<Edge>,
    config: FilesConfig,
    /// The objects on this edge's disk. With a bucket, they are on their way there.
    local: ObjectStore,
    /// The objects in the bucket.
    shared: Option<ObjectStore>,
    streams: ResumableStreams,
    /// The ids of the batches that this process runs.
    running: Lock<BTreeSet<String>>,
    /// Other edges' handovers and changes, and moves into the bucket, that are in progress.
    transfers: WaitGroup,
    /// Signalled when the drain is over. Batches then abandon their open calls.
    drained: StopHandle,
    deregisters: bool,
    pub evacuation: handover::evacuation::Evacuation,
}

impl StoredObjects {
    /// Does not access the disk.
    pub fn new(edge: &Arc<Edge>, config: &Config) -> Self {
        let store = |storage| ObjectStore::new(&edge.responses, storage);
        Self {
            edge: Arc::clone(edge),
            config: config.files.clone(),
            local: store(Storage::Disk(edge.host.clone(), edge.uploads.scratch.dir.clone())),
            shared: edge.responses.bucket.clone().map(Storage::Bucket).map(store),
            streams: ResumableStreams::new(),
            running: Lock::default(),
            transfers: WaitGroup::default(),
            drained: StopHandle::new().0,
            deregisters: config.deregister,
            evacuation: Default::default(),
        }
    }

    /// The store that takes new files, and whose batches run.
    fn primary(&self) -> &ObjectStore {
        self.shared.as_ref().unwrap_or(&self.local)
    }

    /// The store that may have the object `id`, with the object's current state.
    async fn store_of(self: &Arc<Self>, owner: &ObjectOwner, id: &str) -> io::Result<&ObjectStore> {
        let local = ObjectStore::open(self).await?;
        let store = if local.get(id).is_some() { local } else { self.primary() };
        store.refresh(&owner.tenant, id).await.map(|()| store)
    }

    async fn list(self: &Arc<Self>, owner: &ObjectOwner, prefix: &str) -> io::Result<Value> {
        let mut all = ObjectStore::open(self).await?.list(owner, prefix);
        if let Some(shared) = &self.shared {
            shared.refresh_all(Some(&owner.tenant)).await?;
            all.extend(shared.list(owner, prefix));
        }
        Ok(all.into())
    }

    /// Whether no later process will serve what a stop leaves on the disk.
    pub fn is_stop_final(&self) -> bool {
        self.deregisters || self.evacuation.has_begun() || self.edge.node.is_removed.load(Ordering::Relaxed)
    }

    /// Whether the node is about to stop, and so takes on no other edge's work.
    fn is_stopping(&self) -> bool {
        let node = &self.edge.node;
        node.draining.is_requested() || node.lame_duck.load(Ordering::Relaxed)
    }
}

/// Resumes the batches of earlier processes and removes expired objects, until the node drains.
pub async fn maintain(objects: Arc<StoredObjects>) {
    let edge = &objects.edge;
    if objects.shared.is_some() {
        drop(edge.host.spawn("batch-leases", leases::watch(Arc::clone(&objects))));
        drop(edge.host.spawn("bucket-migration", transfer::migrate(Arc::clone(&objects))));
    }
    for round in 0..u64::MAX {
        if let Err(error) = async { ObjectStore::open(&objects).await?.sweep().await }.await {
            tracing::warn!(%error, "cannot use the files directory");
        }
        edge.cache.sweep();
        if let Err(error) = Box::pin(sweep_bucket(&objects, round)).await {
            tracing::debug!(%error, "cannot sweep the files in the bucket");
        }
        if edge.host.timeout(SWEEP_INTERVAL, edge.node.draining.requested()).await.is_ok() {
            return;
        }
    }
}

async fn sweep_bucket(objects: &StoredObjects, round: u64) -> io::Result<()> {
    let Some(shared) = &objects.shared else { return Ok(()) };
    shared.refresh_all(None).await?;
    shared.sweep().await?;
    if objects.edge.responses.peers.is_responsible("files") {
        for entry in shared.running() {
            leases::ensure(shared, &entry).await?;
        }
        // This lists every part, so it runs once an hour.
        if round % 60 == 1 {
            shared.remove_orphans().await?;
        }
    }
    Ok(())
}

/// Removes the files and batches of the tenants that are deleted, and all that the bucket has of them.
pub async fn erase(
    objects: &Arc<StoredObjects>,
    is_deleted: &(dyn Fn(&TenantId) -> bool + Sync),
) -> io::Result<()> {
    ObjectStore::open(objects).await?.erase(is_deleted).await?;
    match &objects.edge.responses.bucket {
        Some(bucket) => Box::pin(bucket.sweep_tenants()).await.map(drop),
        None => Ok(()),
    }
}

/// Serves another edge's request.
pub async fn serve(
    objects: &Arc<StoredObjects>,
    peer: &mesh::NodeIdentity,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    if peer.role != Role::Edge {
        return Ok(());
    }
    let request = receiver.receive_request(&exchange::STORED).await?;
    let is_change = matches!(
        request.operation,
        StoredOperation::Submit(..) | StoredOperation::Cancel(_) | StoredOperation::Delete(_)
    );
    // The exit must not interrupt a change, which the other edge could then not repeat elsewhere.
    let _awaited = is_change.then(|| objects.transfers.try_enter());
    let result = if is_change && objects.drained.subscribe().is_requested() {
        Err(Rejection::new(Code::Draining, "The node that has this object is stopping. Retry shortly."))
    } else if objects.edge.snapshots.may_send(&request.api_key, &peer.region) {
        Box::pin(execute(objects, request)).await
    } else {
        Err(identity::AuthError::ResidencyDenied.into())
    };
    let result = result.map_err(Rejection::into_failure);
    sender.send_reply(&exchange::STORED, &result.as_ref().map(|_body| ()).map_err(Clone::clone)).await?;
    if let Ok(mut body) = result {
        while let Some(chunk) = body.next_chunk().await.map_err(|_broken| MeshError::Reset)? {
            sender.send_data(chunk).await?;
        }
    }
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

async fn execute(
    objects: &Arc<StoredObjects>,
    StoredRequest { api_key, operation }: StoredRequest,
) -> Result<ResponseBody, Rejection> {
    let edge = &objects.edge;
    let caller = edge.identify(Ok(api_key))?;
    let owner = caller.owner();
    let own = Arc::clone(objects);
    let json = match operation {
        StoredOperation::Resume(request, after) => {
            return resumable::attach(objects, &caller, (request, api_key), after);
        }
        StoredOperation::Background(query) => return edge.background.serve(&caller, query).await,
        StoredOperation::Content(id) => return files::content(objects, &owner, &id).await,
        StoredOperation::Files => objects.list(&owner, files::PREFIX).await?,
        StoredOperation::Batches => objects.list(&owner, batch::PREFIX).await?,
        StoredOperation::File(id) => {
            objects.store_of(&owner, &id).await?.find(&owner, files::PREFIX, &id)?.to_json()
        }
        StoredOperation::Batch(id) => {
            objects.store_of(&owner, &id).await?.find(&owner, batch::PREFIX, &id)?.to_json()
        }
        StoredOperation::Delete(id) => {
            run_to_completion(edge, Box::pin(files::delete(own, owner, id))).await?
        }
        StoredOperation::Cancel(id) => {
            run_to_completion(edge, Box::pin(batch::cancel(own, owner, id))).await?
        }
        StoredOperation::Submit(order, attribution) => {
            run_to_completion(
                edge,
                Box::pin(batch::submit(own, owner, api_key, BatchRequest::read(&order)?, attribution)),
            )
            .await?
        }
    };
    Ok(ResponseBody::buffered(json.to_string().into()))
}

/// Runs a change to completion, even if its client disconnects.
async fn run_to_completion(
    edge: &Edge,
    change: BoxFuture<'static, Result<Value, Rejection>>,
) -> Result<Value, Rejection> {
    edge.host
        .spawn("kept-change", change)
        .await
        .map_err(|_gone| io::Error::from(io::ErrorKind::Interrupted))?
}
