//! Options of `portolan budgets ledger`.

use base::Name;
use clap::{Args, Subcommand};

use super::ReportArgs;

#[derive(Debug, Subcommand)]
pub enum LedgerCommand {
    /// Check that every budget's grants, returns and receipts balance
    Check(ReportArgs),
    /// List manual write-offs, refunds and corrections, with operator, time, reason and amount
    Decisions(ReportArgs),
    /// List edge crashes that were charged to budgets, and their cost
    Crashes(ReportArgs),
    /// Refund the charges of one crash to all affected budgets
    Refund(RefundCrashArgs),
    /// Declare the present time right after the clocks jumped, so that budget windows and retention follow it
    AcceptTime(ReportArgs),
}

#[derive(Debug, Args)]
pub struct RefundCrashArgs {
    /// Name of the edge that crashed
    pub edge: Name,
    /// Incarnation (process run) that crashed: the `life` column of `portolan budgets ledger crashes`
    #[arg(long)]
    pub(crate) life: u32,
    /// Reason, stored with the decision
    #[arg(long)]
    pub reason: String,
    /// Idempotency key: repeating the command with the same ID prints the first result
    #[arg(long)]
    pub id: Option<String>,
    #[command(flatten)]
    pub report: ReportArgs,
}
