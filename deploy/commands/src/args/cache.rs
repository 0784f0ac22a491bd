//! Options of `portolan cache`.

use base::{ModelName, TenantName};
use clap::Subcommand;

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum CacheCommand {
    /// Show the hits of each route and the size of each edge's cache
    #[command(after_help = "Examples:\n  portolan cache status")]
    Status(ReportArgs),
    /// Invalidate cached responses at every edge
    #[command(
        after_help = "Examples:\n  portolan cache purge --route chat\n  portolan cache purge --tenant acme"
    )]
    Purge {
        /// Only this route [default: every route]
        #[arg(long)]
        route: Option<ModelName>,
        /// Only this tenant; its responses are purged on every route, even with --route
        #[arg(long)]
        tenant: Option<TenantName>,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}
