//! Command-line arguments. Doc comments in this module are the `--help` text.

mod acme;
mod admin;
pub mod audit;
pub mod backup;
mod bills;
mod budgets;
pub mod content;
mod context;
mod diagnostics;
pub mod dns;
mod edit;
pub mod events;
pub mod identities;
pub mod keys;
pub mod login;
pub mod mcp;
mod members;
mod nodes;
pub mod objects;
pub mod people;
mod pki;
mod prices;
pub mod regions;
pub mod registration;
pub mod removal;
pub mod requests;
pub mod rollout;
pub mod route;
mod serve;
pub mod tree;
mod usage;
mod validate;
mod verify;

use std::path::PathBuf;

use base::{ModelName, Name, TenantName};
use clap::{Args, ColorChoice, Parser, Subcommand};

pub(crate) use admin::ConfirmArgs;
pub use admin::{AdminArgs, ReportArgs};
pub(crate) use bills::BillsCheckArgs;
pub use bills::BillsCommand;
pub use budgets::Leases;
pub(crate) use budgets::{CorrectArgs, LeasesCommand};
pub(crate) use context::{ContextArgs, ContextCommand};
pub use diagnostics::{Doctor, Explain};
pub(crate) use edit::{DeleteArgs, EditArgs, SetArgs};
pub use members::Members;
pub use nodes::{Demo, Node, Up};
pub use pki::Pki;
pub use prices::{
    ImportCommand, ImportLitellmArgs, PricedModelArgs, PricesCommand, PricesImportArgs, PricesUpdateArgs,
};
pub(crate) use serve::DEFAULT_DATA;
pub use serve::{DEFAULT_FILE, Init, MESH_PORT, Serve};
pub(crate) use usage::{OutputFormat, RepriceArgs, UsageFilterArgs};
pub use usage::{Receipts, Usage};
pub use validate::SchemaKind;
pub(crate) use validate::{SchemaArgs, ValidateArgs};
pub(crate) use verify::VerifyArgs;

const EXAMPLES: &str = "Examples:
  portolan probe http://127.0.0.1:8080/readyz
  portolan nodes probe https://api.example.com/healthz --ca ca.pem --timeout 5s";

/// A multi-region AI gateway.
#[derive(Debug, Parser)]
#[command(name = "portolan", version, about, propagate_version = true, after_help = NOTES)]
pub struct CliArgs {
    #[command(subcommand)]
    pub command: tree::Command,
    /// When to use colour; auto means on a terminal, unless `NO_COLOR` is set
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", display_order = 900)]
    pub color: ColorChoice,
    /// Lets `--context` stand before the command; the parser passes the value on to the command's own option
    #[arg(long = "context", id = "context", global = true, hide = true)]
    _context: Option<String>,
}

const NOTES: &str = "\
Commands find the gateway by their flags (--mesh, --admin, --credentials, --context), then by PORTOLAN_MESH,
PORTOLAN_ADMIN, PORTOLAN_CREDENTIALS and PORTOLAN_CONTEXT, then by the current context, and last in ./portolan-data.
PORTOLAN_TOKEN replaces the certificate or session, unless --credentials is given.
`portolan COMMAND --help` shows a command's options and examples.

Exit codes: 0 success; 1 local error; 2 invalid arguments; 3 invalid files or configuration (nothing was changed);
4 the gateway is unreachable; 5 it refused the request; 6 a check found a problem;
7 a check was inconclusive.";

#[derive(Debug, Args)]
pub struct FileArgs {
    /// YAML configuration file, directory of such files, or - for standard input; can be repeated
    #[arg(short = 'f', long = "file", default_value = DEFAULT_FILE)]
    pub files: Vec<PathBuf>,
    /// Delete objects that are in none of the files, except those that the API owns
    #[arg(long, requires = "files")]
    pub prune: bool,
}

#[derive(Debug, Args)]
pub struct GuardrailTestArgs {
    /// Name of the guardrail
    pub name: Name,
    /// The text, or - for standard input
    pub text: String,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Show each node's free space, the days until it is full, and the size and gaps of its usage store
    Show(ReportArgs),
    /// Accept the loss of receipts that no central node has, so that reports of their period work again
    AcceptGaps {
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ProbeArgs {
    /// URL to GET; proxies are not used and redirects are not followed
    pub url: String,
    /// Time allowed for the name look-up, the connection and the response
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = regions::seconds)]
    pub timeout: u64,
    /// CA certificates (PEM) to trust besides the public ones and the system's
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// Version to restore, from `portolan config history`
    #[arg(value_name = "VERSION")]
    #[arg(required_unless_present_any = ["change", "object"], conflicts_with_all = ["change", "object", "to"])]
    pub epoch: Option<u64>,
    /// Undo only the change of this version, and keep later ones
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["object", "to"])]
    pub(crate) change: Option<u64>,
    /// Restore only this object, such as route/chat
    #[arg(long, value_name = "KIND/NAME")]
    pub object: Option<String>,
    /// Version to restore the object from [default: the one before its last change]
    #[arg(long, value_name = "VERSION", requires = "object")]
    pub to: Option<u64>,
    /// Also lift restrictions added since, such as a guardrail, a residency or a lower budget
    #[arg(long)]
    pub(crate) restore_access: bool,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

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

#[derive(Debug, Subcommand)]
pub enum ModelsCommand {
    /// List the known models of a provider with their prices, or the models of your own server
    Available {
        /// A preset, such as openai, or the URL of a server
        source: String,
        #[command(flatten)]
        reach: AdminArgs,
    },
    /// Check a model with real requests through the mesh; exits with 6 if a check fails, and 7 if one is inconclusive
    Verify(VerifyArgs),
    /// Print the definition of each built-in `preset`
    Presets,
    /// Print what each model accepts: its declared traits, completed by its service, family and dialect
    Traits {
        /// YAML file with models, as for `apply` or from `get`; can be repeated
        #[arg(short, long = "file", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Test mappings against recorded requests and responses; exits with 6 if a fixture fails
    Test {
        /// YAML file with models, as for `apply`; can be repeated
        #[arg(short, long = "file", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// YAML file with the fixtures
        fixtures: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub enum LedgerCommand {
    /// Check that every budget's grants, returns and receipts balance
    Check(ReportArgs),
    /// List manual write-offs, refunds and corrections, with operator, time, reason and amount
    Decisions(ReportArgs),
    /// List edge crashes that were charged to budgets, and their cost
    Crashes(ReportArgs),
    /// Refund the charges of one crash to all affected budgets
    Refund(RefundCrashArgs),
    /// Declare the present time right after the clocks jumped, so that budget windows and retention follow it
    AcceptTime(ReportArgs),
}

#[derive(Debug, Args)]
pub struct RefundCrashArgs {
    /// Name of the edge that crashed
    pub edge: Name,
    /// Incarnation (process run) that crashed: the `life` column of `portolan budgets ledger crashes`
    #[arg(long)]
    pub(crate) life: u32,
    /// Reason, stored with the decision
    #[arg(long)]
    pub reason: String,
    /// Idempotency key: repeating the command with the same ID prints the first result
    #[arg(long)]
    pub id: Option<String>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum UsageStoreCommand {
    #[command(flatten)]
    Migration(MigrationCommand),
    /// Print the statements that create the tables in ClickHouse
    #[command(after_help = "Examples:\n  portolan usage store schema --config central.toml")]
    Schema {
        /// The configuration of a central node
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The major version of the server; needed below 23
        #[arg(long, value_name = "MAJOR")]
        server_version: Option<u32>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum MigrationCommand {
    /// Show which store has the usage, and how many receipts wait for it
    #[command(after_help = "Examples:\n  portolan usage store status")]
    Status(ReportArgs),
    /// Move receipts and totals from SQLite to ClickHouse; run it again to resume
    #[command(after_help = "Examples:\n  portolan usage store migrate")]
    Migrate(ReportArgs),
    /// Give up a migration that has not ended, and keep usage in SQLite
    #[command(after_help = "Examples:\n  portolan usage store cancel")]
    Cancel(ReportArgs),
}
