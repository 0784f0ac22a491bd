//! The command line of regions and placement.

use std::path::PathBuf;

use base::{ModelName, Name};
use clap::{Args, Subcommand};
use wire::regions::SiteName;

use super::ReportArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum RegionsCommand {
    /// Show regions: health, round trips, load, and what each model has to spare should one be lost
    Regions(ReportArgs),
    /// Move new calls away from a region over 30 seconds, until the order expires
    Drain(EvacuateArgs),
    /// Move new calls away from a region at once, until the order expires
    Shift(EvacuateArgs),
    /// Keep calls from a model in a region, or from one replica, until it is returned
    Latch {
        /// A region, or provider:NAME
        region: SiteName,
        /// Which model
        #[arg(long)]
        model: ModelName,
        /// Only this replica
        #[arg(long)]
        replica: Option<Name>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// End a region's drain, shift, latches and flap guard; its calls come back over a minute
    Return {
        /// A region, or provider:NAME
        region: SiteName,
        /// Only release the latches of this model
        #[arg(long)]
        model: Option<ModelName>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Where replicas of models run
    #[command(subcommand)]
    Placement(PlacementCommand),
}

#[derive(Debug, Args)]
pub(crate) struct EvacuateArgs {
    /// A region, or provider:NAME
    pub(crate) region: SiteName,
    /// For how long, such as 90s, 30m or 2h; 72h at most
    #[arg(long = "for", value_name = "TIME", value_parser = seconds, default_value = "1h")]
    pub(crate) seconds: u64,
    /// Even if some calls then have nowhere to go
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PlacementCommand {
    /// Show each region's GPUs and replicas, and how far a rollout is
    Status(ReportArgs),
    /// Show which replicas would start and stop, what that gains, and what it costs
    Plan(ReportArgs),
    /// Carry a placement out, and wait for it
    Apply {
        /// What `placement plan --json` wrote; without, a new one is made
        #[arg(short, long)]
        file: Option<PathBuf>,
        /// Do not wait
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Let central place by itself, ahead of the demand that it has learned
    Auto {
        #[arg(value_parser = ["on", "off"], default_value = "on")]
        state: String,
        #[command(flatten)]
        report: ReportArgs,
    },
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let read = units
        .into_iter()
        .find_map(|(unit, each)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(each));
    read.ok_or("write a whole number and s, m, h or d")
}
