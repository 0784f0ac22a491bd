//! Ids of files and batches, and the way from an id to an edge that can serve it.
//!
//! An id is a prefix, 32 hexadecimal digits, `-` and the name of the edge that made it. The last digits are a hash of
//! its region. That edge is asked first, or else one of that region, and then all others, because a handover may have
//! taken the object anywhere. Ids of earlier releases name no region.

use std::time::Duration;

use base::{Code, RegionName, RequestId, WallMs};
use edge_front::ingress::{BodyEnd, ResponseBody};
use edge_front::rejection::Rejection;
use edge_pipeline::services::Edge;
use edge_stages::store::peers::EdgeSearch;
use futures_util::future::join;
use mesh::GONE_AFTER;
use serde_json::Value;
use wire::control::NodeAddr;
use wire::exchange::STORED;
use wire::stored::{StoredOperation, StoredRequest};

use super::{batch, execute, files, store};
use crate::EndpointRequest;

/// The time until another edge starts its response, and the longest wait for an object that is being moved.
const TIMEOUT: Duration = Duration::from_secs(20);

const RETRY_DELAY: Duration = Duration::from_millis(100);

const REGION_MASK: u128 = 0xFFFF_FFFF;

pub(super) fn new_id(edge: &Edge, prefix: &str) -> String {
    let number = RequestId::new(edge.host.wall(), edge.host.random_u128()).0;
    format!("{prefix}{:032x}-{}", (number & !REGION_MASK) | region_hash(&edge.node.region), edge.node.name)
}

/// The number and the edge in an id. `None` if no edge can have made it, so a valid id is safe in a path.
pub(super) fn parse_id(id: &str) -> Option<(u128, base::Name)> {
    let rest = id.strip_prefix(files::PREFIX).or_else(|| id.strip_prefix(batch::PREFIX))?;
    let (number, edge) = rest.split_once('-').filter(|(number, _edge)| number.len() == 32)?;
    Some((u128::from_str_radix(number, 16).ok()?, edge.parse().ok()?))
}

fn region_hash(region: &RegionName) -> u128 {
    crc32c::crc32c(region.as_str().as_bytes()).into()
}

/// Runs a client's operation on the file or batch `id`, wherever that is.
pub(crate) async fn query(
    endpoint: &EndpointRequest,
    id: &str,
    operation: StoredOperation,
) -> Result<ResponseBody, Rejection> {
    let edge = &endpoint.edge;
    let caller = endpoint.caller()?;
    if edge.responses.has_deleted(&caller.owner(), id, WallMs::default()) {
        return Err(store::not_found(files::PREFIX));
    }
    let request = StoredRequest { api_key: endpoint.key?, operation };
    // A change is sent to one edge only, so a read must find that edge first.
    let read = match &request.operation {
        StoredOperation::Delete(_) | StoredOperation::Submit(..) => StoredOperation::File(id.to_owned()),
        StoredOperation::Cancel(_) => StoredOperation::Batch(id.to_owned()),
        read => read.clone(),
    };
    let read = StoredRequest { api_key: request.api_key, operation: read };
    let deadline = edge.host.now() + TIMEOUT;
    let mut patience = Duration::ZERO;
    loop {
        let result = match Box::pin(find(endpoint, id, &read, patience)).await {
            Ok((_holder, body)) if read == request => Ok(body),
            Ok((None, _body)) => Box::pin(execute(&endpoint.objects, request.clone())).await,
            Ok((Some(holder), _body)) => ask(edge, &holder, &request, GONE_AFTER).await,
            // The edge may have just handed the object over and exited, or be silent only briefly.
            Err(error) if error.code() == Code::MeshUnreachable && patience.is_zero() => {
                patience = GONE_AFTER;
                continue;
            }
            Err(error) => Err(error),
        };
        if result.is_ok() && matches!(request.operation, StoredOperation::Delete(_)) {
            // An interrupted handover may have left a copy at another edge.
            Box::pin(edge.responses.announce_deletion(&caller.owner(), id)).await;
        } else if parse_id(id).is_some() && result.as_ref().is_err_and(|error| error.code() == Code::NotFound)
        {
            edge.responses.confirm_missing(&caller, id)?;
        }
        if !result.as_ref().is_err_and(|error| error.code() == Code::Draining) || edge.host.now() >= deadline
        {
            return result;
        }
        edge.host.sleep(RETRY_DELAY).await;
    }
}

/// Runs a client's operation at the edge `name`, or here if that is no other edge.
pub(crate) async fn query_edge(
    endpoint: &EndpointRequest,
    name: &str,
    operation: StoredOperation,
) -> Result<ResponseBody, Rejection> {
    let edges = allowed_edges(endpoint)?;
    let request = StoredRequest { api_key: endpoint.key?, operation };
    let other = edges.into_iter().find(|one| one.name.as_str() == name);
    match other {
        Some(other) => ask(&endpoint.edge, &other, &request, GONE_AFTER).await,
        None => Box::pin(execute(&endpoint.objects, request)).await,
    }
}

/// The objects that all edges list, with duplicates, and the number of edges whose objects are missing.
pub(crate) async fn list(
    endpoint: &EndpointRequest,
    operation: StoredOperation,
) -> Result<(Vec<Value>, usize), Rejection> {
    let edges = allowed_edges(endpoint)?;
    let request = StoredRequest { api_key: endpoint.key?, operation };
    let edge = &*endpoint.edge;
    let request = &request;
    let mut search = EdgeSearch::new(&edge.node, edge.responses.bucket.is_some(), Duration::ZERO);
    for other in edges {
        search.add(other.clone(), true, async move {
            read_list(edge, ask(edge, &other, request, Duration::ZERO).await.map_err(drop)?).await.ok_or(())
        });
    }
    let mut others = Vec::<Value>::new();
    let collecting = async {
        while let Some((_other, list)) = search.next().await {
            others.extend(list);
        }
    };
    let (own, ()) = join(Box::pin(execute(&endpoint.objects, request.clone())), collecting).await;
    let mut all = read_list(edge, own?).await.unwrap_or_default();
    all.extend(others);
    Ok((all, search.failures().count() + edge.responses.absent_regions(&endpoint.caller()?)))
}

async fn read_list(edge: &Edge, body: ResponseBody) -> Option<Vec<Value>> {
    serde_json::from_slice(&body.read_to_end(edge.dispatcher.response_memory()).await.ok()?).ok()
}

/// The first successful response to `read`, and the edge that gave it, unless that is this one.
async fn find(
    endpoint: &EndpointRequest,
    id: &str,
    read: &StoredRequest,
    patience: Duration,
) -> Result<(Option<NodeAddr>, ResponseBody), Rejection> {
    let edge = &*endpoint.edge;
    let peers = &endpoint.edge.responses.peers;
    let is_batch = matches!(read.operation, StoredOperation::Batch(_));
    let prefix = if is_batch { batch::PREFIX } else { files::PREFIX };
    let (number, creator) = parse_id(id).ok_or_else(|| store::not_found(prefix))?;
    let is_home = |region: &RegionName| region_hash(region) == (number & REGION_MASK);
    let mut edges = allowed_edges(endpoint)?;
    edges.sort_by_cached_key(|one| {
        (!is_home(&one.region), peers.is_silent(&one.name, Duration::ZERO), one.name != creator)
    });
    let failure = match Box::pin(execute(&endpoint.objects, read.clone())).await {
        Ok(body) => return Ok((None, body)),
        Err(error) => error,
    };
    let mut search = EdgeSearch::new(&edge.node, edge.responses.bucket.is_some(), TIMEOUT);
    for (rank, other) in edges.iter().enumerate() {
        let is_likely = rank == 0 && is_home(&other.region) && !peers.is_silent(&other.name, Duration::ZERO);
        search.add(other.clone(), is_likely, ask(edge, other, read, patience));
    }
    if let Some((holder, body)) = search.next().await {
        return Ok((Some(holder), body));
    }
    let moving = search.failed.iter().map(|(_, error)| error).find(|error| error.code() == Code::Draining);
    let mut errors = moving.into_iter().chain([&failure]).chain(search.failures());
    Err(errors.find(|error| error.code() != Code::NotFound).unwrap_or(&failure).clone())
}

/// The other edges from which residency allows a client to fetch objects.
fn allowed_edges(endpoint: &EndpointRequest) -> Result<Vec<NodeAddr>, Rejection> {
    // Authentication checks residency, so nothing is brought into a region where it is not allowed.
    let edge = &endpoint.edge;
    let caller = endpoint.caller()?;
    let mut edges = edge.responses.peers.listed();
    edges.retain(|from| {
        caller.residency().allows(&from.region)
            && caller.principal().steering.of_work_in(&from.region).allows(&edge.node.region)
    });
    Ok(edges)
}

async fn ask(
    edge: &Edge,
    other: &NodeAddr,
    request: &StoredRequest,
    patience: Duration,
) -> Result<ResponseBody, Rejection> {
    let peers = &edge.responses.peers;
    let exchange = Box::pin(async { peers.connect(other).await?.send_request(&STORED, request).await.ok() });
    let Some((reply, mut receiver)) = peers.ask(&other.name, patience, TIMEOUT, exchange).await else {
        let message = "The node that stores this object is unreachable. Retry shortly.";
        return Err(Rejection::new(Code::MeshUnreachable, message));
    };
    reply?;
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
