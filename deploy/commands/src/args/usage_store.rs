//! The arguments of `portolan usage store`.

use std::path::PathBuf;

use clap::Subcommand;

use super::ReportArgs;

#[derive(Debug, Subcommand)]
pub enum UsageStoreCommand {
    #[command(flatten)]
    Migration(MigrationCommand),
    /// Print the statements that create the tables in ClickHouse
    #[command(after_help = "Examples:\n  portolan usage store schema --config central.toml")]
    Schema {
        /// The configuration of a central node
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The major version of the server; needed below 23
        #[arg(long, value_name = "MAJOR")]
        server_version: Option<u32>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum MigrationCommand {
    /// Show which store has the usage, and how many receipts wait for it
    #[command(after_help = "Examples:\n  portolan usage store status")]
    Status(ReportArgs),
    /// Move receipts and totals from SQLite to ClickHouse; run it again to resume
    #[command(after_help = "Examples:\n  portolan usage store migrate")]
    Migrate(ReportArgs),
    /// Give up a migration that has not ended, and keep usage in SQLite
    #[command(after_help = "Examples:\n  portolan usage store cancel")]
    Cancel(ReportArgs),
}
