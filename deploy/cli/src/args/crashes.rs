//! Options of `portolan ledger refund`.

use base::Name;
use clap::Args;

use super::Reach;

#[derive(Debug, Args)]
pub(crate) struct RefundCrash {
    /// The edge that crashed
    pub(crate) edge: Name,
    /// The incarnation that crashed, as `portolan ledger crashes` shows
    #[arg(long)]
    pub(crate) life: u32,
    /// Why; kept with the decision
    #[arg(long)]
    pub(crate) reason: String,
    /// A name for this decision, so that a retry prints the first result
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) reach: Reach,
}
