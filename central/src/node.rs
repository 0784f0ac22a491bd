//! Startup and graceful shutdown of a central node. Components are built in dependency order, and listeners are bound
//! early.

mod accept;
mod identity;
mod probes;
mod services;
mod tasks;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Role};
use central_admin::console_server::ConsoleListener;
use central_admin::integrations::{Integrations, Service, ServiceSettings};
use central_admin::listener_certificate::ListenerCertificate;
use central_consensus::{
    ApplyEvent, Consensus, ConsensusOptions, ConsensusStartError, LogStoreError, MemberChange,
};
use central_services::acme::AcmeDelivery;
use central_services::config_health::ConfigHealth;
use central_services::metrics::NodeMetrics;
use central_services::relay::ProviderRelay;
use central_services::seal::{SealError, SealKeys};
use central_services::usage::{ClickHouseConfig, UsageService};
use egress::{Egress, InProcessRelay, UpstreamTls};
use futures_util::future::BoxFuture;
use mesh::{CredentialsError, MeshEndpoint, MeshError, NodeCredentials, NodeIdentity};
use runtime::{AbortOnDrop, Host, StopHandle, StopToken, StreamListener};
use telemetry::trace::Tracer;
use tokio::sync::mpsc;
use wal::WalError;
use wire::control::NodeAddr;

use crate::config::CentralConfig;
use tasks::NodeTasks;

/// How long a proposal or read waits for a leader: one election at the longest round-trip time, plus a margin.
const CONSENSUS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long shutdown waits for the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long shutdown waits for a write to the usage store, whose disk may hang.
const STORE_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node failed to start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum CentralNodeError {
    /// The mTLS credentials cannot be loaded.
    #[error("cannot use the credentials")]
    Credentials(#[from] CredentialsError),
    /// The certificate has another role.
    #[error(
        "the certificate is of {0}, whose role is not central; issue one with `portolan nodes pki issue --role central`"
    )]
    Role(NodeIdentity),
    /// The certificate does not match the configuration.
    #[error("the certificate is of {found}, but member {id} of the configuration is {expected}")]
    Member {
        /// The node's member id.
        id: NodeId,
        /// The identity in the certificate.
        found: Box<NodeIdentity>,
        /// The identity in the configuration.
        expected: String,
    },
    /// The configuration lists members, but not this one.
    #[error(
        "the configuration lists members, but none with this node's id {0}; add it, or leave the list empty"
    )]
    NotListed(NodeId),
    /// The sealing keys cannot be loaded.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The data directory cannot be created.
    #[error("cannot create the data directory {path}")]
    Data { path: String, source: io::Error },
    /// The data directory has neither its old data nor all of a backup's.
    #[error("a restore into {0} was interrupted; run `portolan backup restore` again")]
    Restoring(String),
    /// An address cannot be bound.
    #[error("cannot listen at {at} for {what}")]
    Listen {
        at: SocketAddr,
        /// The listener's purpose.
        what: &'static str,
        source: io::Error,
    },
    /// The mesh endpoint failed.
    #[error(transparent)]
    Mesh(#[from] MeshError),
    /// The replicated log failed to start.
    #[error("cannot start the replicated log")]
    Log(#[from] ConsensusStartError),
    /// Trace export cannot be set up.
    #[error("traces cannot be sent")]
    Traces(#[from] egress::CollectorError),
    /// TLS cannot be set up.
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
    /// The console's certificate or directory cannot be used.
    #[error("cannot serve the console: {0}")]
    Console(String),
    /// The node stopped by itself.
    #[error("the node had to stop: {0}")]
    Stopped(String),
}

impl CentralNodeError {
    /// Whether the node stopped because it is no longer a member.
    pub fn is_removal(&self) -> bool {
        matches!(self, Self::Stopped(why) if why.starts_with("this node was removed"))
    }

    /// A hint for fixing the error, where the message does not make it obvious.
    pub const fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Log(
                ConsensusStartError::Log(LogStoreError::Wal(WalError::Corrupt { .. }))
                | ConsensusStartError::Snapshot { .. },
            ) => Some(
                "once the disk is repaired, replace this member with a new one: `portolan nodes members add … --replaces ID`; without a majority of other members, run `portolan backup restore`",
            ),
            _other => None,
        }
    }
}

/// Runs a node until `stop` or a fatal error.
///
/// # Errors
/// [`CentralNodeError`].
pub async fn run(host: Host, config: CentralConfig, stop: StopToken) -> Result<(), CentralNodeError> {
    let running = async {
        let node = CentralNode::start(&host, config).await?;
        node.run_until(stop).await
    };
    Box::pin(host.scope(running)).await
}

/// A started node whose listeners are bound.
#[derive(Debug)]
pub struct CentralNode {
    host: Host,
    config: CentralConfig,
    endpoint: MeshEndpoint,
    credentials: NodeCredentials,
    consensus: Consensus,
    events: mpsc::Receiver<ApplyEvent>,
    relay: ProviderRelay,
    acme: AcmeDelivery,
    integrations: Arc<Integrations>,
    keys: Option<Arc<SealKeys>>,
    config_health: ConfigHealth,
    admin: Box<dyn StreamListener>,
    admin_certificate: Option<Arc<ListenerCertificate>>,
    console: Option<ConsoleListener>,
    probes: Option<Box<dyn StreamListener>>,
    metrics: Arc<NodeMetrics>,
    usage: UsageService,
    /// The task that writes the usage store.
    usage_writer: AbortOnDrop<()>,
    /// Stops the tasks that outlive the drain.
    background: StopHandle,
    /// Starts the drain.
    stopper: Arc<StopHandle>,
}

impl CentralNode {
    /// Binds every address, then starts the log.
    ///
    /// # Errors
    /// [`CentralNodeError`].
    pub fn start(host: &Host, config: CentralConfig) -> BoxFuture<'_, Result<Self, CentralNodeError>> {
        // Boxed here, so that the node is compiled in this package and not again in each one that awaits it.
        Box::pin(async move {
            let host = UpstreamTls::add_to_host(host, config.upstream_authorities.as_deref()).await;
            let host = host.map_err(CentralNodeError::Tls)?;
            Box::pin(Self::start_components(&host, config)).await
        })
    }

    async fn start_components(host: &Host, config: CentralConfig) -> Result<Self, CentralNodeError> {
        let credentials = NodeCredentials::load_node(host, &config.mesh.credentials, &config.data).await?;
        check_identity(&credentials.identity(), &config)?;
        let keys = match &config.seal_keys {
            Some(path) => Some(Arc::new(SealKeys::load(host, path).await?)),
            None => None,
        };
        if central_services::backup::is_interrupted(host, &config.data).await {
            return Err(CentralNodeError::Restoring(config.data.display().to_string()));
        }
        let made = host.disk().create_dir_all(&config.data).await;
        made.map_err(|source| CentralNodeError::Data { path: config.data.display().to_string(), source })?;
        host.disk().restrict(&config.data).await;
        // The console is bound first, so that a caller can start again with another port for it.
        let console = console(host, &config).await?;
        let endpoint = MeshEndpoint::bind(host, config.mesh.listen, credentials.clone())?;
        identity::prepare(host, &endpoint, &config).await;
        let admin = listen(host, config.admin, "operators").await?;
        let admin_certificate = admin_certificate(host, &config).await?;
        let probes = match config.metrics {
            Some(at) => Some(listen(host, at, "metrics").await?),
            None => None,
        };
        let (usage, feed, usage_writer) = UsageService::start(host, &config.data, config.retention);
        let options = ConsensusOptions {
            id: config.id,
            dir: config.data.clone(),
            initial_members: initial_members(&config),
            request_timeout: CONSENSUS_TIMEOUT,
            feed,
        };
        let (consensus, events) =
            Box::pin(Consensus::start(host, options, &endpoint, central_core::ReplicatedState::default()))
                .await?;
        let metrics = Arc::<NodeMetrics>::default();
        let (background, until) = StopHandle::new();
        let tracer = tracer(host, &config, &credentials.identity(), &metrics, until).await?;
        let serving = egress_options(&credentials, host).await?.with_queues(host, |name| metrics.queue(name));
        let serving = egress::EgressOptions { tracer, keys: metrics.keys(), link: metrics.link(), ..serving };
        let egress = Egress::new(host, serving);
        let relay = ProviderRelay::new(&consensus, &egress, keys.clone());
        let acme = AcmeDelivery::new(host, &consensus, keys.clone(), metrics.acme());
        let config_health = ConfigHealth::default();
        let of_file = Box::pin(services_of_file(host, &config)).await.map_err(CentralNodeError::Tls)?;
        let integrations = Integrations::start(
            host,
            of_file,
            config.vault_login.clone(),
            &consensus,
            keys.clone(),
            config_health.clone(),
        );
        let sink = sink(host, config.clickhouse.as_ref()).await?;
        let usage = usage.with_clickhouse(sink);
        let host = host.clone();
        Ok(Self {
            host,
            config,
            endpoint,
            credentials,
            consensus,
            events,
            relay,
            acme,
            integrations,
            keys,
            config_health,
            admin,
            admin_certificate,
            console,
            probes,
            metrics,
            usage,
            usage_writer,
            background,
            stopper: Arc::new(StopHandle::new().0),
        })
    }

    /// The address of the mesh listener.
    ///
    /// # Errors
    /// If the socket is closed.
    pub fn mesh_addr(&self) -> Result<SocketAddr, CentralNodeError> {
        Ok(self.endpoint.local_addr()?)
    }

    /// The address of the admin listener.
    ///
    /// # Errors
    /// If the socket is closed.
    pub fn admin_addr(&self) -> Result<SocketAddr, CentralNodeError> {
        let gone = |source| CentralNodeError::Listen { at: self.config.admin, what: "operators", source };
        self.admin.local_addr().map_err(gone)
    }

    /// The address of the console's listener, if there is one.
    pub fn console_addr(&self) -> Option<SocketAddr> {
        self.console.as_ref().map(|console| console.site.bound)
    }

    /// The handle by which the process reports problems of its configuration to the console.
    pub fn config_health(&self) -> ConfigHealth {
        self.config_health.clone()
    }

    /// A future that renews a further certificate of this machine, as the node does its own.
    pub fn keep_renewed(&self, credentials: NodeCredentials) -> BoxFuture<'static, !> {
        let issuer = central_services::identities::NodeIssuer::new(
            &self.host,
            &self.consensus,
            &self.endpoint,
            self.keys.clone(),
        );
        Box::pin(self.host.scope(async move {
            let renew = || async { issuer.renew(&credentials.certificate()).await };
            credentials.keep_renewed(issuer.endpoint.directory(), renew, |_expires| {}).await
        }))
    }

    /// Whether the node knows that these credentials are revoked.
    pub fn has_revoked(&self, credentials: &NodeCredentials) -> bool {
        self.endpoint.directory().check_certificate(&credentials.certificate()).is_err()
    }

    /// The node's relay, for an edge in the same process.
    pub fn relay(&self) -> InProcessRelay {
        InProcessRelay::new(self.relay.egress().clone(), self.stopper.subscribe())
    }

    /// The node's replicated log.
    pub fn consensus(&self) -> Consensus {
        self.consensus.clone()
    }

    /// Serves until `stop` or a fatal error.
    ///
    /// # Errors
    /// [`CentralNodeError::Stopped`] with the reason, if the node stopped for any reason other than `stop`.
    pub fn run_until(self, stop: StopToken) -> BoxFuture<'static, Result<(), CentralNodeError>> {
        Box::pin(async move {
            let host = self.host.clone();
            let consensus = self.consensus.clone();
            let endpoint = self.endpoint.clone();
            let usage = self.usage.clone();
            let limits = self.relay.egress().shared_limits().clone();
            let drain = self.config.drain;
            let admin = self.admin_addr()?;
            tracing::info!(
                identity = %self.credentials.identity(), id = %self.config.id, %admin,
                "central node started"
            );
            let stopper = Arc::clone(&self.stopper);
            let _disk_probe = host.start_disk_probe(&self.config.data);
            let tasks = NodeTasks::start(self, &stopper.subscribe());
            let ended = tokio::select! {
                biased;
                () = stop.requested() => Ok(()),
                why = consensus.stopped() => Err(CentralNodeError::Stopped(why)),
                why = tasks.wait_for_unsupported_level(host.formats().supported()) => Err(CentralNodeError::Stopped(why)),
            };
            if let Err(error) = &ended {
                tracing::error!(%error, "the node stops");
            } else {
                tracing::info!("the node is stopping");
                transfer_leadership(&host, &consensus).await;
            }
            stopper.stop();
            tokio::select! {
                biased;
                () = tasks.drain(&host, drain) => {}
                () = decline_leadership(&host, &consensus) => {}
            }
            consensus.shutdown().await;
            endpoint.close("the node stopped").await;
            let _saved = host.timeout(STORE_CLOSE_TIMEOUT, limits.save_daily_usage()).await;
            if host.timeout(STORE_CLOSE_TIMEOUT, usage.close()).await.is_err() {
                tracing::warn!("the usage store was still being written when the node stopped");
            }
            ended
        })
    }
}

async fn listen(
    host: &Host,
    at: SocketAddr,
    what: &'static str,
) -> Result<Box<dyn StreamListener>, CentralNodeError> {
    host.listen(at).await.map_err(|source| CentralNodeError::Listen { at, what, source })
}

fn check_identity(identity: &NodeIdentity, config: &CentralConfig) -> Result<(), CentralNodeError> {
    if identity.role != Role::Central {
        return Err(CentralNodeError::Role(identity.clone()));
    }
    if config.members.is_empty() {
        return Ok(());
    }
    let mine = config.members.iter().find(|member| member.id == config.id);
    let NodeAddr { name, region, .. } = &mine.ok_or(CentralNodeError::NotListed(config.id))?.addr;
    if *name == identity.node && *region == identity.region {
        return Ok(());
    }
    Err(CentralNodeError::Member {
        id: config.id,
        found: Box::new(identity.clone()),
        expected: format!("{name} in region {region}"),
    })
}

fn initial_members(config: &CentralConfig) -> BTreeMap<NodeId, NodeAddr> {
    config.members.iter().map(|member| (member.id, member.addr.clone())).collect()
}

async fn tracer(
    host: &Host,
    config: &CentralConfig,
    identity: &NodeIdentity,
    metrics: &NodeMetrics,
    stop: StopToken,
) -> Result<Tracer, CentralNodeError> {
    Ok(egress::start_tracer(host, config.traces.as_ref(), identity, metrics.traces(), stop).await?)
}

async fn egress_options(
    credentials: &NodeCredentials,
    host: &Host,
) -> Result<egress::EgressOptions, CentralNodeError> {
    let tls = tls_with_cas(host, None).await?;
    Ok(egress::EgressOptions {
        tls: Some(tls),
        via: egress::via_of_mesh(credentials),
        ..egress::EgressOptions::new(credentials.identity().node)
    })
}

/// The services that the node's file names, with their CAs.
async fn services_of_file(host: &Host, config: &CentralConfig) -> Result<ServiceSettings, String> {
    let clickhouse = config.clickhouse.as_ref().filter(|server| server.exports);
    Ok(ServiceSettings {
        webhooks: config.webhooks.clone(),
        acme: Service::load(host, config.acme.as_ref(), |one| one.authorities.as_deref()).await?,
        vault: Service::load(host, config.vault.as_ref(), |one| one.authorities.as_deref()).await?,
        kafka: Service::load(host, config.kafka.as_ref(), |one| one.authorities.as_deref()).await?,
        clickhouse: Service::load(host, clickhouse, |one| one.authorities.as_deref()).await?,
        problems: Vec::new(),
    })
}

/// Builds a TLS configuration that trusts the public CAs, those of the system, and those in a file.
async fn tls_with_cas(host: &Host, authorities: Option<&Path>) -> Result<UpstreamTls, CentralNodeError> {
    UpstreamTls::load(host, authorities).await.map_err(CentralNodeError::Tls)
}

/// The admin listener's own certificate, if one is configured.
async fn admin_certificate(
    host: &Host,
    config: &CentralConfig,
) -> Result<Option<Arc<ListenerCertificate>>, CentralNodeError> {
    let Some(files) = &config.admin_tls else { return Ok(None) };
    ListenerCertificate::load(host, files.clone()).await.map(Some).map_err(CentralNodeError::Tls)
}

/// The console's listener, if one is configured.
async fn console(host: &Host, config: &CentralConfig) -> Result<Option<ConsoleListener>, CentralNodeError> {
    let Some(console) = &config.console else { return Ok(None) };
    let socket = listen(host, console.listen, "the console").await?;
    ConsoleListener::new(host, console, socket).await.map(Some).map_err(CentralNodeError::Console)
}

/// The ClickHouse sink's configuration, with the CAs for its server and proxy.
async fn sink(
    host: &Host,
    clickhouse: Option<&ClickHouseConfig>,
) -> Result<Option<(ClickHouseConfig, Option<UpstreamTls>)>, CentralNodeError> {
    let Some(sink) = clickhouse else { return Ok(None) };
    Ok(Some((sink.clone(), Some(tls_with_cas(host, sink.authorities.as_deref()).await?))))
}

/// Passes on any leadership that a draining node wins, since it still votes. Never returns.
async fn decline_leadership(host: &Host, consensus: &Consensus) {
    loop {
        host.sleep(CONSENSUS_TIMEOUT).await;
        transfer_leadership(host, consensus).await;
    }
}

/// Transfers leadership before shutdown, so that the others need not wait for an election.
async fn transfer_leadership(host: &Host, consensus: &Consensus) {
    let status = consensus.status();
    if status.leader != Some(status.id) {
        return;
    }
    let others = status.members.iter().filter(|member| member.is_voter && member.id != status.id);
    let Some(next) = others.max_by_key(|member| (member.matched, member.id)) else { return };
    let transfer = async {
        if let Err(error) = consensus.change_members(MemberChange::Transfer(next.id)).await {
            return tracing::debug!(%error, "leadership transfer failed");
        }
        while consensus.is_leader() {
            host.sleep(Duration::from_millis(20)).await;
        }
    };
    if host.timeout(TRANSFER_TIMEOUT, transfer).await.is_err() {
        tracing::debug!(to = %next.id, "leadership transfer timed out");
    }
}
