//! One edge with its files, its certificates and its callers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base::{Era, Incarnation, Name, Revision, Role, Stamp};
use bytes::Bytes;
use central_core::LogMs;
use central_core::ledger::{Ledger, RegisterOutcome};
use edge::config::{
    Config, FilesConfig, IngressConfig, MeshConfig, NodeLimits, RecordConfig, TlsFiles, TlsSource,
};
use edge::node::{BoundEdge, EdgeHandle, RunningEdge};
use mesh::{NodeIdentity, pki};
use runtime::{AbortOnDrop, Host, StopHandle, write_atomic};
use telemetry::record::{RecordSampling, RecordSink};
use tempfile::TempDir;
use test_kit::fixtures;
use wire::call::ServeAt;
use wire::catalog::{Budget, Catalog, DEFAULT_KEY, Provider};
use wire::control::{NodeAddr, Welcome};
use wire::credentials::{CredentialSet, KeySecret, UpstreamCredentials, UpstreamId};
use wire::ledger::Receipt;

use super::caller::TestClient;
use super::queries::QueryClient;
use super::stage::until;

/// A running edge.
pub(super) struct TestEdge {
    pub(super) host: Host,
    pub(super) edge: Box<EdgeHandle>,
    pub(super) queries: Box<QueryClient>,
    pub(super) plain: SocketAddr,
    pub(super) secure: SocketAddr,
    pub(super) address: NodeAddr,
    pub(super) draining: StopHandle,
    pub(super) running: RunningEdge,
    pub(super) authority: String,
    pub(super) dir: TempDir,
    _rest: StopHandle,
}

const HOUR: Duration = Duration::from_secs(3_600);

impl TestEdge {
    /// An edge of region `here` whose model `tiny` is served at `url`.
    pub(super) async fn start(url: &str, adjust: impl FnOnce(&mut Config, &mut Catalog)) -> Self {
        Self::start_on(Host::real(), url, adjust).await
    }

    /// Like [`Self::start`], on the given host.
    pub(super) async fn start_on(
        host: Host,
        url: &str,
        adjust: impl FnOnce(&mut Config, &mut Catalog),
    ) -> Self {
        let mesh = pki::create_authority(&host, &"test".parse().unwrap(), HOUR).unwrap();
        let mut catalog = fixtures::catalog();
        let tiny = fixtures::model("tiny", url);
        catalog.models.insert(tiny.name.clone(), tiny);
        Self::join_on(host, &mesh, "here", catalog, adjust).await
    }

    /// An edge of a mesh. A `region` such as `here/2` names a second edge of `here`.
    pub(super) async fn join(
        mesh: &pki::IssuedCertificate,
        region: &str,
        catalog: Catalog,
        adjust: impl FnOnce(&mut Config, &mut Catalog),
    ) -> Self {
        Self::join_on(Host::real(), mesh, region, catalog, adjust).await
    }

    /// Like [`Self::join`], on the given host.
    pub(super) async fn join_on(
        host: Host,
        mesh: &pki::IssuedCertificate,
        region: &str,
        mut catalog: Catalog,
        adjust: impl FnOnce(&mut Config, &mut Catalog),
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path());
        adjust(&mut config, &mut catalog);
        let authority = credentials(&host, dir.path(), mesh, region).await;
        let node = BoundEdge::bind(host.clone(), config).await.unwrap();
        let address = NodeAddr {
            name: format!("edge-{region}").replace('/', "-").parse().unwrap(),
            role: Role::Edge,
            region: region.split('/').next().unwrap().parse().unwrap(),
            mesh: node.mesh_address().unwrap(),
        };
        let [plain, secure] = node.addresses()[..] else { panic!("two listeners") };
        let (draining, drain) = StopHandle::new();
        let (rest, until_rest) = StopHandle::new();
        let running = node.start(&drain, &until_rest).await.unwrap();
        let edge = Box::new(running.handle());
        let queries = Box::new(QueryClient::new(mesh, address.mesh));
        let world = Self {
            host,
            edge,
            queries,
            plain,
            secure,
            address,
            draining,
            running,
            authority,
            dir,
            _rest: rest,
        };
        world.install(1, catalog).await;
        world
    }

    /// Puts a configuration in force and waits until every part has it.
    pub(super) async fn install(&self, revision: u64, catalog: Catalog) {
        let stamp = Stamp { era: Era(1), revision: Revision(revision) };
        let here = self.address.region.clone();
        let local =
            catalog.models.values().find(|model| model.replicas.iter().any(|replica| replica.region == here));
        let local = local.map(|model| model.name.clone());
        assert!(self.edge.snapshots.install(stamp, catalog, self.host.now()));
        while local.as_ref().is_some_and(|model| !self.serves_locally(model)) {
            tokio::task::yield_now().await;
        }
    }

    /// Puts credentials in force, as central does, and waits until every part has them.
    pub(super) async fn install_credentials(&self, upstreams: BTreeMap<UpstreamId, UpstreamCredentials>) {
        let credentials = CredentialSet { upstreams, ..CredentialSet::default() };
        self.edge.install_credentials(credentials.clone());
        until(async || (*self.edge.credentials() == credentials).then_some(())).await;
    }

    /// Gives each key of each configured provider the secret `secret-of-KEY`.
    pub(super) async fn install_provider_keys(&self) {
        let snapshot = self.edge.snapshots.load();
        self.install_credentials(snapshot.catalog().providers.values().map(provider_keys).collect()).await;
    }

    /// Whether this node's own upstreams serve a model.
    pub(super) fn serves_locally(&self, model: &base::ModelName) -> bool {
        self.edge.egress.serves(ServeAt::Replicas, model)
    }

    /// Whether a link to an edge of a region is connected.
    pub(super) fn reaches(&self, region: &str) -> bool {
        self.edge.links().edges().iter().any(|link| link.region.as_str() == region && link.rtt.is_some())
    }

    /// Replaces the listener's certificate with one from another CA. Returns a client that trusts only that CA.
    pub(super) async fn renew_certificate(&self) -> TestClient {
        let authority = listener(&self.host, self.dir.path()).await;
        TestClient::new(&self.host, self.plain, self.secure, &authority)
    }

    pub(super) fn caller(&self) -> TestClient {
        TestClient::new(&self.host, self.plain, self.secure, &self.authority)
    }

    /// Records written so far, at least `wanted` of them.
    pub(super) async fn records(&self, wanted: usize) -> Vec<serde_json::Value> {
        let within = Duration::from_secs(10);
        let records = self.host.timeout(within, self.written(wanted)).await;
        records.unwrap_or_else(|_late| panic!("no {wanted} records within {within:?}"))
    }

    async fn written(&self, wanted: usize) -> Vec<serde_json::Value> {
        let file = self.dir.path().join("calls/calls-0.jsonl");
        loop {
            let text = self.host.disk().read(&file).await.unwrap_or_default();
            let lines: Vec<_> = text
                .split(|byte| *byte == b'\n')
                .filter_map(|line| serde_json::from_slice(line).ok())
                .collect();
            if lines.len() >= wanted {
                return lines;
            }
            self.host.sleep(Duration::from_millis(5)).await;
        }
    }

    /// Acts as central for one budget: grants what the node requests while the guard lives.
    pub(super) fn fund(&self, budget: &Budget) -> AbortOnDrop<()> {
        self.fund_all(std::slice::from_ref(budget))
    }

    /// Like [`Self::fund`], for several budgets.
    pub(super) fn fund_all(&self, all: &[Budget]) -> AbortOnDrop<()> {
        let edge: Name = "edge-here".parse().unwrap();
        let mut ledger = Ledger::default();
        for budget in all {
            ledger.set_budget(budget);
        }
        let registered = ledger.register(&edge, 1, None, None);
        let RegisterOutcome::Welcome { incarnation, .. } = registered else { panic!("{registered:?}") };
        let host = self.host.clone();
        let budgets = self.edge.budgets.clone();
        budgets.install(&all.iter().map(|one| (one.name.clone(), one.clone())).collect::<BTreeMap<_, _>>());
        budgets.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation });
        let granting = async move {
            loop {
                host.sleep(Duration::from_millis(5)).await;
                let Some(report) = budgets.report() else { continue };
                let now = (host.wall(), LogMs::default());
                for (_edge, grants) in ledger.report(now, &[(edge.clone(), report)]) {
                    budgets.granted(&grants);
                }
            }
        };
        self.host.spawn("central", granting).abort_on_drop()
    }

    /// Waits until the expected number of receipts is on disk, and returns them.
    pub(super) async fn receipts(&self, wanted: usize) -> Vec<Receipt> {
        let written = async {
            loop {
                let batch = self.edge.budgets.batch(Incarnation(1), 0, 100);
                if let Some(batch) = batch.filter(|batch| batch.receipts.len() >= wanted) {
                    return batch.receipts;
                }
                self.host.sleep(Duration::from_millis(5)).await;
            }
        };
        self.host.timeout(Duration::from_secs(5), written).await.expect("each call leaves a receipt")
    }

    /// Calls in progress at the node.
    pub(super) fn in_progress(&self) -> u32 {
        self.edge.calls_in_progress()
    }

    /// Waits until a call is in progress.
    pub(super) async fn busy(&self) {
        let busy = async {
            while self.in_progress() == 0 {
                self.host.sleep(Duration::from_millis(1)).await;
            }
        };
        self.host.timeout(Duration::from_secs(5), busy).await.expect("a call comes in");
    }

    /// Waits until no call is in progress.
    pub(super) async fn quiet(&self) {
        let quiet = async {
            while self.in_progress() > 0 {
                self.host.sleep(Duration::from_millis(2)).await;
            }
        };
        self.host.timeout(Duration::from_secs(5), quiet).await.expect("every call ends");
    }
}

/// Advances the clock past the next sweep of the cache and of the response store.
pub(super) async fn skip_to_next_sweep() {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
}

fn provider_keys(provider: &Provider) -> (UpstreamId, UpstreamCredentials) {
    let unnamed = provider.keys.is_empty().then(|| DEFAULT_KEY.parse().unwrap());
    let keys = provider.keys.iter().map(|key| key.name.clone()).chain(unnamed).map(|name| {
        let secret = Some(format!("secret-of-{name}"));
        (name, KeySecret { version: [0; 12], secret })
    });
    let issued = UpstreamCredentials {
        url: provider.base_url.clone(),
        auth: provider.auth.clone(),
        keys: keys.collect(),
    };
    (UpstreamId::Provider(provider.name.clone()), issued)
}

fn config(dir: &Path) -> Config {
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let plain = IngressConfig {
        listen,
        tls: None,
        http3: false,
        public_port: None,
        metrics: edge::config::MetricsAccess::Direct,
        challenges_only: false,
        clients: edge::config::ClientSettings::default(),
    };
    let tls =
        TlsSource::Files(TlsFiles { certificate: dir.join("listener.pem"), key: dir.join("listener.key") });
    Config {
        data: dir.join("data"),
        central: vec![SocketAddr::from(([127, 0, 0, 1], 1)).into()],
        mesh: MeshConfig { listen, advertise: None, credentials: dir.join("credentials") },
        ingress: vec![
            plain.clone(),
            IngressConfig { tls: Some(tls), http3: true, metrics: edge::config::MetricsAccess::Off, ..plain },
        ],
        node_limits: NodeLimits { body_bytes: 64 * 1024, ..NodeLimits::default() },
        record: RecordConfig {
            sink: RecordSink::Directory { path: dir.join("calls"), keep: 1 },
            sampling: RecordSampling { success_per_mille: 1_000, max_successes_per_s: None, slow: HOUR },
            ..RecordConfig::default()
        },
        files: FilesConfig::default(),
        bucket: None,
        responses: edge::config::ResponsesConfig::default(),
        traces: None,
        upstream_ca_file: None,
        drain: Duration::from_secs(5),
        tokenizers: dir.join("tokenizers"),
        lame_duck: Duration::ZERO,
        deregister: false,
        deregister_timeout: Duration::from_secs(30),
        geo: None,
        dns: None,
        public_addresses: Vec::new(),
        managed_dns: false,
        placement: None,
        debug: true,
        cors: edge::config::CorsOrigins::Any,
    }
}

/// Writes the node's and the listener's credentials. Returns the listener's CA.
async fn credentials(host: &Host, dir: &Path, authority: &pki::IssuedCertificate, region: &str) -> String {
    let identity = NodeIdentity {
        mesh: "test".parse().unwrap(),
        role: Role::Edge,
        region: region.split('/').next().unwrap().parse().unwrap(),
        node: format!("edge-{region}").replace('/', "-").parse().unwrap(),
    };
    let node = pki::issue(host, authority, &identity, HOUR).unwrap();
    let credentials = dir.join("credentials");
    host.disk().create_dir_all(&credentials).await.unwrap();
    for (path, text) in [
        (credentials.join(mesh::CERTIFICATE_FILE), &node.certificate),
        (credentials.join(mesh::KEY_FILE), &node.key),
        (credentials.join(mesh::CA_FILE), &authority.certificate),
    ] {
        write_atomic(&**host.disk(), &path, Bytes::from(text.to_string())).await.unwrap();
    }
    listener(host, dir).await
}

/// Writes a new listener certificate. Returns its new CA.
async fn listener(host: &Host, dir: &Path) -> String {
    let authority = pki::create_listener_authority(host, &"test".parse().unwrap(), HOUR).unwrap();
    let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let listener = pki::issue_listener(host, &authority, &names, HOUR).unwrap();
    for (file, text) in [("listener.pem", &listener.certificate), ("listener.key", &listener.key)] {
        write_atomic(&**host.disk(), &dir.join(file), Bytes::from(text.to_string())).await.unwrap();
    }
    authority.certificate
}
