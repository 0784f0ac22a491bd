//! Options that all operator commands share.

use std::path::PathBuf;

use clap::Args;

/// Options for connecting to the admin API.
#[derive(Debug, Args)]
pub(crate) struct AdminArgs {
    /// Data directory of a mesh started with `portolan up`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["admin", "credentials"])]
    pub(crate) mesh: Option<PathBuf>,
    /// Admin addresses of central nodes, HOST:PORT, tried in order
    #[arg(long, value_delimiter = ',', requires = "credentials")]
    pub(crate) admin: Vec<String>,
    /// Directory with the operator's credentials: node.pem, node.key and ca.pem
    #[arg(long, value_name = "DIR", requires = "admin")]
    pub(crate) credentials: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) reach: AdminArgs,
}
