//! Options of `portolan mcp`.

use clap::{Args, Subcommand};
use mcp::{ServerName, ToolDigest};

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum McpCommand {
    /// List the MCP servers, or one server's tools with their digests
    #[command(after_help = "Examples:\n  portolan mcp tools\n  portolan mcp tools github --refresh")]
    Tools {
        /// Server whose tools are listed, with the definitions of those that wait for approval
        server: Option<ServerName>,
        /// Make the edges fetch the lists again first
        #[arg(long)]
        refresh: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Approve new or changed tools, so that clients can see and call them
    #[command(
        after_help = "Examples:\n  portolan mcp approve github 7c1e09b4d2f85a36c0de4417a9b3f2605e8d71ca34f6b09d82a5e3c1f47d6b90\n  portolan mcp approve github --all"
    )]
    Approve(ApproveArgs),
    /// Withdraw the approvals of tools
    #[command(after_help = "Examples:\n  portolan mcp revoke github merge_pull_request")]
    Revoke {
        /// The server
        server: ServerName,
        /// The server's own names of the tools
        #[arg(value_name = "TOOL", required = true)]
        tools: Vec<String>,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct ApproveArgs {
    /// The server
    pub server: ServerName,
    /// Digests of the definitions, from `portolan mcp tools SERVER`
    #[arg(value_name = "DIGEST", required_unless_present = "all", conflicts_with = "all")]
    pub(crate) digests: Vec<ToolDigest>,
    /// Approve every tool that waits, as the server lists it now
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}
