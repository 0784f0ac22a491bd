//! The other edges as holders of stored objects: which exist, and how long to wait for each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, Role};
use mesh::{MeshConnection, PeerLinks};
use runtime::Lock;
use tokio::sync::watch;
use wire::control::NodeAddr;

use crate::pipeline::context::NodeContext;
use crate::regions::RegionSteering;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An edge that central no longer lists is expected back for this long.
const MEMORY: Duration = Duration::from_secs(3_600);

/// Links to the other edges, and when each was last heard.
#[derive(Debug)]
pub(crate) struct PeerEdges {
    node: Arc<NodeContext>,
    pub(super) links: PeerLinks,
    pub(super) regions: Arc<RegionSteering>,
    silent: watch::Receiver<Arc<BTreeSet<Name>>>,
    last_heard: Lock<BTreeMap<Name, Mono>>,
}

impl PeerEdges {
    pub(crate) fn new(node: &Arc<NodeContext>, links: PeerLinks, regions: &Arc<RegionSteering>) -> Self {
        let (regions, silent) = (Arc::clone(regions), regions.watch_silent_nodes());
        Self { node: Arc::clone(node), links, regions, silent, last_heard: Lock::default() }
    }

    /// The other edges that central lists.
    pub(crate) fn listed(&self) -> Vec<NodeAddr> {
        let nodes = self.node.snapshots.nodes();
        nodes.iter().filter(|one| one.role == Role::Edge && one.name != self.node.name).cloned().collect()
    }

    /// Those of this region, in an order that depends on `key` (rendezvous hashing). Silent ones come last.
    pub(crate) fn siblings(&self, key: &str) -> Vec<NodeAddr> {
        let mut all = self.listed();
        all.retain(|one| one.region == self.node.region);
        all.sort_by_cached_key(|one| (self.is_silent(&one.name, Duration::ZERO), rank(key, &one.name)));
        all
    }

    /// Whether this edge is the one of its region that does the periodic work for `key`.
    pub(crate) fn is_responsible(&self, key: &str) -> bool {
        self.siblings(key).first().is_none_or(|first| {
            self.is_silent(&first.name, Duration::ZERO) || rank(key, &self.node.name) < rank(key, &first.name)
        })
    }

    /// Whether an edge is silent, and has been for `at_least`.
    pub(crate) fn is_silent(&self, edge: &Name, at_least: Duration) -> bool {
        let is_silent = self.silent.borrow().contains(edge);
        is_silent && self.regions.silence(edge) >= at_least
    }

    /// Whether an edge has not been heard for `at_least`, whether or not central lists it.
    pub(crate) fn is_unheard(&self, edge: &Name, at_least: Duration) -> bool {
        self.last_heard.lock().get(edge).is_none_or(|at| self.node.host.now().since(*at) >= at_least)
    }

    /// Waits until [`Self::is_silent`] holds.
    pub(crate) async fn silence(&self, edge: &Name, at_least: Duration) {
        while !self.is_silent(edge, at_least) {
            self.node.host.sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn connect(&self, edge: &NodeAddr) -> Option<MeshConnection> {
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

fn rank(key: &str, edge: &Name) -> [u8; 32] {
    blake3::hash(format!("{edge} {key}").as_bytes()).into()
}
