//! A node's QUIC endpoint in the mesh. It dials and accepts peers, with mutual TLS in both cases.
//!
//! Both sides log a rejection once, with the check that failed. The rejecting side sends its message as the close
//! reason.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, Role};
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, ConnectionError, ServerConfig, TransportErrorCode};
use runtime::{AbortOnDrop, Host, Lock, QuicRuntime};
use rustls::AlertDescription;
use tokio::sync::{Mutex, Semaphore, mpsc};

use crate::authorize::check_roles;
use crate::connection::{ConnectionContext, WeakConnection, peer_certificate};
use crate::duplication::{DuplicatingSocket, DuplicationBudget};
use crate::join::{self, JoinAttempt, JoinQueue};
use crate::stall::StallDetector;
use crate::transport::{CLOSED, Dialler, REFUSED, TokenTime, endpoint_config, transport, transport_to};
use crate::{
    ConnectionPurpose, ExpectedPeer, MeshConnection, MeshError, NodeCredentials, NodeIdentity, PeerCheck,
    PeerDirectory, PeerRejection, tls,
};

/// Maximum concurrent handshakes; further ones are refused. Above half of this, QUIC address validation (Retry) is
/// required.
const MAX_HANDSHAKES: usize = 128;
/// Maximum connections waiting for [`MeshEndpoint::accept`].
const BACKLOG: usize = 64;
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Size limit of the acceptor's welcome message. It holds the newest supported format level, with space for later
/// additions.
const WELCOME_LIMIT: usize = 64;

/// Roles that may connect to a node. Operators use the admin interface.
const NODE_ROLES: &[Role] = &[Role::Central, Role::Edge];

/// The newest connection to each node on which both sides may open streams.
type SharedConnections = Arc<Lock<BTreeMap<(ConnectionPurpose, Name), WeakConnection>>>;

/// A node's mesh endpoint. Cheap to clone; closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct MeshEndpoint {
    shared: Arc<EndpointInner>,
}

/// The QUIC endpoint and its background tasks, shared by all clones of a `MeshEndpoint`.
#[derive(Debug)]
struct EndpointInner {
    host: Host,
    quinn: quinn::Endpoint,
    credentials: NodeCredentials,
    /// Passes dialled, shared connections to `accept`. Weak, so that the channel closes with the acceptor.
    accept_queue: mpsc::WeakSender<MeshConnection>,
    accepted: Mutex<mpsc::Receiver<MeshConnection>>,
    joins: Mutex<mpsc::Receiver<JoinAttempt>>,
    directory: PeerDirectory,
    connections: SharedConnections,
    context: ConnectionContext,
    _acceptor: AbortOnDrop<()>,
    _heartbeat: AbortOnDrop<()>,
}

impl MeshEndpoint {
    /// Binds the endpoint to `at`. Port 0 picks a free port.
    ///
    /// # Errors
    /// [`MeshError::Bind`] if the address is in use or invalid.
    pub fn bind(host: &Host, at: SocketAddr, credentials: NodeCredentials) -> Result<Self, MeshError> {
        let failed = |why: String| MeshError::Bind { at, why };
        let socket = host.datagram(at).map_err(|error| failed(error.to_string()))?;
        let duplication = DuplicationBudget::default();
        let socket = Arc::new(DuplicatingSocket { socket, budget: duplication.clone() });
        let server = |protocols: &[&[u8]]| {
            server_config(host, &credentials, protocols).map_err(|error| failed(error.to_string()))
        };
        let for_nodes = server(&ConnectionPurpose::ALL.map(ConnectionPurpose::alpn))?;
        let for_joins = server(&[join::ALPN])?;
        let config = endpoint_config(host, credentials.keyring().secret());
        let runtime = Arc::new(QuicRuntime(host.clone()));
        let quinn =
            quinn::Endpoint::new_with_abstract_socket(config, Some(for_nodes.clone()), socket, runtime)
                .map_err(|error| failed(error.to_string()))?;
        let (sender, accepted) = mpsc::channel(BACKLOG);
        let connections = SharedConnections::default();
        let accept_queue = sender.downgrade();
        let (join_queue, joins) = JoinQueue::new();
        let directory = PeerDirectory::default();
        let (stall_detector, heartbeat) = StallDetector::start(host, directory.clone(), duplication);
        let context = ConnectionContext::new(stall_detector);
        let acceptor_state = AcceptLoop {
            joins: join_queue,
            directory: directory.clone(),
            host: host.clone(),
            role: credentials.identity().role,
            context: context.clone(),
            for_nodes,
            for_joins,
            connections: Arc::clone(&connections),
            accepted: sender,
        };
        let accepting = accept_all(quinn.clone(), acceptor_state);
        let acceptor = host.spawn("mesh-accept", accepting).abort_on_drop();
        let shared = EndpointInner {
            host: host.clone(),
            quinn,
            credentials,
            accept_queue,
            accepted: Mutex::new(accepted),
            joins: Mutex::new(joins),
            directory,
            connections,
            context,
            _acceptor: acceptor,
            _heartbeat: heartbeat,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// The bound address.
    ///
    /// # Errors
    /// [`MeshError::Closed`] if the socket is closed.
    pub fn local_addr(&self) -> Result<SocketAddr, MeshError> {
        self.shared.quinn.local_addr().map_err(|error| MeshError::Closed(error.to_string()))
    }

    /// This node's identity.
    pub fn identity(&self) -> NodeIdentity {
        self.shared.credentials.identity()
    }

    /// This node's credentials.
    pub fn credentials(&self) -> &NodeCredentials {
        &self.shared.credentials
    }

    /// The revocations and further addresses that apply to this endpoint's peers.
    pub fn directory(&self) -> &PeerDirectory {
        &self.shared.directory
    }

    /// Dials a node. Returns once both sides have authenticated each other.
    ///
    /// # Errors
    /// [`MeshError`] if either side rejected the other, or the peer did not respond.
    pub async fn connect(
        &self,
        at: SocketAddr,
        expected: &ExpectedPeer,
        purpose: ConnectionPurpose,
    ) -> Result<MeshConnection, MeshError> {
        let dialled = self.shared.host.timeout(HANDSHAKE_TIMEOUT, self.dial(at, expected, purpose)).await;
        dialled.unwrap_or(Err(MeshError::Unreachable { remote: at }))
    }

    /// Returns the next verified connection, including those that [`crate::PeerLinks`] dialled and shares with the
    /// peer. Returns `None` once the endpoint is closed. Cancel safe.
    pub async fn accept(&self) -> Option<MeshConnection> {
        self.shared.accepted.lock().await.recv().await
    }

    /// Returns the next request to join; `None` once the endpoint is closed. Only a central node receives any. Cancel safe.
    pub async fn accept_join(&self) -> Option<JoinAttempt> {
        self.shared.joins.lock().await.recv().await
    }

    /// Closes all connections with `reason` and stops accepting. Waits up to a second for the peers to be notified.
    pub async fn close(&self, reason: &str) {
        self.shared.quinn.close(CLOSED, reason.as_bytes());
        // Peers that do not acknowledge will time out.
        let _acknowledged =
            self.shared.host.timeout(Duration::from_secs(1), self.shared.quinn.wait_idle()).await;
    }

    pub(crate) fn host(&self) -> &Host {
        &self.shared.host
    }

    /// Whether one connection to a node of `role` serves both directions, whoever dialled. Between different roles,
    /// requests go in one direction only.
    pub(crate) fn shares_with(&self, role: Role) -> bool {
        self.identity().role == role
    }

    /// An open connection to `node` on which both sides may open streams, if there is one.
    pub(crate) fn shared_connection(
        &self,
        purpose: ConnectionPurpose,
        node: &Name,
    ) -> Option<MeshConnection> {
        self.shared
            .connections
            .lock()
            .get(&(purpose, node.clone()))?
            .upgrade()
            .filter(MeshConnection::is_usable)
    }

    /// Registers a dialled connection as shared, and passes it to `accept` so that the peer's streams are served.
    pub(crate) async fn share(&self, connection: &MeshConnection) {
        register_shared(&self.shared.connections, connection);
        // If the acceptor is gone, the node is shutting down.
        if let Some(accept_queue) = self.shared.accept_queue.upgrade() {
            drop(accept_queue.send(connection.clone()).await);
        }
    }

    async fn dial(
        &self,
        remote: SocketAddr,
        expected: &ExpectedPeer,
        purpose: ConnectionPurpose,
    ) -> Result<MeshConnection, MeshError> {
        let failed = |why: String| MeshError::Closed(why);
        let mut config = tls::client_config(&self.shared.credentials, expected, &[purpose.alpn()])
            .and_then(|crypto| quic_client_config(&self.shared.host, crypto, purpose, Dialler::Node))
            .map_err(|error| failed(error.to_string()))?;
        let is_edge_link = expected.role == Role::Edge && self.shares_with(Role::Edge);
        config.transport_config(transport_to(
            &self.shared.host,
            remote,
            purpose,
            Dialler::Node,
            is_edge_link,
        ));
        let connecting = self
            .shared
            .quinn
            .connect_with(config, remote, tls::SERVER_NAME)
            .map_err(|error| failed(error.to_string()))?;
        let connected = connecting.await;
        if connected.as_ref().is_err_and(is_unknown_protocol) {
            return Err(failed(format!("the QUIC server at {remote} does not speak the mesh's protocol")));
        }
        // An edge exits when it is told that it is revoked, so only an authenticated, unrevoked peer is believed.
        let quinn = connected.map_err(|lost| match handshake_error(remote, lost) {
            claim if claim.is_revocation() => failed(claim.to_string()),
            error => error,
        })?;
        if let Some(certificate) = peer_certificate(&quinn) {
            let checked = self.shared.directory.check_certificate(&certificate);
            checked.map_err(|refusal| refuse(&quinn, &refusal))?;
        }
        // Only the welcome message confirms that the acceptor has verified this node.
        let mut welcome = quinn.accept_uni().await.map_err(|lost| handshake_error(remote, lost))?;
        welcome.read_to_end(WELCOME_LIMIT).await.map_err(|error| failed(error.to_string()))?;
        let peer = peer_of(&quinn).ok_or_else(|| failed("the peer presented no certificate".to_owned()))?;
        let connection =
            MeshConnection::new(self.shared.host.clone(), quinn.clone(), peer, purpose, &self.shared.context);
        self.shared.directory.admit(&connection).map_err(|refusal| refuse(&quinn, &refusal))?;
        Ok(connection)
    }
}

fn is_unknown_protocol(error: &ConnectionError) -> bool {
    let alert = TransportErrorCode::crypto(AlertDescription::NoApplicationProtocol.into());
    matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == alert)
}

pub(crate) fn quic_client_config(
    host: &Host,
    crypto: rustls::ClientConfig,
    purpose: ConnectionPurpose,
    dialler: Dialler,
) -> Result<ClientConfig, rustls::Error> {
    let crypto =
        QuicClientConfig::try_from(crypto).map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut config = ClientConfig::new(Arc::new(crypto));
    let entropy = host.clone();
    config
        .transport_config(Arc::new(transport(purpose, dialler)))
        .initial_dst_cid_provider(Arc::new(move || dialler.initial_cid(&entropy)));
    Ok(config)
}

fn server_config(
    host: &Host,
    credentials: &NodeCredentials,
    protocols: &[&[u8]],
) -> Result<ServerConfig, rustls::Error> {
    let crypto = tls::server_config(credentials, NODE_ROLES, protocols)?;
    let crypto =
        QuicServerConfig::try_from(crypto).map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut config = ServerConfig::new(Arc::new(crypto), Arc::new(tls::token_key(host)));
    config.max_incoming(2 * MAX_HANDSHAKES).time_source(Arc::new(TokenTime(host.clone())));
    Ok(config)
}

/// The state of the accept loop.
#[derive(Clone, Debug)]
struct AcceptLoop {
    host: Host,
    role: Role,
    context: ConnectionContext,
    for_nodes: ServerConfig,
    for_joins: ServerConfig,
    connections: SharedConnections,
    accepted: mpsc::Sender<MeshConnection>,
    joins: JoinQueue,
    directory: PeerDirectory,
}

async fn accept_all(endpoint: quinn::Endpoint, acceptor_state: AcceptLoop) {
    let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    while let Some(incoming) = endpoint.accept().await {
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        if permits.available_permits() < MAX_HANDSHAKES / 2 && incoming.may_retry() {
            // This cannot fail, because `may_retry` is true.
            drop(incoming.retry());
            continue;
        }
        let task_state = acceptor_state.clone();
        drop(acceptor_state.host.spawn("mesh-handshake", async move {
            task_state.accept_one(incoming).await;
            drop(permit);
        }));
    }
}

impl AcceptLoop {
    async fn accept_one(self, incoming: quinn::Incoming) {
        let remote = incoming.remote_address();
        match self.host.timeout(HANDSHAKE_TIMEOUT, handshake(&self, incoming)).await {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(connection))) => {
                if connection.peer().role == self.role {
                    register_shared(&self.connections, &connection);
                }
                // Sending fails only if the endpoint is closed.
                drop(self.accepted.send(connection).await);
            }
            Ok(Err(error)) => tracing::debug!(%remote, %error, "mesh handshake failed"),
            Err(runtime::Elapsed) => tracing::debug!(%remote, "mesh handshake timed out"),
        }
    }
}

/// Registers a shared connection and prunes closed ones.
fn register_shared(connections: &SharedConnections, connection: &MeshConnection) {
    let mut connections = connections.lock();
    connections.retain(|_node, known| known.upgrade().is_some_and(|known| known.is_open()));
    let key = (connection.purpose(), connection.peer().node.clone());
    connections.insert(key, connection.downgrade());
}

/// Returns `None` for a join, which is queued instead. No other connection gets past this function without a certificate.
async fn handshake(
    state: &AcceptLoop,
    incoming: quinn::Incoming,
) -> Result<Option<MeshConnection>, MeshError> {
    let remote = incoming.remote_address();
    let dialler = Dialler::of(&incoming);
    let mut config = match dialler {
        Dialler::Joining if state.role == Role::Central => state.for_joins.clone(),
        Dialler::Joining => {
            incoming.refuse();
            return Ok(None);
        }
        Dialler::Node => state.for_nodes.clone(),
    };
    let is_edge_link = state.role == Role::Edge;
    config.transport_config(transport_to(
        &state.host,
        remote,
        ConnectionPurpose::Calls,
        dialler,
        is_edge_link,
    ));
    let connecting = incoming.accept_with(Arc::new(config));
    let quinn = async { connecting?.await }.await.map_err(|lost| handshake_error(remote, lost))?;
    let protocol = protocol_of(&quinn).unwrap_or_default();
    if protocol == join::ALPN {
        state
            .joins
            .read(quinn)
            .await
            .ok_or_else(|| MeshError::Closed("a join was not accepted".to_owned()))?;
        return Ok(None);
    }
    let (Some(peer), Some(purpose)) = (peer_of(&quinn), ConnectionPurpose::from_alpn(&protocol)) else {
        return Err(refuse(
            &quinn,
            &PeerRejection::new(PeerCheck::Identity, "the peer presented no certificate"),
        ));
    };
    let allowed: &[Role] = match purpose {
        ConnectionPurpose::Calls => NODE_ROLES,
        ConnectionPurpose::Consensus => &[Role::Central],
    };
    check_roles(allowed, &peer).map_err(|refusal| refuse(&quinn, &refusal))?;
    let connection = MeshConnection::new(state.host.clone(), quinn.clone(), peer, purpose, &state.context);
    state.directory.admit(&connection).map_err(|refusal| refuse(&quinn, &refusal))?;
    welcome(&state.host, &quinn).await?;
    Ok(Some(connection))
}

/// Closes a connection whose handshake has completed, with the rejection as the reason.
fn refuse(quinn: &quinn::Connection, refusal: &PeerRejection) -> MeshError {
    let remote = quinn.remote_address();
    let reason = refusal.to_string();
    tracing::warn!(%remote, check = %refusal.check, reason, "refused a mesh peer");
    quinn.close(REFUSED, reason.as_bytes());
    MeshError::Refused { remote, check: refusal.check, reason }
}

async fn welcome(host: &Host, quinn: &quinn::Connection) -> Result<(), MeshError> {
    let mut stream = quinn.open_uni().await.map_err(|lost| MeshError::closed(&lost))?;
    stream.write_all(&host.formats().supported().to_be_bytes()).await?;
    stream.finish().map_err(|_closed| MeshError::Closed("the welcome stream closed".to_owned()))
}

fn peer_of(quinn: &quinn::Connection) -> Option<NodeIdentity> {
    NodeIdentity::from_certificate(&peer_certificate(quinn)?).ok()
}

fn protocol_of(quinn: &quinn::Connection) -> Option<Vec<u8>> {
    quinn.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol
}

/// Converts a handshake failure to an error, and logs a rejection by either side.
pub(crate) fn handshake_error(remote: SocketAddr, lost: ConnectionError) -> MeshError {
    match lost {
        ConnectionError::TransportError(ours) => match PeerCheck::parse_close_reason(&ours.reason) {
            Some((check, reason)) => {
                tracing::warn!(%remote, %check, reason, "refused a mesh peer");
                MeshError::Refused { remote, check, reason: reason.to_owned() }
            }
            None => MeshError::Closed(ours.to_string()),
        },
        ConnectionError::ConnectionClosed(theirs) => {
            refused_by_peer(remote, &String::from_utf8_lossy(&theirs.reason))
                // A revocation is checked after the handshake, so it is never a transport error.
                .filter(|error| !error.is_revocation())
                .unwrap_or_else(|| MeshError::Closed(theirs.to_string()))
        }
        ConnectionError::ApplicationClosed(theirs) => {
            refused_by_peer(remote, &String::from_utf8_lossy(&theirs.reason))
                .unwrap_or_else(|| MeshError::Closed(theirs.to_string()))
        }
        ConnectionError::TimedOut => MeshError::Unreachable { remote },
        other => MeshError::closed(&other),
    }
}

fn refused_by_peer(remote: SocketAddr, reason: &str) -> Option<MeshError> {
    let (check, reason) = PeerCheck::parse_close_reason(reason)?;
    tracing::warn!(%remote, %check, reason, "a mesh peer refused this node");
    Some(MeshError::RefusedByPeer { remote, check: Some(check), reason: reason.to_owned() })
}
