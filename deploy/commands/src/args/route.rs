//! Options of `portolan routes test`.

use std::path::PathBuf;

use base::{Name, RegionName, WallMs};
use clap::Args;

use super::ReportArgs;

const EXPLAIN_EXAMPLES: &str = "Examples:
  portolan routes test chat --key web-1 --mesh ./data
  portolan routes test chat --key web-1 --body request.json --region eu --country DE
  portolan routes test chat --key web-1 -H x-portolan-scenario:support --at 2026-01-31T22:00:00Z --json";

#[derive(Debug, Args)]
#[command(after_help = EXPLAIN_EXAMPLES)]
pub struct RouteExplainArgs {
    /// The name that the client requests: a route, a group or a model. It replaces the model in the body or path
    pub(crate) model: String,
    /// The name of the client's key, not its secret [default: the mesh's only key]
    #[arg(long, value_name = "NAME")]
    pub key: Option<Name>,
    /// A file with the request's JSON body, or - for standard input [default: a one-word prompt]
    #[arg(long, value_name = "FILE")]
    pub body: Option<PathBuf>,
    /// The request's path and query [default: OpenAI's path for the model's operation]
    #[arg(long)]
    pub path: Option<String>,
    /// A request header; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME:VALUE", value_parser = header)]
    pub headers: Vec<(String, String)>,
    /// Ask an edge of this region [default: one that the tenant's residency allows]
    #[arg(long)]
    pub region: Option<RegionName>,
    /// Ask this edge
    #[arg(long, value_name = "NAME")]
    pub edge: Option<Name>,
    /// The client's country, such as DE [default: unknown]
    #[arg(long, value_name = "CODE")]
    pub(crate) country: Option<String>,
    /// The time that rules and prices see, such as 2026-01-31T22:00:00+01:00 [default: now]
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    pub at: Option<WallMs>,
    #[command(flatten)]
    pub report: ReportArgs,
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once(':').ok_or("write it as NAME:VALUE, such as x-portolan-scenario:support")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

pub(super) fn timestamp(text: &str) -> Result<WallMs, &'static str> {
    WallMs::parse(text).ok_or("write a time from 1970 on with its offset, such as 2026-01-31T22:00:00Z")
}
