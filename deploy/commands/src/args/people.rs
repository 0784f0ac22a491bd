//! Options of `portolan people`.

use base::{ModelName, Name};
use clap::{Args, Subcommand};

use super::keys::label;
use super::login::LoginArgs;
use super::regions::seconds;
use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum People {
    /// Sign in, get a personal key, and print the settings for Claude Code, Codex and SDKs
    #[command(after_help = "Examples:\n  portolan people key --admin gateway.example.com:7500 --ca ca.pem")]
    Key {
        /// Tenant of the key [default: the only one]
        #[arg(long)]
        tenant: Option<String>,
        /// Model in the settings [default: the first that the key may request]
        #[arg(long)]
        model: Option<ModelName>,
        #[command(flatten)]
        login: LoginArgs,
    },
    /// Show your own keys, budget and latest requests
    #[command(after_help = "Examples:\n  portolan people me")]
    Me {
        /// First revoke this key of yours
        #[arg(long, value_name = "KEY")]
        revoke: Option<Name>,
        #[command(flatten)]
        team: TeamArgs,
    },
    /// Turn a tenant's personal keys on, or change their terms
    #[command(
        after_help = "Examples:\n  portolan people enable --tenant eng --group engineers --model coder --budget 100"
    )]
    Enable(Box<EnableArgs>),
    /// Refuse all personal keys of a tenant, until they are enabled again
    #[command(after_help = "Examples:\n  portolan people disable --tenant eng")]
    Disable(TeamArgs),
    /// List the holders of personal keys, with their spend
    #[command(after_help = "Examples:\n  portolan people list --tenant eng")]
    List(TeamArgs),
    /// Give one person another limit; the amount spent is kept
    #[command(
        after_help = "Examples:\n  portolan people budget ann@example.com 250\n  portolan people budget ann@example.com default"
    )]
    Budget {
        #[command(flatten)]
        who: PersonArgs,
        /// The limit, or `default`
        limit: String,
    },
    /// Revoke a person's keys, end their sessions, and give them no further key
    #[command(after_help = "Examples:\n  portolan people remove ann@example.com --yes")]
    Remove {
        #[command(flatten)]
        who: PersonArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Let a removed person get new keys
    #[command(after_help = "Examples:\n  portolan people readmit ann@example.com")]
    Readmit(PersonArgs),
}

#[derive(Debug, Args)]
pub struct TeamArgs {
    /// Tenant [default: the only one]
    #[arg(long)]
    pub tenant: Option<String>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct PersonArgs {
    /// Email address, name or subject; for someone without a key, an email address or subject:ID
    pub(crate) person: String,
    #[command(flatten)]
    pub team: TeamArgs,
}

#[derive(Debug, Args)]
pub struct EnableArgs {
    /// Issuer at which people sign in [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub issuer: Option<Name>,
    /// Group whose users get keys; repeatable
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,
    /// Claim whose users get keys, such as hd=example.com; repeatable
    #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = label)]
    pub claims: Vec<(String, String)>,
    /// Give keys to everyone who can sign in at the issuer
    #[arg(long, conflicts_with_all = ["groups", "claims"])]
    pub(crate) everyone: bool,
    /// Model, group or route that the keys may request; repeatable [default: all]
    #[arg(long = "model", value_name = "NAME", value_delimiter = ',')]
    pub(crate) models: Vec<ModelName>,
    /// Time after a person's last sign-in at which the keys lapse [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) lifetime: Option<u64>,
    /// Dollars that each person may spend; required at first
    #[arg(long, value_name = "AMOUNT")]
    pub budget: Option<String>,
    /// Window of the budget, such as day or week [default: month]
    #[arg(long, value_name = "WINDOW", requires = "budget")]
    pub(crate) budget_window: Option<String>,
    #[command(flatten)]
    pub team: TeamArgs,
}
