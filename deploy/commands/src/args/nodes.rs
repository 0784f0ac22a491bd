//! Options of the commands that run or check a node.

use std::net::SocketAddr;
use std::path::PathBuf;

use base::{ModelName, RegionName};
use clap::Args;
use settings::HostPort;

#[derive(Debug, Args)]
pub struct Node {
    /// Configuration file (TOML)
    #[arg(long)]
    pub config: PathBuf,
    /// Address at which other nodes reach this one; overrides `mesh.advertise`, so that replicas can share a file
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<HostPort>,
    /// Log filter, such as info,mesh=debug
    #[arg(long, default_value = "info,openraft=error")]
    pub log: String,
    /// Write logs as JSON, one object per line
    #[arg(long)]
    pub log_json: bool,
    /// Stop when standard input closes, which means that the parent process has exited
    #[arg(long, hide = true)]
    pub until_eof: bool,
}

#[derive(Debug, Args)]
pub struct Up {
    /// Base port; 0 picks free ports [default: 7400, or the ports saved in --data]
    #[arg(long)]
    pub port: Option<u16>,
    /// Store the mesh's state in this directory and reuse it [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Three to eight regions (eu,us,ap,sa), each with an edge and a demo model; the first three run central
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub regions: Vec<RegionName>,
    /// Edges in each region, at most 10; all but the first get free ports [default: 1, or the number saved in --data]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=10))]
    pub edges: Option<u8>,
    /// Emulate intercontinental network latency between regions
    #[arg(long)]
    pub wan: bool,
    /// Add demo customers and keep sending their requests
    #[arg(long)]
    pub traffic: bool,
    /// Mean requests per second of --traffic, at most 1000
    #[arg(long, value_name = "RATE", default_value_t = 20, requires = "traffic")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub traffic_rate: u16,
    /// URL of an OpenAI-compatible server to add as a provider; its models cost $0, so budgets do not limit them
    #[arg(long, value_name = "URL")]
    pub upstream: Option<String>,
    /// File with the API key for the --upstream server
    #[arg(long, value_name = "FILE", requires = "upstream")]
    pub upstream_key_file: Option<PathBuf>,
    /// Model to use from the --upstream server; can be repeated [default: all models that it lists]
    #[arg(long = "upstream-model", value_name = "NAME", requires = "upstream")]
    pub upstream_models: Vec<ModelName>,
    /// Directory of tokenizer files (NAME.json) that models can reference
    #[arg(long, value_name = "DIR")]
    pub tokenizers: Option<PathBuf>,
    /// Export traces of all requests to an OpenTelemetry collector at this OTLP/HTTP base URL
    #[arg(long, value_name = "URL")]
    pub traces: Option<String>,
}

#[derive(Debug, Args)]
pub struct Demo {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:7499")]
    pub listen: SocketAddr,
    /// Server name to include in responses
    #[arg(long, default_value = "demo")]
    pub name: String,
    /// Region to include in responses
    #[arg(long, default_value = "here")]
    pub region: String,
    /// Bearer key to require [default: no authentication]
    #[arg(long)]
    pub key: Option<String>,
    /// Time to first token, in milliseconds
    #[arg(long, default_value_t = 80)]
    pub first_token_ms: u64,
    /// Tokens per second after the first; 0 sends them all at once
    #[arg(long, default_value_t = 60)]
    pub tokens_per_s: u32,
    /// Stop when standard input closes, which means that the parent process has exited
    #[arg(long, hide = true)]
    pub until_eof: bool,
}
