//! The paths that this edge has at the moment: open links, working detours, and providers that it calls itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::Name;
use edge_core::plan::{Detours, NodeLinks};
use runtime::{Host, StopToken};
use tokio::sync::watch;

use crate::snapshot::SnapshotStore;

/// Refresh interval when nothing changes; calls detect a broken link at once anyway.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The latest view of this edge's links. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkView {
    links: Arc<ArcSwap<NodeLinks>>,
    /// Detours whose last ping was answered.
    pub(crate) detours: watch::Sender<Detours>,
    /// Providers that this edge has credentials for.
    direct: watch::Sender<Arc<BTreeSet<Name>>>,
}

impl LinkView {
    pub(crate) fn load(&self) -> Arc<NodeLinks> {
        self.links.load_full()
    }

    /// Names the providers that this edge can call itself.
    pub(crate) fn set_direct(&self, providers: BTreeSet<Name>) {
        if **self.direct.borrow() != providers {
            self.direct.send_replace(Arc::new(providers));
        }
    }

    fn refresh(&self, own: &Name, snapshots: &SnapshotStore, links: &mesh::PeerLinks) {
        let (nodes, direct) = (snapshots.nodes(), Arc::clone(&self.direct.borrow()));
        let seen = NodeLinks::new(&nodes, own, snapshots.home(), &links.rtts());
        let seen = seen.with_detours(&nodes, &self.detours.borrow()).with_direct(direct);
        self.links.store(Arc::new(seen));
    }

    /// Refreshes the view until `stop`, and keeps a link open to every node that a call may go to.
    pub(crate) async fn follow(
        self,
        host: Host,
        own: Name,
        snapshots: SnapshotStore,
        links: mesh::PeerLinks,
        stop: StopToken,
    ) {
        let mut changes = snapshots.watch();
        let (mut detours, mut direct) = (self.detours.subscribe(), self.direct.subscribe());
        while !stop.is_requested() {
            self.refresh(&own, &snapshots, &links);
            self.prepare(&links);
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = changes.next() => {
                    let nodes = snapshots.nodes();
                    links.retain(|name| nodes.is_empty() || nodes.iter().any(|node| node.name == *name));
                }
                Ok(()) = detours.changed() => {}
                Ok(()) = direct.changed() => {}
                () = host.sleep(REFRESH_INTERVAL) => {}
            }
        }
    }

    /// Dials disconnected links. The mesh allows one dial at a time and backs off after failures.
    fn prepare(&self, links: &mesh::PeerLinks) {
        let seen = self.load();
        for link in seen.edges().iter().chain(seen.central()).filter(|link| link.rtt.is_none()) {
            links.prepare(&link.address());
        }
    }
}
