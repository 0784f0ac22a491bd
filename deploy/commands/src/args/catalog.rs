//! Options of the commands that change the configuration.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub struct FileArgs {
    /// YAML configuration file, directory of such files, or - for standard input; can be repeated
    #[arg(short = 'f', long = "file", default_value = super::DEFAULT_FILE)]
    pub files: Vec<PathBuf>,
    /// Delete objects that are in none of the files, except those that the API owns
    #[arg(long, requires = "files")]
    pub prune: bool,
}
