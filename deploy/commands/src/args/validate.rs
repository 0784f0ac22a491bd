//! Options of the commands that check configuration without a mesh.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  portolan config validate -f config.yaml
  portolan config validate -f config/ --skip-secrets --json")]
pub struct ValidateArgs {
    /// YAML configuration file, directory of such files, or - for standard input; can be repeated
    #[arg(short = 'f', long = "file", default_value = super::DEFAULT_FILE)]
    pub files: Vec<PathBuf>,
    /// Do not read the variables and files that secret fields refer to, as in CI
    #[arg(long)]
    pub(crate) skip_secrets: bool,
    /// Check only syntax and single fields, for files that rely on objects or credentials already in a mesh
    #[arg(long)]
    pub partial: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  portolan config schema
  portolan config schema edge")]
pub struct SchemaArgs {
    /// The kind of file
    #[arg(value_enum, default_value = "config")]
    pub kind: SchemaKind,
    /// No effect: a schema is always JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SchemaKind {
    /// The YAML that `apply` reads
    Config,
    /// edge.toml
    Edge,
    /// central.toml
    Central,
}
