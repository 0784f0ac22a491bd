//! The tasks of a running node. Later ones depend on earlier ones, and dropping the set aborts them all.

use std::sync::Arc;
use std::time::Duration;

use base::Stamp;
use central_admin as admin;
use central_admin::AdminState;
use central_admin::console_server::ConsoleListener;
use central_admin::integrations::Integrations;
use central_admin::listener_certificate::ListenerCertificate;
use central_monitor::live::LiveView;
use central_monitor::problems::ProblemList;
use central_monitor::status::StatusCollector;
use central_monitor::webhooks::Webhooks;
use central_services::acme::AcmeDelivery;
use central_services::audit::AuditLog;
use central_services::identities::NodeIssuer;
use central_services::key_sets::KeySetFetcher;
use central_services::metrics::{MetricSources, NodeMetrics};
use central_services::regions::RegionScheduler;
use central_services::sessions::EdgeSessions;
use central_services::status_feeds::FeedPoller;
use central_services::usage::export::ExportStatus;
use mesh::PeerLinks;
use runtime::{AbortOnDrop, Host, StopHandle, StopToken, StreamListener, Task};
use tokio::sync::watch;

use super::accept::{MeshAcceptor, RelayedCalls};
use super::{CentralNode, identity, probes, services};
use crate::config::CentralConfig;
use crate::publish::{self, EffectPublisher};

/// Interval between checks of the connections to the other members.
const LINK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The tasks of a running node.
pub(super) struct NodeTasks {
    admin: Task<Result<(), rustls::Error>>,
    calls: RelayedCalls,
    level: watch::Receiver<u16>,
    /// Stops the writers of traces, audit events and the directory, after the last request.
    background: StopHandle,
    _others: Vec<AbortOnDrop<()>>,
}

impl NodeTasks {
    /// Starts all tasks. Most end at `stop`, the rest when this is dropped.
    pub(super) fn start(node: CentralNode, stop: &StopToken) -> Self {
        let CentralNode { host, endpoint, credentials, consensus, relay, metrics, usage, background, .. } =
            node;
        let links = PeerLinks::new(endpoint.clone());
        let sessions = EdgeSessions::new(&host, &consensus, &usage, stop.clone());
        let allowed_hosts = Arc::new(node.config.allowed_hosts.clone());
        let keys = node.keys.clone();
        let regions =
            RegionScheduler::new(&host, &consensus, &sessions, metrics.plan(), &allowed_hosts, keys);
        let (export_status, shipped) = watch::channel(ExportStatus::default());
        let (kafka_status, kafka) = watch::channel(ExportStatus::default());
        let overview = StatusCollector {
            host: host.clone(),
            consensus: consensus.clone(),
            sessions: sessions.clone(),
            links: links.clone(),
            relay: relay.clone(),
            config_health: node.config_health,
            listener_certificates: metrics.certificates(),
            export: shipped.clone(),
            silent_nodes: Arc::default(),
        };
        let (publisher, published) = watch::channel(Stamp::default());
        let (effect_publisher, level) = effect_publisher(&overview, &metrics, &node.acme, &node.integrations);
        let calls = RelayedCalls::default();
        let issuer = NodeIssuer::new(&host, &consensus, &endpoint, node.keys.clone());
        let identity_tasks = identity::start(&issuer, &node.config, &metrics, published.clone());
        let drained = background.subscribe();
        endpoint.directory().start_saving(&host, &node.config.data, &drained);
        let acceptor = MeshAcceptor {
            host: host.clone(),
            endpoint,
            links: links.clone(),
            consensus: consensus.clone(),
            sessions: sessions.clone(),
            relay: relay.clone(),
            overview: overview.clone(),
            usage: usage.clone(),
            regions: Arc::clone(&regions),
            issuer: issuer.clone(),
            acme: node.acme.clone(),
            calls: calls.clone(),
            draining: stop.clone(),
        };
        let until = stop.clone();
        let heartbeats =
            publish::send_heartbeats(host.clone(), consensus.clone(), sessions.clone(), published, until);
        let webhooks = Webhooks::new(&overview, node.integrations.webhooks(), metrics.events());
        let live = LiveView::new(&overview, &regions, &usage, stop);
        let audit = AuditLog::new(&host, &consensus, node.keys.clone(), credentials.identity().mesh);
        let admin_state = Arc::new(AdminState {
            changes: admin::ConfigChanges::new(host.clone(), consensus.clone(), Arc::clone(&metrics)),
            backups: admin::BackupSender::new(node.config.data.clone()),
            queries: admin::NodeQueries::new(consensus.clone(), overview.links.clone(), Arc::clone(&live)),
            bearers: admin::BearerAuth::new(
                host.clone(),
                consensus.clone(),
                sessions.clone(),
                Arc::clone(&audit),
            ),
            problems: ProblemList::new(&overview, &live, &webhooks, metrics.events()),
            webhooks,
            live,
            host: host.clone(),
            consensus: consensus.clone(),
            overview,
            audit,
            keys: node.keys,
            integrations: node.integrations,
            allowed_hosts,
            metrics: Arc::clone(&metrics),
            usage: usage.clone(),
            regions,
            histograms: admin::HistogramCache::default(),
            live_searches: admin::LiveSearches::default(),
            rate_limiter: admin::RateLimiter::new(node.config.admin_requests_per_s),
            console: admin::ConsoleState::new(node.console.as_ref()),
        });
        let mut others = vec![
            host.spawn("publish", effect_publisher.run(node.events, publisher)).abort_on_drop(),
            host.spawn("mesh-accept", acceptor.run()).abort_on_drop(),
            host.spawn("pulse", heartbeats).abort_on_drop(),
            node.usage_writer,
        ];
        others.extend(services::start(&admin_state, node.acme, export_status, kafka_status));
        others.extend(start_services(&admin_state, issuer, &node.config, stop));
        others.extend(identity_tasks);
        others.extend(admin_state.audit.tasks(node.config.audit_retention, metrics.audit(), &drained));
        let egress = relay.egress().clone();
        let sources = MetricSources { consensus, sessions, links, usage, egress, shipped, kafka };
        others.extend(start_reporting(&host, node.probes, metrics, sources, stop));
        let rotating = credentials.clone();
        let until = stop.clone();
        let closed = stop.clone();
        others.push(host.spawn("credentials", async move { rotating.watch(until).await }).abort_on_drop());
        let serving =
            serve(admin_state, (node.admin, node.admin_certificate), node.console, credentials, closed);
        Self { admin: host.spawn("admin", serving), calls, level, background, _others: others }
    }

    /// Waits until the mesh uses a level above `newest`, the highest that this build supports.
    pub(super) async fn wait_for_unsupported_level(&self, newest: u16) -> String {
        let mut level = self.level.clone();
        let known = level.wait_for(|level| *level > newest).await.map(|level| *level);
        let Ok(level) = known else {
            // The sender ended together with the log, which reports the reason itself.
            return std::future::pending().await;
        };
        format!("the mesh uses level {level}, this build knows up to {newest}; upgrade it")
    }

    /// Waits up to `timeout` for the admin requests and relayed calls in progress, and then for the last writes.
    pub(super) async fn drain(self, host: &Host, timeout: Duration) {
        let Self { admin, calls, level: _, background, _others: others } = self;
        let drained = async {
            if let Ok(Err(error)) = admin.await {
                tracing::error!(%error, "the admin API server failed");
            }
            calls.wait_idle().await;
        };
        if host.timeout(timeout, drained).await.is_err() {
            tracing::warn!(calls = calls.count(), "calls were still in progress when the node stopped");
        }
        // Committing the last audit events needs the other tasks.
        background.finish(host).await;
        drop(others);
    }
}

/// The publisher of committed changes, and the format level that it reports.
fn effect_publisher(
    overview: &StatusCollector,
    metrics: &Arc<NodeMetrics>,
    acme: &AcmeDelivery,
    integrations: &Arc<Integrations>,
) -> (EffectPublisher, watch::Receiver<u16>) {
    let (raised, level) = watch::channel(overview.consensus.read(central_core::ReplicatedState::level));
    let publisher = EffectPublisher {
        consensus: overview.consensus.clone(),
        sessions: overview.sessions.clone(),
        relay: overview.relay.clone(),
        metrics: Arc::clone(metrics),
        acme: acme.clone(),
        integrations: Arc::clone(integrations),
        level: raised,
    };
    (publisher, level)
}

/// Serves the admin API at its own listener and at the console's.
async fn serve(
    state: Arc<AdminState>,
    listener: (Box<dyn StreamListener>, Option<Arc<ListenerCertificate>>),
    console: Option<ConsoleListener>,
    credentials: mesh::NodeCredentials,
    stop: StopToken,
) -> Result<(), rustls::Error> {
    let browsers = admin::serve_console(Arc::clone(&state), console, stop.clone());
    futures_util::future::join(admin::serve(state, listener, &credentials, stop), browsers).await.0
}

/// Starts the background work of the services that the admin API uses.
fn start_services(
    admin: &AdminState,
    issuer: NodeIssuer,
    config: &CentralConfig,
    stop: &StopToken,
) -> Vec<AbortOnDrop<()>> {
    let AdminState { host, consensus, overview, .. } = admin;
    let pauses = overview.relay.clone().share_pauses(host.clone(), overview.links.clone());
    let state = consensus.clone();
    let egress = overview.relay.egress().clone();
    let shared = egress.shared_limits().clone();
    let sharing = shared.start(
        host,
        overview.links.clone(),
        admin.metrics.shared_limits(),
        Box::new(move || state.read(central_core::ReplicatedState::nodes)),
        Box::new(move || egress.wake_queues()),
    );
    let data = config.data.clone();
    let limits = async move {
        shared.restore_daily_usage(&data).await;
        sharing.await;
    };
    let mut tasks = vec![
        host.spawn("links", maintain_links(overview.clone(), stop.clone())).abort_on_drop(),
        host.spawn("key-pauses", pauses).abort_on_drop(),
        host.spawn("shared-limits", limits).abort_on_drop(),
    ];
    tasks.push(host.spawn("live-spend", Arc::clone(&admin.live).watch_spend()).abort_on_drop());
    tasks.extend(admin.regions.tasks(&config.data));
    tasks.push(host.spawn("live-history", Arc::clone(&admin.live).record_history()).abort_on_drop());
    tasks.push(host.spawn("live-checks", Arc::clone(&admin.live).run_checks()).abort_on_drop());
    tasks.push(host.spawn("problems", Arc::clone(&admin.problems).run(stop.clone())).abort_on_drop());
    let judge =
        central_services::rollouts::run(host.clone(), consensus.clone(), admin.metrics.rollout_aborts());
    tasks.push(host.spawn("rollouts", judge).abort_on_drop());
    tasks.push(host.spawn("removals", central_admin::machine_removal::run(overview.clone())).abort_on_drop());
    let expiry = crate::expiry::run(overview.clone(), Arc::clone(&admin.regions), issuer);
    tasks.push(host.spawn("edge-expiry", expiry).abort_on_drop());
    tasks.extend(start_upstream_tasks(admin, config));
    tasks.extend(admin.usage.tasks(consensus, &overview.links));
    tasks.extend(admin.usage.clickhouse().into_iter().flat_map(|store| store.tasks(&admin.usage, consensus)));
    tasks
}

/// Starts the periodic work for other services: verification, status feeds and issuers' keys.
fn start_upstream_tasks(admin: &AdminState, config: &CentralConfig) -> [AbortOnDrop<()>; 3] {
    let poller = FeedPoller {
        host: admin.host.clone(),
        consensus: admin.consensus.clone(),
        egress: admin.overview.relay.egress().clone(),
        metrics: admin.metrics.verification(),
    };
    let fetcher = KeySetFetcher {
        host: admin.host.clone(),
        consensus: admin.consensus.clone(),
        egress: admin.overview.relay.egress().clone(),
        allowed_hosts: Arc::clone(&admin.allowed_hosts),
        credentials: config.issuer_credentials.clone(),
        requests: admin.overview.sessions.key_set_requests().clone(),
        metrics: admin.metrics.issuers(),
    };
    [
        admin.host.spawn("key-sets", fetcher.run()).abort_on_drop(),
        admin.host.spawn("verification", admin.verifier().run_schedule()).abort_on_drop(),
        admin.host.spawn("status-feeds", poller.run()).abort_on_drop(),
    ]
}

/// Starts the probes and the sampling of metrics.
fn start_reporting(
    host: &Host,
    probes: Option<Box<dyn StreamListener>>,
    metrics: Arc<NodeMetrics>,
    sources: MetricSources,
    stop: &StopToken,
) -> Vec<AbortOnDrop<()>> {
    let mut tasks = Vec::new();
    if let Some(listener) = probes {
        let probing = probes::serve(
            host.clone(),
            listener,
            sources.sessions.clone(),
            Arc::clone(&metrics),
            stop.clone(),
        );
        tasks.push(host.spawn("probes", probing).abort_on_drop());
    }
    let sampling = metrics.watch(host.clone(), sources, stop.clone());
    tasks.push(host.spawn("metrics", sampling).abort_on_drop());
    tasks
}

async fn maintain_links(overview: StatusCollector, stop: StopToken) {
    while !stop.is_requested() {
        overview.connect_members().await;
        tokio::select! {
            biased;
            () = stop.requested() => {}
            () = overview.host.sleep(LINK_CHECK_INTERVAL) => {}
        }
    }
}
