//! Builds the configurations of the two nodes from the arguments and the optional TOML files.
//!
//! The settings that `serve` owns are put before a file's text, and the result goes through the nodes' own parsers. So
//! every other setting of a node works here too.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use base::Role;
use central::config::CentralConfig;
use central::console::ConsoleConfig;
use central::node::{CentralNode, CentralNodeError};
use commands::args::Serve;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::files;
use commands::gateway::directory::ServeDirectory;
use runtime::Host;
use settings::{SettingError, ValueKind};

use super::state::{ANY_LOCAL_PORT, ServeState, reachable};
use crate::node::{log_warnings, paths};

const DEFAULT_PORT: u16 = 8080;
const ADMIN_PORT: u16 = 7500;
const CONSOLE_PORT: u16 = 7600;

/// The settings that a TOML file may not have, each with the way to change it.
const OWNED_SETTINGS: [(&str, &str); 6] = [
    ("data", "use --data"),
    ("mesh", "use --advertise and --mesh-listen"),
    ("admin", "use --admin-listen"),
    ("central", "the edge finds all central nodes through its own"),
    ("id", "the mesh assigns it"),
    ("members", "use `portolan regions add`"),
];

/// The configurations of both nodes.
pub(crate) struct NodeConfigs {
    /// With `--metrics-listen`, its last listener is a private one for the metrics server.
    pub(crate) edge: edge::config::Config,
    pub(crate) central: CentralConfig,
    /// The ports to try for the console, in order; empty if its address was given.
    console_ports: Vec<u16>,
}

impl NodeConfigs {
    pub(crate) async fn build(
        host: &Host,
        dir: &ServeDirectory,
        state: &ServeState,
        arguments: &Serve,
    ) -> Result<Self, CliError> {
        let edge = edge_config(dir, state, arguments)?;
        let mut central = central_config(dir, state, arguments)?;
        if arguments.metrics_listen.is_some() && central.metrics.is_none() {
            let free = host.listen(ANY_LOCAL_PORT).await.and_then(|listener| listener.local_addr());
            central.metrics =
                Some(free.map_err(|error| CliError::local(format!("cannot find a free port: {error}")))?);
        }
        if arguments.admin_listen.is_none() && state.edge.is_some() {
            let is_taken = taken_ports(&edge, &central, arguments).contains(&ADMIN_PORT);
            central.admin = admin_address(host, state.central.listen.ip(), is_taken).await;
        }
        let is_given = central.console.is_some() || arguments.console_listen.is_some();
        let console_ports =
            if is_given { Vec::new() } else { console_ports(state, &edge, &central, arguments) };
        central.console = Some(console_config(central.console.take(), &edge, arguments)?);
        Ok(Self { edge, central, console_ports })
    }

    /// Starts central, with the console at the first of its ports that is free.
    pub(crate) async fn start_central(
        &self,
        host: &Host,
        state: &mut ServeState,
    ) -> Result<CentralNode, CentralNodeError> {
        for port in &self.console_ports {
            let mut config = self.central.clone();
            let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
            config.console.iter_mut().for_each(|console| console.listen = wanted);
            match host.scope(CentralNode::start(host, config)).await {
                Err(CentralNodeError::Listen { at, .. }) if at == wanted => {}
                started => {
                    return started
                        .inspect(|node| state.console_port = node.console_addr().map(|at| at.port()));
                }
            }
        }
        host.scope(CentralNode::start(host, self.central.clone())).await
    }
}

/// The admin address of a machine that others reach at `ip`. Nodes on loopback share a host, so they take any port.
async fn admin_address(host: &Host, ip: IpAddr, is_taken: bool) -> SocketAddr {
    let usual = SocketAddr::new(ip, ADMIN_PORT);
    if ip.is_loopback() {
        return SocketAddr::new(ip, 0);
    }
    if is_taken || host.listen(usual).await.is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse)
    {
        tracing::warn!(
            "{usual} is in use, so the admin API takes a free port; choose one with --admin-listen"
        );
        return SocketAddr::new(ip, 0);
    }
    usual
}

/// The TCP ports that the configured listeners of this process need.
fn taken_ports(edge: &edge::config::Config, central: &CentralConfig, arguments: &Serve) -> Vec<u16> {
    let console = central.console.as_ref().map(|console| console.listen).or(arguments.console_listen);
    let others =
        [Some(central.admin), central.metrics, arguments.metrics_listen, console].into_iter().flatten();
    others.chain(edge.ingress.iter().map(|ingress| ingress.listen)).map(|at| at.port()).collect()
}

/// The port of the last start, the fixed one, and any; but none that another listener of this process needs.
fn console_ports(
    state: &ServeState,
    edge: &edge::config::Config,
    central: &CentralConfig,
    arguments: &Serve,
) -> Vec<u16> {
    let taken = taken_ports(edge, central, arguments);
    state
        .console_port
        .into_iter()
        .chain([CONSOLE_PORT])
        .filter(|port| !taken.contains(port))
        .chain([0])
        .collect()
}

pub(crate) fn edge_config(
    dir: &ServeDirectory,
    state: &ServeState,
    arguments: &Serve,
) -> Result<edge::config::Config, CliError> {
    let file = SettingsFile::read(arguments.edge_config.as_deref())?;
    let endpoint = match &state.edge {
        Some(edge) => format!("listen = \"{}\", advertise = \"{}\"", edge.listen, edge.advertise),
        None => format!("listen = \"{ANY_LOCAL_PORT}\""),
    };
    let seeds = match state.joined.as_ref().filter(|joined| joined.id.is_none()) {
        Some(joined) => joined.seeds.clone(),
        None => vec![reachable(state.central.listen).into()],
    };
    let mut head = format!(
        "data = {}\ncentral = {}\nmesh = {{ {endpoint}, credentials = {} }}\n",
        quoted(&dir.data(Role::Edge))?,
        serde_json::json!(seeds),
        quoted(&dir.credentials(Role::Edge))?,
    );
    let mut tail = String::new();
    if arguments.listen.is_some() || arguments.tls_cert.is_some() || !file.has("ingress") {
        let listen =
            arguments.listen.unwrap_or_else(|| SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)));
        // Writing to a string cannot fail.
        let _infallible = writeln!(tail, "[[ingress]]\nlisten = \"{listen}\"");
        if let Some((certificate, key)) = arguments.tls_cert.as_ref().zip(arguments.tls_key.as_ref()) {
            let _infallible =
                writeln!(tail, "tls = {{ certificate = {}, key = {} }}", quoted(certificate)?, quoted(key)?);
        }
        tail.push_str(&arguments.acme.edge_settings());
    }
    if arguments.metrics_listen.is_some() {
        let _infallible = writeln!(tail, "[[ingress]]\nlisten = \"{ANY_LOCAL_PORT}\"\nmetrics = true");
    }
    let head_lines = head.lines().count();
    let _infallible = write!(head, "{}\n{tail}", file.text);
    let mut config =
        edge::config::Config::parse(&file.name, &head).map_err(|error| invalid(error.faults, head_lines))?;
    config.managed_dns |= !file.has("managed_dns");
    if config.public_addresses.is_empty() || !arguments.public_address.is_empty() {
        config.public_addresses.clone_from(&state.public_addresses);
    }
    let resolved = paths::resolve(Path::new(&file.name), &file.text, paths::of_edge(&mut config))?;
    Ok(log_warnings(config, &resolved))
}

fn central_config(
    dir: &ServeDirectory,
    state: &ServeState,
    arguments: &Serve,
) -> Result<CentralConfig, CliError> {
    let file = SettingsFile::read(arguments.central_config.as_deref())?;
    let acme = arguments.acme.central_settings();
    if !acme.is_empty() && file.has("acme") {
        let message = format!("{} has an [acme] table; remove it or the --acme options", file.name);
        return Err(CliError::new(ExitReason::Invalid, message));
    }
    let seal_keys = match file.has("seal_keys") {
        true => String::new(),
        false => format!("seal_keys = {}\n", quoted(&dir.seal_keys())?),
    };
    let id = state.member_id().ok_or_else(|| CliError::local("this machine is only an edge"))?.0;
    let advertise = &state.central.advertise;
    // A node without initial members never founds a mesh.
    let members = match state.joined {
        Some(_) => String::new(),
        None => format!(
            "members = [{{ id = {id}, name = \"{}\", region = \"{}\", mesh = \"{advertise}\" }}]\n",
            state.node_name(Role::Central)?,
            state.region,
        ),
    };
    // A dotted key, unlike an inline table, lets the file add `[admin.tls]`.
    let head = format!(
        "{acme}{seal_keys}{members}data = {data}\nid = {id}\nadmin.listen = \"{admin}\"\n\
         mesh = {{ listen = \"{listen}\", advertise = \"{advertise}\", credentials = {credentials} }}\n",
        data = quoted(&dir.data(Role::Central))?,
        listen = state.central.listen,
        credentials = quoted(&dir.credentials(Role::Central))?,
        admin = arguments.admin_listen.unwrap_or(ANY_LOCAL_PORT),
    );
    let mut config = CentralConfig::parse(&file.name, &format!("{head}{}", file.text))
        .map_err(|error| invalid(error.0, head.lines().count()))?;
    let resolved = paths::resolve(Path::new(&file.name), &file.text, paths::of_central(&mut config))?;
    Ok(log_warnings(config, &resolved))
}

/// The console of `--central-config`, or else one at `--console-listen` or on loopback.
fn console_config(
    configured: Option<ConsoleConfig>,
    edge: &edge::config::Config,
    arguments: &Serve,
) -> Result<ConsoleConfig, CliError> {
    let listen = arguments.console_listen.unwrap_or(ANY_LOCAL_PORT);
    if configured.is_some() && arguments.console_listen.is_some() {
        let message = "--console-listen and PORTOLAN_CONSOLE_LISTEN exclude a [console] table";
        return Err(
            CliError::new(ExitReason::Invalid, message).hint("remove them, or the table in --central-config")
        );
    }
    let mut console = configured.unwrap_or_else(|| ConsoleConfig::local(listen));
    // The name under which clients reach any other listener is not known.
    let is_known = |at: SocketAddr| at.ip().is_loopback() && at.port() != 0;
    if let Some(ingress) =
        edge.ingress.first().filter(|ingress| ingress.tls.is_none() && is_known(ingress.listen))
    {
        console.gateway_url.get_or_insert_with(|| format!("http://{}", ingress.listen));
    }
    Ok(console)
}

/// A TOML file with further settings of one node. It is empty if none was given.
#[derive(Default)]
struct SettingsFile {
    name: String,
    text: String,
    /// The top-level keys, without an `admin` that holds only `tls`.
    keys: Vec<settings::FieldKey>,
}

impl SettingsFile {
    fn read(path: Option<&Path>) -> Result<Self, CliError> {
        let Some(path) = path else { return Ok(Self::default()) };
        let text = files::read(path)?;
        // The node's parser reports syntax errors.
        let keys = match settings::toml(&text).map(|root| root.kind) {
            Ok(ValueKind::Map(fields)) => {
                let others = fields.into_iter().filter(|(key, value)| !is_only_admin_tls(key, &value.kind));
                others.map(|(key, _value)| key).collect()
            }
            Ok(_) | Err(_) => Vec::new(),
        };
        let file = Self { name: path.display().to_string(), text, keys };
        file.refuse_owned_settings()?;
        Ok(file)
    }

    fn has(&self, name: &str) -> bool {
        self.keys.iter().any(|key| key.name == name)
    }

    fn refuse_owned_settings(&self) -> CliResult {
        let fault = |key: &settings::FieldKey| {
            let (name, instead) = OWNED_SETTINGS.into_iter().find(|(name, _instead)| key.name == *name)?;
            Some(SettingError {
                file: self.name.clone(),
                line: key.at.line,
                column: key.at.column,
                field: name.to_owned(),
                what: format!("is set by `portolan serve`, so remove it; {instead}"),
            })
        };
        let faults: Vec<_> = self.keys.iter().filter_map(fault).collect();
        if faults.is_empty() { Ok(()) } else { Err(invalid(faults, 0)) }
    }
}

fn is_only_admin_tls(key: &settings::FieldKey, value: &ValueKind) -> bool {
    key.name == "admin"
        && matches!(value, ValueKind::Map(fields) if fields.iter().all(|(key, _value)| key.name == "tls"))
}

/// Reports `faults` at their positions in the user's file, which follows `head_lines` generated lines.
fn invalid(mut faults: Vec<SettingError>, head_lines: usize) -> CliError {
    for fault in &mut faults {
        fault.line = fault.line.saturating_sub(u32::try_from(head_lines).unwrap_or_default()).max(1);
    }
    CliError::new(ExitReason::Invalid, settings::list_faults(&faults))
}

/// A path as an absolute TOML string on one line.
fn quoted(path: &Path) -> Result<String, CliError> {
    let failed = |error: &dyn std::fmt::Display| CliError::local(format!("{}: {error}", path.display()));
    let absolute = std::path::absolute(path).map_err(|error| failed(&error))?;
    // JSON's escapes are valid in TOML.
    serde_json::to_string(&absolute).map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_give_the_admin_listener_a_certificate_but_no_address() {
        let dir = tempfile::tempdir().unwrap();
        let is_read = |text: &str| {
            let path = dir.path().join("central.toml");
            files::write(&path, text, files::ReadAccess::All).unwrap();
            SettingsFile::read(Some(&path)).is_ok()
        };
        assert_eq!(["[admin.tls]\nkey = 'k'", "[admin]\nlisten = 'a:1'"].map(is_read), [true, false]);
    }

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        serve: Serve,
    }

    #[test]
    fn the_acme_options_become_settings_of_both_nodes_and_have_no_default_ca() {
        use clap::Parser as _;
        let parse = |more: &str| {
            Line::try_parse_from(format!("serve --data d --listen :443 {more}").split_whitespace())
        };
        let complete = "--acme-directory https://ca.test/dir --acme-accept-terms --acme-domain A.test,b.test";
        let acme = parse(complete).unwrap().serve.acme;

        let node = "data = 'd'\nmesh = { listen = '127.0.0.1:1', credentials = 'c' }\n";
        let text = format!(
            "{node}id = 1\nseal_keys = 's'\nadmin.listen = '127.0.0.1:2'\n{}",
            acme.central_settings()
        );
        let central = CentralConfig::parse("", &text).unwrap().acme.unwrap();
        assert_eq!(Vec::from_iter(&central.certificates["serve"].request.domains), ["a.test", "b.test"]);
        let text =
            format!("{node}central = ['a:1']\n[[ingress]]\nlisten = '0.0.0.0:443'\n{}", acme.edge_settings());
        let ingress = edge::config::Config::parse("", &text).unwrap().ingress;
        assert_eq!(ingress[0].tls, Some(edge::config::TlsSource::Acme("serve".parse().unwrap())));
        assert_eq!((ingress[1].listen.port(), ingress[1].challenges_only), (80, true));

        let off = parse("").unwrap().serve.acme;
        assert_eq!(off.central_settings() + &off.edge_settings(), "");
        for wrong in ["--acme-domain a.test --acme-accept-terms", &complete.replace("A.test", "*.a.test")] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
