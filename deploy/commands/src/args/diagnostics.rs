//! Options of `portolan explain` and `portolan doctor`.

use std::path::PathBuf;

use base::RequestId;
use clap::Args;

use super::ReportArgs;

const EXPLAIN_EXAMPLES: &str = "Examples:
  portolan explain req_019b5a0c3e7f4d21a8c96b0e51f7d342 --content";

const DOCTOR_EXAMPLES: &str = "Examples:
  portolan doctor --data /var/lib/portolan
  portolan doctor --config /etc/portolan/edge.toml
  portolan doctor --admin 10.0.0.1:7500 --credentials alice --json";

#[derive(Debug, Args)]
#[command(after_help = EXPLAIN_EXAMPLES)]
pub struct Explain {
    /// Request ID, from the x-request-id response header
    pub request: RequestId,
    /// Also print its prompt and answer, if its tenant logs content; this is audited
    #[arg(long)]
    pub content: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(after_help = DOCTOR_EXAMPLES)]
pub struct Doctor {
    /// Check the node that this edge.toml or central.toml describes, running or not
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    pub config: Option<PathBuf>,
    /// Check the data directory of `portolan serve`, and its mesh if it is running
    #[arg(long, value_name = "DIR", conflicts_with_all = ["mesh", "admin"])]
    pub data: Option<PathBuf>,
    #[command(flatten)]
    pub report: ReportArgs,
}
