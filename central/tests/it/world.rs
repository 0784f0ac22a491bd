//! Test harness: a mesh of one central node, with edge and operator clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, NodeId, Role, Stamp};
use bytes::Bytes;
use central::acme::config::AcmeConfig;
use central::api::ErrorResponse;
use central::config::{CentralConfig, CentralMeshConfig, InitialMember};
use central::console::ConsoleConfig;
use central::node::{CentralNode, CentralNodeError};
use http::{Method, Request, StatusCode};
use http_body_util::Full;
use mesh::pki::{self, IssuedCertificate};
use mesh::{
    ConnectionPurpose, ExpectedPeer, FrameReceiver, FrameSender, MeshConnection, MeshEndpoint,
    NodeCredentials, NodeIdentity, tls,
};
use runtime::{ByteStream, Host, StopHandle, Task};
use rustls_pki_types::ServerName;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use test_kit::Connection;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wire::control::{Hello, NodeAddr, StreamPurpose, ToCentral, ToEdge};
use wire::frame::FrameKind;

const DAY: Duration = Duration::from_secs(24 * 3600);
const LOOPBACK: SocketAddr = SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::LOCALHOST, 0));

/// Longer than any operation here takes, but short enough to fail a hanging test quickly.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct TestMesh {
    pub(crate) host: Host,
    dir: TempDir,
    authority: IssuedCertificate,
    mesh: SocketAddr,
    admin: SocketAddr,
    console: Option<SocketAddr>,
    stopper: StopHandle,
    running: Task<Result<(), CentralNodeError>>,
}

pub(crate) struct EdgeSession {
    host: Host,
    sender: FrameSender,
    receiver: FrameReceiver,
    first: Option<ToEdge>,
    _connection: MeshConnection,
    pub(crate) endpoint: MeshEndpoint,
}

impl TestMesh {
    /// A new mesh, once it uses the newest format level.
    pub(crate) async fn start() -> Self {
        Self::configured(&|_config| ()).await
    }

    /// A new mesh that may not be bootstrapped yet.
    pub(crate) async fn starting() -> Self {
        Self::start_with(Host::real(), &|_config| ()).await
    }

    /// A mesh that a release of format level 4 created, and whose node was then upgraded.
    pub(crate) async fn upgraded_from_level_4() -> Self {
        let old = Self::start_with(Host::real().supporting(4), &|_config| ()).await;
        // Sessions are served once the state lists the members, which completes the bootstrap.
        while !matches!(old.open("new", 9, None, 4).await.next().await, ToEdge::Welcome(_)) {
            old.host.sleep(Duration::from_millis(20)).await;
        }
        Self { host: Host::real(), ..old }.restart().await
    }

    /// A new mesh whose node has its configuration edited, once it uses the newest format level.
    pub(crate) async fn configured(edit: &(dyn Fn(&mut CentralConfig) + Sync)) -> Self {
        let world = Self::start_with(Host::real(), edit).await;
        let host = world.host.clone();
        let raised = async {
            while host.formats().in_force() < host.formats().supported() {
                host.sleep(Duration::from_millis(10)).await;
            }
        };
        host.timeout(TEST_TIMEOUT, raised).await.unwrap();
        world
    }

    async fn start_with(host: Host, edit: &(dyn Fn(&mut CentralConfig) + Sync)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = pki::create_authority(&host, &"test".parse().unwrap(), 10 * DAY).unwrap();
        let issued = issue(&host, &authority, "central/eu/c1");
        let seal = central::seal::new_key_file(&host, 1);
        for (file, text) in [
            ("node.pem", &issued.certificate),
            ("node.key", &issued.key),
            ("ca.pem", &authority.certificate),
            ("seal.keys", &seal),
        ] {
            let bytes = Bytes::from(text.clone());
            runtime::write_atomic(host.disk().as_ref(), &dir.path().join(file), bytes).await.unwrap();
        }
        Self::run_with(host, dir, authority, edit).await
    }

    async fn run(host: Host, dir: TempDir, authority: IssuedCertificate) -> Self {
        Self::run_with(host, dir, authority, &|_config| ()).await
    }

    async fn run_with(
        host: Host,
        dir: TempDir,
        authority: IssuedCertificate,
        edit: &(dyn Fn(&mut CentralConfig) + Sync),
    ) -> Self {
        let starting = Box::pin(async {
            loop {
                let mut config = config(&dir);
                edit(&mut config);
                match CentralNode::start(&host, config).await {
                    // The previous node's tasks release its log asynchronously.
                    Err(CentralNodeError::Log(_)) => host.sleep(Duration::from_millis(10)).await,
                    started => return started.unwrap(),
                }
            }
        });
        let node = host.timeout(TEST_TIMEOUT, starting).await.unwrap();
        let mesh = node.mesh_addr().unwrap();
        let admin = node.admin_addr().unwrap();
        let console = node.console_addr();
        let (stopper, stop) = StopHandle::new();
        let running = host.spawn("node", node.run_until(stop));
        Self { host, dir, authority, mesh, admin, console, stopper, running }
    }

    pub(crate) async fn restart(self) -> Self {
        let Self { host, dir, authority, stopper, running, .. } = self;
        stopper.stop();
        running.await.unwrap().unwrap();
        Self::run(host, dir, authority).await
    }

    pub(crate) async fn restart_with_console(self, key_sign_in: bool) -> Self {
        let Self { host, dir, authority, stopper, running, .. } = self;
        stopper.stop();
        running.await.unwrap().unwrap();
        let console = ConsoleConfig { key_sign_in, ..ConsoleConfig::local(LOOPBACK) };
        Self::run_with(host, dir, authority, &|config| config.console = Some(console.clone())).await
    }

    pub(crate) async fn restart_with_acme(self, acme: AcmeConfig) -> Self {
        let Self { host, dir, authority, stopper, running, .. } = self;
        stopper.stop();
        running.await.unwrap().unwrap();
        Self::run_with(host, dir, authority, &|config| config.acme = Some(acme.clone())).await
    }

    /// Connects to the node as `who`, such as `edge/eu/e1`.
    pub(crate) async fn connect(&self, who: &str) -> (MeshEndpoint, MeshConnection) {
        let endpoint = MeshEndpoint::bind(&self.host, LOOPBACK, self.credentials(who)).unwrap();
        let expect = ExpectedPeer::role(Role::Central);
        let connection = endpoint.connect(self.mesh, &expect, ConnectionPurpose::Calls).await.unwrap();
        (endpoint, connection)
    }

    /// Restarts the node with its file of sealing keys edited.
    pub(crate) async fn restart_with_seal_keys(self, edit: impl FnOnce(&str) -> String) -> Self {
        let disk = self.host.disk();
        let path = self.dir.path().join("seal.keys");
        let edited = edit(str::from_utf8(&disk.read(&path).await.unwrap()).unwrap());
        runtime::write_atomic(disk.as_ref(), &path, edited.into()).await.unwrap();
        self.restart().await
    }

    pub(crate) async fn stop(self) {
        self.stopper.stop();
        self.running.await.unwrap().unwrap();
    }

    /// Opens a control session, trying until the node serves sessions.
    pub(crate) async fn edge(&self, name: &str, boot: u64, have: Option<(Stamp, Epoch)>) -> EdgeSession {
        let attempt = async {
            loop {
                let mut session = self.open(name, boot, have, wire::LEVEL).await;
                match session.next().await {
                    ToEdge::Unavailable { .. } => self.host.sleep(Duration::from_millis(20)).await,
                    first => {
                        session.first = Some(first);
                        return session;
                    }
                }
            }
        };
        self.host.timeout(TEST_TIMEOUT, attempt).await.unwrap()
    }

    /// Opens a control session once, as an edge that supports formats up to `level`.
    pub(crate) async fn open(
        &self,
        name: &str,
        boot: u64,
        have: Option<(Stamp, Epoch)>,
        level: u16,
    ) -> EdgeSession {
        let (endpoint, connection) = self.connect(&format!("edge/eu/{name}")).await;
        let (mut sender, receiver) = connection.open(StreamPurpose::Control).await.unwrap();
        let hello = Hello {
            level,
            build: "test".into(),
            boot,
            resume: None,
            last: None,
            mesh: endpoint.local_addr().unwrap(),
            have,
            progress: None,
        };
        sender.send(FrameKind::TO_CENTRAL, &ToCentral::Hello(hello)).await.unwrap();
        let host = self.host.clone();
        EdgeSession { host, sender, receiver, first: None, _connection: connection, endpoint }
    }

    /// Sends an admin request.
    pub(crate) async fn admin_request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: serde_json::Value,
    ) -> Result<T, String> {
        let (status, answer) = self.exchange(method, path, body).await;
        if !status.is_success() {
            return Err(format!("{status}: {}", String::from_utf8_lossy(&answer)));
        }
        serde_json::from_slice(&answer).map_err(|error| error.to_string())
    }

    /// Sends an admin request that must be rejected.
    pub(crate) async fn rejected_request(
        &self,
        method: Method,
        path: &str,
        body: serde_json::Value,
    ) -> (StatusCode, ErrorResponse) {
        let (status, answer) = self.exchange(method, path, body).await;
        (status, serde_json::from_slice(&answer).unwrap())
    }

    pub(crate) async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: serde_json::Value,
    ) -> (StatusCode, Bytes) {
        let mut connection = self.connect_operator("op").await;
        let body = Full::new(Bytes::from(body.to_string()));
        let request = Request::builder().method(method).uri(path).header("host", "admin").body(body).unwrap();
        let response = self.host.timeout(TEST_TIMEOUT, connection.exchange(request)).await.unwrap().unwrap();
        (response.status, response.body)
    }

    /// Opens an HTTP connection to the admin listener with the certificate of the operator `name`.
    pub(crate) async fn connect_operator(&self, name: &str) -> Connection {
        let stream = self.connect_admin(&format!("operator/eu/{name}")).await.unwrap();
        Connection::http1(&self.host, Box::new(stream)).await.unwrap()
    }

    /// Opens a TLS connection to the admin listener and waits for the server's response.
    pub(crate) async fn connect_admin(&self, who: &str) -> Result<TlsStream<ByteStream>, String> {
        let expect = ExpectedPeer::role(Role::Central);
        let config = tls::client_config(&self.credentials(who), &expect, &[b"http/1.1"]).unwrap();
        let stream = self.dial_admin().await;
        let name = ServerName::try_from(tls::SERVER_NAME).unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        connector.connect(name, stream).await.map_err(|error| error.to_string())
    }

    /// Opens a TCP connection to the admin listener.
    pub(crate) async fn dial_admin(&self) -> ByteStream {
        self.host.connect("127.0.0.1", self.admin.port()).await.unwrap()
    }

    /// Opens a TCP connection to the console's listener.
    pub(crate) async fn dial_console(&self) -> ByteStream {
        self.host.connect("127.0.0.1", self.console.unwrap().port()).await.unwrap()
    }

    /// The certificate of the mesh's CA, in PEM.
    pub(crate) fn authority(&self) -> &str {
        &self.authority.certificate
    }

    fn credentials(&self, who: &str) -> NodeCredentials {
        let issued = issue(&self.host, &self.authority, who);
        let authorities = &self.authority.certificate;
        NodeCredentials::from_pem(&self.host, &issued.certificate, &issued.key, authorities).unwrap()
    }
}

impl EdgeSession {
    pub(crate) async fn next(&mut self) -> ToEdge {
        if let Some(first) = self.first.take() {
            return first;
        }
        self.host.timeout(TEST_TIMEOUT, self.receiver.expect(FrameKind::TO_EDGE)).await.unwrap().unwrap()
    }

    /// The next message that is `wanted`.
    pub(crate) async fn until(&mut self, wanted: impl Fn(&ToEdge) -> bool) -> ToEdge {
        loop {
            let message = self.next().await;
            if wanted(&message) {
                return message;
            }
        }
    }

    pub(crate) async fn ended(&mut self) -> bool {
        matches!(self.host.timeout(TEST_TIMEOUT, self.receiver.recv()).await, Ok(Ok(None)))
    }

    pub(crate) async fn write(&mut self, message: &ToCentral) {
        self.sender.send(FrameKind::TO_CENTRAL, message).await.unwrap();
    }
}

fn issue(host: &Host, authority: &IssuedCertificate, who: &str) -> IssuedCertificate {
    let identity: NodeIdentity = format!("portolan://test/{who}").parse().unwrap();
    pki::issue(host, authority, &identity, DAY).unwrap()
}

fn config(dir: &TempDir) -> CentralConfig {
    let addr = NodeAddr {
        name: "c1".parse().unwrap(),
        role: Role::Central,
        region: "eu".parse().unwrap(),
        mesh: "127.0.0.1:1".parse().unwrap(),
    };
    CentralConfig {
        retention: central::usage::UsageRetention::default(),
        audit_retention: central::config::DEFAULT_AUDIT_RETENTION,
        clickhouse: None,
        kafka: None,
        webhooks: Vec::new(),
        acme: None,
        vault: None,
        vault_login: None,
        allowed_hosts: central::allowed_hosts::AllowedHosts::default(),
        data: dir.path().join("data"),
        id: NodeId(1),
        mesh: CentralMeshConfig { listen: LOOPBACK, advertise: None, credentials: dir.path().to_owned() },
        admin: LOOPBACK,
        admin_requests_per_s: central::admin::DEFAULT_ADMIN_REQUESTS_PER_S,
        admin_tls: None,
        console: None,
        metrics: None,
        seal_keys: Some(dir.path().join("seal.keys")),
        upstream_authorities: None,
        issuer_credentials: Vec::new(),
        traces: None,
        members: vec![InitialMember { id: NodeId(1), host: addr.mesh.into(), addr }],
        drain: Duration::from_secs(5),
    }
}
