//! Options of `portolan routes rollout`.

use base::{ModelName, Name, TenantName};
use clap::{Args, Subcommand};
use wire::catalog::rollout::RolloutCheck;

use super::ReportArgs;
use super::regions::seconds;

#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Send some users to a canary model, compare it with the baseline, and advance or abort automatically
    #[command(after_help = "\
Examples:
  # Give chat-v2 to 5, 25 and 50 % of the users of chat-v1, then to all
  portolan routes rollout start v2 --baseline chat-v1 --canary chat-v2
  # Give it to one tenant, on one route
  portolan routes rollout start pilot --baseline chat-v1 --canary chat-v2 --on assistant --tenant acme")]
    Start(Box<StartRolloutArgs>),
    /// List the running rollouts and the last 32 that ended
    #[command(
        after_help = "Examples:\n  # Show each rollout's phase and share\n  portolan routes rollout list"
    )]
    List(ReportArgs),
    /// Show a rollout's share, its checks and the condition for its next step
    #[command(after_help = "\
Examples:
  # Wait for the outcome; the exit code is 6 if the rollout is aborted
  portolan routes rollout status v2 --wait 2h")]
    Status {
        /// Name of the rollout [default: list all]
        name: Option<Name>,
        /// Wait up to this long, such as 30m, for the promotion; exit with 6 after an abort or the timeout
        #[arg(long, value_name = "TIME", value_parser = seconds, requires = "name")]
        wait: Option<u64>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Set the canary's share, and pause the steps; the checks go on
    #[command(
        after_help = "Examples:\n  # Shrink the canary to 1 % of the users\n  portolan routes rollout set v2 --share 1"
    )]
    Set {
        #[command(flatten)]
        rollout: NamedRollout,
        /// Share of users, in percent
        #[arg(long, value_name = "PERCENT", value_parser = percent)]
        share: f64,
    },
    /// Go on with the steps of a paused rollout
    #[command(
        after_help = "Examples:\n  # Go on from the present share\n  portolan routes rollout resume v2"
    )]
    Resume(NamedRollout),
    /// Send all users to the canary; the baseline stays its failover
    #[command(after_help = "Examples:\n  # Skip the remaining steps\n  portolan routes rollout promote v2")]
    Promote {
        #[command(flatten)]
        rollout: NamedRollout,
        /// Promote even if the step has too few requests, or the checks are in doubt
        #[arg(long)]
        force: bool,
    },
    /// Send all users back to the baseline, also after a promotion
    #[command(
        visible_alias = "rollback",
        after_help = "Examples:\n  # Take the canary out of service\n  portolan routes rollout abort v2"
    )]
    Abort(NamedRollout),
}

#[derive(Debug, Args)]
pub struct NamedRollout {
    /// Name of the rollout
    pub name: Name,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct StartRolloutArgs {
    #[command(flatten)]
    pub rollout: NamedRollout,
    /// Model in use
    #[arg(long, value_name = "MODEL")]
    pub(crate) baseline: ModelName,
    /// Model to test in its place
    #[arg(long, value_name = "MODEL")]
    pub(crate) canary: ModelName,
    /// Replace the baseline only in this group or route [default: everywhere]
    #[arg(long, value_name = "NAME")]
    pub on: Option<ModelName>,
    /// Give the canary to all users of these tenants
    #[arg(long = "tenant", value_name = "TENANT", value_delimiter = ',')]
    pub tenants: Vec<TenantName>,
    /// Shares of users, in percent [default: 5,25,50; with --tenant: 0]
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', value_parser = percent)]
    pub steps: Option<Vec<f64>>,
    /// Minimum time at each step, such as 90s or 2h [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) dwell: Option<u64>,
    /// Minimum number of the canary's requests at each step [default: 200]
    #[arg(long, value_name = "N")]
    pub(crate) min_calls: Option<u32>,
    /// Tolerated excess of failed and cut requests, in percentage points [default: 2]
    #[arg(long, value_name = "POINTS", value_parser = percent)]
    pub(crate) max_harm: Option<f64>,
    /// Tolerated time to the first byte and per token, as a multiple of the baseline's [default: 1.5]
    #[arg(long, value_name = "FACTOR", value_parser = number)]
    pub(crate) max_latency: Option<f64>,
    /// Tolerated cost per request, as a multiple of the baseline's [default: 1.5]
    #[arg(long, value_name = "FACTOR", value_parser = number)]
    pub(crate) max_cost: Option<f64>,
    /// Checks that never abort the rollout, as `rollout status` names them
    #[arg(long, value_name = "CHECK", value_delimiter = ',', value_parser = check)]
    pub(crate) ignore: Vec<RolloutCheck>,
    /// Wait for `rollout promote` after the last step
    #[arg(long)]
    pub(crate) manual: bool,
    /// Run an A/B test: like --manual, and no check aborts the rollout
    #[arg(long)]
    pub(crate) observe_only: bool,
}

fn number(text: &str) -> Result<f64, &'static str> {
    text.trim().parse().ok().filter(|value: &f64| value.is_finite()).ok_or("expected a number, such as 2.5")
}

fn percent(text: &str) -> Result<f64, &'static str> {
    number(text.trim_suffix('%'))
}

fn check(text: &str) -> Result<RolloutCheck, String> {
    let found = RolloutCheck::ALL.into_iter().find(|check| check.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", RolloutCheck::ALL.map(RolloutCheck::as_str).join(", ")))
}
