//! Command-line arguments. Doc comments in this module are the `--help` text.

mod acme;
mod admin;
pub(crate) mod audit;
pub(crate) mod backup;
mod bills;
mod budgets;
pub(crate) mod cache;
mod catalog;
pub(crate) mod content;
mod context;
mod diagnostics;
pub(crate) mod dns;
mod edit;
pub(crate) mod events;
pub(crate) mod guardrails;
pub(crate) mod identities;
pub(crate) mod keys;
mod ledger;
pub(crate) mod login;
pub(crate) mod mcp;
mod members;
mod models;
mod nodes;
pub(crate) mod objects;
pub(crate) mod people;
mod pki;
mod prices;
mod probe;
pub(crate) mod regions;
pub(crate) mod registration;
pub(crate) mod removal;
pub(crate) mod requests;
pub(crate) mod rollback;
pub(crate) mod rollout;
pub(crate) mod route;
mod serve;
pub(crate) mod storage;
pub(crate) mod tree;
mod usage;
pub(crate) mod usage_store;
mod validate;
mod verify;

use clap::{ColorChoice, Parser};

pub(crate) use admin::{AdminArgs, ConfirmArgs, ReportArgs};
pub(crate) use bills::{BillsCheckArgs, BillsCommand};
pub(crate) use budgets::{CorrectArgs, Leases, LeasesCommand};
pub(crate) use catalog::FileArgs;
pub(crate) use context::{ContextArgs, ContextCommand};
pub(crate) use diagnostics::{Doctor, Explain};
pub(crate) use edit::{DeleteArgs, EditArgs, SetArgs};
pub(crate) use ledger::{LedgerCommand, RefundCrashArgs};
pub(crate) use members::Members;
pub(crate) use models::ModelsCommand;
pub(crate) use nodes::{Demo, Node, Up};
pub(crate) use pki::Pki;
pub(crate) use prices::{
    ImportCommand, ImportLitellmArgs, PricedModelArgs, PricesCommand, PricesImportArgs, PricesUpdateArgs,
};
pub(crate) use probe::ProbeArgs;
pub(crate) use serve::{DEFAULT_DATA, DEFAULT_FILE, Init, MESH_PORT, Serve};
pub(crate) use usage::{OutputFormat, Receipts, RepriceArgs, Usage, UsageFilterArgs};
pub(crate) use validate::{SchemaArgs, SchemaKind, ValidateArgs};
pub(crate) use verify::VerifyArgs;

/// A multi-region AI gateway.
#[derive(Debug, Parser)]
#[command(name = "portolan", version, about, propagate_version = true, after_help = NOTES)]
pub(crate) struct CliArgs {
    #[command(subcommand)]
    pub(crate) command: tree::Command,
    /// When to use colour; auto means on a terminal, unless `NO_COLOR` is set
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", display_order = 900)]
    pub(crate) color: ColorChoice,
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
