//! Further connections to a node, for more calls than one connection has streams.

use super::{PeerLink, PeerLinks};
use crate::{ExpectedPeer, MeshConnection};

/// Calls at which a connection is full. The rest of its 2,048 streams is for other traffic, and for ended streams, which
/// QUIC replaces in batches.
const MAX_CALLS: usize = 1_536;
/// Maximum further connections to one node. Beyond them, calls wait for a stream of the first.
const MAX_SPARES: usize = 63;

impl PeerLinks {
    /// A connection to the peer of `first` with room for another call: `first` itself, unless it is full. Cancel safe.
    pub async fn with_room(&self, first: MeshConnection) -> MeshConnection {
        if has_room(&first) {
            return first;
        }
        let spare = Box::pin(self.spare(&first)).await;
        spare.unwrap_or(first)
    }

    /// The calls in progress on the connections to `node`.
    pub fn calls(&self, node: &base::Name) -> usize {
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

impl PeerLink {
    /// Makes `connection` the first one. A stale one that it replaces keeps its calls.
    pub(super) fn set_live(&self, connection: &MeshConnection) {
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

fn has_room(connection: &MeshConnection) -> bool {
    connection.liveness().calls() < MAX_CALLS
}
