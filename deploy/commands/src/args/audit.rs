//! Arguments of `portolan audit`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ReportArgs;

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// List audit records, newest first
    #[command(
        after_help = "Examples:\n  portolan audit list\n  portolan audit list --tenant acme --since 7d\n  portolan audit list --object 'key ci' --diff"
    )]
    List(ListAuditArgs),
    /// Write the whole audit log to a new file, one JSON object per line
    #[command(
        after_help = "Examples:\n  portolan audit export audit.jsonl\n  portolan audit export events.jsonl --format ocsf"
    )]
    Export {
        /// File to create
        file: PathBuf,
        /// Format of the lines; only jsonl can be verified
        #[arg(long, default_value = "jsonl", value_parser = ["jsonl", "ocsf"])]
        format: String,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Print a signed checkpoint as JSON, to be kept outside of central
    #[command(after_help = "Examples:\n  portolan audit checkpoint")]
    Checkpoint {
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Check that the audit log is complete and unaltered (works offline with an export)
    #[command(
        after_help = "Examples:\n  portolan audit verify --checkpoint kept.json\n  portolan audit verify audit.jsonl --checkpoint kept.json"
    )]
    Verify(VerifyAuditArgs),
}

#[derive(Debug, Args)]
pub struct ListAuditArgs {
    /// Only records of this tenant
    #[arg(long)]
    pub tenant: Option<String>,
    /// Only records of this actor: a name or subject, or in full user:ISSUER:SUBJECT or token:NAME
    #[arg(long)]
    pub(crate) actor: Option<String>,
    /// Only this action, such as config.change, or a group, such as config or 'config.*'
    #[arg(long)]
    pub action: Option<String>,
    /// Only changes of this object, such as 'key ci', or of all with a name, such as ci
    #[arg(long)]
    pub object: Option<String>,
    /// Only records of this kind
    #[arg(long, value_parser = ["change", "refusal", "sign_in", "read"])]
    pub(crate) category: Option<String>,
    /// Only records with this outcome
    #[arg(long, value_parser = ["done", "refused", "failed", "started"])]
    pub result: Option<String>,
    /// Only records from this time on: a day, a timestamp, or an age such as 24h
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only records before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Maximum number of records
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub limit: u32,
    /// Print every changed object and field instead of a table
    #[arg(long)]
    pub(crate) diff: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct VerifyAuditArgs {
    /// A file written by `portolan audit export`; without it, the log is read from central
    pub file: Option<PathBuf>,
    /// A checkpoint that was kept outside of central; the log must extend it
    #[arg(long, value_name = "FILE")]
    pub(crate) checkpoint: Option<PathBuf>,
    /// Public key that must have signed the log, in hexadecimal [default: that of --checkpoint]
    #[arg(long, value_name = "HEX")]
    pub public_key: Option<String>,
    #[command(flatten)]
    pub report: ReportArgs,
}
