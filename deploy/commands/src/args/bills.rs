//! Options of `portolan usage bills`.

use std::path::PathBuf;

use base::Name;
use clap::{Args, Subcommand};

use super::{OutputFormat, ReportArgs};
use crate::bills::{DateOrder, DecimalMark, Tolerance};

#[derive(Debug, Subcommand)]
pub enum BillsCommand {
    /// Compare a provider's bill with recorded usage, line by line; exits with 6 on any mismatch
    Check(BillsCheckArgs),
}

#[derive(Debug, Args)]
pub struct BillsCheckArgs {
    /// CSV export of OpenAI, Anthropic, Azure or AWS, or a file with these columns: day or hour, model, key, requests, `input_tokens`, `uncached_input_tokens`,
    /// `cached_tokens`, `output_tokens`, cost (in dollars)
    pub file: PathBuf,
    /// Provider that issued the bill
    #[arg(long)]
    pub provider: Name,
    /// First day or hour to compare, in UTC [default: the first in the bill]
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Day or hour at which to stop, exclusive [default: the end of the last in the bill]
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Allowed difference between billed and recorded values, in percent
    #[arg(long, value_name = "PERCENT", default_value = "0")]
    pub(crate) tolerance: Tolerance,
    /// Map a column to its name in the bill, such as cost=Amount; can be repeated
    #[arg(long, value_name = "OURS=THEIRS")]
    pub column: Vec<String>,
    /// Column of the bill to ignore; can be repeated
    #[arg(long, value_name = "THEIRS")]
    pub(crate) ignore: Vec<String>,
    /// Map a model name in the bill to a configured model; can be repeated
    #[arg(long, value_name = "THEIRS=OURS")]
    pub(crate) model: Vec<String>,
    /// Order of dates that do not begin with the year
    #[arg(long, value_enum, value_name = "ORDER")]
    pub(crate) date_order: Option<DateOrder>,
    /// Decimal mark of the bill's numbers [default: as the bill shows]
    #[arg(long, value_enum, value_name = "MARK")]
    pub decimal: Option<DecimalMark>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub format: OutputFormat,
    #[command(flatten)]
    pub report: ReportArgs,
}

impl BillsCheckArgs {
    /// The format selected by `--format` or `--json`.
    pub const fn format(&self) -> OutputFormat {
        if self.report.json { OutputFormat::Json } else { self.format }
    }
}
