//! The paths that this edge has at the moment: open links, working detours, and providers that it calls itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Name, Role};
use edge_core::plan::{Detours, NodeLinks, steady_rtt};
use edge_front::snapshot::SnapshotStore;
use runtime::{Host, StopToken};
use tokio::sync::watch;

/// Refresh interval when nothing changes; calls detect a broken link at once anyway.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// During the first [`REFRESH_INTERVAL`], the interval while a link is being dialled, because readiness waits for it.
const STARTUP_INTERVAL: Duration = Duration::from_millis(20);

/// The latest view of this edge's links. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LinkView {
    links: Arc<ArcSwap<NodeLinks>>,
    /// Detours whose last ping was answered.
    pub detours: watch::Sender<Detours>,
    /// Providers that this edge has credentials for.
    direct: watch::Sender<Arc<BTreeSet<Name>>>,
}

impl LinkView {
    pub fn load(&self) -> Arc<NodeLinks> {
        self.links.load_full()
    }

    /// Names the providers that this edge can call itself.
    pub fn set_direct(&self, providers: BTreeSet<Name>) {
        if **self.direct.borrow() != providers {
            self.direct.send_replace(Arc::new(providers));
        }
    }

    fn refresh(&self, own: &Name, snapshots: &SnapshotStore, links: &mesh::PeerLinks) {
        let nodes = snapshots.nodes();
        let direct = Arc::clone(&self.direct.borrow());
        let mut rtts = links.rtts();
        for (node, rtt) in &mut rtts {
            if let Some(relay) = links.live(node).filter(|link| link.peer().role == Role::Central) {
                *rtt = steady_rtt(*rtt, relay.min_rtt());
            }
        }
        let seen = NodeLinks::new(&nodes, own, snapshots.home(), &rtts);
        let seen = seen.with_detours(&nodes, &self.detours.borrow()).with_direct(direct);
        self.links.store(Arc::new(seen.with_relay_loads(|node| links.calls(node))));
    }

    /// Refreshes the view until `stop`, and keeps a link open to every node that a call may go to.
    pub async fn follow(
        self,
        host: Host,
        own: Name,
        snapshots: SnapshotStore,
        links: mesh::PeerLinks,
        stop: StopToken,
    ) {
        let mut changes = snapshots.watch();
        let mut detours = self.detours.subscribe();
        let mut direct = self.direct.subscribe();
        let startup_end = host.now() + REFRESH_INTERVAL;
        while !stop.is_requested() {
            self.refresh(&own, &snapshots, &links);
            let is_starting = self.prepare(&links) && host.now() < startup_end;
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = changes.next() => {
                    let nodes = snapshots.nodes();
                    links.retain(|name| nodes.is_empty() || nodes.iter().any(|node| node.name == *name));
                }
                Ok(()) = detours.changed() => {}
                Ok(()) = direct.changed() => {}
                () = host.sleep(if is_starting { STARTUP_INTERVAL } else { REFRESH_INTERVAL }) => {}
            }
        }
    }

    /// Dials disconnected links. The mesh allows one dial at a time and backs off after failures. Returns whether there
    /// were any.
    fn prepare(&self, links: &mesh::PeerLinks) -> bool {
        let seen = self.load();
        let mut is_dialling = false;
        for link in seen.edges().iter().chain(seen.central()).filter(|link| link.rtt.is_none()) {
            links.prepare(&link.address());
            is_dialling = true;
        }
        is_dialling
    }
}
