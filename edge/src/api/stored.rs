//! Objects that outlive a request: resumable streams, files and batches. Each is stored at the edge that created it,
//! whose name is part of its id; other edges forward requests to that one (decision 0019).

mod batch;
mod files;
mod jsonl;
pub(crate) mod resumable;
mod runner;
mod store;
pub(crate) mod submitter;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Name, RequestId, Role, TenantId};
use mesh::{FrameReceiver, FrameSender, MeshError};
use serde_json::Value;
use wire::call::CallFailure;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;
use wire::stored::{StoredOperation, StoredRequest};

use crate::api::EndpointRequest;
use crate::config::{Config, FilesConfig};
use crate::identity::{self, Caller};
use crate::ingress::{BodyEnd, ResponseBody};
use crate::pipeline::services::Edge;
use crate::rejection::Rejection;
pub(crate) use batch::BatchRequest;
pub(crate) use files::upload;
use resumable::ResumableStreams;
pub(crate) use resumable::{is_resumable, resumable, resume};
use store::ObjectStore;

/// Timeouts for connecting to another edge, and for the start of its response.
const PEER_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(20));

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The resumable streams, files and batches of this edge.
#[derive(Debug)]
pub(crate) struct StoredObjects {
    edge: Arc<Edge>,
    config: FilesConfig,
    store: ObjectStore,
    streams: ResumableStreams,
}

impl StoredObjects {
    /// Does not access the disk.
    pub(crate) fn new(edge: &Arc<Edge>, config: &Config) -> Self {
        let store = ObjectStore::new(&edge.host, edge.uploads.scratch.dir.clone());
        Self { edge: Arc::clone(edge), config: config.files.clone(), store, streams: ResumableStreams::new() }
    }
}

/// Resumes the batches of an earlier process and removes expired objects, until the node drains.
pub(crate) async fn maintain(objects: Arc<StoredObjects>) {
    let edge = &objects.edge;
    loop {
        if let Err(error) = async { ObjectStore::open(&objects).await?.sweep().await }.await {
            tracing::warn!(%error, "cannot use the files directory");
        }
        edge.cache.sweep();
        if edge.host.timeout(SWEEP_INTERVAL, edge.node.draining.requested()).await.is_ok() {
            return;
        }
    }
}

/// Removes the files and batches of the tenants that are deleted.
pub(crate) async fn erase(
    objects: &Arc<StoredObjects>,
    is_deleted: &(dyn Fn(&TenantId) -> bool + Sync),
) -> std::io::Result<()> {
    ObjectStore::open(objects).await?.erase(is_deleted).await
}

/// The name of the edge that stores the object with this id.
pub(crate) fn owning_edge(id: &str) -> &str {
    id.trim_start_matches(files::PREFIX).split_once('-').map_or("", |(_number, edge)| edge)
}

/// The edges from which residency allows a client to fetch objects.
pub(crate) fn allowed_edges(edge: &Edge, caller: &Caller) -> BTreeSet<Name> {
    edge.snapshots
        .nodes()
        .iter()
        .filter(|node| node.role == Role::Edge && may_fetch(edge, caller, node))
        .map(|node| node.name.clone())
        .chain([edge.node.name.clone()])
        .collect()
}

fn may_fetch(edge: &Edge, caller: &Caller, from: &NodeAddr) -> bool {
    caller.residency().allows(&from.region)
        && caller.principal().steering.of_work_in(&from.region).allows(&edge.node.region)
}

/// Runs a client's operation at the edge `owner_edge`.
pub(crate) async fn query(
    endpoint: &EndpointRequest,
    owner_edge: &str,
    operation: StoredOperation,
) -> Result<ResponseBody, Rejection> {
    // Authentication checks residency, so nothing is brought into a region where it is not allowed.
    let caller = endpoint.caller()?;
    let (edge, request) = (&endpoint.edge, StoredRequest { api_key: endpoint.key?, operation });
    let nodes = edge.snapshots.nodes();
    // An id that names no other edge is looked up locally.
    let other = nodes.iter().find(|node| {
        node.role == Role::Edge && node.name.as_str() == owner_edge && node.name != edge.node.name
    });
    let Some(other) = other.filter(|other| may_fetch(edge, &caller, other)) else {
        return execute(&endpoint.objects, request).await;
    };
    let reply = edge.host.timeout(PEER_TIMEOUTS.1, query_peer(edge, other, &request)).await.ok().flatten();
    let mut receiver = reply.ok_or_else(|| {
        Rejection::new(
            Code::MeshUnreachable,
            "The node that stores this object is unreachable. Retry shortly.",
        )
    })??;
    Ok(ResponseBody::streaming(&edge.node.stall_monitor, |sender| async move {
        loop {
            match receiver.recv().await {
                Ok(Some(frame)) => sender.send(frame.payload).await,
                Ok(None) => return BodyEnd::Complete,
                Err(_reset) => return BodyEnd::Aborted,
            }
        }
    }))
}

/// Serves another edge's request.
pub(crate) async fn serve(
    objects: &Arc<StoredObjects>,
    peer: &mesh::NodeIdentity,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    if peer.role != Role::Edge {
        return Ok(());
    }
    let request: StoredRequest = receiver.expect(FrameKind::RPC_REQUEST).await?;
    let result = if objects.edge.snapshots.may_send(&request.api_key, &peer.region) {
        execute(objects, request).await
    } else {
        Err(identity::AuthError::ResidencyDenied.into())
    };
    let result = result.map_err(Rejection::into_failure);
    sender.send(FrameKind::RPC_REPLY, &result.as_ref().map(|_body| ())).await?;
    if let Ok(mut body) = result {
        while let Some(chunk) = body.next_chunk().await.map_err(|_broken| MeshError::Reset)? {
            sender.send_data(chunk).await?;
        }
    }
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

async fn query_peer(
    edge: &Edge,
    node: &NodeAddr,
    request: &StoredRequest,
) -> Option<Result<FrameReceiver, CallFailure>> {
    let connection =
        edge.host.timeout(PEER_TIMEOUTS.0, edge.dispatcher.mesh().connect(node)).await.ok()?.ok()?;
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Stored).await.ok()?;
    sender.send(FrameKind::RPC_REQUEST, request).await.ok()?;
    sender.finish().ok()?;
    Some(receiver.expect::<Result<(), CallFailure>>(FrameKind::RPC_REPLY).await.ok()?.map(|()| receiver))
}

async fn execute(
    objects: &Arc<StoredObjects>,
    StoredRequest { api_key, operation }: StoredRequest,
) -> Result<ResponseBody, Rejection> {
    let edge = &objects.edge;
    let caller = edge.identify(Ok(api_key))?;
    let (owner, own) = (caller.owner(), Arc::clone(objects));
    let json = match operation {
        StoredOperation::Resume(request, after) => {
            return resumable::attach(objects, &caller, (request, api_key), after);
        }
        StoredOperation::Content(id) => return files::content(objects, &owner, &id).await,
        StoredOperation::Files => ObjectStore::open(objects).await?.list(&owner, files::PREFIX),
        StoredOperation::Batches => ObjectStore::open(objects).await?.list(&owner, batch::PREFIX),
        StoredOperation::File(id) => {
            ObjectStore::open(objects).await?.find(&owner, files::PREFIX, &id)?.to_json()
        }
        StoredOperation::Batch(id) => {
            ObjectStore::open(objects).await?.find(&owner, batch::PREFIX, &id)?.to_json()
        }
        StoredOperation::Delete(id) => run_to_completion(edge, files::delete(own, owner, id)).await?,
        StoredOperation::Cancel(id) => run_to_completion(edge, batch::cancel(own, owner, id)).await?,
        StoredOperation::Submit(order, attribution) => {
            run_to_completion(
                edge,
                batch::submit(own, owner, api_key, BatchRequest::read(&order)?, attribution),
            )
            .await?
        }
    };
    Ok(ResponseBody::buffered(json.to_string().into()))
}

/// Runs a change to completion, even if its client disconnects.
async fn run_to_completion(
    edge: &Edge,
    change: impl Future<Output = Result<Value, Rejection>> + Send + 'static,
) -> Result<Value, Rejection> {
    edge.host
        .spawn("kept-change", change)
        .await
        .map_err(|_gone| std::io::Error::from(std::io::ErrorKind::Interrupted))?
}

fn new_id(edge: &Edge, prefix: &str) -> String {
    format!("{prefix}{:032x}-{}", RequestId::new(edge.host.wall(), edge.host.random_u128()).0, edge.node.name)
}
