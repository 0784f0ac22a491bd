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

/// How often links are looked at when nothing changed: a broken one is known from its calls at once anyway.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The links as last seen. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkView {
    links: Arc<ArcSwap<NodeLinks>>,
    /// Detours whose last ping was answered.
    pub(crate) detours: watch::Sender<Detours>,
    /// Providers that this edge has credentials for.
    direct: watch::Sender<Arc<BTreeSet<Name>>>,
}

impl LinkView {
    /// The links as last seen.
    pub(crate) fn load(&self) -> Arc<NodeLinks> {
        self.links.load_full()
    }

    /// Names the providers that this edge can call itself.
    pub(crate) fn set_direct(&self, providers: BTreeSet<Name>) {
        if **self.direct.borrow() != providers {
            self.direct.send_replace(Arc::new(providers));
        }
    }

    /// Looks at the links now.
    fn refresh(&self, own: &Name, snapshots: &SnapshotStore, links: &mesh::PeerLinks) {
        let (nodes, direct) = (snapshots.nodes(), Arc::clone(&self.direct.borrow()));
        let seen = NodeLinks::new(&nodes, own, snapshots.home(), &links.rtts());
        let seen = seen.with_detours(&nodes, &self.detours.borrow()).with_direct(direct);
        self.links.store(Arc::new(seen));
    }

    /// Follows the links until `stop`, and keeps one standing to every node that a call may go to.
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

    /// Dials what does not stand; the mesh keeps it to one dial at a time and waits longer after each failure.
    fn prepare(&self, links: &mesh::PeerLinks) {
        let seen = self.load();
        for link in seen.edges().iter().chain(seen.central()).filter(|link| link.rtt.is_none()) {
            links.prepare(&link.address());
        }
    }
}
