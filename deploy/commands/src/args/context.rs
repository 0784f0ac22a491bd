//! Options of `portolan auth context`.

use std::path::PathBuf;

use base::Name;
use clap::{ArgGroup, Args, Subcommand};

#[derive(Debug, Args)]
pub struct ContextArgs {
    #[command(subcommand)]
    pub command: ContextCommand,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save how to reach a mesh, replacing any context of that name; the first context becomes the current one
    #[command(group = ArgGroup::new("target").required(true).args(["mesh", "admin"]))]
    Add {
        /// Name of the context
        name: Name,
        /// Data directory of `portolan serve` or `portolan up`
        #[arg(long, value_name = "DIR", conflicts_with = "credentials")]
        mesh: Option<PathBuf>,
        /// Admin addresses of central nodes, HOST:PORT, tried in order
        #[arg(long, value_delimiter = ',', requires = "credentials")]
        admin: Vec<String>,
        /// Directory with the operator's credentials: node.pem, node.key and ca.pem
        #[arg(long, value_name = "DIR")]
        credentials: Option<PathBuf>,
        /// Also make it the current context
        #[arg(long = "use")]
        select: bool,
    },
    /// Make a context the current one
    Use {
        /// Name of the context
        name: Name,
    },
    /// List the contexts; an asterisk marks the current one
    List,
    /// Remove a context; its mesh and credentials are not touched
    Remove {
        /// Name of the context
        name: Name,
    },
}
