//! One kept connection per node: dialled once however many ask, dropped when dead, tried again with growing patience.
//!
//! Two nodes of one role need one connection between them: what one of them dialled, the other uses, too, and both answer
//! what comes on it. So that they do not both dial, the one whose name comes later waits a moment ([`PeerLinks::prepare`])
//! unless it needs the connection at once ([`PeerLinks::connect`]).
//!
//! A failed dial is remembered for a while ([`MeshError::BackingOff`]), so that callers go elsewhere at once and a
//! returning node meets no storm. Nobody who gives up waiting ends the dial that others wait for, and nobody waits long
//! for a node that has just failed: the dial goes on behind them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name};
use runtime::Lock;
use tokio::sync::watch;
use wire::control::NodeAddr;

use crate::{ConnectionPurpose, ExpectedPeer, MeshConnection, MeshEndpoint, MeshError};

/// Patience after the first failure; doubles with each.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Longest patience with a node for calls; there are others to go to.
const MAX_BACKOFF: Duration = Duration::from_secs(4);
/// Longest patience with a member of the consensus; nobody stands in for it.
const MAX_CONSENSUS_BACKOFF: Duration = Duration::from_millis(500);

/// How long a caller waits for a node whose last dial failed, or whose dial has taken this long already.
const SUSPECT_DIAL_WAIT: Duration = Duration::from_millis(300);

/// How long the node whose name comes later leaves it to the other to dial.
const DIAL_DEFERRAL: Duration = Duration::from_millis(1_500);

/// Connections to nodes, for one purpose. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerLinks {
    shared: Arc<LinksInner>,
}

#[derive(Debug)]
struct LinksInner {
    endpoint: MeshEndpoint,
    purpose: ConnectionPurpose,
    links: Lock<BTreeMap<Name, Arc<PeerLink>>>,
}

#[derive(Debug)]
struct PeerLink {
    to: NodeAddr,
    live: Lock<Option<MeshConnection>>,
    failures: Lock<DialBackoff>,
    /// What the dial under way will come to.
    dial: Lock<Option<PendingDial>>,
    /// Since when somebody looks for a connection and finds none.
    missing_since: Lock<Option<Mono>>,
}

/// A dial under way.
#[derive(Clone, Debug)]
struct PendingDial {
    since: Mono,
    /// What it came to, once it is over.
    done: watch::Receiver<Option<Result<MeshConnection, MeshError>>>,
}

#[derive(Debug, Default)]
struct DialBackoff {
    count: u32,
    next_try: Mono,
    last: String,
}

impl PeerLinks {
    /// Links for calls and control.
    #[must_use]
    pub fn new(endpoint: MeshEndpoint) -> Self {
        Self::for_purpose(endpoint, ConnectionPurpose::Calls)
    }

    /// Links for `purpose`.
    #[must_use]
    pub fn for_purpose(endpoint: MeshEndpoint, purpose: ConnectionPurpose) -> Self {
        Self { shared: Arc::new(LinksInner { endpoint, purpose, links: Lock::default() }) }
    }

    /// The endpoint they go out from.
    #[must_use]
    pub fn endpoint(&self) -> &MeshEndpoint {
        &self.shared.endpoint
    }

    /// A live connection to `node`.
    ///
    /// # Errors
    /// [`MeshError`] when it cannot be reached, refuses or is refused, or when the last try failed a moment ago.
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

    /// Dials `node` unless it is connected, is being dialled, failed a moment ago, or may be expected to dial this node;
    /// waits for nothing. For those who keep links up: asked again and again, it dials in the end.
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

    /// The kept connection to `node` if it is live; never dials.
    #[must_use]
    pub fn live(&self, node: &Name) -> Option<MeshConnection> {
        let link = self.shared.links.lock().get(node).cloned();
        link.and_then(|link| link.live())
    }

    /// Round trips of the live connections.
    #[must_use]
    pub fn rtts(&self) -> Vec<(Name, Duration)> {
        let links = self.shared.links.lock();
        links.iter().filter_map(|(name, link)| Some((name.clone(), link.live()?.rtt()))).collect()
    }

    /// Closes and forgets links to all nodes but those `wanted`.
    pub fn retain(&self, wanted: impl Fn(&Name) -> bool) {
        self.shared.links.lock().retain(|name, link| {
            let keep = wanted(name);
            if let Some(live) = link.live().filter(|_live| !keep) {
                live.close("the node left the mesh");
            }
            keep
        });
    }

    /// The connection to a link's node: the one kept, or one that the node dialled and both share.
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
        let is_there = canonical(found.remote()) == canonical(link.to.mesh);
        let is_the_node = is_there && ExpectedPeer::node(&link.to).check(found.peer()).is_ok();
        let found = is_the_node.then_some(found)?;
        *link.failures.lock() = DialBackoff::default();
        *link.live.lock() = Some(found.clone());
        Some(found)
    }

    fn max_backoff(&self) -> Duration {
        match self.shared.purpose {
            ConnectionPurpose::Calls => MAX_BACKOFF,
            ConnectionPurpose::Consensus => MAX_CONSENSUS_BACKOFF,
        }
    }

    /// The link to `node`; a new one when it moved.
    fn link(&self, node: &NodeAddr) -> Arc<PeerLink> {
        let mut links = self.shared.links.lock();
        match links.get(&node.name).filter(|link| link.to == *node) {
            Some(link) => Arc::clone(link),
            None => {
                let link = Arc::new(PeerLink::new(node.clone()));
                links.insert(node.name.clone(), Arc::clone(&link));
                link
            }
        }
    }

    /// The dial under way, or a new one. It runs as its own task: it is nobody's alone, and who leaves leaves nothing
    /// behind.
    fn join_or_start_dial(&self, link: &Arc<PeerLink>) -> PendingDial {
        let mut dial = link.dial.lock();
        // One whose task is gone ended with the process.
        if let Some(pending) = dial.as_ref().filter(|dial| dial.done.has_changed().is_ok()) {
            return pending.clone();
        }
        let (done, receiver) = watch::channel(None);
        let host = self.shared.endpoint.host();
        let pending = PendingDial { since: host.now(), done: receiver };
        *dial = Some(pending.clone());
        let (links, link) = (self.clone(), Arc::clone(link));
        drop(host.spawn("mesh-dial", async move {
            let dialled = links.dial(&link).await;
            *link.dial.lock() = None;
            done.send_replace(Some(dialled));
        }));
        pending
    }

    async fn dial(&self, link: &PeerLink) -> Result<MeshConnection, MeshError> {
        let host = self.shared.endpoint.host();
        // Another dial may have ended since somebody looked.
        if let Some(live) = self.existing_connection(link) {
            return Ok(live);
        }
        link.failures.lock().check(host.now())?;
        let expect = ExpectedPeer::node(&link.to);
        let dialled = self.shared.endpoint.connect(link.to.mesh, &expect, self.shared.purpose).await;
        if let Ok(connection) = &dialled
            && self.shared.endpoint.shares_with(link.to.role)
        {
            self.shared.endpoint.share(connection).await;
        }
        let mut failures = link.failures.lock();
        match &dialled {
            Ok(connection) => {
                *failures = DialBackoff::default();
                *link.live.lock() = Some(connection.clone());
            }
            Err(error) => {
                tracing::debug!(node = %link.to.name, %error, "a link does not stand");
                failures.count = failures.count.saturating_add(1);
                failures.next_try =
                    host.now() + backoff(failures.count, host.random_u64(), self.max_backoff());
                failures.last = error.to_string();
            }
        }
        dialled
    }
}

impl DialBackoff {
    /// Whether the last dial failed.
    ///
    /// # Errors
    /// [`MeshError::BackingOff`] while it is too early for the next.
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
            live: Lock::default(),
            failures: Lock::default(),
            dial: Lock::default(),
            missing_since: Lock::default(),
        }
    }

    fn live(&self) -> Option<MeshConnection> {
        let mut live = self.live.lock();
        if live.as_ref().is_some_and(|connection| !connection.is_open()) {
            *live = None;
        }
        live.clone()
    }
}

/// An address without the form that IPv6 sockets give to those of IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

async fn dialled(mut dial: PendingDial) -> Result<MeshConnection, MeshError> {
    let stopping = || MeshError::Closed("the node is stopping".to_owned());
    let done = dial.done.wait_for(Option::is_some).await.map_err(|_gone| stopping())?;
    done.clone().ok_or_else(stopping)?
}

/// Time to wait after the `failures`th failure in a row, between half of it and all of it by `drawn`.
fn backoff(failures: u32, random: u64, max: Duration) -> Duration {
    let doublings = failures.saturating_sub(1).min(16);
    let half = INITIAL_BACKOFF.saturating_mul(1 << doublings).min(max) / 2;
    half + half.mul_f64(f64::from(u32::try_from(random >> 32).unwrap_or(0)) / f64::from(u32::MAX))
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
