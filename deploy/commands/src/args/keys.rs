//! Options of `portolan keys`.

use base::{AddressRange, ModelName, Name, TenantName, WallMs};
use clap::{Args, Subcommand};

use super::regions::seconds;
use super::route::timestamp;
use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum Keys {
    /// Create an API key; its secret is printed once and never stored
    #[command(after_help = "Examples:\n  portolan keys create ann@example.com\n  \
        portolan keys create trial --tenant acme --expires-in 30d --budget 25 --requests-per-min 60 --label team=sales")]
    Create(Box<CreateKeyArgs>),
    /// List API keys with their state, expiry and last use
    #[command(after_help = "Examples:\n  portolan keys list --tenant acme --state active")]
    List(ListKeysArgs),
    /// Give a key a new secret; the old one stays valid during the overlap
    #[command(
        after_help = "Examples:\n  portolan keys rotate ci --overlap 24h\n  portolan keys rotate ci --overlap 0s --yes"
    )]
    Rotate(RotateKeyArgs),
    /// Refuse a key's requests until it is resumed
    Pause(NamedKeyArgs),
    /// Let a paused key work again
    Resume(NamedKeyArgs),
    /// Permanently revoke an API key; takes effect at every edge within a second
    Revoke {
        /// Name of the key
        name: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct NamedKeyArgs {
    /// Name of the key
    pub name: String,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct CreateKeyArgs {
    /// Name of the key; any other text, such as an email address, becomes its display name
    pub name: String,
    /// Name for people, in any script
    #[arg(long, value_name = "TEXT")]
    pub display_name: Option<String>,
    /// Tenant that the key belongs to [default: the only one, `default` or `main`]
    #[arg(long)]
    pub tenant: Option<String>,
    /// App of that tenant [default: the only one, or `default`]
    #[arg(long)]
    pub app: Option<Name>,
    /// Model, group or route that the key may request; repeatable [default: all]
    #[arg(long = "model", value_name = "NAME", value_delimiter = ',')]
    pub(crate) models: Vec<ModelName>,
    /// Address or CIDR range from which the key works; repeatable [default: any]
    #[arg(long = "allow-ip", value_name = "CIDR", value_delimiter = ',')]
    pub allowed_ips: Vec<AddressRange>,
    /// Guardrail of its requests, besides those of its tenant and app; repeatable
    #[arg(long = "guardrail", value_name = "NAME", value_delimiter = ',')]
    pub guardrails: Vec<Name>,
    /// MCP tools that it may use, and then no prompts or resources; repeatable [default: as its app]
    #[arg(long = "mcp-tool", value_name = "SERVER/TOOL", value_delimiter = ',')]
    pub(crate) mcp_tools: Vec<String>,
    /// Label for routing rules and filters; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub(crate) labels: Vec<(String, String)>,
    /// Limit of a budget for this key alone [default: none]
    #[arg(long, value_name = "AMOUNT")]
    pub budget: Option<String>,
    /// Unit of the budget, such as tokens or requests [default: usd]
    #[arg(long, value_name = "UNIT", requires = "budget")]
    pub(crate) budget_unit: Option<String>,
    /// Window of the budget, such as day, total or "rolling 24h" [default: month]
    #[arg(long, value_name = "WINDOW", requires = "budget")]
    pub(crate) budget_window: Option<String>,
    /// Time zone in which the budget's days, weeks and months start [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "budget")]
    pub(crate) budget_time_zone: Option<String>,
    /// Requests per second
    #[arg(long, value_name = "N")]
    pub(crate) requests_per_s: Option<u32>,
    /// Requests per minute
    #[arg(long, value_name = "N")]
    pub(crate) requests_per_min: Option<u32>,
    /// Tokens per minute
    #[arg(long, value_name = "N")]
    pub(crate) tokens_per_min: Option<u64>,
    /// Tokens per 24 hours
    #[arg(long, value_name = "N")]
    pub(crate) tokens_per_day: Option<u64>,
    /// Requests in progress
    #[arg(long, value_name = "N")]
    pub(crate) concurrency: Option<u32>,
    /// Streams in progress
    #[arg(long, value_name = "N")]
    pub(crate) streams: Option<u32>,
    /// The edges whose requests count together towards these limits; by default, those of a region
    #[arg(long, value_name = "SCOPE", value_parser = ["edge", "region", "mesh"])]
    pub(crate) limit_scope: Option<String>,
    #[command(flatten)]
    pub issue: IssueSecretArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct IssueSecretArgs {
    /// Time at which the key expires, such as 2030-01-31T00:00:00Z
    #[arg(long, value_name = "TIME", value_parser = timestamp, conflicts_with = "expires_in")]
    pub expires: Option<WallMs>,
    /// Lifetime of the key from now, such as 12h or 90d
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) expires_in: Option<u64>,
    /// Idempotency ID: a repeated command with it issues no second secret [default: random]
    #[arg(long)]
    pub id: Option<String>,
}

#[derive(Debug, Args)]
pub struct ListKeysArgs {
    /// Only the keys of this tenant
    #[arg(long)]
    pub tenant: Option<TenantName>,
    /// Only the keys of apps of this name
    #[arg(long)]
    pub app: Option<Name>,
    /// Only the keys whose names start with this
    #[arg(long)]
    pub prefix: Option<Name>,
    /// Only the keys of this owner
    #[arg(long, value_parser = ["files", "api"])]
    pub owner: Option<String>,
    /// Only the keys in this state
    #[arg(long, value_parser = ["active", "paused", "expired", "revoked"])]
    pub state: Option<String>,
    /// Only the keys with this label; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub(crate) labels: Vec<(String, String)>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct RotateKeyArgs {
    /// Name of a key that the API owns
    pub name: String,
    /// Time for which the old secret stays valid, from 0s to 30d
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = seconds)]
    pub(crate) overlap: u64,
    #[command(flatten)]
    pub issue: IssueSecretArgs,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

pub(super) fn label(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as team=sales")?;
    Ok((name.to_owned(), value.to_owned()))
}
