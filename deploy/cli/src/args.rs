//! Command-line arguments. Doc comments in this module are the `--help` text.

mod bills;
mod ledger;
mod models;
pub(crate) mod regions;

use std::net::SocketAddr;
use std::path::PathBuf;

use base::{ModelName, Name, RegionName, RequestId, Role};
use clap::{Args, Parser, Subcommand};

pub(crate) use bills::{BillsCheckArgs, BillsCommand};
pub(crate) use ledger::{LedgerCommand, RefundCrashArgs};
pub(crate) use models::ModelsCommand;

/// A multi-region AI gateway.
#[derive(Debug, Parser)]
#[command(name = "portolan", version, about, propagate_version = true, after_help = EXIT_CODES)]
pub(crate) struct CliArgs {
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 success; 1 local error; 2 invalid arguments; 3 invalid files or configuration \
                          (nothing was changed); 4 no central node is reachable; 5 the mesh rejected the request; 6 a check found \
                          a problem.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, inspect and rotate the mesh's mTLS certificates and encryption keys
    Pki {
        #[command(subcommand)]
        command: Pki,
    },
    /// Run an edge node (data plane): serves client requests in one region
    Edge(Node),
    /// Run a central node (control plane): configuration, budgets and provider credentials
    Central(Node),
    /// Run a complete demo mesh on this machine
    Up(Up),
    /// Run a demo model server with an OpenAI-compatible API
    Demo(Demo),
    /// Show the state of the mesh: nodes, links, leader, configuration epoch, models and budgets
    Status {
        /// List every row; by default a long list shows only its count and the rows that need attention
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show the traffic plan; with -f, validate configuration files and preview their changes
    #[command(mut_arg("files", |files| files.required(false)), mut_arg("json", |json| json.conflicts_with("files")))]
    Plan {
        #[command(flatten)]
        files: FileArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
    #[command(flatten)]
    Regions(regions::RegionsCommand),
    /// Apply configuration files atomically, as a new epoch (configuration version)
    Apply {
        #[command(flatten)]
        files: FileArgs,
        /// Description of the change, stored with the epoch
        #[arg(long, default_value = "")]
        note: String,
        /// Apply only if the current epoch is this one, such as the epoch you ran `plan` against
        #[arg(long)]
        base: Option<u64>,
        #[command(flatten)]
        reach: AdminArgs,
    },
    /// Print the current configuration in the format that `apply` reads
    Get {
        /// Print only objects of this kind, such as models or budgets
        kind: Option<String>,
        /// Print only the object with this name
        #[arg(requires = "kind")]
        name: Option<String>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// List epochs (configuration versions), newest first
    Epochs(ReportArgs),
    /// Restore the configuration of an earlier epoch, as a new epoch
    Rollback {
        /// Epoch to restore, from `portolan epochs`
        epoch: u64,
        #[command(flatten)]
        reach: AdminArgs,
    },
    /// Manage client API keys
    Keys {
        #[command(subcommand)]
        command: Keys,
    },
    /// Audit the budget ledger and refund crash charges
    Ledger {
        #[command(subcommand)]
        command: LedgerCommand,
    },
    /// Show each budget's window, limit, spend, credit leased to edges, remainder and debt
    Budgets(Budgets),
    /// Show how much of each budget is leased to each edge
    Leases(Leases),
    /// Show calls, tokens and cost; by default all-time totals per tenant, application, key and model
    Usage(Usage),
    /// Show receipts (per-call billing records) for one request, or all that match the filters
    Receipts(Receipts),
    /// Reconcile a provider's bill with recorded usage
    Bills {
        #[command(subcommand)]
        command: BillsCommand,
    },
    /// Explain why a request was rejected: the edge, the limit or budget, and balances then and now
    ExplainRefusal {
        /// Request ID, from the x-request-id response header
        request: RequestId,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Finalize an upgrade of all nodes: enable the newer protocol and storage version (level)
    Level {
        /// Level to enable; `portolan status` shows the current level
        to: u16,
        #[command(flatten)]
        reach: AdminArgs,
    },
    /// Manage the members of the central Raft cluster
    Members {
        #[command(subcommand)]
        command: Members,
    },
    /// Show which fields survive translation between APIs
    Dialects,
    /// List presets and test API mappings for models (works offline)
    Models {
        #[command(subcommand)]
        command: ModelsCommand,
    },
    /// Validate node configuration files and tokenizer files
    Config {
        #[command(subcommand)]
        command: Config,
    },
}

/// Options for connecting to the admin API.
#[derive(Debug, Args)]
pub(crate) struct AdminArgs {
    /// Data directory of a mesh started with `portolan up`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["admin", "credentials"])]
    pub(crate) mesh: Option<PathBuf>,
    /// Admin addresses of central nodes, HOST:PORT, tried in order
    #[arg(long, value_delimiter = ',', requires = "credentials")]
    pub(crate) admin: Vec<String>,
    /// Directory with the operator's credentials: node.pem, node.key and ca.pem
    #[arg(long, value_name = "DIR", requires = "admin")]
    pub(crate) credentials: Option<PathBuf>,
}

/// Options of `portolan budgets`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Budgets {
    #[command(subcommand)]
    pub(crate) command: Option<BudgetsCommand>,
    /// Show only this budget
    #[arg(long)]
    pub(crate) budget: Option<Name>,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BudgetsCommand {
    /// Manually charge or credit a budget, for example after checking a provider's bill
    Correct(CorrectArgs),
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).args(["charge", "credit"]))]
pub(crate) struct CorrectArgs {
    /// Name of the budget
    pub(crate) budget: Name,
    /// Add this amount to the spend, in the budget's unit: dollars, tokens or calls
    #[arg(long, value_name = "AMOUNT")]
    pub(crate) charge: Option<String>,
    /// Subtract this amount from the spend
    #[arg(long, value_name = "AMOUNT")]
    pub(crate) credit: Option<String>,
    /// End user to correct in a per-user budget, by the name that the application sends
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Start of the budget window to correct [default: the current window]
    #[arg(long, value_name = "START")]
    pub(crate) window: Option<String>,
    /// Reason, stored with the decision
    #[arg(long)]
    pub(crate) reason: String,
    /// Idempotency key: repeating the command with the same ID applies it only once
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) reach: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeasesCommand {
    /// Declare an edge permanently lost: its leased credit counts as spent, unless --refund is given
    Lost {
        /// Name of the edge
        edge: Name,
        /// Release the credit that the edge did not report as spent; if it did spend it, that becomes debt
        #[arg(long)]
        refund: bool,
        /// Only this incarnation (process run) of the edge: the `life` column of `portolan leases`
        #[arg(long)]
        life: Option<u32>,
        /// Reason, stored with the decision
        #[arg(long)]
        reason: String,
        /// Idempotency key: repeating the command with the same ID applies it only once
        #[arg(long)]
        id: Option<String>,
        #[command(flatten)]
        reach: AdminArgs,
    },
}

/// Options of `portolan leases`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Leases {
    #[command(subcommand)]
    pub(crate) command: Option<LeasesCommand>,
    /// Show only leases of this budget
    #[arg(long)]
    pub(crate) budget: Option<String>,
    /// Show only leases held by this edge
    #[arg(long)]
    pub(crate) edge: Option<String>,
    /// Include leases with no unspent credit and no waiting calls
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
}

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    /// Aligned table
    #[default]
    Table,
    /// CSV, with money in nano-dollars
    Csv,
    /// JSON, with money in nano-dollars
    Json,
}

impl UsageFilterArgs {
    /// The format selected by `--format` or `--json`.
    pub(crate) const fn format(&self) -> OutputFormat {
        if self.report.json { OutputFormat::Json } else { self.format }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Usage {
    /// Group by these dimensions: tenant, app, key, scenario, model, `requested_model`, provider, `provider_key`,
    /// region, `served_by`, operation, outcome, code, kind, hour, day
    #[arg(long, value_name = "DIMENSION", value_delimiter = ',')]
    pub(crate) by: Vec<String>,
    #[command(flatten)]
    pub(crate) chosen: UsageFilterArgs,
}

#[derive(Debug, Args)]
pub(crate) struct Receipts {
    /// Request ID, from the x-request-id response header
    pub(crate) request: Option<String>,
    #[command(flatten)]
    pub(crate) chosen: UsageFilterArgs,
}

/// Filters and output options shared by `usage` and `receipts`.
#[derive(Debug, Args)]
pub(crate) struct UsageFilterArgs {
    /// Only calls that ended since this time: a timestamp (2026-01-31T12:00:00Z) or an age (30m, 24h, 7d)
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
    /// Only calls that ended before this time
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
    /// Only calls from this tenant
    #[arg(long)]
    pub(crate) tenant: Option<String>,
    /// Only calls from this application
    #[arg(long)]
    pub(crate) app: Option<String>,
    /// Only calls made with this API key
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Only calls that the client tagged with this scenario
    #[arg(long)]
    pub(crate) scenario: Option<String>,
    /// Only calls for this end user, as named by the application; totals cover retained receipts only
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Only calls served by this model
    #[arg(long)]
    pub(crate) model: Option<String>,
    /// Only calls that requested this model, group or route
    #[arg(long)]
    pub(crate) requested_model: Option<String>,
    /// Only calls served by this provider
    #[arg(long)]
    pub(crate) provider: Option<String>,
    /// Only calls sent with this provider key
    #[arg(long)]
    pub(crate) provider_key: Option<String>,
    /// Only calls that entered the mesh in this region
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// Only calls with this outcome: complete, `caller_gone`, cut, failed, lost
    #[arg(long)]
    pub(crate) outcome: Option<String>,
    /// Only receipts of this kind: call, overhead, crash
    #[arg(long)]
    pub(crate) kind: Option<String>,
    /// Maximum number of rows
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub(crate) limit: usize,
    /// Return incomplete results instead of failing when the queried node is missing receipts
    #[arg(long)]
    pub(crate) partial: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) reach: AdminArgs,
}

#[derive(Debug, Args)]
pub(crate) struct FileArgs {
    /// YAML configuration file, or - for standard input; can be repeated
    #[arg(short = 'f', long = "file", required = true)]
    pub(crate) files: Vec<PathBuf>,
    /// Delete objects that are in none of the files
    #[arg(long, requires = "files")]
    pub(crate) prune: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Keys {
    /// Permanently revoke an API key; takes effect at every edge within a second
    Revoke {
        /// Name of the key
        name: Name,
        #[command(flatten)]
        reach: AdminArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Members {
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
        /// IP:PORT of the node's mesh endpoint
        #[arg(long)]
        mesh_address: SocketAddr,
        /// ID of a member to remove in the same step
        #[arg(long)]
        replaces: Option<u64>,
        #[command(flatten)]
        reach: AdminArgs,
    },
    /// Permanently remove a central node
    Remove {
        /// Member ID
        id: u64,
        #[command(flatten)]
        reach: AdminArgs,
    },
    /// Transfer leadership to another voter
    Transfer {
        /// Member ID of the new leader
        to: u64,
        #[command(flatten)]
        reach: AdminArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Validate a node's configuration file and the files that it references, and report all errors
    Check {
        /// Role of the node: edge or central
        role: Role,
        /// Configuration file
        file: PathBuf,
    },
    /// Validate a tokenizer.json file and print the reference to use in a model's `tokenizer` field
    Tokenizer {
        /// Tokenizer file, named NAME.json
        file: PathBuf,
        /// Also count the tokens in this text file
        #[arg(long, value_name = "TEXT")]
        count: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Node {
    /// Configuration file (TOML)
    #[arg(long)]
    pub(crate) config: PathBuf,
    /// Log filter, such as info,mesh=debug
    #[arg(long, default_value = "info,openraft=error")]
    pub(crate) log: String,
    /// Write logs as JSON, one object per line
    #[arg(long)]
    pub(crate) log_json: bool,
    /// Stop when standard input closes, which means that the parent process has exited
    #[arg(long, hide = true)]
    pub(crate) until_eof: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Up {
    /// Base port; 0 picks free ports [default: 7400, or the ports saved in --data]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Store the mesh's state in this directory and reuse it [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Three to eight regions (eu,us,ap,sa), each with an edge and a demo model; the first three run central
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) regions: Vec<RegionName>,
    /// Emulate intercontinental network latency between regions
    #[arg(long)]
    pub(crate) wan: bool,
    /// URL of an OpenAI-compatible server to add as a provider, called through central
    #[arg(long, value_name = "URL")]
    pub(crate) upstream: Option<String>,
    /// File with the API key for the --upstream server
    #[arg(long, value_name = "FILE", requires = "upstream")]
    pub(crate) upstream_key_file: Option<PathBuf>,
    /// Model to use from the --upstream server; can be repeated [default: all models that it lists]
    #[arg(long = "upstream-model", value_name = "NAME", requires = "upstream")]
    pub(crate) upstream_models: Vec<ModelName>,
    /// Directory of tokenizer files (NAME.json) that models can reference
    #[arg(long, value_name = "DIR")]
    pub(crate) tokenizers: Option<PathBuf>,
    /// Export traces of all calls to an OpenTelemetry collector at this OTLP/HTTP base URL
    #[arg(long, value_name = "URL")]
    pub(crate) traces: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Pki {
    /// Create the certificate authorities (CAs) of a new mesh
    Init {
        /// Directory for the CAs. Keep it offline: anyone who has it can join the mesh
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Name of the mesh
        #[arg(long)]
        mesh: Name,
        /// Validity of the CAs, in days
        #[arg(long, default_value_t = 3650)]
        days: u32,
    },
    /// Issue mTLS credentials for a node or an operator
    Issue {
        /// CA directory, created by `portolan pki init`
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Role: central, edge or operator
        #[arg(long)]
        role: Role,
        /// Region of the node or operator
        #[arg(long)]
        region: RegionName,
        /// Name of the node or operator, unique in the mesh
        #[arg(long)]
        node: Name,
        /// Output directory for node.pem, node.key and ca.pem
        #[arg(long)]
        out: PathBuf,
        /// Validity of the certificate, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
    },
    /// Issue a TLS certificate for a client-facing listener
    Listener {
        /// CA directory, created by `portolan pki init`
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// DNS name or IP address that clients connect to; can be repeated
        #[arg(long = "name", required = true)]
        names: Vec<String>,
        /// Output directory for listener.pem and listener.key
        #[arg(long)]
        out: PathBuf,
        /// Validity of the certificate, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
    },
    /// Renew credentials in place with a new key; running nodes reload them within seconds
    Rotate {
        /// CA directory, created by `portolan pki init`
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Credential directories to renew, each with node.pem, node.key and ca.pem
        #[arg(long, num_args = 1.., required_unless_present = "authority")]
        credentials: Vec<PathBuf>,
        /// Only update ca.pem; after --authority, do this for every node before renewing certificates
        #[arg(long)]
        trust_only: bool,
        /// Create a new CA; the old CA remains trusted
        #[arg(long, conflicts_with_all = ["credentials", "trust_only"])]
        authority: bool,
        /// Validity of the new certificates, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
    },
    /// Add a key for encrypting provider credentials at central; the newest encrypts, all decrypt
    SealKey {
        /// Key file to create or extend; set it as `seal_keys` on every central node
        #[arg(long)]
        out: PathBuf,
    },
    /// Show the subject, validity, issuer and fingerprint of certificates
    Show {
        /// PEM certificate files, or directories that contain them
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:7499")]
    pub(crate) listen: SocketAddr,
    /// Server name to include in responses
    #[arg(long, default_value = "demo")]
    pub(crate) name: String,
    /// Region to include in responses
    #[arg(long, default_value = "here")]
    pub(crate) region: String,
    /// Bearer key to require [default: no authentication]
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Time to first token, in milliseconds
    #[arg(long, default_value_t = 80)]
    pub(crate) first_token_ms: u64,
    /// Tokens per second after the first; 0 sends them all at once
    #[arg(long, default_value_t = 60)]
    pub(crate) tokens_per_s: u32,
    /// Stop when standard input closes, which means that the parent process has exited
    #[arg(long, hide = true)]
    pub(crate) until_eof: bool,
}
