//! Options of `portolan nodes join-tokens`, `portolan nodes join`, `portolan nodes` and `portolan nodes pki delegate`.

use std::path::PathBuf;

use base::{Name, RegionName, Role};
use clap::{Args, Subcommand};
use settings::HostPort;

use super::ReportArgs;
use super::regions::seconds;

#[derive(Debug, Subcommand)]
pub enum TokensCommand {
    /// Create a token with which nodes join; it is printed once and never stored
    #[command(
        after_help = "Examples:\n  portolan nodes join-tokens create --role edge --region eu --ttl 1h --uses 1"
    )]
    Create(CreateTokenArgs),
    /// List the join tokens, oldest first
    #[command(after_help = "Examples:\n  portolan nodes join-tokens list")]
    List(ReportArgs),
    /// Revoke a join token; nodes that joined with it keep their certificates
    #[command(after_help = "Examples:\n  portolan nodes join-tokens revoke 3f9a0c1d2b4e")]
    Revoke {
        /// Token ID from `portolan nodes join-tokens list`, or the token itself
        id: String,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct CreateTokenArgs {
    /// Role of the nodes that join: edge or central
    #[arg(long, default_value = "edge")]
    pub role: Role,
    /// Region of the nodes that join
    #[arg(long)]
    pub region: RegionName,
    /// Lifetime of the token, such as 30m, 1h or 365d
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = seconds)]
    pub ttl: u64,
    /// Number of nodes that may join [default: unlimited]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) uses: Option<u32>,
    /// The only node name that may join [default: any free name]
    #[arg(long)]
    pub name: Option<Name>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  portolan nodes join --token-file token --central central-eu.example:7400 --name edge-eu-2 --out credentials"
)]
pub struct JoinArgs {
    /// File with the token from `portolan nodes join-tokens create` [default: the token in PORTOLAN_JOIN_TOKEN]
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Mesh addresses (UDP) of central nodes, as under `central` in edge.toml
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    pub central: Vec<HostPort>,
    /// Name of this node, unique in the mesh
    #[arg(long)]
    pub name: Name,
    /// Directory for node.pem, node.key and ca.pem; nothing happens if it has this node's valid certificate
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// How long to retry while no central node answers
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = seconds)]
    pub wait: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub enum NodesCommand {
    /// List the identities that central knows, including revoked ones
    #[command(after_help = "Examples:\n  portolan nodes list")]
    List(ReportArgs),
    /// Revoke all certificates of an edge, a former central node or an operator
    #[command(
        after_help = "Examples:\n  portolan nodes revoke edge-eu-2\n  portolan nodes revoke alice --role operator"
    )]
    Revoke {
        /// Name in the certificate
        name: Name,
        /// Role in the certificate; needed if `portolan nodes list` does not show the name
        #[arg(long)]
        role: Option<Role>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Remove and revoke a dead machine, and print the command with which its replacement joins
    Replace(super::removal::ReplaceArgs),
    /// Remove a stopped edge from `portolan status`, revoke its certificate and free its name
    #[command(after_help = "Examples:\n  portolan nodes delete edge-eu-2")]
    Delete {
        /// Name of the edge
        name: Name,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  portolan nodes pki delegate --dir pki\n  portolan nodes pki delegate --withdraw"
)]
pub struct DelegateArgs {
    /// CA directory, created by `portolan nodes pki init`
    #[arg(long, default_value = "pki")]
    pub dir: PathBuf,
    /// Validity of the certificates that central signs, such as 7d [default: unchanged, or 90d]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub validity: Option<u64>,
    /// Make central stop signing: no node can then join or renew its certificate
    #[arg(long, conflicts_with = "validity")]
    pub(crate) withdraw: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}
