//! Requests between the response stores of edges. They need format level 2; below it, each edge is on its own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, Only, Role, Since};
use futures_util::stream::FuturesUnordered;
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity};
use wire::catalog::Residency;
use wire::codec;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;
use wire::responses::{StoreQuery, StoreRecord, StoreReply, StoreRequest};
use wire::stored::ObjectOwner;

use super::{ResponseStore, table};

/// The format level that adds these requests, and the tenants' grants.
pub(crate) const LEVEL: u16 = 2;

/// Timeouts for connecting to another edge, and for its whole reply.
const TIMEOUTS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(5));

/// A reply takes no further records once it has this many bytes. The asking edge then asks for the rest.
const MAX_REPLY_BYTES: usize = 8 << 20;

/// Sends a query to every other edge within `residency`. Yields the replies as they arrive, and `None` for each edge
/// that gave none.
pub(super) fn ask_all<'a>(
    store: &'a ResponseStore,
    (owner, residency): (&ObjectOwner, &Residency),
    query: StoreQuery,
) -> FuturesUnordered<impl Future<Output = Option<StoreReply>> + use<'a>> {
    let request = Arc::new(StoreRequest {
        tenant: owner.tenant.name.clone(),
        query,
        caller: Since(Some(owner.clone())),
    });
    let is_supported = store.node.host.formats().in_force() >= LEVEL;
    let is_asked = |node: &&NodeAddr| {
        is_supported
            && node.role == Role::Edge
            && node.name != store.node.name
            && residency.allows(&node.region)
    };
    let one = |node: &NodeAddr| {
        let (node, request) = (node.clone(), Arc::clone(&request));
        async move {
            let reply = store.node.host.timeout(TIMEOUTS.1, ask(store, &node, &request)).await.ok().flatten();
            if reply.is_none() {
                store.metrics.count("peer_unreachable");
            }
            reply
        }
    };
    store.node.snapshots.nodes().iter().filter(is_asked).map(one).collect()
}

async fn ask(store: &ResponseStore, node: &NodeAddr, request: &StoreRequest) -> Option<StoreReply> {
    let connection = store.node.host.timeout(TIMEOUTS.0, store.links.connect(node)).await.ok()?.ok()?;
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Responses(Only(()))).await.ok()?;
    sender.send(FrameKind::RPC_REQUEST, request).await.ok()?;
    sender.finish().ok()?;
    let mut reply = store.reply_memory.for_tenant(&request.tenant).buffer();
    while let Some(frame) = receiver.recv().await.ok()? {
        if frame.kind == FrameKind::DATA {
            reply.push(frame.payload).ok()?;
        }
    }
    codec::decode_state(&reply.finish()).ok()
}

/// Serves another edge's request.
pub(crate) async fn serve(
    store: &ResponseStore,
    peer: &NodeIdentity,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    if peer.role != Role::Edge {
        return Ok(());
    }
    let request: StoreRequest = receiver.expect(FrameKind::RPC_REQUEST).await?;
    store.loaded().await;
    let encoded =
        codec::encode_state(&answer(store, peer, request).await).map_err(|_large| MeshError::Reset)?;
    let mut reply = store.reply_memory.buffer();
    reply.push(encoded.into()).map_err(|_full| MeshError::Reset)?;
    sender.send_data(reply.finish()).await?;
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

async fn answer(
    store: &ResponseStore,
    peer: &NodeIdentity,
    StoreRequest { tenant, query, caller }: StoreRequest,
) -> StoreReply {
    let (snapshot, mut reply) = (store.node.snapshots.load(), StoreReply::default());
    // Below level 3 neither requests nor records name an app.
    let owner =
        caller.0.unwrap_or_else(|| ObjectOwner { tenant: tenant.into(), app: Name::mesh(), user: None });
    // Both the tenant's present residency and that of the call which made a record must allow the peer's region.
    let known = snapshot.catalog().tenant(&owner.tenant);
    let is_allowed = known.is_some_and(|known| known.steering.residency.allows(&peer.region));
    let get = |id: &String| {
        store.get(&owner, id).filter(|record| is_allowed && record.residency.allows(&peer.region))
    };
    match query {
        StoreQuery::Find(ids) => reply.records = within_limit(ids.iter().filter_map(get)),
        StoreQuery::Chain(id) => {
            let parent = |record: &Arc<StoreRecord>| get(record.turn.as_ref()?.previous.as_ref()?);
            let chain = std::iter::successors(get(&id), parent);
            reply.records = within_limit(chain.take(store.config.chain_length as usize));
        }
        StoreQuery::Foreign(ids) => reply.matched = store.foreign(&owner, &ids).cloned(),
        StoreQuery::Delete(id) => reply.matched = store.delete(&owner, &id).await.then_some(id),
    }
    reply
}

/// The first records, each once.
fn within_limit(records: impl Iterator<Item = Arc<StoreRecord>>) -> Vec<StoreRecord> {
    let (mut taken, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    for record in records.filter(|record| seen.insert(record.ids.first().cloned())) {
        bytes += table::size(&record);
        taken.push(StoreRecord::clone(&record));
        if bytes >= MAX_REPLY_BYTES {
            break;
        }
    }
    taken
}
