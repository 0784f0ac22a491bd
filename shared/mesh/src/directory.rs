//! A node's copy of central's directory (revocations, announced hosts, the signing CA), and further addresses of peers.
//!
//! The copy is saved to a file, so that a node that restarts without central still refuses revoked certificates and
//! finds central nodes that have moved.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use base::{Name, Role, Stamp, WallMs};
use runtime::{Disk, Host, Lock, StopToken};
use tokio::sync::Notify;
use wire::codec;
use wire::identity::{NodeDirectory, Revocation};

use crate::connection::WeakConnection;
use crate::pki::describe;
use crate::{MeshConnection, NodeIdentity, PeerCheck, PeerRejection};

/// Name of the saved copy in a node's data directory.
const FILE: &str = "directory";

/// The revocations and addresses that an endpoint applies to its peers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PeerDirectory {
    state: Arc<Lock<DirectoryState>>,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct DirectoryState {
    stamp: Stamp,
    current: Arc<NodeDirectory>,
    /// Hosts from this node's configuration file.
    configured: BTreeMap<Name, (String, u16)>,
    /// The address at which each central node last answered a seed.
    observed: BTreeMap<Name, SocketAddr>,
    /// Open connections, each with the time at which the peer's certificate was issued.
    connections: Vec<(WeakConnection, WallMs)>,
}

impl PeerDirectory {
    /// The directory in force.
    pub fn current(&self) -> Arc<NodeDirectory> {
        Arc::clone(&self.state.lock().current)
    }

    /// The operators whose certificates are revoked.
    pub fn revoked_operators(&self) -> Vec<Name> {
        let current = self.current();
        let of_operators = current.revoked.iter().filter(|revoked| revoked.role == Role::Operator);
        of_operators.map(|revoked| revoked.node.clone()).collect()
    }

    /// The revoked certificates of edges and central nodes.
    pub fn revoked_nodes(&self) -> Vec<Revocation> {
        let current = self.current();
        current.revoked.iter().filter(|revoked| revoked.role != Role::Operator).cloned().collect()
    }

    /// The log position of the directory in force.
    pub fn stamp(&self) -> Stamp {
        self.state.lock().stamp
    }

    /// Installs a directory unless it is older than the one in force, and closes the connections that it revokes.
    pub fn install(&self, stamp: Stamp, directory: NodeDirectory) {
        let mut state = self.state.lock();
        if stamp < state.stamp {
            return;
        }
        state.stamp = stamp;
        if *state.current == directory {
            return;
        }
        for (connection, issued) in &state.connections {
            if let Some(connection) = connection.upgrade().filter(MeshConnection::is_open)
                && let Err(refusal) = check(&directory, connection.peer(), *issued)
            {
                tracing::warn!(peer = %connection.peer(), "closing the connection of a revoked node");
                connection.close(&refusal.to_string());
            }
        }
        state.current = Arc::new(directory);
        self.changed.notify_one();
    }

    /// Checks a verified DER certificate against the revocations.
    ///
    /// # Errors
    /// [`PeerRejection`] if it is revoked or names no identity.
    pub fn check_certificate(&self, certificate: &[u8]) -> Result<(), PeerRejection> {
        let peer = NodeIdentity::from_certificate(certificate)
            .map_err(|error| PeerRejection::new(PeerCheck::Identity, error.to_string()))?;
        check(&self.current(), &peer, issued(certificate))
    }

    /// Checks a new connection and remembers it in one step, so that no revocation misses it.
    pub(crate) fn admit(&self, connection: &MeshConnection) -> Result<(), PeerRejection> {
        let issued = connection.peer_certificate().map(|der| issued(&der)).unwrap_or_default();
        let mut state = self.state.lock();
        check(&state.current, connection.peer(), issued)?;
        state.connections.retain(|(known, _issued)| known.upgrade().is_some_and(|known| known.is_open()));
        state.connections.push((connection.downgrade(), issued));
        Ok(())
    }

    /// The endpoint's open connections.
    pub fn connections(&self) -> Vec<MeshConnection> {
        let state = self.state.lock();
        state
            .connections
            .iter()
            .filter_map(|(known, _issued)| known.upgrade())
            .filter(MeshConnection::is_open)
            .collect()
    }

    /// Sets the host and port that this node's configuration gives for `node`.
    pub fn configure(&self, node: Name, host: (String, u16)) {
        self.state.lock().configured.insert(node, host);
    }

    pub(crate) fn observe(&self, node: Name, at: SocketAddr) {
        self.state.lock().observed.insert(node, at);
    }

    /// The hosts at which `node` may be reached besides its registered address: announced, configured, then observed.
    pub fn hosts(&self, node: &Name) -> Vec<(String, u16)> {
        let state = self.state.lock();
        let named = state.current.hosts.get(node).into_iter().chain(state.configured.get(node)).cloned();
        let mut hosts: Vec<_> =
            named.chain(state.observed.get(node).map(|at| (at.ip().to_string(), at.port()))).collect();
        hosts.dedup();
        hosts
    }

    /// Installs the copy saved in `data`, if there is one.
    pub async fn restore(&self, host: &Host, data: &Path) {
        let path = data.join(FILE);
        let read = host.disk().read(&path).await;
        match read.and_then(|bytes| codec::decode(&bytes).map_err(io::Error::other)) {
            Ok((stamp, directory)) => self.install(stamp, directory),
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "cannot read the saved revocations; waiting for central");
            }
        }
    }

    /// Saves the directory in `data` after each change. Nothing is written while it has always been empty.
    pub fn start_saving(&self, host: &Host, data: &Path, stop: &StopToken) {
        let changes = Arc::clone(&self.changed);
        let changed = async move || changes.notified().await;
        let (directory, disk, path) = (self.clone(), Arc::clone(host.disk()), data.join(FILE));
        let save = async move || directory.save(disk.as_ref(), &path).await;
        drop(host.spawn("directory-file", runtime::keep_saved(host, &data.join(FILE), stop, changed, save)));
    }

    async fn save(&self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        let saved = {
            let state = self.state.lock();
            (state.stamp, Arc::clone(&state.current))
        };
        let bytes = codec::encode(&saved).map_err(io::Error::other)?;
        runtime::write_atomic(disk, path, bytes.into()).await
    }
}

/// A certificate that cannot be parsed counts as the oldest, so that any revocation of its name covers it.
fn issued(certificate: &[u8]) -> WallMs {
    describe(certificate).map(|info| info.issued()).unwrap_or_default()
}

fn check(directory: &NodeDirectory, peer: &NodeIdentity, issued: WallMs) -> Result<(), PeerRejection> {
    match directory.revoked.iter().any(|revoked| revoked.covers(peer.role, &peer.node, issued)) {
        true => Err(PeerRejection::new(PeerCheck::Revoked, peer.to_string())),
        false => Ok(()),
    }
}
