//! Options of `portolan ledger`.

use base::Name;
use clap::{Args, Subcommand};

use super::{AdminArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum LedgerCommand {
    /// Check that every budget's grants, returns and receipts balance
    Check(ReportArgs),
    /// List what operators decided about credit: who, when, why, how much
    Decisions(ReportArgs),
    /// List the crashes of edges that were charged, and their cost
    Crashes(ReportArgs),
    /// Refund one crash to all the budgets that it charged
    Refund(RefundCrashArgs),
}

#[derive(Debug, Args)]
pub(crate) struct RefundCrashArgs {
    /// The edge that crashed
    pub(crate) edge: Name,
    /// The incarnation that crashed, as `portolan ledger crashes` shows
    #[arg(long)]
    pub(crate) life: u32,
    /// Why; kept with the decision
    #[arg(long)]
    pub(crate) reason: String,
    /// A name for this decision, so that a retry prints the first result
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) reach: AdminArgs,
}
