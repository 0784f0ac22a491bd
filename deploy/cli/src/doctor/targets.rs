//! The checks that apply to a node's configuration file and to the directory of `portolan serve`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use base::Role;
use central_api::AttentionKind;
use commands::context::{Identity, MeshAccess};
use commands::failure::CliResult;
use commands::files;
use commands::gateway::directory::ServeDirectory;
use mesh::{ConnectionPurpose, ExpectedPeer, MeshEndpoint, NodeCredentials};
use runtime::Host;
use settings::{HostPort, ValueKind};

use super::cluster;
use super::findings::{Area, Findings, Severity};
use super::machine::{self, Protocol};
use crate::node;
use crate::serve::state::{ListenerSummary, RunningInfo, ServeState};

const RENEW_NODE: &str = "get a new certificate with `portolan nodes join`, `portolan nodes pki issue` or `portolan nodes pki rotate`";

/// Checks the node that an `edge.toml` or a `central.toml` describes.
pub(super) async fn node_file(host: &Host, file: &Path, findings: &mut Findings) {
    let root = files::read(file).ok().and_then(|text| settings::toml(&text).ok()).map(|root| root.kind);
    let is_central = matches!(root, Some(ValueKind::Map(fields)) if fields.iter().any(|(key, _value)| key.name == "admin" || key.name == "id"));
    let checked =
        if is_central { central(host, file, findings).await } else { edge(host, file, findings).await };
    if let Err(failure) = checked {
        findings.problem(
            Area::Configuration,
            failure.message(),
            "correct the file; see docs/reference/node-config.md",
        );
    }
}

async fn edge(host: &Host, file: &Path, findings: &mut Findings) -> CliResult {
    let config = node::edge_config(file)?;
    findings.ok(Area::Configuration, format!("{} describes an edge", file.display()));
    let is_running = machine::is_locked(host, &config.data.join("journal/lock")).await;
    machine::data_directory(&config.data, findings);
    machine::open_files("a node that starts from this shell", runtime::open_files::hard_limit(), findings);
    machine::port(host, ("mesh", Protocol::Udp, config.mesh.listen), is_running, findings).await;
    let summaries: Vec<_> = config.ingress.iter().map(ListenerSummary::of).collect();
    listeners(host, &summaries, is_running, findings).await;
    let Some(credentials) =
        identity(host, (&config.mesh.credentials, &config.data), Role::Edge, findings).await
    else {
        return Ok(());
    };
    // The edge also dials the members that it has learned, so it outlives those in its file.
    let mut central = config.central.clone();
    let learned = edge::control::saved_members(host, &config.data).await.into_iter().map(HostPort::from);
    central.extend(learned.filter(|member| !config.central.contains(member)));
    let dials = central.iter().map(|seed| dial_central(host, &credentials, seed));
    let dialled = futures_util::future::join_all(dials).await;
    let severity = if dialled.iter().any(Result::is_ok) { Severity::Warning } else { Severity::Problem };
    for (seed, result) in central.iter().zip(dialled) {
        match result {
            Ok(()) => findings.ok(Area::Reachability, format!("central at {seed} responds")),
            Err(why) => findings.add(
                severity,
                Area::Reachability,
                format!("cannot connect to central at {seed}: {why}"),
                format!(
                    "check that it runs, that UDP port {} is open, and that both nodes have the same CA",
                    seed.port
                ),
            ),
        }
    }
    Ok(())
}

/// Other members are not dialled: they would take the connection for that of the running node.
async fn central(host: &Host, file: &Path, findings: &mut Findings) -> CliResult {
    let config = node::central_config(file)?;
    findings.ok(Area::Configuration, format!("{} describes central node {}", file.display(), config.id));
    let is_running = machine::is_locked(host, &config.data.join("log/lock")).await;
    machine::data_directory(&config.data, findings);
    machine::open_files("a node that starts from this shell", runtime::open_files::hard_limit(), findings);
    let ports = [("mesh", Protocol::Udp, config.mesh.listen), ("admin API", Protocol::Tcp, config.admin)];
    for port in ports.into_iter().chain(config.metrics.map(|at| ("metrics", Protocol::Tcp, at))) {
        machine::port(host, port, is_running, findings).await;
    }
    identity(host, (&config.mesh.credentials, &config.data), Role::Central, findings).await;
    for webhook in &config.webhooks {
        for problem in webhook.file_problems(host).await {
            findings.problem(Area::Configuration, problem, "correct the file; no restart is needed");
        }
    }
    match &config.seal_keys {
        Some(path) => seal_keys(host, path, findings).await,
        None => findings.warning(
            Area::Configuration,
            "without `seal_keys`, this node cannot call providers that need a credential",
            "set it to a copy of the other members' file, or to a new one from `portolan nodes pki seal-key`",
        ),
    }
    Ok(())
}

/// Checks the data directory of `portolan serve`, and its mesh if it is running.
pub(super) async fn serve_directory(
    host: &Host,
    dir: &ServeDirectory,
    must_run: bool,
    findings: &mut Findings,
) {
    machine::data_directory(dir.path(), findings);
    machine::open_files("a node that starts from this shell", runtime::open_files::hard_limit(), findings);
    let shown = dir.path().display();
    let state = match ServeState::load(dir) {
        Ok(Some(state)) => state,
        Ok(None) => {
            let fix = "check the path, or start `portolan serve` with it";
            return findings.warning(Area::Configuration, format!("no gateway has run in {shown} yet"), fix);
        }
        Err(failure) => {
            return findings.problem(
                Area::Disk,
                failure.message(),
                "run this command as the gateway's user, or restore the file",
            );
        }
    };
    let is_running = machine::is_locked(host, &dir.lock()).await;
    if !is_running {
        let severity = if must_run { Severity::Problem } else { Severity::Ok };
        findings.add(severity, Area::Reachability, "the gateway is not running", "start `portolan serve`");
    }
    // A gateway without other nodes finds free mesh ports by itself.
    let central = state.member_id().map(|_id| &state.central);
    for address in state.edge.iter().flat_map(|edge| central.into_iter().chain([edge])) {
        machine::port(host, ("mesh", Protocol::Udp, address.listen), is_running, findings).await;
    }
    listeners(host, &state.listeners, is_running, findings).await;
    let fix = match state.joined {
        Some(_) => {
            "a running machine renews it; after its expiry, run `portolan nodes replace` and join again"
        }
        None => "restart `portolan serve`, which reissues it",
    };
    for role in central.map(|_address| Role::Central).into_iter().chain([Role::Edge]) {
        machine::credentials(host, (&dir.credentials(role), None), fix, findings).await;
    }
    if files::exists(&dir.seal_keys()) {
        seal_keys(host, &dir.seal_keys(), findings).await;
    }
    match RunningInfo::load(dir) {
        Ok(Some(info)) if is_running && central.is_none() => {
            findings.ok(Area::Configuration, format!("process {} is an edge at {}", info.pid, info.url));
        }
        Ok(Some(info)) if is_running => {
            let access = MeshAccess {
                admin: info.admin.clone(),
                identity: Identity::Certificate(info.operator.clone()),
                members: None,
            };
            cluster::check(host, access, Some(&state.region), findings).await;
            match &info.reload_error {
                Some(_why) if findings.lists(AttentionKind::FilesNotApplied) => {}
                Some(why) => findings.problem(
                    Area::Configuration,
                    format!("the files are not applied, so the last configuration serves: {why}"),
                    format!("remove the cause, or correct the files and run `kill -HUP {}`", info.pid),
                ),
                None => {
                    findings.ok(Area::Configuration, format!("process {} serves at {}", info.pid, info.url));
                }
            }
        }
        Ok(None) | Err(_) if is_running => {
            findings.problem(Area::Reachability, "the gateway has not finished starting", "see its log");
        }
        Ok(_) | Err(_) => {}
    }
}

async fn listeners(host: &Host, listeners: &[ListenerSummary], is_running: bool, findings: &mut Findings) {
    for listener in listeners {
        machine::port(host, ("clients", Protocol::Tcp, listener.listen), is_running, findings).await;
        if listener.http3 {
            machine::port(host, ("HTTP/3", Protocol::Udp, listener.listen), is_running, findings).await;
        }
        if let Some(certificate) = &listener.certificate {
            machine::certificate(
                host,
                certificate,
                "replace the certificate and its key; no restart is needed",
                findings,
            );
        }
    }
}

/// Checks a node's credentials, and returns them if they suit `role`.
async fn identity(
    host: &Host,
    (dir, data): (&Path, &Path),
    role: Role,
    findings: &mut Findings,
) -> Option<NodeCredentials> {
    let credentials = machine::credentials(host, (dir, Some(data)), RENEW_NODE, findings).await?;
    let identity = credentials.identity();
    if identity.role != role {
        let message =
            format!("{} holds the certificate of {identity}, which lacks the role {role}", dir.display());
        findings.problem(Area::Certificates, message, RENEW_NODE);
        return None;
    }
    Some(credentials)
}

async fn seal_keys(host: &Host, path: &Path, findings: &mut Findings) {
    machine::secret(path, findings);
    if let Err(error) = central::seal::SealKeys::load(host, path).await {
        findings.problem(Area::Certificates, error, "restore the file from another central node or a backup");
    }
}

/// Completes a handshake with a central node. It opens no session, so a running edge is not disturbed.
async fn dial_central(host: &Host, credentials: &NodeCredentials, seed: &HostPort) -> Result<(), String> {
    let addresses = host.lookup(&seed.host, seed.port).await.map_err(|error| error.to_string())?;
    let mut last = "the name has no address".to_owned();
    for at in addresses {
        let any = if at.is_ipv4() {
            SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))
        } else {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        };
        let local = if at.ip().is_loopback() { SocketAddr::new(at.ip(), 0) } else { any };
        let endpoint =
            MeshEndpoint::bind(host, local, credentials.clone()).map_err(|error| error.to_string())?;
        let connected =
            endpoint.connect(at, &ExpectedPeer::role(Role::Central), ConnectionPurpose::Calls).await;
        endpoint.close("the check is done").await;
        match connected {
            Ok(_connection) => return Ok(()),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}
