//! One persistent connection per node, and more while calls fill it. Concurrent callers share a dial, dead connections
//! are dropped, and dials are retried with exponential backoff.
//!
//! Two nodes of the same role share one connection, whichever dialled it, and both serve its streams. To avoid
//! simultaneous dials, the node whose name sorts later waits briefly ([`PeerLinks::prepare`]), unless it needs the
//! connection now ([`PeerLinks::connect`]).
//!
//! A failed dial is cached ([`MeshError::BackingOff`]), so that callers fail over at once and a recovering node is not
//! flooded. Cancelling one caller does not cancel a shared dial. Callers wait only briefly for a node that has just
//! failed, while the dial continues in the background.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Mono, Name, RegionName, Role};
use runtime::Lock;
use tokio::sync::watch;
use wire::control::NodeAddr;

use crate::{ConnectionPurpose, ExpectedPeer, MeshConnection, MeshEndpoint, MeshError};

/// Backoff after the first failure. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum backoff for call connections, where other nodes can serve instead.
const MAX_BACKOFF: Duration = Duration::from_secs(4);
/// Maximum backoff for a Raft member, which no other node can replace.
const MAX_CONSENSUS_BACKOFF: Duration = Duration::from_millis(500);

/// How long a caller waits for a node whose last dial failed, or whose current dial has already taken this long.
const SUSPECT_DIAL_WAIT: Duration = Duration::from_millis(300);

/// How long the node whose name sorts later waits for the other to dial.
const DIAL_DEFERRAL: Duration = Duration::from_millis(1_500);

/// An outage is logged once, at this many failed dials in a row.
const WARN_AFTER_FAILURES: u32 = 2;

/// How long [`PeerLinks::close_if_gone`] waits for an answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Calls at which a connection is full. The rest of its 2,048 streams is for other traffic, and for ended streams, which
/// QUIC replaces in batches.
const MAX_CALLS: usize = 1_536;
/// Maximum further connections to one node. Beyond them, calls wait for a stream of the first.
const MAX_SPARES: usize = 63;

/// A pool of connections to other nodes, for one purpose. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerLinks {
    shared: Arc<LinksInner>,
}

/// The links by node name, shared by all clones of `PeerLinks`.
#[derive(Debug)]
struct LinksInner {
    endpoint: MeshEndpoint,
    purpose: ConnectionPurpose,
    links: Lock<BTreeMap<Name, Arc<PeerLink>>>,
}

/// The connection to one node, and the state of dialling it.
#[derive(Debug)]
struct PeerLink {
    to: NodeAddr,
    /// The last address other than that of `to` under which a Raft member was requested.
    moved_to: Lock<Option<SocketAddr>>,
    live: Lock<Option<MeshConnection>>,
    /// Further connections, which stay open while they carry calls.
    spares: Lock<Vec<MeshConnection>>,
    /// Held while a spare connection is dialled.
    spare_dial: tokio::sync::Mutex<()>,
    failures: Lock<DialBackoff>,
    /// The dial in progress.
    dial: Lock<Option<PendingDial>>,
    /// When a connection was first found missing.
    missing_since: Lock<Option<Mono>>,
}

/// A dial in progress.
#[derive(Clone, Debug)]
struct PendingDial {
    since: Mono,
    /// The result, once the dial has finished.
    done: watch::Receiver<Option<Result<MeshConnection, MeshError>>>,
}

/// The failed dials to one node: their count, the last error and the earliest time of the next attempt.
#[derive(Debug, Default)]
struct DialBackoff {
    count: u32,
    next_try: Mono,
    last: String,
}

impl PeerLinks {
    /// Creates links for calls and control sessions.
    pub fn new(endpoint: MeshEndpoint) -> Self {
        Self::for_purpose(endpoint, ConnectionPurpose::Calls)
    }

    /// Creates links for `purpose`.
    pub fn for_purpose(endpoint: MeshEndpoint, purpose: ConnectionPurpose) -> Self {
        Self { shared: Arc::new(LinksInner { endpoint, purpose, links: Lock::default() }) }
    }

    /// The local endpoint.
    pub fn endpoint(&self) -> &MeshEndpoint {
        &self.shared.endpoint
    }

    /// Returns an open connection to `node`, dialling if necessary.
    ///
    /// # Errors
    /// [`MeshError`] if the node is unreachable, either side rejects the other, or a backoff is in effect.
    pub async fn connect(&self, node: &NodeAddr) -> Result<MeshConnection, MeshError> {
        let link = self.link(node);
        if let Some(live) = self.existing_connection(&link) {
            return Ok(live);
        }
        let host = self.shared.endpoint.host();
        let failed_before = link.failures.lock().check(host.now())?;
        let dial = self.join_or_start_dial(&link);
        let is_suspect = failed_before || host.now().since(dial.since) >= SUSPECT_DIAL_WAIT;
        let dialled = dialled(dial);
        if is_suspect {
            let unreachable = Err(MeshError::Unreachable { remote: node.mesh });
            host.timeout(SUSPECT_DIAL_WAIT, dialled).await.unwrap_or(unreachable)
        } else {
            dialled.await
        }
    }

    /// Starts a background dial unless `node` is connected, being dialled, in backoff, or expected to dial this node.
    /// Call it periodically to keep a link up: it dials eventually.
    pub fn prepare(&self, node: &NodeAddr) {
        let link = self.link(node);
        if self.existing_connection(&link).is_some() {
            return;
        }
        let now = self.shared.endpoint.host().now();
        let missing_since = *link.missing_since.lock().get_or_insert(now);
        let may_dial = link.failures.lock().check(now).is_ok();
        if may_dial && (now.since(missing_since) >= DIAL_DEFERRAL || self.dials_first(&link.to)) {
            drop(self.join_or_start_dial(&link));
        }
    }

    fn dials_first(&self, to: &NodeAddr) -> bool {
        let endpoint = &self.shared.endpoint;
        !endpoint.shares_with(to.role) || endpoint.identity().node < to.name
    }

    /// Pools a connection that was dialled by address, and remembers that address for later dials of its node.
    pub fn adopt(&self, connection: &MeshConnection) {
        let peer = connection.peer();
        self.shared.endpoint.directory().observe(peer.node.clone(), connection.remote());
        let link = self.shared.links.lock().get(&peer.node).cloned();
        if let Some(link) =
            link.filter(|link| link.live().is_none() && ExpectedPeer::node(&link.to).check(peer).is_ok())
        {
            *link.failures.lock() = DialBackoff::default();
            link.set_live(connection);
        }
    }

    /// Returns the pooled connection to `node` if it is open and not stale. Never dials.
    pub fn live(&self, node: &Name) -> Option<MeshConnection> {
        let link = self.shared.links.lock().get(node).cloned();
        link.and_then(|link| link.live())
    }

    /// As [`Self::live`], but also if the connection is stale. Probes on it let its calls go on soon after an outage.
    pub fn open(&self, node: &Name) -> Option<MeshConnection> {
        let link = self.shared.links.lock().get(node).cloned();
        link.and_then(|link| link.open())
    }

    /// The round-trip time of each open connection.
    pub fn rtts(&self) -> Vec<(Name, Duration)> {
        let links = self.shared.links.lock();
        links.iter().filter_map(|(name, link)| Some((name.clone(), link.live()?.rtt()))).collect()
    }

    /// Removes the links to all nodes that are not `wanted`, and closes their connections once those carry no calls.
    pub fn retain(&self, wanted: impl Fn(&Name) -> bool) {
        self.shared.links.lock().retain(|name, link| {
            let keep = wanted(name);
            if let Some(live) = link.live.lock().as_ref().filter(|_live| !keep) {
                live.liveness().set_spare(true);
                if live.liveness().calls() == 0 {
                    live.close("the node left the mesh");
                }
            }
            keep
        });
    }

    /// Asks the machine of a silent node whether its port is closed, and if so closes all connections to it. This tells a
    /// process that has ended from one that is paused or cut off, as a TCP reset does.
    pub fn close_if_gone(&self, node: &Name) {
        let Some(live) = self.live(node) else { return };
        let endpoint = self.shared.endpoint.clone();
        let packets = live.received();
        drop(self.shared.endpoint.host().spawn("mesh-probe", async move {
            let host = endpoint.host();
            let at = live.remote();
            let is_closed =
                host.timeout(PROBE_TIMEOUT, host.parts().net.is_port_closed(at)).await == Ok(true);
            if is_closed && live.received() == packets {
                for connection in
                    endpoint.directory().connections().iter().filter(|other| other.remote() == at)
                {
                    connection.close("the node's port is closed");
                }
            }
        }));
    }

    /// Closes all connections to the nodes of `region`, which ends their calls.
    pub fn close_region(&self, region: &RegionName) {
        let connections = self.shared.endpoint.directory().connections();
        for connection in connections.iter().filter(|connection| connection.peer().region == *region) {
            connection.close("the node's region is unreachable");
        }
    }

    /// The pooled connection to a link's node, or a shared one that the node dialled.
    fn existing_connection(&self, link: &PeerLink) -> Option<MeshConnection> {
        let live = link.live().or_else(|| self.shared_with(link));
        if live.is_some() {
            *link.missing_since.lock() = None;
        }
        live
    }

    fn shared_with(&self, link: &PeerLink) -> Option<MeshConnection> {
        let endpoint = &self.shared.endpoint;
        if !endpoint.shares_with(link.to.role) {
            return None;
        }
        let found = endpoint.shared_connection(self.shared.purpose, &link.to.name)?;
        let is_there = canonical(found.remote()) == canonical(link.moved_to.lock().unwrap_or(link.to.mesh));
        // A member that has moved can announce its new address only over a connection from there.
        let may_have_moved = link.to.role == Role::Central && link.failures.lock().count > 0;
        let is_the_node =
            (is_there || may_have_moved) && ExpectedPeer::node(&link.to).check(found.peer()).is_ok();
        let found = is_the_node.then_some(found)?;
        *link.failures.lock() = DialBackoff::default();
        link.set_live(&found);
        Some(found)
    }

    fn max_backoff(&self) -> Duration {
        match self.shared.purpose {
            ConnectionPurpose::Calls => MAX_BACKOFF,
            ConnectionPurpose::Consensus => MAX_CONSENSUS_BACKOFF,
        }
    }

    /// Returns the link to `node`, replacing it if the node's address changed. A consensus link is kept, because Raft's
    /// replication tasks go on using a member's old address.
    fn link(&self, node: &NodeAddr) -> Arc<PeerLink> {
        let mut links = self.shared.links.lock();
        match links.get(&node.name).filter(|link| link.to.role == node.role && link.to.region == node.region)
        {
            Some(link) if link.to.mesh == node.mesh => Arc::clone(link),
            Some(link) if self.shared.purpose == ConnectionPurpose::Consensus => {
                *link.moved_to.lock() = Some(node.mesh);
                Arc::clone(link)
            }
            old => {
                let link = Arc::new(PeerLink::new(node.clone()));
                let live = old.and_then(|old| old.live());
                *link.live.lock() = live.filter(|live| canonical(live.remote()) == canonical(node.mesh));
                links.insert(node.name.clone(), Arc::clone(&link));
                link
            }
        }
    }

    /// Returns the dial in progress, or starts one. It runs in its own task, so cancelling a caller does not affect it.
    fn join_or_start_dial(&self, link: &Arc<PeerLink>) -> PendingDial {
        let mut dial = link.dial.lock();
        // A dial whose task is gone was aborted by process shutdown.
        if let Some(pending) = dial.as_ref().filter(|dial| dial.done.has_changed().is_ok()) {
            return pending.clone();
        }
        let (done, receiver) = watch::channel(None);
        let host = self.shared.endpoint.host();
        let pending = PendingDial { since: host.now(), done: receiver };
        *dial = Some(pending.clone());
        let links = self.clone();
        let link = Arc::clone(link);
        drop(host.spawn("mesh-dial", async move {
            let dialled = links.dial(&link).await;
            *link.dial.lock() = None;
            done.send_replace(Some(dialled));
        }));
        pending
    }

    async fn dial(&self, link: &PeerLink) -> Result<MeshConnection, MeshError> {
        let host = self.shared.endpoint.host();
        // Another dial may have finished in the meantime.
        if let Some(live) = self.existing_connection(link) {
            return Ok(live);
        }
        link.failures.lock().check(host.now())?;
        let moved_to = *link.moved_to.lock();
        let dialled = self.shared.endpoint.connect_node(&link.to, moved_to, self.shared.purpose).await;
        if let Ok(connection) = &dialled
            && self.shared.endpoint.shares_with(link.to.role)
        {
            self.shared.endpoint.share(connection).await;
        }
        let mut failures = link.failures.lock();
        match &dialled {
            Ok(connection) => {
                *failures = DialBackoff::default();
                link.set_live(connection);
            }
            Err(error) => {
                tracing::debug!(node = %link.to.name, %error, "failed to connect to a mesh peer");
                failures.count = failures.count.saturating_add(1);
                if failures.count == WARN_AFTER_FAILURES && self.shared.purpose == ConnectionPurpose::Calls {
                    tracing::warn!(node = %link.to.name, %error, "cannot connect to a node");
                }
                failures.next_try =
                    host.now() + backoff(failures.count, host.random_u64(), self.max_backoff());
                failures.last = error.to_string();
            }
        }
        dialled
    }

    /// A connection to the peer of `first` with room for another call: `first` itself, unless it is full. Cancel safe.
    pub async fn with_room(&self, first: MeshConnection) -> MeshConnection {
        if has_room(&first) {
            return first;
        }
        let spare = Box::pin(self.spare(&first)).await;
        spare.unwrap_or(first)
    }

    /// The calls in progress on the connections to `node`.
    pub fn calls(&self, node: &Name) -> usize {
        let Some(link) = self.shared.links.lock().get(node).cloned() else { return 0 };
        let first = link.open();
        let spares = link.open_spares();
        first.iter().chain(&spares).map(|connection| connection.liveness().calls()).sum()
    }

    async fn spare(&self, first: &MeshConnection) -> Option<MeshConnection> {
        let link = self.shared.links.lock().get(&first.peer().node).cloned()?;
        // The oldest is filled first, so that the newest becomes unused when the load falls.
        let free = || link.open_spares().into_iter().find(|spare| has_room(spare) && spare.is_usable());
        if let Some(spare) = free() {
            return Some(spare);
        }
        let _turn = link.spare_dial.lock().await;
        let found = free();
        if found.is_some() || has_room(first) || link.open_spares().len() >= MAX_SPARES {
            return found;
        }
        let endpoint = &self.shared.endpoint;
        let expected = ExpectedPeer::node(&link.to);
        let spare = endpoint.connect(first.remote(), &expected, self.shared.purpose).await.ok()?;
        link.add_spare(spare.clone());
        if endpoint.shares_with(link.to.role) {
            endpoint.share(&spare).await;
        }
        Some(spare)
    }
}

impl DialBackoff {
    /// Returns whether the last dial failed.
    ///
    /// # Errors
    /// [`MeshError::BackingOff`] until the backoff has elapsed.
    fn check(&self, now: Mono) -> Result<bool, MeshError> {
        if now < self.next_try {
            let retry_in = self.next_try.since(now);
            return Err(MeshError::BackingOff { retry_in, last: self.last.clone() });
        }
        Ok(self.count > 0)
    }
}

impl PeerLink {
    fn new(to: NodeAddr) -> Self {
        Self {
            to,
            moved_to: Lock::default(),
            live: Lock::default(),
            spares: Lock::default(),
            spare_dial: tokio::sync::Mutex::default(),
            failures: Lock::default(),
            dial: Lock::default(),
            missing_since: Lock::default(),
        }
    }

    fn open(&self) -> Option<MeshConnection> {
        let mut live = self.live.lock();
        if live.as_ref().is_some_and(|connection| !connection.is_open()) {
            *live = None;
        }
        live.clone()
    }

    fn live(&self) -> Option<MeshConnection> {
        self.open().filter(|connection| !connection.liveness().is_stale())
    }

    /// Makes `connection` the first one. A stale one that it replaces keeps its calls.
    fn set_live(&self, connection: &MeshConnection) {
        let replaced = self.live.lock().replace(connection.clone());
        if let Some(stale) = replaced.filter(|replaced| replaced.liveness().is_stale()) {
            self.add_spare(stale);
        }
        connection.liveness().set_spare(false);
    }

    fn add_spare(&self, connection: MeshConnection) {
        connection.liveness().set_spare(true);
        let mut spares = self.spares.lock();
        spares.retain(MeshConnection::is_open);
        spares.push(connection);
    }

    fn open_spares(&self) -> Vec<MeshConnection> {
        let mut spares = self.spares.lock();
        spares.retain(MeshConnection::is_open);
        spares.clone()
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

async fn dialled(mut dial: PendingDial) -> Result<MeshConnection, MeshError> {
    let stopping = || MeshError::Closed("the node is stopping".to_owned());
    let done = dial.done.wait_for(Option::is_some).await.map_err(|_gone| stopping())?;
    done.clone().ok_or_else(stopping)?
}

/// The backoff after `failures` consecutive failures, jittered by `random` to between half and all of it.
fn backoff(failures: u32, random: u64, max: Duration) -> Duration {
    let half = Backoff { first: INITIAL_BACKOFF, cap: max }.full_delay(failures.saturating_sub(1)) / 2;
    half + half.mul_f64(f64::from(u32::try_from(random >> 32).unwrap_or(0)) / f64::from(u32::MAX))
}

fn has_room(connection: &MeshConnection) -> bool {
    connection.liveness().calls() < MAX_CALLS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_grows_to_a_bound_and_is_never_the_same_for_all() {
        assert_eq!(backoff(1, 0, MAX_BACKOFF), Duration::from_millis(50));
        assert_eq!(backoff(1, u64::MAX, MAX_BACKOFF), Duration::from_millis(100));
        assert_eq!(backoff(2, u64::MAX, MAX_BACKOFF), Duration::from_millis(200));
        assert_eq!(backoff(u32::MAX, u64::MAX, MAX_BACKOFF), MAX_BACKOFF);
    }
}
