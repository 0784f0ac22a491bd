//! The edge's lifecycle. It binds its addresses first, starts its components in dependency order, and serves until it
//! is stopped. It then shuts down gracefully: it accepts no new calls, finishes those in progress, and returns unused
//! credit.

mod acme;
mod credentials;
mod discovery;
mod dns;
mod erasure;
mod error;
mod handle;
pub(crate) mod peers;
mod placement;
mod queries;
mod readiness;
mod rename;
mod running;
mod sealed_file;
mod siblings;
mod start_gate;
mod traces;
mod transfers;
pub(crate) mod upstreams;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use acme::AcmeResponder;
use base::{Epoch, Role};
use credentials::CredentialSubscriber;
use edge_api::router;
use edge_api::stored::{self, StoredObjects};
use edge_call::settle::wait_group::WaitGroup;
use edge_front::config::Config;
pub use edge_front::ingress::{BindError, TlsError, check_tls_files};
use edge_front::ingress::{Listeners, RequestHandler, StallMonitor};
use edge_front::rng::Rng;
use edge_front::snapshot::SnapshotStore;
use edge_front::tokenize::TokenCounter;
use edge_link::budget::Budgets;
use edge_link::control::{self, ControlClient};
use edge_link::regions::reachability::LinkView;
use edge_link::regions::{self, LocalEdge};
use edge_pipeline::mcp_servers::refresh::CatalogRefreshers;
use edge_pipeline::services::Edge;
use edge_route::context::NodeContext;
use edge_route::routing::detours;
use egress::{Egress, EgressOptions, InProcessRelay, MemoryBudget};
pub use error::NodeError;
use futures_util::future::BoxFuture;
pub use handle::EdgeHandle;
use mesh::{MeshEndpoint, NodeCredentials, NodeIdentity};
use peers::PeerServer;
pub use rename::rename_region;
pub use running::RunningEdge;
use runtime::{Host, StopHandle, StopToken};
use start_gate::StartGate;
use telemetry::metrics::EdgeMetrics;
use tokio::sync::{oneshot, watch};
use wire::credentials::CredentialSet;

/// Time for links and pools to connect before the node reports ready without them.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(2);

const WARM_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs an edge until `stop`, then drains it.
///
/// # Errors
/// [`NodeError`] when it cannot start, or when another process took over its identity.
pub async fn run(host: Host, config: Config, stop: StopToken) -> Result<(), NodeError> {
    BoundEdge::bind(host, config).await?.run(stop).await
}

/// An edge whose addresses are bound and not yet served.
#[derive(Debug)]
pub struct BoundEdge {
    host: Host,
    config: Config,
    credentials: NodeCredentials,
    identity: NodeIdentity,
    listeners: Listeners,
    endpoint: MeshEndpoint,
    geo: Option<geodns::GeoService>,
    gate: Option<StartGate>,
    own_relay: Option<InProcessRelay>,
    is_removed: Arc<AtomicBool>,
}

impl BoundEdge {
    /// Reads the node's credentials and binds its addresses.
    ///
    /// # Errors
    /// [`NodeError`] names what is wrong.
    pub fn bind(host: Host, config: Config) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(async move {
            let credentials =
                NodeCredentials::load_node(&host, &config.mesh.credentials, &config.data).await?;
            let identity = credentials.identity();
            if identity.role != Role::Edge {
                let dir = config.mesh.credentials.clone();
                return Err(NodeError::Role { dir, role: identity.role });
            }
            let geo = dns::bind(&host, &config, &identity.region).await?;
            let places = geo.as_ref().map(geodns::GeoService::locator);
            let listeners = Listeners::bind(&host, &config.ingress, config.node_limits, places).await?;
            let endpoint = MeshEndpoint::bind(&host, config.mesh.listen, credentials.clone())?;
            Ok(Self {
                host,
                config,
                credentials,
                identity,
                listeners,
                endpoint,
                geo,
                gate: None,
                own_relay: None,
                is_removed: Arc::default(),
            })
        })
    }

    /// Gives the edge the relay of the central node in this process, so that calls to that node bypass the mesh.
    pub fn set_own_relay(&mut self, relay: InProcessRelay) {
        self.own_relay = Some(relay);
    }

    /// Shares the flag that says that this machine was removed from the mesh, which its central node may learn first.
    pub fn share_removal(&mut self, is_removed: Arc<AtomicBool>) {
        self.is_removed = is_removed;
    }

    /// Accepts no client until the edge is warm and has `epoch` from central, or 10 s have passed. The receiver
    /// resolves when it begins to accept.
    pub fn accept_after(&mut self, epoch: Option<Epoch>) -> oneshot::Receiver<()> {
        let (opened, accepting) = oneshot::channel();
        self.gate = Some(StartGate { epoch, opened });
        accepting
    }

    /// The client listeners' addresses, in the configuration's order.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.addresses()
    }

    /// The advertised IP address, or else the bound one.
    ///
    /// # Errors
    /// [`NodeError::Mesh`] when the endpoint is gone.
    pub fn mesh_address(&self) -> Result<SocketAddr, NodeError> {
        match self.config.mesh.advertise.as_ref().and_then(settings::HostPort::address) {
            Some(address) => Ok(address),
            None => Ok(self.endpoint.local_addr()?),
        }
    }

    /// Serves until `stop`, then drains.
    ///
    /// # Errors
    /// [`NodeError`] when a part cannot start, or when another process took over the node's identity.
    pub fn run(self, stop: StopToken) -> BoxFuture<'static, Result<(), NodeError>> {
        // Boxed here, so that the edge is compiled in this package and not again in each one that awaits it.
        Box::pin(self.serve_and_drain(stop))
    }

    async fn serve_and_drain(self, stop: StopToken) -> Result<(), NodeError> {
        let (draining, drain) = StopHandle::new();
        // Stops the background tasks that outlive the last call.
        let (background, background_stop) = StopHandle::new();
        let host = self.host.clone();
        let lame_duck = self.config.lame_duck;
        let _disk_probe = host.start_disk_probe(&self.config.data);
        let mut running = self.start(&drain, &background_stop).await?;
        tracing::info!(node = %running.edge.node.name, region = %running.edge.node.region, "the edge is serving");
        let ended = running.wait_for_drain(&stop).await;
        let lame_duck = lame_duck.max(running.edge.dns_cached_until.lock().since(host.now()));
        if matches!(ended, None | Some(Ok(()) | Err(NodeError::Removed))) && !lame_duck.is_zero() {
            tracing::info!(
                for_ms = lame_duck.as_millis(),
                "shutdown requested; reporting not ready during the lame-duck period"
            );
            running.edge.node.lame_duck.store(true, Ordering::Relaxed);
            host.sleep(lame_duck).await;
        }
        tracing::info!("the edge drains: it refuses new requests and finishes those in progress");
        draining.stop();
        let left = running.drain().await;
        let is_lost = ended.is_some() && left > 0 && running.objects.is_stop_final();
        let ended = match ended {
            Some(ended) => ended,
            None => running.evacuate(&stop).await,
        };
        ended.and(running.shut_down(&background).await)?;
        if is_lost { Err(NodeError::ObjectsLeft(left)) } else { Ok(()) }
    }

    /// Starts to serve. `drain` ends the intake of calls, and `background` the tasks that outlive the last call.
    pub fn start<'a>(
        self,
        drain: &'a StopToken,
        background: &'a StopToken,
    ) -> BoxFuture<'a, Result<RunningEdge, NodeError>> {
        Box::pin(self.start_components(drain, background))
    }

    /// Starts every component in dependency order.
    async fn start_components(
        self,
        drain: &StopToken,
        background: &StopToken,
    ) -> Result<RunningEdge, NodeError> {
        let bound = self.mesh_address()?;
        let Self {
            host,
            config,
            credentials,
            identity,
            listeners,
            endpoint,
            geo,
            gate,
            own_relay,
            is_removed,
        } = self;
        let host = egress::UpstreamTls::add_to_host(&host, config.upstream_ca_file.as_deref()).await;
        let host = host.map_err(NodeError::UpstreamCa)?;
        let metrics = EdgeMetrics::new();
        let (tracer, trace_sampler) = traces::start(&host, &config, &identity, &metrics, background).await?;

        let snapshots = SnapshotStore::new(identity.region.clone());
        let (budgets, writer) = Budgets::open(&host, &config.data).await?;
        let options = control_options(&config, bound, &metrics, drain, Arc::clone(&is_removed));
        let mut serving = egress_options(&host, &config, &identity, &metrics).await?;
        serving.via = egress::via_of_mesh(&credentials);

        let serving = EgressOptions { tracer: tracer.clone(), keys: metrics.keys.clone(), ..serving };
        let links = mesh::PeerLinks::new(endpoint.clone());
        let calls = WaitGroup::default();
        let token_counter = TokenCounter::default();
        let link =
            ControlClient::open(&host, links.clone(), options, &snapshots, &budgets, &token_counter).await;
        let saving = link.start_saving();
        let node = NodeContext {
            host: host.clone(),
            name: identity.node,
            region: identity.region,
            limits: config.node_limits,
            snapshots,
            token_counter,
            metrics,
            tracer,
            trace_sampler,
            rng: Rng::new(&host),
            masking_keys: Default::default(),
            fingerprints: Default::default(),
            server_contexts: Arc::default(),
            body_memory: serving.bodies.clone(),
            recording_reader: tokio::sync::Mutex::default(),
            stall_monitor: StallMonitor::default(),
            own_relay,
            lame_duck: AtomicBool::new(false),
            is_removed,
            draining: drain.clone(),
        };
        let edge = Arc::new(Edge::start(node, &config, budgets, links, serving, background));
        let view = edge.router.view.clone();
        let objects = Arc::new(StoredObjects::new(&edge, &config));
        let acme = Arc::new(AcmeResponder::new(listeners.opener().acme.clone()));
        let dns = dns::DnsTask::new(&edge, &config, bound.ip(), listeners.opener(), &acme);
        start_background_tasks(&edge, &objects, &config, &view, background).await;
        let secrets = start_watchers(&edge, credentials, &config, view, acme, background).await;
        drop(host.spawn("dns", dns.run(geo, background.clone())));
        placement::start(&edge, &config, secrets.subscribe()).await.map_err(NodeError::Placement)?;
        drop(host.spawn("transfers", transfers::run(Arc::clone(&edge), background.clone())));
        let serving = PeerServer::new(&edge, &objects, &calls);
        drop(host.spawn("peers", peers::serve(host.clone(), endpoint.clone(), serving.clone())));
        let [(leaving, leave), (closing, close)] = [StopHandle::new(), StopHandle::new()];
        let control = host.spawn("link", link.run(leave));
        let budget_writer = host.spawn("budget-writer", writer.run(close));
        let listening = host.spawn("listeners", listen(listeners, gate, serving, drain.clone()));
        Ok(RunningEdge {
            host,
            edge,
            objects,
            secrets,
            endpoint,
            calls,
            drain_timeout: config.drain,
            listening: Some(listening),
            control: Some(control),
            leaving,
            saving,
            budget_writer: Some(budget_writer),
            closing,
        })
    }
}

fn control_options(
    config: &Config,
    bound: SocketAddr,
    metrics: &EdgeMetrics,
    drain: &StopToken,
    is_removed: Arc<AtomicBool>,
) -> control::ControlOptions {
    control::ControlOptions {
        seeds: config.central.clone(),
        advertise: config.mesh.advertise.clone().unwrap_or_else(|| bound.into()),
        deregister: config.deregister,
        has_bucket: config.bucket.is_some(),
        is_removed,
        final_stop_timeout: config.deregister_timeout,
        unknown_usage: metrics.unknown_usage.clone(),
        certificate_expiry: metrics.certificate_expiry.clone(),
        listener_certificates: metrics.certificates.clone(),
        data: config.data.clone(),
        draining: drain.clone(),
    }
}

/// Starts the tasks that run alongside calls.
async fn start_background_tasks(
    edge: &Arc<Edge>,
    objects: &Arc<StoredObjects>,
    config: &Config,
    view: &LinkView,
    background: &StopToken,
) {
    let host = &edge.host;
    edge.admission.limit_queue.shared_limits().restore_daily_usage(&config.data).await;
    edge.node.server_contexts.connect(edge.dispatcher.egress());
    let local = LocalEdge {
        server_contexts: Arc::clone(&edge.node.server_contexts),
        host: host.clone(),
        node: edge.node.name.clone(),
        region: edge.node.region.clone(),
        snapshots: edge.snapshots.clone(),
        mesh: edge.dispatcher.mesh().clone(),
        view: view.clone(),
        egress: edge.dispatcher.egress().clone(),
        draining: edge.node.draining.clone(),
        coordinates: regions::dns_coordinates(config),
    };
    regions::start(local, Arc::clone(edge.dispatcher.regions()), &config.data, background.clone()).await;
    drop(host.spawn("kept", stored::maintain(Arc::clone(objects))));
    drop(host.spawn("resumption", edge_api::responses::resume::watch(Arc::clone(edge))));
    erasure::start(edge, objects, background.clone());
    siblings::share_chunks(Arc::clone(edge), background.clone());
    drop(host.spawn("readiness", readiness::watch(Arc::clone(edge), background.clone())));
    watch_tokenizers(edge, config.tokenizers.clone(), background.clone());
    drop(host.spawn(
        "flows",
        edge.node.stall_monitor.clone().watch(
            host.clone(),
            config.node_limits.stall_timeout,
            background.clone(),
        ),
    ));
}

/// Starts the tasks that keep certificates, credentials, links and upstreams up to date. Returns the upstreams'
/// credentials.
async fn start_watchers(
    edge: &Arc<Edge>,
    credentials: NodeCredentials,
    config: &Config,
    view: LinkView,
    acme: Arc<AcmeResponder>,
    background: &StopToken,
) -> watch::Sender<Arc<CredentialSet>> {
    let host = &edge.host;
    let egress = edge.dispatcher.egress();
    let links = edge.dispatcher.mesh().clone();
    acme.start(edge, credentials.clone(), &config.data, background.clone()).await;
    let secrets = credentials::start(edge, credentials.clone(), &config.data, background.clone()).await;
    let stop = background.clone();
    drop(host.spawn("credentials", async move { credentials.watch(stop).await }));
    drop(
        host.spawn("detours", detours::maintain(Arc::clone(&edge.router), links.clone(), background.clone())),
    );
    let following = view.clone().follow(
        host.clone(),
        edge.node.name.clone(),
        edge.snapshots.clone(),
        links,
        background.clone(),
    );
    drop(host.spawn("links", following));
    let applying =
        apply_snapshots(Arc::clone(edge), egress.clone(), secrets.held.subscribe(), background.clone());
    drop(host.spawn("apply", applying));
    drop(host.spawn("warm", warm_up(Arc::clone(edge), secrets.clone(), view, acme, background.clone())));
    secrets.held
}

/// Reads the tokenizers that models name, from files in `dir`.
fn watch_tokenizers(edge: &Edge, dir: PathBuf, stop: StopToken) {
    let host = edge.host.clone();
    let snapshots = edge.snapshots.clone();
    let metrics = edge.node.metrics.clone();
    let following = edge.node.token_counter.clone().watch_files(host, dir, snapshots, metrics, stop);
    drop(edge.host.spawn("tokenizers", following));
}

async fn egress_options(
    host: &Host,
    config: &Config,
    identity: &NodeIdentity,
    metrics: &EdgeMetrics,
) -> Result<EgressOptions, NodeError> {
    let tls = egress::UpstreamTls::load(host, None).await.map_err(NodeError::UpstreamCa)?;
    let memory = || MemoryBudget::new(config.node_limits.held_bytes);
    let defaults = EgressOptions::new(identity.node.clone()).with_queues(host, |name| metrics.queue(name));
    let retained_bytes = config.node_limits.held_bytes / 4;
    let link = metrics.link.clone();
    Ok(EgressOptions {
        tls: Some(tls),
        retained_bytes,
        link,
        bodies: memory(),
        responses: memory(),
        ..defaults
    })
}

/// Serves clients until `drain`.
async fn listen(listeners: Listeners, gate: Option<StartGate>, server: PeerServer, drain: StopToken) {
    let PeerServer { edge, objects, .. } = server;
    if let Some(gate) = gate {
        gate.wait(&edge, &drain).await;
    }
    let metrics = edge.node.metrics.clone();
    let gates = edge.pacer.gates();
    let handler: RequestHandler = Arc::new(move |request, via| router::handle(&edge, &objects, request, via));
    listeners.run(&handler, &metrics, gates, drain).await;
}

/// Applies each new configuration to the components that cache part of it.
async fn apply_snapshots(
    edge: Arc<Edge>,
    egress: Egress,
    mut secrets: credentials::CurrentCredentials,
    stop: StopToken,
) {
    let mut changes = edge.snapshots.watch();
    let mut plan = edge.dispatcher.regions().plan.subscribe();
    let mut last = None;
    let mut discovery = discovery::ReplicaDiscovery::default();
    let mut mcp_lists = CatalogRefreshers::default();
    while !stop.is_requested() {
        let snapshot = edge.snapshots.load();
        edge.reporter.metrics.configure(snapshot.catalog(), edge.node.host.now());
        let now = (snapshot.serving_stamp(), plan.borrow_and_update().notice.latches.clone());
        if last.as_ref() != Some(&now) {
            let (_, latches) = last.insert(now);
            let catalog = snapshot.catalog();
            let credentials = Arc::clone(&secrets.borrow_and_update());
            edge.node.masking_keys.install(credentials.mcp_secrets());
            egress.set_salt_secret(credentials.mcp_secrets().next());
            edge.dispatcher.providers().set_salt_secret(credentials.mcp_secrets().next());
            edge.guardrails.credentials.store(Arc::clone(&credentials));
            discovery.install(&edge.host, catalog, &edge.node.region).await;
            egress.install(upstreams::replicas(
                catalog,
                &edge.node.region,
                latches,
                &credentials,
                &discovery,
            ));
            *edge.dispatcher.regions().discovered.lock() = discovery.report(catalog, &edge.node.region);
            edge.dispatcher.install_providers(upstreams::providers(catalog, &edge.node.region, &credentials));
            mcp_lists.install(&edge.mcp, &snapshot, &credentials);
            edge.dispatcher.pool_sync().mark_installed(snapshot.serving_stamp());
        }
        edge.admission.limit_queue.wake_waiters();
        tokio::select! {
            biased;
            () = stop.requested() => return,
            () = changes.next() => {}
            Ok(()) = plan.changed() => {}
            Ok(()) = secrets.changed() => last = None,
            () = discovery.changed() => last = None,
        }
    }
}

/// Marks the node warm once it has a configuration and its links, pools, credentials and certificates are there or have
/// timed out.
async fn warm_up(
    edge: Arc<Edge>,
    secrets: CredentialSubscriber,
    view: LinkView,
    acme: Arc<AcmeResponder>,
    stop: StopToken,
) {
    let egress = edge.dispatcher.egress();
    let host = &edge.host;
    while edge.snapshots.age(host.now()) == Duration::MAX && !stop.is_requested() {
        host.sleep(WARM_UP_POLL_INTERVAL).await;
    }
    let deadline = host.now() + WARM_UP_TIMEOUT;
    let is_connected = || {
        let links = view.load();
        let linked = links.edges().iter().chain(links.central()).all(|link| link.rtt.is_some());
        // Before the first refresh the list of links is empty, which would pass the check.
        linked
            && secrets.is_in_effect(&edge)
            && edge.mcp.is_warm()
            && readiness::has_replica_credentials(&edge)
            && !links.central().is_empty()
            && acme.is_complete()
            && egress.instances().iter().all(|instance| instance.idle > 0 || !instance.serving)
    };
    while !is_connected() && host.now() < deadline && !stop.is_requested() {
        host.sleep(WARM_UP_POLL_INTERVAL).await;
    }
    edge.warm.store(true, Ordering::Relaxed);
}
