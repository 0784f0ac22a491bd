//! Options of `portolan guardrails test`.

use base::Name;
use clap::Args;

use super::ReportArgs;

#[derive(Debug, Args)]
pub struct TestArgs {
    /// Name of the guardrail
    pub name: Name,
    /// The text, or - for standard input
    pub text: String,
    #[command(flatten)]
    pub report: ReportArgs,
}
