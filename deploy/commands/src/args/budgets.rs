//! Options of `portolan budgets` and `portolan budgets leases`.

use base::Name;
use clap::{Args, Subcommand};

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).args(["charge", "credit"]))]
pub struct CorrectArgs {
    /// Name of the budget
    pub budget: Name,
    /// Add this amount to the spend, in the budget's unit: dollars, tokens or requests
    #[arg(long, value_name = "AMOUNT")]
    pub charge: Option<String>,
    /// Subtract this amount from the spend
    #[arg(long, value_name = "AMOUNT")]
    pub credit: Option<String>,
    /// End user to correct in a per-user budget, by the name that the application sends
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Start of the budget window to correct [default: the current window]
    #[arg(long, value_name = "START")]
    pub window: Option<String>,
    /// Reason, stored with the decision
    #[arg(long)]
    pub reason: String,
    /// Idempotency key: repeating the command with the same ID applies it only once
    #[arg(long)]
    pub id: Option<String>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum LeasesCommand {
    /// Declare an edge permanently lost: its leased credit stays reserved and is in no bill, unless --refund is given
    Lost {
        /// Name of the edge
        edge: Name,
        /// Release the credit that the edge did not report as spent; if it did spend it, that becomes debt
        #[arg(long)]
        refund: bool,
        /// Only this incarnation (process run) of the edge: the `life` column of `portolan budgets leases`
        #[arg(long)]
        life: Option<u32>,
        /// Reason, stored with the decision
        #[arg(long)]
        reason: String,
        /// Idempotency key: repeating the command with the same ID applies it only once
        #[arg(long)]
        id: Option<String>,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

/// Options of `portolan budgets leases`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Leases {
    #[command(subcommand)]
    pub command: Option<LeasesCommand>,
    /// Show only leases of this budget
    #[arg(long)]
    pub budget: Option<String>,
    /// Show only leases held by this edge
    #[arg(long)]
    pub edge: Option<String>,
    /// Include leases with no unspent credit and no waiting requests
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}
