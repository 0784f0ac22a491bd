//! The nodes that `up` runs, with their ports and file paths.
//!
//! Ports are offsets from a base; base 0 picks free ports. They are saved in the mesh's directory and never change,
//! because the Raft log identifies members by address. Every port is checked before anything starts, so that an error
//! can name the one in use.

mod more_edges;

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::RegionName;
use commands::failure::CliError;
use commands::files::{self, ReadAccess};
use runtime::{Host, StreamListener};
use serde::{Deserialize, Serialize};

/// The last default region has no model server, which demonstrates forwarding to a peer.
const DEFAULT_REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// Number of central nodes, each in a different region.
const CENTRALS: usize = 3;
/// With more regions, a mesh would need a range of more than 100 ports.
pub(super) const MAX_REGIONS: usize = 8;
/// The region name of the demo provider behind central.
pub(super) const PROVIDER: &str = "provider";
const DEFAULT_BASE_PORT: u16 = 7_400;
/// The range searched for free ports, in blocks of `BLOCK`. It lies below Linux's ephemeral port range.
const BLOCKS: Range<u16> = 20_000..32_000;
const BLOCK: usize = 40;
/// File in which the chosen ports are saved.
const PORTS_FILE: &str = "ports.json";

/// The name, region and addresses of one central node of the local mesh.
#[derive(Clone, Debug)]
pub(super) struct CentralLayout {
    pub(super) number: u64,
    pub(super) name: String,
    pub(super) region: RegionName,
    /// The address that other nodes connect to.
    pub(super) mesh: SocketAddr,
    /// The bound address; differs from `mesh` with `--wan`.
    pub(super) listen: SocketAddr,
    pub(super) admin: SocketAddr,
    /// TCP, on the port number that `mesh` has in UDP.
    pub(super) console: SocketAddr,
}

/// The name, region and addresses of one edge of the local mesh.
#[derive(Clone, Debug)]
pub(super) struct EdgeLayout {
    pub(super) name: String,
    pub(super) region: RegionName,
    /// The address that other nodes connect to.
    pub(super) mesh: SocketAddr,
    /// The bound address; differs from `mesh` with `--wan`.
    pub(super) listen: SocketAddr,
    pub(super) secure: SocketAddr,
    pub(super) plain: SocketAddr,
}

/// The name, region and address of one demo upstream of the local mesh.
#[derive(Clone, Debug)]
pub(super) struct DemoLayout {
    pub(super) name: String,
    pub(super) region: String,
    pub(super) listen: SocketAddr,
}

/// Names, addresses and paths of all nodes in the mesh.
#[derive(Clone, Debug)]
pub(super) struct LocalMeshLayout {
    home: PathBuf,
    claims: Vec<PortBlockGuard>,
    pub(super) regions: Vec<RegionName>,
    pub(super) centrals: Vec<CentralLayout>,
    /// The first edge of each region, then the second of each, and so on.
    pub(super) edges: Vec<EdgeLayout>,
    pub(super) demos: Vec<DemoLayout>,
}

/// Ports in region order. The last port in `demo` belongs to the provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Ports {
    /// The regions given with `--regions`; empty for the defaults.
    #[serde(default)]
    regions: Vec<RegionName>,
    central: Vec<u16>,
    admin: Vec<u16>,
    edge: Vec<u16>,
    secure: Vec<u16>,
    plain: Vec<u16>,
    demo: Vec<u16>,
}

impl LocalMeshLayout {
    /// Reuses the saved regions and ports, or chooses ports from `base` or a free block. Checks that every port is
    /// free.
    pub(super) async fn choose(
        host: &Host,
        home: &Path,
        base: Option<u16>,
        requested: &[RegionName],
    ) -> Result<Self, CliError> {
        let saved: Option<Ports> =
            files::read(&home.join(PORTS_FILE)).ok().and_then(|text| serde_json::from_str(&text).ok());
        let requested = regions(requested, saved.as_ref())?;
        let (ports, claim) = match (base, &saved) {
            (None | Some(0), Some(saved)) => (saved.clone(), None),
            (Some(base), Some(saved)) if Ports::from_base(base, requested)? != *saved => {
                return Err(saved.conflict_error(home, base));
            }
            (Some(0), None) => {
                Ports::find_free(host, requested).await.map(|(ports, claim)| (ports, Some(claim)))?
            }
            (base, _same) => (Ports::from_base(base.unwrap_or(DEFAULT_BASE_PORT), requested)?, None),
        };
        // Suggest other ports only for a new mesh: a saved mesh cannot move.
        let base = saved.is_none().then(|| base.unwrap_or(DEFAULT_BASE_PORT));
        let layout = Self { claims: Vec::from_iter(claim), ..Self::new(home, &ports) };
        layout.check(host, base).await?;
        let text = serde_json::to_string(&ports).map_err(CliError::local)?;
        files::write(&home.join(PORTS_FILE), &text, ReadAccess::All)?;
        Ok(layout)
    }

    fn new(home: &Path, ports: &Ports) -> Self {
        let defaults = DEFAULT_REGIONS.iter().filter_map(|name| name.parse().ok());
        let regions = if ports.regions.is_empty() { defaults.collect() } else { ports.regions.clone() };
        let numbered = regions.iter().zip(1_u64..).zip(&ports.central).zip(&ports.admin);
        let centrals = numbered.map(|(((region, number), &mesh), &admin)| CentralLayout {
            number,
            name: format!("central-{region}"),
            region: region.clone(),
            mesh: local(mesh),
            listen: local(mesh),
            admin: local(admin),
            console: local(mesh),
        });
        let edges = regions.iter().zip(&ports.edge).zip(&ports.secure).zip(&ports.plain).map(
            |(((region, &mesh), &secure), &plain)| EdgeLayout {
                name: format!("edge-{region}"),
                region: region.clone(),
                mesh: local(mesh),
                listen: local(mesh),
                secure: local(secure),
                plain: local(plain),
            },
        );
        let serving = regions.iter().map(RegionName::as_str).take(ports.demo.len().saturating_sub(1));
        let demos = serving.chain([PROVIDER]).zip(&ports.demo).map(|(region, &listen)| DemoLayout {
            name: format!("demo-{region}"),
            region: region.to_owned(),
            listen: local(listen),
        });
        Self {
            home: home.to_owned(),
            claims: Vec::new(),
            centrals: centrals.collect(),
            edges: edges.collect(),
            demos: demos.collect(),
            regions,
        }
    }

    /// Leaves the mesh addresses to the link emulator, and gives each node its own loopback address to bind.
    pub(super) fn with_link_emulator(mut self, host: &Host) -> Result<Self, CliError> {
        let nodes = self.centrals.len() + self.edges.len();
        let centrals = self.centrals.iter_mut().map(|node| (&node.name, &mut node.listen));
        let edges = self.edges.iter_mut().map(|node| (&node.name, &mut node.listen));
        for ((name, listen), nth) in centrals.chain(edges).zip(1..=u8::MAX) {
            listen.set_ip([127, 0, 2, nth].into());
            let remedy = if cfg!(target_os = "macos") {
                format!("run `for n in $(seq {nodes}); do sudo ifconfig lo0 alias 127.0.2.$n; done`")
            } else {
                format!("make sure that this machine can bind {listen}")
            };
            let hint = format!("{remedy}, or omit --wan to run without added latency");
            check_udp(host, *listen, name, None).map_err(|failure| failure.hint(hint))?;
        }
        Ok(self)
    }

    /// Whether nodes reach each other through the link emulator.
    pub(super) fn uses_link_emulator(&self) -> bool {
        self.edges.iter().any(|edge| edge.listen != edge.mesh)
    }

    /// The mesh's data directory.
    pub(super) fn home(&self) -> &Path {
        &self.home
    }

    /// A path inside the data directory.
    pub(super) fn path(&self, within: &str) -> PathBuf {
        self.home.join(within)
    }

    pub(super) fn credentials(&self, node: &str) -> PathBuf {
        self.home.join("credentials").join(node)
    }

    pub(super) fn data(&self, node: &str) -> PathBuf {
        self.home.join("data").join(node)
    }

    pub(super) fn config(&self, node: &str) -> PathBuf {
        self.home.join(format!("{node}.toml"))
    }

    pub(super) fn log(&self, node: &str) -> PathBuf {
        self.home.join("logs").join(format!("{node}.log"))
    }

    /// Checks that every port can be bound.
    async fn check(&self, host: &Host, base: Option<u16>) -> Result<(), CliError> {
        for central in &self.centrals {
            check_udp(host, central.mesh, &format!("{} (mesh)", central.name), base)?;
            check_tcp(host, central.admin, &format!("{} (admin)", central.name), base).await?;
            check_tcp(host, central.console, &format!("{} (console)", central.name), base).await?;
        }
        for edge in &self.edges {
            check_udp(host, edge.mesh, &format!("{} (mesh)", edge.name), base)?;
            check_udp(host, edge.secure, &format!("{} (HTTP/3)", edge.name), base)?;
            check_tcp(host, edge.secure, &format!("{} (HTTPS)", edge.name), base).await?;
            check_tcp(host, edge.plain, &format!("{} (HTTP)", edge.name), base).await?;
        }
        for demo in &self.demos {
            check_tcp(host, demo.listen, &demo.name, base).await?;
        }
        Ok(())
    }
}

impl Ports {
    fn from_base(base: u16, requested: &[RegionName]) -> Result<Self, CliError> {
        Self::from_offsets(base, [1, 11, 21, 43, 80, 91], requested)
    }

    /// Assigns consecutive ports of each kind, starting at that kind's offset from `base`.
    fn from_offsets(base: u16, offsets: [u16; 6], requested: &[RegionName]) -> Result<Self, CliError> {
        let at = |offset: u16| {
            base.checked_add(offset).ok_or_else(|| {
                CliError::local(format!("the port range starting at {base} exceeds 65535"))
                    .hint("choose a lower --port, at most 65400")
            })
        };
        let run = |offset: u16, count| (offset..).take(count).map(at).collect::<Result<Vec<_>, _>>();
        let (edges, demos) = match requested.len() {
            0 => (DEFAULT_REGIONS.len(), DEFAULT_REGIONS.len()),
            count => (count, count + 1),
        };
        let [central, admin, edge, secure, plain, demo] = offsets;
        Ok(Self {
            regions: requested.to_vec(),
            central: run(central, CENTRALS)?,
            admin: run(admin, CENTRALS)?,
            edge: run(edge, edges)?,
            secure: run(secure, edges)?,
            plain: run(plain, edges)?,
            demo: run(demo, demos)?,
        })
    }

    /// The error for a `--port` that conflicts with the saved ports.
    fn conflict_error(&self, home: &Path, requested_base: u16) -> CliError {
        let home = home.display();
        let first = self.secure.first().copied().unwrap_or_default();
        let message = format!(
            "the mesh in {home} already has ports assigned (HTTPS from {first}) and cannot move to --port {requested_base}"
        );
        CliError::local(message).hint("omit --port, or start a new mesh with a different --data directory")
    }

    /// Finds a block of free ports. The ports are unbound until their nodes start and during restarts, so the block
    /// lies outside the ephemeral range, and its first port stays bound to keep other meshes out.
    async fn find_free(host: &Host, requested: &[RegionName]) -> Result<(Self, PortBlockGuard), CliError> {
        let firsts = BLOCKS.step_by(BLOCK);
        let start = usize::try_from(host.random_u64() % firsts.len() as u64).unwrap_or_default();
        for first in firsts.clone().cycle().skip(start).take(firsts.len()) {
            let Ok(claim) = host.listen(local(first)).await else { continue };
            let ports = Self::from_offsets(first, [1, 4, 7, 15, 23, 31], requested)?;
            if LocalMeshLayout::new(Path::new(""), &ports).check(host, None).await.is_ok() {
                return Ok((ports, claim.into()));
            }
        }
        Err(CliError::local(format!("cannot find {BLOCK} free ports in {BLOCKS:?}"))
            .hint("choose a base port with --port"))
    }
}

/// A listener on a block's first port, held only to reserve the block.
type PortBlockGuard = Arc<dyn StreamListener>;

/// Validates the requested regions, or returns the saved ones if none were requested.
fn regions<'a>(requested: &'a [RegionName], saved: Option<&'a Ports>) -> Result<&'a [RegionName], CliError> {
    if requested.is_empty() {
        return Ok(saved.map_or(requested, |saved| &saved.regions));
    }
    let usable: BTreeSet<_> = requested.iter().filter(|name| name.as_str() != PROVIDER).collect();
    if usable.len() != requested.len() || !(CENTRALS..=MAX_REGIONS).contains(&requested.len()) {
        let message =
            format!("--regions takes {CENTRALS} to {MAX_REGIONS} different names, none of them `{PROVIDER}`");
        return Err(CliError::local(message).hint("for example: --regions eu,us,ap,sa"));
    }
    if saved.is_some_and(|saved| saved.regions != requested) {
        return Err(CliError::local("the mesh in --data was created with different --regions")
            .hint("omit --regions, or start a new mesh with a different --data directory"));
    }
    Ok(requested)
}

const fn local(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

fn check_udp(host: &Host, at: SocketAddr, owner: &str, base: Option<u16>) -> Result<(), CliError> {
    host.datagram(at).map(drop).map_err(|error| bind_error(at, "UDP", owner, base, &error))
}

async fn check_tcp(host: &Host, at: SocketAddr, owner: &str, base: Option<u16>) -> Result<(), CliError> {
    host.listen(at).await.map(drop).map_err(|error| bind_error(at, "TCP", owner, base, &error))
}

fn bind_error(at: SocketAddr, kind: &str, owner: &str, base: Option<u16>, error: &io::Error) -> CliError {
    let port = at.port();
    let message = match error.kind() {
        io::ErrorKind::AddrInUse => format!("{kind} port {port} for {owner} is already in use"),
        _other => format!("cannot use {kind} port {port} for {owner}: {error}"),
    };
    let hint = "stop the process that uses the port (find it with `ss -lntup`)";
    CliError::local(message).hint(match base {
        Some(base) => {
            let other = if base == 0 { DEFAULT_BASE_PORT } else { 0 };
            format!("{hint}, or choose other ports, such as --port {other}")
        }
        None => format!("{hint}; a mesh saved with --data cannot change its ports"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn meshes_that_have_not_started_yet_share_no_port() {
        let host = Host::real();
        let mut layouts = Vec::new();
        for _mesh in 0..100 {
            layouts.push(
                LocalMeshLayout::choose(&host, tempfile::tempdir().unwrap().path(), Some(0), &[])
                    .await
                    .unwrap(),
            );
        }
        let edges = layouts.iter().flat_map(|layout| &layout.edges);
        let ports: BTreeSet<_> = edges.flat_map(|edge| [edge.mesh, edge.secure, edge.plain]).collect();
        assert_eq!(ports.len(), 900);
    }

    #[tokio::test]
    async fn a_taken_port_is_named_with_whose_it_was_to_be() {
        let host = Host::real();
        let home = tempfile::tempdir().unwrap();
        let (free, _claim) = Ports::find_free(&host, &[]).await.unwrap();
        let text = serde_json::to_string(&free).unwrap();
        files::write(&home.path().join(PORTS_FILE), &text, ReadAccess::All).unwrap();
        let squatter = host.listen(local(free.secure[1])).await.unwrap();

        let error = LocalMeshLayout::choose(&host, home.path(), None, &[]).await.unwrap_err().to_string();
        let expected = format!("TCP port {} for edge-us (HTTPS) is already in use", free.secure[1]);
        assert!(error.contains(&expected), "{error}");

        drop(squatter);
        let layout = LocalMeshLayout::choose(&host, home.path(), Some(0), &[]).await.unwrap();
        assert_eq!(layout.edges[1].secure.port(), free.secure[1], "the ports are kept");
        let moved =
            LocalMeshLayout::choose(&host, home.path(), Some(20_000), &[]).await.unwrap_err().to_string();
        assert!(moved.contains("cannot move to --port 20000"), "{moved}");
        assert!(Ports::from_base(65_500, &[]).is_err());
    }

    #[tokio::test]
    async fn a_mesh_keeps_its_regions_and_names_that_cannot_be_used_are_refused() {
        let host = Host::real();
        let home = tempfile::tempdir().unwrap();
        let choose = async |names: &str| {
            let requested: Vec<_> = names.split_whitespace().map(|name| name.parse().unwrap()).collect();
            LocalMeshLayout::choose(&host, home.path(), Some(0), &requested).await
        };
        for wrong in ["a b", "a b a", "a b provider", "a b c d e f g h i"] {
            assert!(choose(wrong).await.unwrap_err().message().contains("3 to 8 different names"), "{wrong}");
        }
        let first = choose("a b c d e f g h").await.unwrap();
        let edges = first.edges.iter().flat_map(|edge| [edge.mesh, edge.secure, edge.plain]);
        let ports: BTreeSet<_> = edges.chain(first.demos.iter().map(|demo| demo.listen)).collect();
        assert_eq!(ports.len(), 8 * 4 + 1);
        assert_eq!(choose("").await.unwrap().regions, first.regions);
        assert!(choose("a b c").await.unwrap_err().to_string().contains("omit --regions"));
    }
}
