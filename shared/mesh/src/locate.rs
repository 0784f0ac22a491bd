//! Dials a node that may have moved. Its registered address and all other known hosts are tried concurrently, and names are
//! resolved at each dial. The node's certificate identifies it, so a stale address is harmless.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use wire::control::NodeAddr;

use crate::{ConnectionPurpose, ExpectedPeer, MeshConnection, MeshEndpoint, MeshError};

/// Timeout of one name lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of addresses used per name.
const MAX_ADDRESSES: usize = 8;

impl MeshEndpoint {
    /// The addresses of `host` that this endpoint can dial, loopback addresses last.
    ///
    /// # Errors
    /// [`MeshError::Unresolved`] if there is none.
    pub async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, MeshError> {
        if let Ok(address) = host.parse() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let failed = |why: String| MeshError::Unresolved { host: host.to_owned(), why };
        let lookup = self.host().timeout(LOOKUP_TIMEOUT, self.host().lookup(host, port)).await;
        let found = lookup.map_err(|_elapsed| failed("the lookup timed out".to_owned()))?;
        let mut found = found.map_err(|error| failed(error.to_string()))?;
        let local = self.local_addr()?;
        // Only a socket bound to `::` serves both families.
        found
            .retain(|at| at.is_ipv4() == local.is_ipv4() || (local.is_ipv6() && local.ip().is_unspecified()));
        found.sort_by_key(|at| at.ip().is_loopback());
        found.truncate(MAX_ADDRESSES);
        match found.is_empty() {
            true => Err(failed(format!("it has no address of the same IP version as {local}"))),
            false => Ok(found),
        }
    }

    /// Dials `node` at its registered address, at `also` and at the hosts in the [`crate::PeerDirectory`].
    ///
    /// # Errors
    /// As [`MeshEndpoint::connect_any`].
    pub async fn connect_node(
        &self,
        node: &NodeAddr,
        also: Option<SocketAddr>,
        purpose: ConnectionPurpose,
    ) -> Result<MeshConnection, MeshError> {
        let mut hosts = self.directory().hosts(&node.name);
        let expected = ExpectedPeer::node(node);
        hosts.extend(also.map(|at| (at.ip().to_string(), at.port())));
        if hosts.is_empty() {
            return self.connect(node.mesh, &expected, purpose).await;
        }
        hosts.push((node.mesh.ip().to_string(), node.mesh.port()));
        self.connect_any(&hosts, &expected, purpose).await
    }

    /// Dials every address of `hosts`, each as soon as it is resolved. The first connection wins.
    ///
    /// # Errors
    /// The last error, if no address yields the expected node.
    pub async fn connect_any(
        &self,
        hosts: &[(String, u16)],
        expected: &ExpectedPeer,
        purpose: ConnectionPurpose,
    ) -> Result<MeshConnection, MeshError> {
        let mut lookups = FuturesUnordered::new();
        let mut dials = FuturesUnordered::new();
        for (host, port) in hosts {
            lookups.push(self.resolve(host, *port));
        }
        let mut tried = BTreeSet::new();
        let mut last = MeshError::Closed("the node has no address".to_owned());
        loop {
            tokio::select! {
                biased;
                Some(dialled) = dials.next() => match dialled {
                    Ok(connection) => return Ok(connection),
                    Err(error) => last = error,
                },
                Some(found) = lookups.next() => match found {
                    Ok(found) => {
                        for at in found {
                            if !at.ip().is_unspecified() && tried.insert(at) {
                                dials.push(self.connect(at, expected, purpose));
                            }
                        }
                    }
                    Err(error) => last = error,
                },
                else => return Err(last),
            }
        }
    }
}
