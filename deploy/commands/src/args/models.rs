//! Options of `portolan models`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum ModelsCommand {
    /// List the known models of a provider with their prices, or the models of your own server
    Available {
        /// A preset, such as openai, or the URL of a server
        source: String,
        #[command(flatten)]
        reach: super::AdminArgs,
    },
    /// Check a model with real requests through the mesh; exits with 6 if a check fails, and 7 if one is inconclusive
    Verify(super::VerifyArgs),
    /// Print the definition of each built-in `preset`
    Presets,
    /// Print what each model accepts: its declared traits, completed by its service, family and dialect
    Traits {
        /// YAML file with models, as for `apply` or from `get`; can be repeated
        #[arg(short, long = "file", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Test mappings against recorded requests and responses; exits with 6 if a fixture fails
    Test {
        /// YAML file with models, as for `apply`; can be repeated
        #[arg(short, long = "file", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// YAML file with the fixtures
        fixtures: PathBuf,
    },
}
