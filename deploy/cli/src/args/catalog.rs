//! Options of the commands that change the configuration.

use std::path::PathBuf;

use base::Name;
use clap::{Args, Subcommand};

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Args)]
pub(crate) struct FileArgs {
    /// YAML configuration file, directory of such files, or - for standard input; can be repeated
    #[arg(short = 'f', long = "file", required = true)]
    pub(crate) files: Vec<PathBuf>,
    /// Delete objects that are in none of the files
    #[arg(long, requires = "files")]
    pub(crate) prune: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Keys {
    /// Permanently revoke an API key; takes effect at every edge within a second
    Revoke {
        /// Name of the key
        name: Name,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}
