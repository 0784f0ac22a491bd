//! Requests between the response stores of edges.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Feature, Name, RegionName, WallMs};
use edge_front::identity::Caller;
use mesh::{FrameReceiver, FrameSender, GONE_AFTER, MeshError, NodeIdentity};
use wire::codec;
use wire::control::NodeAddr;
use wire::exchange::RESPONSES;
use wire::frame::FrameKind;
use wire::responses::{StoreQuery, StoreRecord, StoreReply, StoreRequest};
use wire::stored::ObjectOwner;

use super::bucket::records::BucketRecords;
use super::lookup::{LookupError, Requester};
use super::peers::EdgeSearch;
use super::{ResponseStore, Stage, TICK, catch_up, table};

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Other regions are asked for a record only if no edge of this one has sent it within this time.
const REMOTE_DELAY: Duration = Duration::from_millis(10);

/// The edges that are asked in another region that has a bucket.
const EDGES_PER_BUCKET: usize = 2;

/// A reply takes no further records once it has this many bytes. The asking edge then asks for the rest.
const MAX_REPLY_BYTES: usize = 8 << 20;

/// The replies of other edges to one query.
pub(super) type Replies<'a> = EdgeSearch<'a, StoreReply, LookupError>;

impl<'a> Replies<'a> {
    /// Prepares a query to the edges within the caller's residency. An edge that has expired is not asked.
    pub(super) fn for_query(store: &'a ResponseStore, requester: &Requester, query: StoreQuery) -> Self {
        let is_deletion = matches!(query, StoreQuery::Delete(_));
        let has_content = !is_deletion && !matches!(query, StoreQuery::Head(_));
        let residency = if has_content { &requester.residency } else { &requester.tenant_residency };
        let mut edges = store.peers.listed();
        edges.retain(|edge| residency.allows(&edge.region));
        if !is_deletion {
            skip_redundant(store, &mut edges);
        }
        let request = Arc::new(request(store, &requester.owner, query));
        let has_bucket = store.shared.is_some();
        let mut search = Self::new(&store.node, has_bucket, REMOTE_DELAY);
        for edge in edges {
            let request = Arc::clone(&request);
            let is_sibling = edge.region == store.node.region;
            let is_redundant =
                if is_sibling { has_bucket } else { store.bucket_edges.lock().contains(&edge.name) };
            let patience = if is_deletion || is_redundant { Duration::ZERO } else { GONE_AFTER };
            search.add(edge.clone(), is_sibling || is_deletion || has_bucket, async move {
                let reply = ask(store, &edge, &request, patience).await.ok_or(LookupError::Unreachable);
                reply.inspect_err(|_error| store.metrics.count("peer_unreachable"))
            });
        }
        search
    }

    /// Takes the next reply, and notes whether it covers its region's bucket.
    pub(super) async fn receive(&mut self, store: &ResponseStore) -> Option<StoreReply> {
        let (edge, reply) = self.next().await?;
        store.bucket_edges.lock().remove(&edge.name);
        match reply.bucket_answered {
            Some(true) => {
                store.bucket_edges.lock().insert(edge.name);
                self.covered.insert(edge.region);
            }
            Some(false) => self.failed.push((edge, LookupError::BucketUnavailable)),
            None => {}
        }
        Some(reply)
    }
}

impl ResponseStore {
    /// The number of regions that may have a caller's objects where no search reaches them.
    pub fn absent_regions(&self, caller: &Caller) -> usize {
        let directory = self.peers.links.endpoint().directory().current();
        let has_bucket = |region: &RegionName| {
            let known = self.bucket_edges.lock();
            (self.bucket.is_some() && *region == self.node.region)
                || self.peers.listed().iter().any(|edge| edge.region == *region && known.contains(&edge.name))
        };
        directory.absent.iter().filter(|one| caller.residency().allows(*one) && !has_bucket(one)).count()
    }

    /// Fails unless an object that no search has found is certain not to exist.
    pub fn confirm_missing(&self, caller: &Caller, id: &str) -> Result<(), LookupError> {
        let is_certain =
            self.absent_regions(caller) == 0 || self.has_deleted(&caller.owner(), id, WallMs::default());
        if is_certain { Ok(()) } else { Err(LookupError::Unreachable) }
    }
}

/// Of the edges that answer from the same bucket, keeps a few that are not silent.
fn skip_redundant(store: &ResponseStore, edges: &mut Vec<NodeAddr>) {
    let known = store.bucket_edges.lock();
    if known.is_empty() {
        return;
    }
    edges.sort_by_cached_key(|edge| {
        (store.peers.is_silent(&edge.name, Duration::ZERO), store.node.host.random_u64())
    });
    let mut asked = BTreeMap::<RegionName, usize>::new();
    edges.retain(|edge| {
        !known.contains(&edge.name)
            || *asked.entry(edge.region.clone()).and_modify(|count| *count += 1).or_insert(1)
                <= EDGES_PER_BUCKET
    });
}

/// Observes the other edges, and repeats to each the deletions that it has missed. Never returns.
pub(super) async fn follow_peers(store: &ResponseStore) {
    loop {
        store.node.host.sleep(TICK).await;
        let mut heard = store.peers.observe();
        store.bucket_edges.lock().retain(|name| heard.iter().any(|edge| edge.name == *name));
        let lagging = store.missed_deletions.lock().lagging();
        heard.retain(|edge| lagging.contains(&edge.name));
        let repeats: Vec<_> = heard.iter().map(|edge| repeat_deletions(store, edge)).collect();
        drop(store.node.host.timeout(2 * TICK, futures_util::future::join_all(repeats)).await);
    }
}

async fn repeat_deletions(store: &ResponseStore, edge: &NodeAddr) {
    let missed = store.missed_deletions.lock().missed_by(&edge.name);
    for (owner, id) in missed {
        // The edge may have written its copy to the bucket in the meantime.
        let request =
            StoreRequest { has_bucket: false, ..request(store, &owner, StoreQuery::Delete(id.clone())) };
        let reply = ask(store, edge, &request, Duration::ZERO).await;
        if reply.is_none_or(|reply| reply.bucket_answered == Some(false)) {
            return;
        }
        store.missed_deletions.lock().confirm(&edge.name, owner, id);
    }
}

fn request(store: &ResponseStore, owner: &ObjectOwner, query: StoreQuery) -> StoreRequest {
    let caller = Some(owner.clone());
    let has_bucket = store.shared.is_some();
    StoreRequest { tenant: owner.tenant.name.clone(), query, caller, has_bucket }
}

pub(super) async fn ask(
    store: &ResponseStore,
    edge: &NodeAddr,
    request: &StoreRequest,
    patience: Duration,
) -> Option<StoreReply> {
    let exchange = async {
        let connection = store.peers.connect(edge).await?;
        let (mut sender, mut receiver) = connection.open_request(&RESPONSES, request).await.ok()?;
        sender.finish().ok()?;
        let mut reply = store.reply_memory.for_tenant(&request.tenant).buffer();
        while let Some(frame) = receiver.recv().await.ok()? {
            if frame.kind == FrameKind::DATA {
                reply.push(frame.payload).ok()?;
            }
        }
        codec::decode_state(&reply.finish()).ok()
    };
    store.peers.ask(&edge.name, patience, REPLY_TIMEOUT, Box::pin(exchange)).await
}

/// Serves another edge's request.
pub async fn serve(
    store: &ResponseStore,
    peer: &NodeIdentity,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let request = receiver.receive_request(&RESPONSES).await?;
    // Two edges that start together must not wait for each other's deletions.
    let is_catching_up = matches!(request.query, StoreQuery::Deletions(_));
    store.reach(if is_catching_up { Stage::Loaded } else { Stage::Current }).await;
    let answer = Box::pin(answer(store, peer, request)).await.map_err(|_disk| MeshError::Reset)?;
    let encoded = codec::encode_state(&answer).map_err(|_large| MeshError::Reset)?;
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
    StoreRequest { tenant, query, caller, has_bucket }: StoreRequest,
) -> io::Result<StoreReply> {
    let snapshot = store.node.snapshots.load();
    let mut reply = StoreReply::default();
    // A request for deletions has no caller.
    let owner =
        caller.unwrap_or_else(|| ObjectOwner { tenant: tenant.into(), app: Name::mesh(), user: None });
    // Both the tenant's present residency and that of the call which made a record must allow the peer's region.
    let known = snapshot.catalog().tenant(&owner.tenant);
    let is_allowed = known.is_some_and(|known| known.steering.residency.allows(&peer.region));
    let mut in_bucket = None;
    if let Some(shared) =
        store.shared.as_ref().filter(|_shared| !has_bucket || peer.region != store.node.region)
    {
        let result = query_bucket(store, shared, &owner, &query).await;
        reply.bucket_answered = Some(result.is_ok());
        in_bucket = result.unwrap_or_default();
    }
    let get = |id: &String| {
        store.get(&owner, id).filter(|record| is_allowed && record.residency.allows(&peer.region))
    };
    match query {
        StoreQuery::Find(ids) => reply.records = read(store, ids.iter().filter_map(get).collect()).await?,
        StoreQuery::Chain(id) => {
            let parent = |record: &Arc<StoreRecord>| get(record.turn.as_ref()?.previous.as_ref()?);
            let chain =
                std::iter::successors(get(&id), parent).take(store.config.chain_length as usize).collect();
            reply.records = read(store, chain).await?;
        }
        StoreQuery::Head(id) => {
            reply
                .records
                .extend(store.get(&owner, &id).filter(|_record| is_allowed).map(|one| table::head(&one)));
        }
        StoreQuery::Foreign(ids) => reply.matched = store.foreign(&owner, &ids).cloned().or(in_bucket),
        StoreQuery::Delete(id) => {
            // From this level on, the asking edge has found the response first.
            let is_known = store.node.host.formats().supports(Feature::DurableResponses);
            reply.matched = store.delete(&owner, &id, is_known).await?.then_some(id).or(in_bucket);
        }
        StoreQuery::Deletions(since) => reply.records = catch_up::page(store, since),
    }
    Ok(reply)
}

/// Caches the records that a query asks for, or returns the id that it matches.
async fn query_bucket(
    store: &ResponseStore,
    shared: &BucketRecords,
    owner: &ObjectOwner,
    query: &StoreQuery,
) -> io::Result<Option<String>> {
    match query {
        StoreQuery::Deletions(_) => Ok(None),
        StoreQuery::Find(_) | StoreQuery::Chain(_) | StoreQuery::Head(_) => {
            store.download(shared, owner, query, MAX_REPLY_BYTES).await.map(|_cached| None)
        }
        StoreQuery::Foreign(ids) => shared.foreign(owner, ids).await,
        StoreQuery::Delete(id) => Ok(shared.delete(owner, id).await?.then(|| id.clone())),
    }
}

/// Reads the first records whole, each once.
async fn read(store: &ResponseStore, records: Vec<Arc<StoreRecord>>) -> io::Result<Vec<StoreRecord>> {
    let mut taken = Vec::new();
    let mut seen = BTreeSet::new();
    let mut bytes = 0;
    for record in records {
        if bytes < MAX_REPLY_BYTES
            && seen.insert(record.ids.first().cloned())
            && let Some(whole) = store.whole(record).await?
        {
            bytes += table::size(&whole);
            taken.push(Arc::unwrap_or_clone(whole));
        }
    }
    Ok(taken)
}
