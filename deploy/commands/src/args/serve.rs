//! Options of `portolan serve` and `portolan config init`.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use base::RegionName;
use clap::Args;
use settings::HostPort;

pub(crate) const DEFAULT_DATA: &str = "portolan-data";
pub const DEFAULT_FILE: &str = "portolan.yaml";
/// The default UDP port of a machine's central node. Its edge takes the next one.
pub const MESH_PORT: u16 = 7400;

const SERVE_EXAMPLES: &str = "Examples:
  portolan serve
  portolan serve -f portolan.yaml --data /var/lib/portolan --listen 0.0.0.0:443 --tls-cert api.pem --tls-key api.key
  portolan serve --region eu --advertise 10.0.0.1
  portolan serve --join TOKEN";

const INIT_EXAMPLES: &str = "Examples:
  portolan config init
  portolan config init /etc/portolan/config.yaml";

#[derive(Debug, Args)]
#[command(after_help = SERVE_EXAMPLES)]
pub struct Serve {
    /// Configuration file or directory, applied at start and by `portolan reload`; can be repeated [default: portolan.yaml, unless --data is set]
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Configuration file that is used like --file if it exists, unless --setup is set
    #[arg(long, value_name = "FILE")]
    pub optional_file: Option<PathBuf>,
    /// Directory for all state; created if it does not exist [default: portolan-data]
    #[arg(long, value_name = "DIR", env = "PORTOLAN_DATA")]
    pub data: Option<PathBuf>,
    /// Add the providers whose keys are in the environment, and a first tenant and key; the default without files and --data
    #[arg(long, conflicts_with = "files")]
    pub setup: bool,
    /// Address for clients, IP:PORT; port 0 picks a free one [default: 127.0.0.1:8080]
    #[arg(long, value_name = "ADDR", env = "PORTOLAN_LISTEN", value_parser = listen_address)]
    pub listen: Option<SocketAddr>,
    /// Certificate chain (PEM) with which --listen serves HTTPS; reloaded when it changes
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Address that serves only /healthz, /readyz, /metrics and /metrics/central, without authentication
    #[arg(long, value_name = "ADDR", env = "PORTOLAN_METRICS_LISTEN", value_parser = listen_address)]
    pub metrics_listen: Option<SocketAddr>,
    /// Region of this gateway; remembered, and a new name renames the region of a single gateway [default: local]
    #[arg(long)]
    pub region: Option<RegionName>,
    /// Join a mesh with a token from `portolan regions add`; later starts do not need it [default: the token in `PORTOLAN_JOIN`]
    #[arg(long, value_name = "TOKEN", conflicts_with = "join_file")]
    pub join: Option<String>,
    /// File with that token, which keeps it out of the list of processes
    #[arg(long, value_name = "FILE")]
    pub join_file: Option<PathBuf>,
    /// Address at which other machines reach this one, on UDP PORT (7400) and PORT+1; remembered [default with --join: the address that the mesh sees]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = mesh_address)]
    pub advertise: Option<HostPort>,
    /// Address that DNS answers give to clients, one for each of IPv4 and IPv6; remembered [default: the advertised address]
    #[arg(long, value_name = "IP", num_args = 1.., value_delimiter = ',')]
    pub public_address: Vec<IpAddr>,
    /// Address to bind for --advertise [default: the same address, or 0.0.0.0:PORT for a name]
    #[arg(long, value_name = "ADDR", requires = "advertise", value_parser = listen_address)]
    pub mesh_listen: Option<SocketAddr>,
    /// Address of the admin API, which requires mTLS [default: port 7500 of the advertised address, or else a free port on 127.0.0.1]
    #[arg(long, value_name = "ADDR", value_parser = listen_address)]
    pub admin_listen: Option<SocketAddr>,
    /// Address of the web console, which always requires a sign-in [default: 127.0.0.1:7600, or a free port that is remembered]
    #[arg(long, value_name = "ADDR", env = "PORTOLAN_CONSOLE_LISTEN", value_parser = listen_address)]
    pub console_listen: Option<SocketAddr>,
    /// Further settings of the edge, in the format of edge.toml
    #[arg(long, value_name = "FILE")]
    pub edge_config: Option<PathBuf>,
    /// Further settings of central, in the format of central.toml
    #[arg(long, value_name = "FILE")]
    pub central_config: Option<PathBuf>,
    /// Log filter, such as info,mesh=debug [default: warnings and failed requests; info for a service with its own data directory]
    #[arg(long)]
    pub log: Option<String>,
    /// Write logs as JSON, one object per line
    #[arg(long)]
    pub log_json: bool,
    #[command(flatten)]
    pub acme: super::acme::AcmeArgs,
}

impl Serve {
    pub fn data(&self) -> &Path {
        self.data.as_deref().unwrap_or_else(|| Path::new(DEFAULT_DATA))
    }
}

#[derive(Debug, Args)]
#[command(after_help = INIT_EXAMPLES)]
pub struct Init {
    /// File to create
    #[arg(default_value = DEFAULT_FILE)]
    pub file: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Parses `HOST:PORT`, or a host alone.
fn mesh_address(text: &str) -> Result<HostPort, &'static str> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, MESH_PORT).into());
    }
    text.parse::<HostPort>()
        .or_else(|_no_port| format!("{text}:{MESH_PORT}").parse::<HostPort>())
        .map_err(|_invalid| "expected a name or an IP address, and optionally a port, such as 10.0.0.1 or eu.example:7400")
}

/// Parses `IP:PORT`, and the common spellings `localhost:PORT` and `:PORT` (all IPv4 interfaces).
pub(super) fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    let spelled_out = match text.split_once(':') {
        Some(("localhost", port)) => format!("127.0.0.1:{port}"),
        Some(("", port)) => format!("0.0.0.0:{port}"),
        Some(_) | None => text.to_owned(),
    };
    spelled_out
        .parse()
        .map_err(|_invalid| "expected IP:PORT, such as 127.0.0.1:8080, 0.0.0.0:8080 or [::]:8080")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mesh_address_needs_no_port() {
        let read = |text: &str| mesh_address(text).map(|at| at.to_string()).unwrap_or_default();
        assert_eq!(
            ["10.0.0.1", "eu.test", "eu.test:80", "fd00::1", "[fd00::1]", "10.0.0", "eu.test:"].map(read),
            ["10.0.0.1:7400", "eu.test:7400", "eu.test:80", "[fd00::1]:7400", "[fd00::1]:7400", "", ""]
        );
    }

    #[test]
    fn listen_addresses_are_read_in_their_common_spellings() {
        for (text, address) in
            [("localhost:80", "127.0.0.1:80"), (":80", "0.0.0.0:80"), ("[::]:80", "[::]:80")]
        {
            assert_eq!(listen_address(text).unwrap().to_string(), address);
        }
        for text in ["8080", "example.com:80", "::80", "0.0.0.0"] {
            assert!(listen_address(text).is_err(), "{text}");
        }
    }
}
