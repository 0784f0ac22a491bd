//! The options of `portolan config rollback`.

use clap::Args;

use super::{ConfirmArgs, ReportArgs};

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
