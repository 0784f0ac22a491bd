//! Options that all operator commands share.

use std::path::PathBuf;

use clap::Args;

/// Options for connecting to the admin API. `crate::context` completes them from the environment and the context.
#[derive(Debug, Default, Args)]
pub struct AdminArgs {
    #[arg(
        long,
        value_name = "DIR",
        conflicts_with_all = ["admin", "credentials"],
        help_heading = CONNECTION,
        help = "Data directory of `portolan serve` or `portolan up` [env: PORTOLAN_MESH]"
    )]
    pub mesh: Option<PathBuf>,
    #[arg(
        long,
        value_delimiter = ',',
        help_heading = CONNECTION,
        help = "Admin addresses of central nodes, HOST:PORT, tried in order [env: PORTOLAN_ADMIN]"
    )]
    pub admin: Vec<String>,
    #[arg(
        long,
        value_name = "DIR",
        help_heading = CONNECTION,
        help = "Directory with the operator's node.pem, node.key and ca.pem [env: PORTOLAN_CREDENTIALS]"
    )]
    pub credentials: Option<PathBuf>,
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "credentials",
        help_heading = CONNECTION,
        help = "CA that verifies central for a token or a sign-in; default: the system's CAs [env: PORTOLAN_CA]"
    )]
    pub ca: Option<PathBuf>,
    #[arg(
        long,
        value_name = "NAME",
        help_heading = CONNECTION,
        help = "Context to use instead of the current one [env: PORTOLAN_CONTEXT]"
    )]
    pub context: Option<String>,
}

const CONNECTION: &str = "Connection";

#[derive(Debug, Args)]
pub struct ConfirmArgs {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct ReportArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub reach: AdminArgs,
}
