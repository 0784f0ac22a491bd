//! Options of `portolan requests content` and `portolan tenants erase`.

use base::{Name, RequestId, TenantName};
use clap::{Args, Subcommand};
use wire::edge_query::MAX_CONTENT_ENTRIES;

use super::requests::time_or_age;
use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum ContentCommand {
    /// Print a tenant's redacted prompts and completions, newest first; this is audited
    #[command(
        after_help = "Examples:\n  portolan requests content show acme --since 1h\n  portolan requests content show acme req_019b5a0c3e7f4d21a8c96b0e51f7d342"
    )]
    Show(ShowContentArgs),
    /// Delete a tenant's content log at every edge
    #[command(after_help = "Examples:\n  portolan requests content delete acme")]
    Delete {
        /// The tenant
        tenant: TenantName,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct ShowContentArgs {
    /// The tenant
    pub tenant: TenantName,
    /// Request ID, from the x-request-id response header
    pub request: Option<RequestId>,
    /// Only requests of the key with this name
    #[arg(long)]
    pub key: Option<Name>,
    /// Earliest time: an RFC 3339 time, or an age such as 30m or 7d
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub since: Option<String>,
    /// Only entries before this time
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub until: Option<String>,
    /// Maximum number of entries
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_CONTENT_ENTRIES)))]
    pub limit: u32,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  portolan tenants erase acme")]
pub struct EraseArgs {
    /// Name of a tenant that has left the configuration, or whose settings now exclude content
    pub tenant: TenantName,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}
