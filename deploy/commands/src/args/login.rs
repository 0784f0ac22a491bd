//! Options of `portolan auth login`, `logout`, `console` and `admin-tokens`.

use base::{Name, TenantName};
use central_api::ConsoleUrl;
use clap::{Args, Subcommand, ValueEnum};

use super::regions::seconds;
use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  portolan auth login prod --admin central-eu:7500,central-us:7500 --ca ca.pem\n  portolan auth login"
)]
pub struct LoginArgs {
    /// Context to store the session in; it becomes the current one [default: the selected context, or "default"]
    pub name: Option<Name>,
    /// Issuer to sign in at, if the mesh has several
    #[arg(long, value_name = "NAME")]
    pub issuer: Option<Name>,
    /// How to sign in [default: device if the issuer allows it, else browser]
    #[arg(long, value_enum)]
    pub(crate) flow: Option<LoginFlow>,
    /// Port on localhost that the issuer redirects to in the browser flow; 0 for any free one
    #[arg(long, default_value_t = 7580)]
    pub port: u16,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LoginFlow {
    /// Confirm a code in a browser on any machine
    Device,
    /// Open a link in a browser on this machine
    Browser,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  portolan auth logout\n  portolan auth logout --context prod")]
pub struct LogoutArgs {
    /// Context to use instead of the current one
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  portolan console\n  portolan console --expires-in 10m --url http://localhost:9000"
)]
pub struct ConsoleArgs {
    /// Time for which the link works, at most 1d
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = seconds)]
    pub(crate) expires_in: u64,
    /// The console of any central node, or a tunnel to it [default: that of the node that responds]
    #[arg(long)]
    pub url: Option<ConsoleUrl>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Subcommand)]
pub enum AdminTokensCommand {
    /// Create a token within your own roles; its secret is printed once and never stored
    #[command(after_help = "Examples:\n  portolan auth tokens create dashboards --role viewer\n  \
        portolan auth tokens create acme-ci --role admin --tenant acme --expires-in 90d --json")]
    Create(CreateAdminTokenArgs),
    /// List tokens with their roles, expiry and last use
    #[command(after_help = "Examples:\n  portolan auth tokens list")]
    List(ReportArgs),
    /// Permanently revoke a token
    #[command(after_help = "Examples:\n  portolan auth tokens revoke dashboards --yes")]
    Revoke {
        /// Name of the token
        name: Name,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct CreateAdminTokenArgs {
    /// Name of the token, unique in the mesh
    pub name: Name,
    /// The token's only role [default: the roles of the bindings that name the token]
    #[arg(long, value_parser = ["viewer", "operator", "finance", "auditor", "admin", "member"])]
    pub role: Option<String>,
    /// Tenant of the role [default: the whole mesh]
    #[arg(long, requires = "role")]
    pub tenant: Option<TenantName>,
    /// Lifetime of the token, at most 366d
    #[arg(long, default_value = "30d", value_name = "DURATION", value_parser = seconds)]
    pub(crate) expires_in: u64,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  portolan auth transfer --from serve-operator --dry-run\n  \
    portolan auth transfer --from alice admin-token/ci")]
pub struct TransferArgs {
    /// Credentials, such as admin-token/ci or certificate/bob [default: all of that source]
    #[arg(value_name = "CREDENTIAL")]
    pub only: Vec<String>,
    /// Their present source: a certificate's name, token:NAME or user:ISSUER:SUBJECT
    #[arg(long, value_name = "SOURCE")]
    pub from: String,
    /// List the credentials, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}
