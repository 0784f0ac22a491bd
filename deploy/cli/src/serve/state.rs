//! The choices that `portolan serve` remembers between starts (`serve.json`), and its description while it runs
//! (`mesh.json`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use base::{Name, NodeId, RegionName, Role, WallMs};
use commands::args::Serve;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::files::{self};
use commands::gateway::directory::{ServeDirectory, read_json, write_json};
use runtime::Host;
use serde::{Deserialize, Serialize};
use settings::HostPort;

/// A free port on loopback.
pub(crate) const ANY_LOCAL_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const DEFAULT_REGION: &str = "local";

/// The content of `serve.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ServeState {
    pub(crate) region: RegionName,
    pub(crate) central: MeshAddress,
    /// `None` until `--advertise` lets other nodes in; the edge then takes any loopback port.
    pub(crate) edge: Option<MeshAddress>,
    /// The client listeners of the last start, for `portolan doctor`.
    #[serde(default)]
    pub(crate) listeners: Vec<ListenerSummary>,
    /// The console's port at the last start that chose one.
    #[serde(default)]
    pub(crate) console_port: Option<u16>,
    /// `None` on the machine that founded the mesh.
    #[serde(default)]
    pub(crate) joined: Option<JoinedMachine>,
    /// The region's former name, until its rename is complete.
    #[serde(default)]
    pub(crate) renamed_from: Option<RegionName>,
    #[serde(default)]
    pub(crate) public_addresses: Vec<IpAddr>,
}

/// A machine's place in the mesh that it has joined.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JoinedMachine {
    pub(crate) name: Name,
    /// `None` if the machine is only an edge.
    pub(crate) id: Option<NodeId>,
    /// The mesh addresses of the members at the join.
    pub(crate) seeds: Vec<HostPort>,
    /// The public id of the token with which it joined.
    pub(crate) token: String,
}

/// The mesh endpoint of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MeshAddress {
    pub(crate) listen: SocketAddr,
    /// `HOST:PORT` that other nodes dial.
    pub(crate) advertise: String,
}

/// The ports and the certificate file of a client listener.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListenerSummary {
    pub(crate) listen: SocketAddr,
    pub(crate) http3: bool,
    pub(crate) certificate: Option<PathBuf>,
}

impl ListenerSummary {
    pub(crate) fn of(ingress: &edge::config::IngressConfig) -> Self {
        let certificate = ingress
            .tls
            .as_ref()
            .and_then(edge::config::TlsSource::files)
            .and_then(|tls| std::path::absolute(&tls.certificate).ok());
        Self { listen: ingress.listen, http3: ingress.http3, certificate }
    }
}

/// The content of `mesh.json`, which `--mesh` reads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunningInfo {
    pub(crate) admin: Vec<String>,
    /// Directory of the operator's credentials.
    pub(crate) operator: PathBuf,
    /// Root URL of the first client listener.
    pub(crate) url: String,
    /// Root URL of `--metrics-listen`.
    pub(crate) metrics: Option<String>,
    /// The console's one-time link of this start.
    #[serde(default)]
    pub(crate) console: Option<String>,
    pub(crate) pid: u32,
    /// Set if the last reload failed.
    pub(crate) reload_error: Option<String>,
    /// `None` if the gateway has no files.
    #[serde(default)]
    pub(crate) last_reload: Option<ReloadRecord>,
}

/// The latest finished reload.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ReloadRecord {
    /// The time just before the files were read.
    pub(crate) began: WallMs,
    /// The changes, as a plan shows them.
    pub(crate) text: String,
}

impl ServeState {
    pub(crate) fn load(dir: &ServeDirectory) -> Result<Option<Self>, CliError> {
        read_json(&dir.state())
    }

    /// The id of this machine's central node; `None` if the machine is only an edge.
    pub(crate) fn member_id(&self) -> Option<NodeId> {
        self.joined.as_ref().map_or(Some(NodeId(1)), |joined| joined.id)
    }

    /// The name in this machine's certificate for `role`.
    pub(crate) fn node_name(&self, role: Role) -> Result<Name, CliError> {
        match &self.joined {
            Some(joined) => format!("{}-{}", joined.name, role.as_str()).parse().map_err(CliError::local),
            None => commands::gateway::directory::node_name(role),
        }
    }

    /// Combines the saved choices with the arguments.
    pub(crate) fn choose(host: &Host, dir: &ServeDirectory, arguments: &Serve) -> Result<Self, CliError> {
        let mut state = match (Self::load(dir)?, &arguments.region) {
            (Some(saved), _) => saved,
            (None, Some(region)) => Self::new(host, region.clone())?,
            (None, None) => Self::new(host, DEFAULT_REGION.parse().map_err(CliError::local)?)?,
        };
        if let Some(region) = arguments.region.as_ref().filter(|region| **region != state.region) {
            state.begin_rename(region)?;
        }
        if let Some(advertise) = &arguments.advertise {
            let [central, edge] = advertised(host, advertise, arguments.mesh_listen)?;
            state.central = central;
            state.edge = Some(edge);
        } else if state.edge.is_none() && host.datagram(state.central.listen).is_err() {
            // Other nodes know an advertised address. A private one is given up if another program has taken it.
            state.central = private_address(host)?;
        }
        if !arguments.public_address.is_empty() {
            check_public_addresses(&arguments.public_address)?;
            state.public_addresses.clone_from(&arguments.public_address);
        }
        Ok(state)
    }

    fn new(host: &Host, region: RegionName) -> Result<Self, CliError> {
        Ok(Self {
            region,
            central: private_address(host)?,
            edge: None,
            listeners: Vec::new(),
            console_port: None,
            joined: None,
            renamed_from: None,
            public_addresses: Vec::new(),
        })
    }

    fn begin_rename(&mut self, to: &RegionName) -> CliResult {
        if self.joined.is_some() {
            return Err(super::growth::refusal(&self.region, "it has joined a mesh"));
        }
        if let Some(from) = &self.renamed_from {
            let message = format!("the rename of region {from} to {} has not finished", self.region);
            return Err(CliError::new(ExitReason::Invalid, message).hint("start once without --region"));
        }
        self.renamed_from = Some(std::mem::replace(&mut self.region, to.clone()));
        Ok(())
    }

    /// Makes a restored directory remember its region, unless it has its own choices.
    pub(crate) fn remember_region(host: &Host, dir: &ServeDirectory, region: RegionName) -> CliResult {
        if files::exists(&dir.state()) {
            return Ok(());
        }
        Self::new(host, region)?.save(dir)
    }

    pub(crate) fn describe_listeners(&mut self, edge: &edge::config::Config) {
        self.listeners = edge.ingress.iter().map(ListenerSummary::of).collect();
    }

    pub(crate) fn save(&self, dir: &ServeDirectory) -> CliResult {
        write_json(&dir.state(), self)
    }
}

impl RunningInfo {
    pub(crate) fn load(dir: &ServeDirectory) -> Result<Option<Self>, CliError> {
        read_json(&dir.running_info())
    }

    pub(crate) fn save(&self, dir: &ServeDirectory) -> CliResult {
        write_json(&dir.running_info(), self)
    }
}

fn check_public_addresses(addresses: &[IpAddr]) -> CliResult {
    let ipv4 = addresses.iter().filter(|ip| ip.is_ipv4()).count();
    if ipv4 > 1
        || addresses.len() - ipv4 > 1
        || addresses.iter().any(|ip| ip.is_unspecified() || ip.is_multicast())
    {
        let message =
            "--public-address takes one IPv4 and one IPv6 address at which clients reach this machine";
        return Err(CliError::new(ExitReason::Usage, message));
    }
    Ok(())
}

/// The endpoints of central and the edge for `--advertise` and `--mesh-listen`.
pub(crate) fn advertised(
    host: &Host,
    advertise: &HostPort,
    listen: Option<SocketAddr>,
) -> Result<[MeshAddress; 2], CliError> {
    let invalid = |message: &str| CliError::new(ExitReason::Usage, message);
    if advertise.address().is_some_and(|at| at.ip().is_unspecified()) {
        return Err(invalid("--advertise needs an address that other nodes can dial")
            .hint("give this machine's name or IP address, and the address to bind in --mesh-listen"));
    }
    let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, advertise.port));
    let listen = listen.or_else(|| advertise.address()).unwrap_or(everywhere);
    let at = |listen: SocketAddr, port: u16| MeshAddress {
        listen,
        advertise: HostPort { host: advertise.host.clone(), port }.to_string(),
    };
    match (listen.port(), advertise.port) {
        (0, 0) => Ok(free_ports(host, listen)?.map(|free| at(free, free.port()))),
        (bound @ 1..=65_534, dialled @ 1..=65_534) => {
            Ok([at(listen, dialled), at(SocketAddr::new(listen.ip(), bound + 1), dialled + 1)])
        }
        _other => Err(invalid("the ports of --advertise and --mesh-listen must be from 1 to 65534")),
    }
}

/// A free loopback port, for a central node that no other node dials.
fn private_address(host: &Host) -> Result<MeshAddress, CliError> {
    let [listen, _spare] = free_ports(host, ANY_LOCAL_PORT)?;
    Ok(MeshAddress { listen, advertise: listen.to_string() })
}

/// Two different UDP ports that are free at the address `at`, whose port is 0.
fn free_ports(host: &Host, at: SocketAddr) -> Result<[SocketAddr; 2], CliError> {
    let find = || -> std::io::Result<_> {
        let first = host.datagram(at)?;
        let second = host.datagram(at)?;
        Ok([first.local_addr()?, second.local_addr()?])
    };
    find().map_err(|error| CliError::local(format!("cannot find a free UDP port on {}: {error}", at.ip())))
}

/// The address at which this machine reaches a socket that is bound to `bound`.
pub(crate) const fn reachable(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => {
            SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), bound.port())
        }
        IpAddr::V6(ip) if ip.is_unspecified() => {
            SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), bound.port())
        }
        IpAddr::V4(_) | IpAddr::V6(_) => bound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_edge_takes_the_port_after_centrals_both_inside_and_outside() {
        let endpoints = |advertise: &str, listen: Option<&str>| {
            let found =
                advertised(&Host::real(), &advertise.parse().unwrap(), listen.map(|at| at.parse().unwrap()));
            found.ok().map(|both| both.map(|one| format!("{} {}", one.listen, one.advertise)).join(", "))
        };
        assert_eq!(
            endpoints("10.0.0.1:7400", None).unwrap(),
            "10.0.0.1:7400 10.0.0.1:7400, 10.0.0.1:7401 10.0.0.1:7401"
        );
        assert_eq!(
            endpoints("eu.test:7400", None).unwrap(),
            "0.0.0.0:7400 eu.test:7400, 0.0.0.0:7401 eu.test:7401"
        );
        assert_eq!(
            endpoints("eu.test:80", Some("[::]:90")).unwrap(),
            "[::]:90 eu.test:80, [::]:91 eu.test:81"
        );
        assert_eq!(endpoints("0.0.0.0:7400", None), None);
        assert_eq!(endpoints("eu.test:65535", None), None);
    }
}
