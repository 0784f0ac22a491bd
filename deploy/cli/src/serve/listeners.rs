//! Binds the edge of `portolan serve`, and runs it on a machine without a central node.

use std::net::SocketAddr;

use base::{Epoch, Role};
use commands::args::Serve;
use commands::failure::{CliError, CliResult};
use commands::files;
use commands::gateway::directory::ServeDirectory;
use edge::node::{BoundEdge, NodeError};
use runtime::{AbortOnDrop, Host, StopToken};

use super::state::{ReloadRecord, RunningInfo, ServeState, reachable};
use super::{banner, joining, metrics, nodes};
use crate::node;

pub(crate) const MESH_BIND_HINT: &str = "if another program uses the port, give another one in --advertise; if the address is that of a NAT gateway, add --mesh-listen 0.0.0.0:PORT";

/// An edge whose ports are bound.
pub(crate) struct EdgeListeners {
    pub(crate) edge: BoundEdge,
    /// It has no admin address and no console yet.
    pub(crate) info: RunningInfo,
    _metrics: Option<AbortOnDrop<!>>,
}

impl EdgeListeners {
    pub(crate) async fn bind(
        host: &Host,
        dir: &ServeDirectory,
        arguments: &Serve,
        config: edge::config::Config,
        central_metrics: Option<SocketAddr>,
    ) -> Result<Self, CliError> {
        let is_secure = config.ingress.first().is_some_and(|ingress| ingress.tls.is_some());
        let edge = BoundEdge::bind(host.clone(), config).await.map_err(failed)?;
        let addresses = edge.addresses();
        let metrics = match arguments.metrics_listen.zip(addresses.last()) {
            Some((at, edge)) => Some(metrics::start(host, at, *edge, central_metrics).await?),
            None => None,
        };
        let at = addresses.first().copied().ok_or_else(|| CliError::local("the edge has no listener"))?;
        if !is_secure && !at.ip().is_loopback() {
            tracing::warn!(%at, "API keys and prompts arrive in cleartext; add --tls-cert and --tls-key, or a TLS proxy");
        }
        let info = RunningInfo {
            admin: Vec::new(),
            operator: dir.credentials(Role::Operator),
            url: format!("{}://{}", if is_secure { "https" } else { "http" }, reachable(at)),
            metrics: metrics.as_ref().map(|(at, _server)| format!("http://{}", reachable(*at))),
            console: None,
            pid: std::process::id(),
            reload_error: None,
            last_reload: (!arguments.files.is_empty()).then(ReloadRecord::default),
        };
        Ok(Self { edge, info, _metrics: metrics.map(|(_at, server)| server) })
    }
}

/// Serves until `stop` on a machine that joined as an edge only.
pub(crate) async fn run_edge_only(
    host: &Host,
    dir: &ServeDirectory,
    arguments: &Serve,
    mut state: ServeState,
    stop: StopToken,
) -> CliResult {
    let config = nodes::edge_config(dir, &state, arguments)?;
    state.describe_listeners(&config);
    // Later starts serve the saved configuration without waiting for central.
    let epoch = (!files::exists(&config.data)).then_some(Epoch(0));
    let mut bound = EdgeListeners::bind(host, dir, arguments, config, None).await?;
    state.save(dir)?;
    joining::finish(host, dir).await?;
    bound.info.save(dir)?;
    let accepting = bound.edge.accept_after(epoch);
    let mut running = bound.edge.run(stop);
    tokio::select! {
        biased;
        ended = &mut running => return ended.map_err(failed),
        Ok(()) = accepting => banner::print_edge_only(&bound.info, &state),
    }
    running.await.map_err(failed)
}

pub(crate) fn failed(error: NodeError) -> CliError {
    let hint = match &error {
        revoked if revoked.is_revocation() => return joining::removed(),
        NodeError::Bind(_) => {
            Some("check --listen, --tls-cert and --tls-key; another program may be using the port")
        }
        NodeError::Mesh(mesh::MeshError::Bind { .. }) => Some(MESH_BIND_HINT),
        other => other.hint(),
    };
    node::edge_failed(&error, hint)
}
