//! Options of `portolan config delete` and `portolan config edit`.

use clap::Args;

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Kind of object, such as tenant, key, model, route, budget, guardrail or prompt
    pub kind: String,
    /// Names of the objects; an app is TENANT/APP
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub edit: EditArgs,
}

#[derive(Debug, Args)]
pub struct SetArgs {
    /// Kind of object, such as tenant, key, model, route, budget, guardrail or prompt
    pub kind: String,
    /// Name of the object; an app is TENANT/APP
    pub name: String,
    /// Field, as `get` prints it, and its new value in YAML; null removes the field
    #[arg(required = true, value_name = "PATH=VALUE")]
    pub fields: Vec<String>,
    #[command(flatten)]
    pub edit: EditArgs,
}

#[derive(Debug, Args)]
pub struct EditArgs {
    /// Validate and show the change without making it
    #[arg(long)]
    pub dry_run: bool,
    /// Description of the change, for the history [default: the objects and fields]
    #[arg(long)]
    pub note: Option<String>,
    /// Make the change only if the configuration has this version
    #[arg(long)]
    pub base: Option<u64>,
    #[command(flatten)]
    pub report: ReportArgs,
}
