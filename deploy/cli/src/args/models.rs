//! Options of `portolan models`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ModelsCommand {
    /// Print what each `preset` stands for
    Presets,
    /// Hold mappings against recorded requests and answers; exit with 6 when a fixture fails
    Test {
        /// A file with models, as for `apply`; may be repeated
        #[arg(short, long = "file", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// The file of fixtures
        fixtures: PathBuf,
    },
}
