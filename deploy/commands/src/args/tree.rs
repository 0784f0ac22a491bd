//! The tree of commands. A noun that also has options of its own runs its usual report when it gets no subcommand.

use std::path::PathBuf;

use base::{Name, Role};
use clap::Subcommand;

use super::objects::{Verbs, nouns};
use super::{
    BillsCommand, CacheCommand, ConfirmArgs, ContextArgs, CorrectArgs, DeleteArgs, Demo, Doctor, Explain,
    FileArgs, GuardrailTestArgs, ImportCommand, Init, Leases, LedgerCommand, Members, ModelsCommand, Node,
    Pki, PricesCommand, ProbeArgs, Receipts, ReportArgs, RepriceArgs, RollbackArgs, SchemaArgs, Serve,
    SetArgs, StorageCommand, Up, Usage, UsageStoreCommand, ValidateArgs, audit, backup, content, dns, events,
    identities, keys, login, mcp, people, regions, registration, removal, requests, rollout, route,
};

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process parses one command")]
pub enum Command {
    /// Run a gateway, with the providers' keys in the environment or with portolan.yaml
    Serve(Serve),
    /// Run a demo of three regions on this machine
    Up(Up),
    /// Print a one-time link that signs you in to the web console
    Console(login::ConsoleArgs),
    /// Show open problems, and the state of nodes, models and budgets
    Status {
        /// List every row; by default a long list shows only its count and the rows that need attention
        #[arg(long)]
        all: bool,
        /// Also list the problems that closed in the past week
        #[arg(long)]
        history: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Check ports, certificates, clocks, disk and reachability, and show how to fix problems
    Doctor(Doctor),
    /// Add hosted providers, such as OpenAI or Anthropic, with their models
    #[command(subcommand)]
    Providers(Verbs<nouns::Providers>),
    /// Add, price and verify hosted models and those of your own servers
    Models {
        #[command(subcommand)]
        command: Models,
        /// Print JSON
        #[arg(long, global = true)]
        json: bool,
    },
    /// Give models fallbacks, routing rules and canary rollouts
    #[command(subcommand)]
    Routes(Routes),
    /// Mask or block personal data, secrets and words
    #[command(args_conflicts_with_subcommands = true)]
    Guardrails {
        #[command(subcommand)]
        command: Option<Guardrails>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Add MCP servers, and approve their tools
    #[command(subcommand)]
    Mcp(Mcp),
    /// Show or purge the response cache
    #[command(subcommand)]
    Cache(CacheCommand),
    /// Give a team or customer a key, a budget and limits
    #[command(subcommand)]
    Tenants(Tenants),
    /// Create, pause, rotate and revoke the API keys of clients
    #[command(subcommand)]
    Keys(Keys),
    /// Get a personal key, or manage those of a tenant
    #[command(subcommand)]
    People(people::People),
    /// Limit spending, and see what remains
    #[command(args_conflicts_with_subcommands = true)]
    Budgets {
        #[command(subcommand)]
        command: Option<Budgets>,
        /// Show only this budget
        #[arg(long)]
        budget: Option<Name>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Sign in, switch between gateways, and manage admin tokens and roles
    #[command(subcommand)]
    Auth(Auth),
    /// Search requests, and read or record their content
    #[command(subcommand)]
    Requests(Requests),
    /// Show what happened to a request: its result, attempts, timing, cost and content
    Explain(Explain),
    /// Show and export requests, tokens and cost; by default, totals by tenant, key and model
    #[command(args_conflicts_with_subcommands = true)]
    Usage {
        #[command(subcommand)]
        command: Option<UsageCommand>,
        #[command(flatten)]
        totals: Usage,
    },
    /// Validate, preview, apply, import and roll back configuration files
    Config {
        #[command(subcommand)]
        command: Config,
        /// Print JSON
        #[arg(long, global = true)]
        json: bool,
    },
    /// Make a running `portolan serve` apply its files again, and show the result
    Reload(ReportArgs),
    /// List, export and verify the audit log
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Create, verify and restore backups
    Backup(backup::BackupArgs),
    /// Continue with the surviving machines after central has lost its majority for good
    Recover(removal::RecoverArgs),
    /// See the health of regions, and move traffic between them
    #[command(args_conflicts_with_subcommands = true)]
    Regions {
        #[command(subcommand)]
        command: Option<Regions>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Send clients to the nearest edge, under one name with HTTPS
    #[command(subcommand)]
    Dns(dns::DnsCommand),
    /// Run, add, upgrade and remove the nodes of a larger deployment
    #[command(subcommand)]
    Nodes(Nodes),
    #[command(flatten)]
    Process(Process),
    /// Print a completion script for a shell
    Completions {
        /// Shell to complete in
        shell: clap_complete::Shell,
    },
    /// Write a man page for every command
    Man {
        /// Directory for the pages; created if it does not exist
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub enum Models {
    #[command(flatten)]
    Object(Verbs<nouns::Models>),
    #[command(flatten)]
    Inspect(ModelsCommand),
    /// Offer several models under one name
    #[command(subcommand)]
    Groups(Verbs<nouns::Groups>),
    /// Import prices from public catalogues, and check them for drift
    #[command(subcommand)]
    Prices(PricesCommand),
    /// Show which fields survive translation between APIs
    Dialects,
    /// Manage the placement of model replicas on GPUs
    #[command(subcommand)]
    Placement(regions::PlacementCommand),
    /// Keep a model server registered as a replica while it is healthy; needs no certificate
    Register(Box<registration::RegisterArgs>),
    /// Manage the tokens with which model servers register
    #[command(subcommand)]
    ReplicaTokens(registration::ReplicaTokensCommand),
}

#[derive(Debug, Subcommand)]
pub enum Routes {
    #[command(flatten)]
    Object(Verbs<nouns::Routes>),
    /// Show how an edge would route a request now, without calling a model or using limits or budgets
    Test(route::RouteExplainArgs),
    /// Roll out a canary model in steps, with automatic comparison and abort
    #[command(subcommand)]
    Rollout(rollout::RolloutCommand),
}

#[derive(Debug, Subcommand)]
pub enum Guardrails {
    #[command(flatten)]
    Object(Verbs<nouns::Guardrails>),
    /// Show what a guardrail's rules do with a text, without calling a model
    Test(GuardrailTestArgs),
    /// Count the results of each guardrail since the edges started
    Results(ReportArgs),
}

#[derive(Debug, Subcommand)]
pub enum Mcp {
    #[command(flatten)]
    Object(Verbs<nouns::Mcp>),
    #[command(flatten)]
    Tools(mcp::McpCommand),
}

#[derive(Debug, Subcommand)]
pub enum Tenants {
    #[command(flatten)]
    Object(Verbs<nouns::Tenants>),
    /// Divide a tenant's keys into applications
    #[command(subcommand)]
    Apps(Verbs<nouns::Apps>),
    /// Add system prompts to the requests of tenants and routes
    #[command(subcommand)]
    Prompts(Verbs<nouns::Prompts>),
    /// Erase now the files, batches, responses and logs that edges keep for a grace period
    Erase(content::EraseArgs),
}

#[derive(Debug, Subcommand)]
pub enum Keys {
    #[command(flatten)]
    Object(Verbs<nouns::Keys>),
    #[command(flatten)]
    Lifecycle(keys::Keys),
}

#[derive(Debug, Subcommand)]
pub enum Budgets {
    #[command(flatten)]
    Object(Verbs<nouns::Budgets>),
    /// List budgets with their spend and remainder
    List(ReportArgs),
    /// Manually charge or credit a budget, for example after checking a provider's bill
    Correct(CorrectArgs),
    /// Show how much of each budget is leased to each edge
    Leases(Leases),
    /// Audit the budget ledger and refund crash charges
    #[command(subcommand)]
    Ledger(LedgerCommand),
}

#[derive(Debug, Subcommand)]
pub enum Auth {
    /// Trust OpenID Connect providers, for clients and for sign-in
    #[command(subcommand)]
    Issuers(Verbs<nouns::Issuers>),
    /// Give roles to groups, users and tokens
    #[command(subcommand)]
    Roles(Verbs<nouns::Roles>),
    /// Sign in at the mesh's identity provider, and save the session in a context
    Login(login::LoginArgs),
    /// End the session of `portolan auth login`
    Logout(login::LogoutArgs),
    /// Show your identity, roles and permissions
    Status(ReportArgs),
    /// Save and switch between the meshes that commands talk to
    Context(ContextArgs),
    /// Manage the tokens with which automation calls the admin API
    #[command(subcommand)]
    Tokens(login::AdminTokensCommand),
    /// Take over the certificates and tokens that another admin created, so that they outlast that admin
    Transfer(login::TransferArgs),
}

#[derive(Debug, Subcommand)]
pub enum Requests {
    /// Search requests, newest first
    List(requests::SearchArgs),
    /// Read or delete a tenant's log of redacted prompts and completions
    #[command(subcommand)]
    Content(content::ContentCommand),
    /// Record one tenant's raw upstream exchanges for a limited time
    #[command(subcommand)]
    Capture(requests::CaptureCommand),
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process parses one command")]
pub enum UsageCommand {
    /// Show receipts (per-request billing records) for one request, or all that match the filters
    Receipts(Receipts),
    /// Print receipts as JSON lines in the order of their arrival, resuming from a saved cursor
    Export(events::ExportReceiptsArgs),
    /// Reconcile a provider's bill with recorded usage
    #[command(subcommand)]
    Bills(BillsCommand),
    /// Correct budgets and reports after a model had a wrong price
    Reprice(RepriceArgs),
    /// Show or set the currency in which spend is displayed
    #[command(subcommand)]
    Currency(events::CurrencyCommand),
    /// Show where usage is stored, or move it to ClickHouse
    #[command(subcommand)]
    Store(UsageStoreCommand),
}

#[derive(Debug, Subcommand)]
pub enum Config {
    /// Print the current configuration in the format that `apply` reads
    Show {
        /// Print only objects of this kind, such as models or budgets
        kind: Option<String>,
        /// Print only the object with this name
        #[arg(requires = "kind")]
        name: Option<String>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Change single fields of one object, keeping the others and its secrets
    Edit(SetArgs),
    /// Delete objects; refused while another object refers to them
    Delete(DeleteArgs),
    /// Validate configuration files against the gateway, and preview their changes
    Plan {
        #[command(flatten)]
        files: FileArgs,
        /// Exit with 6 if applying the files would change anything
        #[arg(long)]
        exit_code: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Print the configuration for version control: without defaults, minted keys and secrets
    Export {
        /// Write `owner: files`, so that the file takes over the objects of commands and the console
        #[arg(long)]
        take_over: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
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
    /// Connect webhooks, an ACME CA, Vault, Kafka and ClickHouse
    #[command(subcommand)]
    Integrations(Verbs<nouns::Integrations>),
    /// Edit the DNS zone that the edges serve
    #[command(subcommand)]
    Zones(Verbs<nouns::Zones>),
    /// Write a starter configuration file with a new client key
    Init(Init),
    /// Convert another gateway's configuration, keys and budgets
    #[command(subcommand)]
    Import(ImportCommand),
    /// Check configuration files without a mesh
    Validate(ValidateArgs),
    /// Apply configuration files as one change
    Apply {
        #[command(flatten)]
        files: FileArgs,
        /// Description of the change, for the history
        #[arg(long, default_value = "")]
        note: String,
        /// Apply only if the configuration has this version, such as the one you ran `plan` against
        #[arg(long)]
        base: Option<u64>,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// List the versions (epochs) of the configuration, newest first
    History(ReportArgs),
    /// Return to an earlier version of the configuration or of one object, or undo one change
    Rollback(RollbackArgs),
    /// Print the JSON Schema of a configuration file, for editors
    Schema(SchemaArgs),
    /// Print the OpenAPI document of the admin API; needs no mesh
    #[command(after_help = "Examples:\n  portolan config openapi > openapi.json")]
    Openapi,
    /// List and test webhooks
    #[command(subcommand)]
    Webhooks(events::WebhooksCommand),
}

#[derive(Debug, Subcommand)]
pub enum Regions {
    #[command(flatten)]
    Object(Verbs<nouns::Regions>),
    #[command(flatten)]
    Traffic(regions::RegionsCommand),
}

#[derive(Debug, Subcommand)]
pub enum Nodes {
    #[command(flatten)]
    Identities(identities::NodesCommand),
    /// Get this node's certificate from central with a token
    Join(identities::JoinArgs),
    /// Manage the tokens with which nodes join
    #[command(subcommand)]
    JoinTokens(identities::TokensCommand),
    /// Manage the members of the central Raft cluster
    #[command(subcommand)]
    Members(Members),
    /// Create, inspect and rotate the mesh's mTLS certificates and encryption keys
    Pki {
        #[command(subcommand)]
        command: Pki,
        /// Print JSON
        #[arg(long, global = true)]
        json: bool,
    },
    /// Finalize an upgrade of all nodes: enable the newer protocol and storage version (level)
    Level {
        /// Level to enable; `portolan status` shows the current level
        to: u16,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show or set whether nodes share the rate and concurrency limits that have no scope
    Limits {
        /// Share them (the default of a new mesh), or let each edge count alone
        #[arg(long, value_name = "HOW", value_parser = ["shared", "edge"])]
        default: Option<String>,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show disk space and the usage stores, or accept a loss of receipts
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Run a demo model server with an OpenAI-compatible API
    Demo(Demo),
    #[command(flatten)]
    Process(Process),
}

// The commands of service units and containers, which are also at the top level.
#[derive(Debug, Subcommand)]
pub enum Process {
    /// Request a URL and exit with 0 if its status is 2xx, as a health check for containers
    Probe(ProbeArgs),
    /// Run an edge node (data plane): serves client requests in one region
    Edge(Node),
    /// Run a central node (control plane): configuration, budgets and provider credentials
    Central(Node),
}
