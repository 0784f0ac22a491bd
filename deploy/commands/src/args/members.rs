//! Options of `portolan nodes members`.

use base::{Name, RegionName};
use clap::Subcommand;
use settings::HostPort;

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum Members {
    /// List the central nodes and their roles
    List(ReportArgs),
    /// Add a central node; it joins as a learner and becomes a voter once it has caught up
    Add {
        /// Member ID; must never have been used in this cluster
        #[arg(long)]
        id: u64,
        /// Node name, as in its certificate
        #[arg(long)]
        name: Name,
        /// Region, as in its certificate
        #[arg(long)]
        region: RegionName,
        /// HOST:PORT of the node's mesh endpoint
        #[arg(long)]
        mesh_address: HostPort,
        /// ID of a member to remove in the same step
        #[arg(long)]
        replaces: Option<u64>,
        /// Keep it without a vote, to relay requests; repeat the command without this flag to give it one
        #[arg(long, conflicts_with = "replaces")]
        no_vote: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Permanently remove a central node
    Remove {
        /// Member ID
        id: u64,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Transfer leadership to another voter
    Transfer {
        /// Member ID of the new leader
        to: u64,
        #[command(flatten)]
        report: ReportArgs,
    },
}
