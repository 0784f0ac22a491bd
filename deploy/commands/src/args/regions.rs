//! Options of the region and placement commands.

use std::path::PathBuf;

use base::{ModelName, Name, RegionName};
use clap::{Args, Subcommand};
use wire::regions::SiteName;

use super::ReportArgs;

#[derive(Debug, Subcommand)]
pub enum RegionsCommand {
    /// Show each region's health, round-trip times and load, and each model's headroom if a region fails
    List(ReportArgs),
    /// Print the command with which a new machine joins a region, once for each region given
    Add(AddRegionsArgs),
    /// Show how traffic is split between regions
    Plan(ReportArgs),
    /// Move new requests away from a region gradually, over 30 seconds; expires after --for
    Drain(EvacuateArgs),
    /// Move new requests away from a region immediately; expires after --for
    Evacuate(EvacuateArgs),
    /// Take a model in a region, or one replica, out of service until `portolan regions resume`
    Cordon {
        /// Region name, or provider:NAME
        region: SiteName,
        /// Model to take out of service
        #[arg(long)]
        model: ModelName,
        /// Take only this replica out of service
        #[arg(long)]
        replica: Option<Name>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Clear a region's drain, evacuation, cordons and flap guard, and cancel its removal; traffic ramps back up over a minute
    Resume {
        /// Region name, or provider:NAME
        region: SiteName,
        /// Only release the cordons of this model
        #[arg(long)]
        model: Option<ModelName>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Drain a region, then stop, remove and revoke its machines
    Remove(super::removal::RemoveRegionArgs),
}

#[derive(Debug, Args)]
pub struct EvacuateArgs {
    /// Region name, or provider:NAME
    pub region: SiteName,
    /// Duration, such as 90s, 30m or 2h; at most 72h
    #[arg(long = "for", value_name = "TIME", value_parser = seconds, default_value = "1h")]
    pub seconds: u64,
    /// Proceed even if some requests are left with no available target
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum PlacementCommand {
    /// Show each model's wanted and running replicas, why they differ, and each region's GPUs
    Status {
        /// Show only this model and its replicas
        model: Option<ModelName>,
        /// Show every model and replica of a long list
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Preview which replicas would start and stop, with the benefit and cost
    Plan(ReportArgs),
    /// Roll out a placement plan and wait for it to finish
    Apply {
        /// Plan saved from `placement plan --json` [default: compute a new plan]
        #[arg(short, long)]
        file: Option<PathBuf>,
        /// Return without waiting for the rollout to finish
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Turn automatic placement on or off; when on, central starts and stops replicas to follow demand
    Auto {
        #[arg(value_parser = ["on", "off"], default_value = "on")]
        state: String,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct AddRegionsArgs {
    /// Names of new or existing regions
    #[arg(required = true, value_name = "REGION")]
    pub regions: Vec<RegionName>,
    /// The machine runs no central node, and never gets the sealing keys
    #[arg(long)]
    pub(crate) edge_only: bool,
    /// Number of edge-only machines that may join with each token [default: 1]
    #[arg(long, value_name = "N", requires = "edge_only", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) uses: Option<u32>,
    /// Lifetime of the tokens; at most 1d without --edge-only [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub ttl: Option<u64>,
    #[command(flatten)]
    pub report: ReportArgs,
}

pub(super) fn seconds(text: &str) -> Result<u64, &'static str> {
    let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let read = units
        .into_iter()
        .find_map(|(unit, each)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(each));
    read.ok_or("expected a whole number followed by s, m, h or d, such as 30m")
}
