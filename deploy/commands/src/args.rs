//! Command-line arguments. Doc comments in this module are the `--help` text.

mod acme;
mod admin;
pub mod audit;
pub mod backup;
mod bills;
mod budgets;
pub mod cache;
mod catalog;
pub mod content;
mod context;
mod diagnostics;
pub mod dns;
mod edit;
pub mod events;
pub mod guardrails;
pub mod identities;
pub mod keys;
mod ledger;
pub mod login;
pub mod mcp;
mod members;
mod models;
mod nodes;
pub mod objects;
pub mod people;
mod pki;
mod prices;
mod probe;
pub mod regions;
pub mod registration;
pub mod removal;
pub mod requests;
pub mod rollback;
pub mod rollout;
pub mod route;
mod serve;
pub mod storage;
pub mod tree;
mod usage;
pub mod usage_store;
mod validate;
mod verify;

use clap::{ColorChoice, Parser};

pub(crate) use admin::ConfirmArgs;
pub use admin::{AdminArgs, ReportArgs};
pub(crate) use bills::BillsCheckArgs;
pub use bills::BillsCommand;
pub use budgets::Leases;
pub(crate) use budgets::{CorrectArgs, LeasesCommand};
pub(crate) use catalog::FileArgs;
pub(crate) use context::{ContextArgs, ContextCommand};
pub use diagnostics::{Doctor, Explain};
pub(crate) use edit::{DeleteArgs, EditArgs, SetArgs};
pub(crate) use ledger::{LedgerCommand, RefundCrashArgs};
pub use members::Members;
pub(crate) use models::ModelsCommand;
pub use nodes::{Demo, Node, Up};
pub use pki::Pki;
pub use prices::{
    ImportCommand, ImportLitellmArgs, PricedModelArgs, PricesCommand, PricesImportArgs, PricesUpdateArgs,
};
pub(crate) use probe::ProbeArgs;
pub(crate) use serve::DEFAULT_DATA;
pub use serve::{DEFAULT_FILE, Init, MESH_PORT, Serve};
pub(crate) use usage::{OutputFormat, RepriceArgs, UsageFilterArgs};
pub use usage::{Receipts, Usage};
pub use validate::SchemaKind;
pub(crate) use validate::{SchemaArgs, ValidateArgs};
pub(crate) use verify::VerifyArgs;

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
