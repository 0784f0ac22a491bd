//! Arguments of `portolan recover`, `portolan nodes replace` and `portolan regions remove`.

use std::path::PathBuf;

use base::{Name, RegionName};
use clap::Args;

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  portolan recover --dry-run\n  portolan recover --lost us-1 ap-1")]
pub struct RecoverArgs {
    /// Machines or nodes that are gone for good [default: those of the members that do not answer]
    #[arg(long, value_name = "MACHINE", num_args = 1.., value_delimiter = ',')]
    pub lost: Vec<Name>,
    /// Show what would be lost, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Take over the certificates and tokens that the lost machines' operators created, which otherwise end
    #[arg(long)]
    pub(crate) keep_credentials: bool,
    /// Configuration file of a running central node on this machine, instead of --admin
    #[arg(long, value_name = "FILE", conflicts_with_all = ["admin", "mesh"])]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  portolan nodes replace us-1")]
pub struct ReplaceArgs {
    /// Name of the machine, or of one of its nodes
    pub machine: Name,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  portolan regions remove ap")]
pub struct RemoveRegionArgs {
    /// Region name
    pub region: RegionName,
    /// Proceed even if some requests are left with no available target, and give up the stored objects that cannot move
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}
