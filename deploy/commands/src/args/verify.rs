//! Options of `portolan models verify`.

use base::{ModelName, Name, NanoUsd};
use clap::Args;

use super::AdminArgs;

const EXAMPLES: &str = "Examples:
  portolan models verify gpt-4o --mesh data
  portolan models verify gpt-4o --max-cost 0.50 --edge edge-eu --json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct VerifyArgs {
    /// Model to call, or a name that a wildcard model matches
    pub name: ModelName,
    /// Spending cap in dollars [default: the model's `verify.max_cost`, or 0.05]
    #[arg(long, value_name = "USD", value_parser = settings::decimal::dollars)]
    pub(crate) max_cost: Option<NanoUsd>,
    /// Edge that sends the requests [default: one in a region with a replica]
    #[arg(long, value_name = "NAME")]
    pub edge: Option<Name>,
    #[command(flatten)]
    pub reach: AdminArgs,
}
