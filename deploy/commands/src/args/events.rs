//! Options of `portolan usage export`, `portolan usage currency` and `portolan config webhooks`.

use std::path::PathBuf;

use base::{Name, TenantName};
use clap::{Args, Subcommand};

use super::ReportArgs;

#[derive(Debug, Args)]
pub struct ExportReceiptsArgs {
    /// Continue at the cursor in this file, and update it after each page; created if missing
    #[arg(long, value_name = "FILE")]
    pub(crate) cursor_file: Option<PathBuf>,
    /// Only the receipts of this tenant
    #[arg(long)]
    pub tenant: Option<TenantName>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum CurrencyCommand {
    /// Show the display currency and its rate
    Show(ReportArgs),
    /// Show spend in another currency; prices, budgets and the ledger stay in dollars
    Set {
        /// ISO 4217 code, such as EUR
        code: String,
        /// Units of the currency for one dollar, such as 0.92
        per_usd: String,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show spend in dollars again
    Clear(ReportArgs),
}

#[derive(Debug, Subcommand)]
pub enum WebhooksCommand {
    /// List the webhooks with their state of delivery, and the last events
    List(ReportArgs),
    /// Send a test event; exits with 6 if the receiver does not accept it
    Test {
        /// Name of the webhook in central.toml
        name: Name,
        #[command(flatten)]
        report: ReportArgs,
    },
}
