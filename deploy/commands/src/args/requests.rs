//! Options of `portolan requests` and `portolan requests capture`.

use base::{ModelName, Name, RequestId, TenantName};
use clap::{Args, Subcommand};

use super::ReportArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  portolan requests list tenant:acme outcome:failed --since 7d\n  portolan requests list --since 15m slower:2s -is:stream"
)]
pub struct SearchArgs {
    /// Terms that must all match, such as tenant:acme or status:5xx; a leading - excludes the matches
    #[arg(value_name = "TERM")]
    pub terms: Vec<String>,
    /// Earliest end of a request: an RFC 3339 time, or an age such as 15m or 7d [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub since: Option<String>,
    /// Latest end of a request [default: now]
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub until: Option<String>,
    /// Maximum number of requests
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub limit: u16,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum CaptureCommand {
    /// Start to record a tenant's raw upstream exchanges, including prompts and completions
    #[command(
        after_help = "Examples:\n  portolan requests capture start acme --for 10m --reason 'ticket 4711'"
    )]
    Start(StartCaptureArgs),
    /// Stop a capture; its exchanges stay until they expire
    #[command(after_help = "Examples:\n  portolan requests capture stop cap-5f3a9c01b27e --delete")]
    Stop {
        /// The capture's ID, from `portolan requests capture list`
        id: Name,
        /// Also delete its exchanges
        #[arg(long)]
        delete: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// List the captures that the nodes keep
    #[command(after_help = "Examples:\n  portolan requests capture list")]
    List(ReportArgs),
    /// List a capture's exchanges, or print those of one request
    #[command(
        after_help = "Examples:\n  portolan requests capture show cap-5f3a9c01b27e\n  portolan requests capture show cap-5f3a9c01b27e req_019b5a0c3e7f4d21a8c96b0e51f7d342"
    )]
    Show {
        /// The capture's ID, from `portolan requests capture list`
        id: Name,
        /// Request ID whose headers and bodies are printed; this is audited
        request: Option<RequestId>,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct StartCaptureArgs {
    /// The tenant
    pub tenant: TenantName,
    /// Reason for the audit log, which the tenant's admins can read
    #[arg(long)]
    pub reason: String,
    /// Time to record, at most 1h [default: 10m]
    #[arg(long = "for", value_name = "DURATION", value_parser = super::regions::seconds)]
    pub(crate) duration_s: Option<u64>,
    /// Only requests of the key with this name
    #[arg(long)]
    pub key: Option<Name>,
    /// Only attempts at this model
    #[arg(long)]
    pub(crate) model: Option<ModelName>,
    /// Maximum number of exchanges at each node, at most 1000 [default: 100]
    #[arg(long, value_name = "COUNT")]
    pub(crate) max_exchanges: Option<u32>,
    #[command(flatten)]
    pub report: ReportArgs,
}

/// Central reads a number as Unix milliseconds. One from before 2001 is an age without its unit, or is in seconds.
pub(super) fn time_or_age(text: &str) -> Result<String, &'static str> {
    if text.parse::<u64>().is_ok_and(|number| number < 1_000_000_000_000) {
        return Err("an age needs a unit, as in 30s, 15m, 2h or 1d; a Unix time is in milliseconds");
    }
    Ok(text.to_owned())
}
