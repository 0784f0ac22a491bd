//! Options of `portolan nodes storage`.

use clap::Subcommand;

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Show each node's free space, the days until it is full, and the size and gaps of its usage store
    Show(ReportArgs),
    /// Accept the loss of receipts that no central node has, so that reports of their period work again
    AcceptGaps {
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}
