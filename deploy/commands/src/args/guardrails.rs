//! Options of `portolan guardrails test`.

use base::Name;
use clap::Args;

use super::ReportArgs;

#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    /// Name of the guardrail
    pub(crate) name: Name,
    /// The text, or - for standard input
    pub(crate) text: String,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
}
