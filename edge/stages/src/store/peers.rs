//! The other edges as holders of stored objects: which exist, how long to wait for each, and the search among them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, RegionName, Role};
use edge_link::regions::RegionSteering;
use edge_route::context::NodeContext;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use mesh::{MeshConnection, PeerLinks};
use runtime::{BoxFuture, Host, Lock};
use tokio::sync::watch;
use wire::control::NodeAddr;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An edge that central no longer lists is expected back for this long.
const MEMORY: Duration = Duration::from_secs(3_600);

/// Links to the other edges, and when each was last heard.
#[derive(Debug)]
pub struct PeerEdges {
    node: Arc<NodeContext>,
    pub(super) links: PeerLinks,
    pub(super) regions: Arc<RegionSteering>,
    silent: watch::Receiver<Arc<BTreeSet<Name>>>,
    last_heard: Lock<BTreeMap<Name, Mono>>,
}

/// One query to several edges. Those that probably have the object get a head start, until all of them have replied.
pub struct EdgeSearch<'a, T, E> {
    host: &'a Host,
    asked: FuturesUnordered<EdgeReply<'a, T, E>>,
    held_back: Vec<EdgeReply<'a, T, E>>,
    head_start_end: Mono,
    /// The edges that gave no complete reply.
    pub failed: Vec<(NodeAddr, E)>,
    /// The regions whose buckets have answered. Their edges hold little else.
    pub(super) covered: BTreeSet<RegionName>,
}

type EdgeReply<'a, T, E> = BoxFuture<'a, (NodeAddr, Result<T, E>)>;

impl PeerEdges {
    pub fn new(node: &Arc<NodeContext>, links: PeerLinks, regions: &Arc<RegionSteering>) -> Self {
        let (regions, silent) = (Arc::clone(regions), regions.watch_silent_nodes());
        Self { node: Arc::clone(node), links, regions, silent, last_heard: Lock::default() }
    }

    /// The other edges that central lists.
    pub fn listed(&self) -> Vec<NodeAddr> {
        let nodes = self.node.snapshots.nodes();
        nodes.iter().filter(|one| one.role == Role::Edge && one.name != self.node.name).cloned().collect()
    }

    /// Whether central is removing this edge.
    pub fn is_leaving(&self) -> bool {
        self.links.endpoint().directory().current().leaving.contains(&self.node.name)
    }

    /// Those of this region, in an order that depends on `key` (rendezvous hashing). Silent ones come last.
    pub fn siblings(&self, key: &str) -> Vec<NodeAddr> {
        let mut all = self.listed();
        all.retain(|one| one.region == self.node.region);
        all.sort_by_cached_key(|one| (self.is_silent(&one.name, Duration::ZERO), rank(key, &one.name)));
        all
    }

    /// Whether this edge is the one of its region that does the periodic work for `key`.
    pub fn is_responsible(&self, key: &str) -> bool {
        self.siblings(key).first().is_none_or(|first| {
            self.is_silent(&first.name, Duration::ZERO) || rank(key, &self.node.name) < rank(key, &first.name)
        })
    }

    /// Whether an edge is silent, and has been for `at_least`.
    pub fn is_silent(&self, edge: &Name, at_least: Duration) -> bool {
        let is_silent = self.silent.borrow().contains(edge);
        is_silent && self.regions.silence(edge) >= at_least
    }

    /// Whether an edge has not been heard for `at_least`, whether or not central lists it.
    pub fn is_unheard(&self, edge: &Name, at_least: Duration) -> bool {
        self.last_heard.lock().get(edge).is_none_or(|at| self.node.host.now().since(*at) >= at_least)
    }

    /// Runs an exchange with an edge. Gives up after `timeout`, or once the edge has been silent for `patience`.
    pub async fn ask<T>(
        &self,
        edge: &Name,
        patience: Duration,
        timeout: Duration,
        exchange: BoxFuture<'_, Option<T>>,
    ) -> Option<T> {
        let silence = async {
            while !self.is_silent(edge, patience) {
                self.node.host.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = silence => None,
            reply = self.node.host.timeout(timeout, exchange) => reply.ok().flatten(),
        }
    }

    pub async fn connect(&self, edge: &NodeAddr) -> Option<MeshConnection> {
        self.node.host.timeout(CONNECT_TIMEOUT, self.links.connect(edge)).await.ok()?.ok()
    }

    /// Notes and returns the edges that are not silent.
    pub(super) fn observe(&self) -> Vec<NodeAddr> {
        let now = self.node.host.now();
        let mut heard = self.listed();
        heard.retain(|one| !self.is_silent(&one.name, Duration::ZERO));
        let mut last_heard = self.last_heard.lock();
        last_heard.retain(|_edge, at| now.since(*at) < MEMORY);
        last_heard.extend(heard.iter().map(|one| (one.name.clone(), now)));
        heard
    }

    /// The edges that were heard lately and are no longer listed.
    pub(super) fn unlisted(&self) -> BTreeSet<Name> {
        let listed = self.listed();
        self.last_heard
            .lock()
            .keys()
            .filter(|name| listed.iter().all(|one| one.name != **name))
            .cloned()
            .collect()
    }
}

impl<'a, T: Send + 'a, E: Send + 'a> EdgeSearch<'a, T, E> {
    /// With `has_bucket`, the caller reads this region's bucket itself.
    pub fn new(node: &'a NodeContext, has_bucket: bool, head_start: Duration) -> Self {
        Self {
            host: &node.host,
            asked: FuturesUnordered::new(),
            held_back: Vec::new(),
            head_start_end: node.host.now() + head_start,
            failed: Vec::new(),
            covered: has_bucket.then(|| node.region.clone()).into_iter().collect(),
        }
    }

    /// Adds the request to one edge. Nothing is sent before [`Self::next`].
    pub fn add(
        &mut self,
        edge: NodeAddr,
        is_likely: bool,
        request: impl Future<Output = Result<T, E>> + Send + 'a,
    ) {
        let reply: EdgeReply<'a, T, E> = Box::pin(async move { (edge, request.await) });
        if is_likely { self.asked.push(reply) } else { self.held_back.push(reply) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.asked.is_empty() && self.held_back.is_empty()
    }

    /// The next successful reply.
    pub async fn next(&mut self) -> Option<(NodeAddr, T)> {
        while !self.is_empty() {
            let head_start = self.head_start_end.since(self.host.now());
            let reply = if self.held_back.is_empty() {
                self.asked.next().await
            } else {
                self.host.timeout(head_start, self.asked.next()).await.ok().flatten()
            };
            match reply {
                Some((edge, Ok(reply))) => return Some((edge, reply)),
                Some((edge, Err(error))) => self.failed.push((edge, error)),
                None => self.asked.extend(self.held_back.drain(..)),
            }
        }
        None
    }

    /// The errors of the edges that may have an object which no reply had.
    pub fn failures(&self) -> impl Iterator<Item = &E> {
        self.failed.iter().filter(|(edge, _)| !self.covered.contains(&edge.region)).map(|(_, error)| error)
    }
}

fn rank(key: &str, edge: &Name) -> [u8; 32] {
    blake3::hash(format!("{edge} {key}").as_bytes()).into()
}
