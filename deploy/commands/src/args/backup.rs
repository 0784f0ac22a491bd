//! Arguments of `portolan backup` and `portolan backup restore`.

use std::path::PathBuf;

use base::{Name, Role};
use clap::{ArgGroup, Args, Subcommand};

use super::ReportArgs;

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "Examples:\n  portolan backup create portolan.backup\n  portolan backup verify portolan.backup --seal-keys seal.keys"
)]
pub struct BackupArgs {
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    #[command(flatten)]
    pub create: CreateArgs,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// File to write; an existing one is replaced only by a complete, verified backup
    #[arg(required = true)]
    pub file: Option<PathBuf>,
    /// Back up the node's own state, even without a majority or with gaps in its usage store
    #[arg(long)]
    pub local: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Write central's state and receipts to one verified file, while the mesh keeps serving
    #[command(after_help = "Examples:\n  portolan backup create portolan.backup")]
    Create(CreateArgs),
    /// Check that a backup is complete and unaltered, and show its contents (works offline)
    #[command(after_help = "Examples:\n  portolan backup verify portolan.backup --seal-keys seal.keys")]
    Verify {
        /// The backup
        file: PathBuf,
        /// Also check that the sealing keys in this file open the backup's credentials
        #[arg(long, value_name = "FILE")]
        seal_keys: Option<PathBuf>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Restore a backup into a stopped central node, which becomes the only member
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("target").required(true).args(["config", "data"])),
    after_help = "Examples:\n  portolan backup restore portolan.backup --config central.toml\n  portolan backup restore portolan.backup --data data"
)]
pub struct RestoreArgs {
    /// A file written by `portolan backup`
    pub file: PathBuf,
    /// Configuration file of the stopped central node to restore to
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory of the stopped `portolan serve` to restore to
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Restore although the sealing keys are lost; provider credentials must then be applied again
    #[arg(long)]
    pub without_seal_keys: bool,
    /// Keep join, registration and admin tokens, including those that were revoked after the backup
    #[arg(long)]
    pub keep_tokens: bool,
    /// Let every key from `keys create` expire until it is rotated, in case no edge knows which were revoked after the backup
    #[arg(long)]
    pub expire_keys: bool,
    /// Revoke a certificate before the node starts, such as edge/edge-eu-2 or operator/ann; may be repeated
    #[arg(long, value_name = "ROLE/NAME", value_parser = parse_identity)]
    pub revoke: Vec<(Role, Name)>,
    /// Make this operator an admin unless the backup has a role binding for it; may be repeated
    #[arg(long, value_name = "NAME")]
    pub keep_admin: Vec<Name>,
    /// Do not ask before replacing existing data
    #[arg(long, short)]
    pub yes: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

fn parse_identity(text: &str) -> Result<(Role, Name), String> {
    let (role, name) = text.split_once('/').ok_or("expected ROLE/NAME, such as edge/edge-eu-2")?;
    let role = role.parse::<Role>().map_err(|why| format!("the role: {why}"))?;
    Ok((role, name.parse::<Name>().map_err(|why| format!("the name: {why}"))?))
}
