//! Options of `portolan models register` and `portolan models replica-tokens`.

use std::path::PathBuf;

use base::{ModelName, Name, RegionName};
use clap::{Args, Subcommand};
use upstream::registration::{AddressRange, parse_domain};

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum ReplicaTokensCommand {
    /// Create a token with which servers of one model register; it is printed once and never stored
    #[command(
        after_help = "Examples:\n  portolan models replica-tokens create llama --region eu --network 10.1.0.0/16"
    )]
    Create(CreateReplicaTokenArgs),
    /// List the tokens, and the number of replicas that use each
    #[command(after_help = "Examples:\n  portolan models replica-tokens list")]
    List(ReportArgs),
    /// Revoke a token, and remove the replicas that registered with it
    #[command(after_help = "Examples:\n  portolan models replica-tokens revoke llama gpu-pool")]
    Revoke {
        /// The token's model
        model: ModelName,
        /// The token's name, from `portolan models replica-tokens list`
        name: Name,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct CreateReplicaTokenArgs {
    /// A model that has `registration` in its configuration
    pub(crate) model: ModelName,
    /// Name under which the token is listed and revoked [default: random]
    #[arg(long)]
    pub name: Option<Name>,
    /// Region in which servers may register; repeatable [default: all]
    #[arg(long = "region", value_name = "REGION", value_delimiter = ',')]
    pub regions: Vec<RegionName>,
    /// Address range that a server's URL may name; repeatable [default without --domain: all but loopback]
    #[arg(long = "network", value_name = "CIDR", value_delimiter = ',')]
    pub(crate) networks: Vec<AddressRange>,
    /// DNS domain whose names a server's URL may use; repeatable [default: none]
    #[arg(long = "domain", value_name = "DOMAIN", value_delimiter = ',', value_parser = parse_domain)]
    pub(crate) domains: Vec<String>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  portolan models register --edge https://eu.gateway.example --token-file token --name gpu-7 --url http://10.1.0.7:8000 --tag gpu=h100"
)]
pub struct RegisterArgs {
    /// URL of an edge in the server's region; repeatable, and tried in order
    #[arg(long = "edge", required = true, value_name = "URL", value_delimiter = ',')]
    pub edges: Vec<String>,
    /// File with the token from `portolan models replica-tokens create` [default: the token in `PORTOLAN_REPLICA_TOKEN`]
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Name of the replica, unique in the model
    #[arg(long)]
    pub name: Name,
    /// Base URL at which the edges reach the server, without /v1
    #[arg(long)]
    pub url: String,
    /// File with the API key that the server requires [default: the key in `PORTOLAN_REPLICA_CREDENTIAL`, or none]
    #[arg(long, value_name = "FILE")]
    pub credential_file: Option<PathBuf>,
    /// Refuse to register unless the token is for this model
    #[arg(long)]
    pub(crate) model: Option<ModelName>,
    /// Refuse to register unless the edge is in this region
    #[arg(long)]
    pub region: Option<RegionName>,
    /// Version of the server or of its weights, shown in `portolan status`
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub server_version: String,
    /// JSON or YAML file with the server's dialect, operations, context, inputs and outputs
    #[arg(long, value_name = "FILE")]
    pub schema: Option<PathBuf>,
    /// Tag that routing rules can require; repeatable
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = pair)]
    pub(crate) tags: Vec<(Name, String)>,
    /// Resource, shown in `portolan status`; repeatable
    #[arg(long = "resource", value_name = "NAME=VALUE", value_parser = pair)]
    pub(crate) resources: Vec<(Name, String)>,
    /// Share of requests relative to the region's other replicas
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub weight: u32,
    /// Get requests only while the other replicas are down or full
    #[arg(long)]
    pub(crate) standby: bool,
    /// Maximum requests in progress [default: unlimited]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) concurrency: Option<u32>,
    /// URL that returns 2xx while the server is healthy [default: /health at --url, where only 5xx is unhealthy]
    #[arg(long, value_name = "URL")]
    pub(crate) health_url: Option<String>,
    /// PEM file of further CAs to trust, for the edges and the server
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Print each change of state as a line of JSON
    #[arg(long)]
    pub json: bool,
}

fn pair(text: &str) -> Result<(Name, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as gpu=h100")?;
    Ok((name.parse().map_err(|bad| format!("the name {bad}"))?, value.to_owned()))
}
