//! `portolan serve`: a gateway in one process. It runs an ordinary central node and an ordinary edge, so its data
//! directory can later be one part of a larger mesh.
//!
//! Central starts first and gets the configuration files; only then does the edge listen. The edge stops first, so that
//! central receives its last receipts and its unused credit.

mod banner;
mod first_start;
mod growth;
mod joining;
mod listeners;
mod metrics;
mod nodes;
mod reload;
pub(crate) mod request;
mod setup;
pub(crate) mod state;

use std::io::IsTerminal as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::Epoch;
use base::level::NEWEST_LEVEL;
use central::config_health::ConfigHealth;
use central::consensus::Consensus;
use central::node::CentralNodeError;
use commands::admin::console;
use commands::args::{DEFAULT_FILE, Serve};
use commands::client::AdminClient;
use commands::failure::{CliError, CliResult};
use commands::gateway::directory::ServeDirectory;
use commands::gateway::reconcile;
use commands::gateway::reconcile::ConfigFiles;
use commands::{files, process};
use egress::InProcessRelay;
use futures_util::future::join;
use mesh::NodeCredentials;
use runtime::{Host, StopHandle, StopToken};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::node;
use listeners::{EdgeListeners, MESH_BIND_HINT};
use nodes::NodeConfigs;
use reload::Reloader;
use setup::SetupSummary;
use state::{ServeState, reachable};

/// In a larger mesh, the edge starts without central's majority after this long.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// The default log of a service, and the one for a person who watches.
const SERVICE_LOG: &str = "info,openraft=error";
const BRIEF_LOG: &str = "warn,openraft=error,audit=error,central_monitor::problems=info,requests=debug";

pub(crate) fn run(mut arguments: Serve) -> CliResult {
    if let Some(file) =
        arguments.optional_file.take().filter(|file| !arguments.setup && !files::is_absent(file))
    {
        arguments.files.insert(0, file);
    }
    let is_local = arguments.data.is_none();
    if is_local && arguments.files.is_empty() && !arguments.setup && files::exists(DEFAULT_FILE.as_ref()) {
        arguments.files.push(DEFAULT_FILE.into());
    }
    let is_watched = is_local || setup::is_implied(&arguments) || std::io::stderr().is_terminal();
    let default_log = if is_watched && !arguments.log_json { BRIEF_LOG } else { SERVICE_LOG };
    let filter = arguments.log.clone().unwrap_or_else(|| default_log.to_owned());
    node::with_logging(&filter, arguments.log_json, || process::block_on(Box::pin(serve(arguments))))
}

async fn serve(mut arguments: Serve) -> CliResult {
    let host = commands::environment::node_host();
    let signals = process::signals(&host, false)?;
    let hangups = signal(SignalKind::hangup())
        .map_err(|error| CliError::local(format!("cannot listen for signals: {error}")))?;
    let dir = ServeDirectory::at(arguments.data())?;
    let token = joining::read_token(&dir, &arguments)?;
    // The package and the image may have a sample file, which must not change the mesh.
    if (token.is_some() || joining::has_joined(&dir)) && (arguments.setup || !arguments.files.is_empty()) {
        tracing::warn!("a machine that joins a mesh ignores files and --setup; use `portolan config apply`");
        arguments.files.clear();
    }
    let arguments = &arguments;
    let config = ConfigFiles::read(&arguments.files)?;
    if !dir.has_state() {
        config.check_alone()?;
    }
    let _lock = first_start::claim(&dir, &host, arguments).await?;
    let mut state = ServeState::choose(&host, &dir, arguments)?;
    tokio::select! {
        biased;
        () = signals.stop.requested() => return Ok(()),
        joined = Box::pin(joining::join(&host, &dir, arguments, token.as_ref(), &mut state)) => joined?,
    }
    let stop = signals.stop.clone();
    let nodes = async {
        match state.member_id() {
            Some(_) => Box::pin(run_member(&host, &dir, arguments, state, (config, hangups), stop)).await,
            None => Box::pin(listeners::run_edge_only(&host, &dir, arguments, state, stop)).await,
        }
    };
    let ended = tokio::select! {
        biased;
        ended = nodes => ended,
        () = signals.force.requested() => Err(CliError::local("a second signal stopped the gateway before it had drained")),
    };
    // Commands should not try to reach a stopped gateway.
    let removed = files::remove(&dir.running_info());
    node::unless_stopped(ended, &signals.stop).and(removed)
}

/// Runs a central node and an edge until `stop`.
async fn run_member(
    host: &Host,
    dir: &ServeDirectory,
    arguments: &Serve,
    mut state: ServeState,
    (config, hangups): (ConfigFiles, Signal),
    stop: StopToken,
) -> CliResult {
    let configs = NodeConfigs::build(host, dir, &state, arguments).await?;
    state.describe_listeners(&configs.edge);
    first_start::prepare_secrets(dir, host, &state, &configs.central).await?;

    // Each node tracks the format level by itself.
    let central_host = host.clone().supporting(NEWEST_LEVEL);
    let central = Box::pin(configs.start_central(&central_host, &mut state)).await.map_err(central_failed)?;
    // A rename is saved once it is known to be allowed.
    if state.renamed_from.is_none() {
        state.save(dir)?;
    }
    let admin_address = reachable(central.admin_addr().map_err(central_failed)?).to_string();
    let operator = NodeCredentials::load(host, &dir.credentials(base::Role::Operator)).await;
    let operator = operator.map_err(CliError::local)?;
    // The owner of the directory gets in even if another admin has revoked its operator.
    let admin_role = if central.has_revoked(&operator) { base::Role::Central } else { base::Role::Operator };
    let own = match admin_role {
        base::Role::Operator => operator.clone(),
        role => NodeCredentials::load(host, &dir.credentials(role)).await.map_err(CliError::local)?,
    };
    let admin = AdminClient::new(host, std::slice::from_ref(&admin_address), &own)?;
    let renewal = central.keep_renewed(operator);
    let gateway = Gateway {
        host,
        arguments,
        dir,
        state: &state,
        admin,
        admin_address,
        admin_role,
        relay: central.relay(),
        health: central.config_health(),
        has_vault: configs.central.vault.is_some(),
        is_removed: Arc::default(),
    };

    let consensus = central.consensus();
    let (stop_edge, edge_stop) = StopHandle::new();
    let (stop_central, central_stop) = StopHandle::new();
    let edge = async {
        let ended = Box::pin(gateway.run(&consensus, config, configs, hangups, edge_stop)).await;
        stop_central.stop();
        ended
    };
    let central = async {
        let ended = central_host.scope(central.run_until(central_stop)).await;
        gateway
            .is_removed
            .fetch_or(ended.as_ref().is_err_and(CentralNodeError::is_removal), Ordering::Relaxed);
        stop_edge.stop();
        ended.map_err(central_failed)
    };
    let interrupted = async {
        stop.requested().await;
        stop_edge.stop();
        std::future::pending::<CliResult>().await
    };
    tokio::select! {
        biased;
        (edge, central) = join(edge, central) => central.and(edge),
        never = interrupted => never,
        never = renewal, if state.joined.is_some() => match never {},
    }
}

fn central_failed(error: CentralNodeError) -> CliError {
    match &error {
        removal if removal.is_removal() => joining::removed(),
        CentralNodeError::Mesh(mesh::MeshError::Bind { .. }) => node::failed(&error, Some(MESH_BIND_HINT)),
        other => node::failed(other, other.hint()),
    }
}

/// The edge and the configuration of a gateway whose central node runs.
struct Gateway<'a> {
    host: &'a Host,
    arguments: &'a Serve,
    dir: &'a ServeDirectory,
    state: &'a ServeState,
    admin: AdminClient,
    admin_address: String,
    /// The role of the credentials that `admin` and the local commands use.
    admin_role: base::Role,
    relay: InProcessRelay,
    health: ConfigHealth,
    has_vault: bool,
    is_removed: Arc<AtomicBool>,
}

impl Gateway<'_> {
    /// Applies `config`, then serves until `stop`.
    async fn run(
        &self,
        consensus: &Consensus,
        config: ConfigFiles,
        configs: NodeConfigs,
        hangups: Signal,
        stop: StopToken,
    ) -> CliResult {
        let mut reloader = Reloader::new(self, config);
        let prepared = async {
            joining::await_admission(self.host, self.dir, self.state, consensus).await?;
            Box::pin(growth::apply(self, consensus, &configs.edge)).await?;
            Box::pin(reloader.start()).await
        };
        let mut epoch = tokio::select! {
            biased;
            () = stop.requested() => return Ok(()),
            epoch = Box::pin(prepared) => epoch?,
        };
        let mut bound =
            EdgeListeners::bind(self.host, self.dir, self.arguments, configs.edge, configs.central.metrics)
                .await?;
        // Every port is bound by now, so no failure to bind can lose the first key.
        let setup = self.set_up(&mut epoch).await?;
        let console = if epoch.is_some() { self.console_link().await } else { None };
        let is_console_local = console.as_ref().is_some_and(|link| link.starts_with("http://"))
            && configs
                .central
                .console
                .as_ref()
                .is_some_and(|own| own.listen.ip().is_loopback() || own.url.is_some());
        let mut info = bound.info;
        info.admin.push(self.admin_address.clone());
        info.operator = self.dir.credentials(self.admin_role);
        info.console = console;
        info.reload_error = reloader.error();
        info.save(self.dir)?;
        bound.edge.set_own_relay(self.relay.clone());
        bound.edge.share_removal(Arc::clone(&self.is_removed));
        let accepting = bound.edge.accept_after(epoch);
        let control = async {
            if accepting.await.is_ok() {
                banner::print(&info, self.state, self.arguments.data(), setup.as_ref(), is_console_local);
            }
            reloader.run(hangups, info).await
        };
        tokio::select! {
            biased;
            ended = bound.edge.run(stop) => ended.map_err(listeners::failed),
            never = Box::pin(control) => match never {},
        }
    }

    /// Runs the setup if it is due, and advances `epoch` past it. A gateway that has a configuration serves without it.
    async fn set_up(&self, epoch: &mut Option<Epoch>) -> Result<Option<SetupSummary>, CliError> {
        if self.state.joined.is_some() {
            return Ok(None);
        }
        let Some(before) = epoch.filter(|epoch| setup::is_due(self.arguments, self.dir, *epoch)) else {
            if *epoch == Some(Epoch(0)) {
                tracing::warn!(
                    "the gateway is empty; --setup adds a key and the providers of the environment"
                );
            }
            return Ok(None);
        };
        let summary = match Box::pin(setup::run(
            &self.admin,
            self.dir,
            !self.arguments.files.is_empty(),
            self.state.listeners.first().map(|one| one.listen.port()),
        ))
        .await
        {
            Err(failure) if before == Epoch(0) => return Err(failure),
            done => {
                done.inspect_err(|failure| tracing::warn!("the setup failed: {}", failure.message())).ok()
            }
        };
        *epoch = Some(reconcile::current_epoch(&self.admin).await.unwrap_or(before));
        Ok(summary)
    }

    /// A gateway also serves without a link.
    async fn console_link(&self) -> Option<String> {
        match self.host.timeout(QUORUM_TIMEOUT, Box::pin(console::startup_link(&self.admin))).await {
            Ok(Ok(link)) => return link.url,
            Ok(Err(failure)) => tracing::warn!("the console has no sign-in link: {}", failure.message()),
            Err(_elapsed) => {
                tracing::warn!("the console has no sign-in link, because central has no majority");
            }
        }
        None
    }
}
