//! Options of `portolan usage`, `portolan usage receipts` and `portolan usage reprice`.

use clap::Args;

use super::{ConfirmArgs, ReportArgs};

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// Aligned table
    #[default]
    Table,
    /// CSV, with money in nano-dollars and in dollars
    Csv,
    /// JSON, with money in nano-dollars
    Json,
}

impl UsageFilterArgs {
    /// The format selected by `--format` or `--json`.
    pub const fn format(&self) -> OutputFormat {
        if self.report.json { OutputFormat::Json } else { self.format }
    }
}

#[derive(Debug, Args)]
#[group(skip)]
pub struct Usage {
    /// Group by these dimensions: tenant, app, key, scenario, model, `requested_model`, provider, `provider_key`,
    /// region, `served_by`, operation, outcome, code, kind, rule, rollout, arm, tool, cache, user, minute, hour, day, week,
    /// month, environment, `label:NAME`, tag, `tag:NAME`
    #[arg(long, value_name = "DIMENSION", value_delimiter = ',')]
    pub(crate) by: Vec<String>,
    /// Only requests of today, yesterday, this-month, last-month or a month such as 2026-11; by tenant unless --by is given
    #[arg(long, conflicts_with_all = ["since", "until"])]
    pub period: Option<String>,
    /// Time zone in which days, weeks and months begin, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<String>,
    #[command(flatten)]
    pub chosen: UsageFilterArgs,
}

#[derive(Debug, Args)]
pub struct Receipts {
    /// Request ID, from the x-request-id response header
    pub request: Option<String>,
    #[command(flatten)]
    pub chosen: UsageFilterArgs,
}

#[derive(Debug, Args)]
pub struct RepriceArgs {
    /// Model whose configured price is now the right one
    pub(crate) model: base::ModelName,
    /// Reprice today, yesterday, this-month, last-month or a month such as 2026-11
    #[arg(long, conflicts_with_all = ["since", "until"], required_unless_present = "since")]
    pub period: Option<String>,
    /// Reprice the requests that ended since this time: a day, a timestamp or an age
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Reprice the requests that ended before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Time zone of your statements, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<String>,
    /// Reason, stored with the decision
    #[arg(long, required_unless_present = "dry_run")]
    pub reason: Option<String>,
    /// Show the differences, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

/// Filters and output options shared by `usage` and `receipts`.
#[derive(Debug, Args)]
pub struct UsageFilterArgs {
    /// Only requests that ended since this time: a day (2026-01-31), a timestamp (2026-01-31T12:00:00Z) or an age (90s, 30m, 24h; 7d counts whole hours)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only requests that ended before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Only requests from this tenant
    #[arg(long)]
    pub tenant: Option<String>,
    /// Only requests from this application
    #[arg(long)]
    pub app: Option<String>,
    /// Only requests made with this API key
    #[arg(long)]
    pub key: Option<String>,
    /// Only requests that the client tagged with this scenario
    #[arg(long)]
    pub(crate) scenario: Option<String>,
    /// Only requests whose key, application or tenant had this environment
    #[arg(long)]
    pub environment: Option<String>,
    /// Only requests whose key, application or tenant had this label; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = super::keys::label)]
    pub(crate) labels: Vec<(String, String)>,
    /// Only requests with this tag; repeatable
    #[arg(long = "tag", value_name = "TAG")]
    pub(crate) tags: Vec<String>,
    /// Only requests for this end user, as named by the application or by `--by user`; totals cover retained receipts only
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Only requests for the end user with this hash, as `--by user` shows it
    #[arg(long, value_name = "HASH", conflicts_with = "user")]
    pub(crate) user_hash: Option<String>,
    /// Only requests served by this model
    #[arg(long)]
    pub(crate) model: Option<String>,
    /// Only requests that requested this model, group or route
    #[arg(long)]
    pub(crate) requested_model: Option<String>,
    /// Only requests served by this provider
    #[arg(long)]
    pub provider: Option<String>,
    /// Only requests sent with this provider key
    #[arg(long)]
    pub provider_key: Option<String>,
    /// Only requests that entered the mesh in this region
    #[arg(long)]
    pub region: Option<String>,
    /// Only requests with this outcome: complete, `caller_gone`, cut, failed, lost
    #[arg(long)]
    pub outcome: Option<String>,
    /// Only this kind: call, overhead, crash, shadow, or in totals also correction
    #[arg(long)]
    pub kind: Option<String>,
    /// Only requests that this routing rule matched
    #[arg(long)]
    pub(crate) rule: Option<String>,
    /// Only requests that took part in this rollout
    #[arg(long)]
    pub rollout: Option<String>,
    /// Only requests in this arm of a rollout: baseline, canary
    #[arg(long)]
    pub(crate) arm: Option<String>,
    /// Only requests of this MCP tool, by its server's own name
    #[arg(long)]
    pub tool: Option<String>,
    /// Only requests that the response cache served (hit), or only the others (an empty value)
    #[arg(long, value_name = "RESULT")]
    pub cache: Option<String>,
    /// Maximum number of rows
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub limit: usize,
    /// Return incomplete results instead of failing when the queried node is missing receipts
    #[arg(long)]
    pub partial: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub format: OutputFormat,
    #[command(flatten)]
    pub report: ReportArgs,
}
