//! Options of the commands that import prices and other gateways' configuration.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ReportArgs;

#[derive(Debug, Subcommand)]
pub enum PricesCommand {
    /// Add the price, context and output cap from a public catalogue to hosted models that lack them
    Import(PricesImportArgs),
    /// Compare configured prices with public catalogues, and the catalogues with each other
    #[command(after_help = "Examples:
  portolan models prices check --from models.dev --from litellm
  portolan models prices check -f portolan.yaml --from api.json")]
    Check(PricedModelArgs),
    /// Give models the prices and limits of this release's model catalogue, or of a public one; typed ones stay
    Update(PricesUpdateArgs),
}

#[derive(Debug, Args)]
pub struct PricesUpdateArgs {
    /// Only these models
    #[arg(value_name = "MODEL")]
    pub models: Vec<String>,
    /// Catalogue: a file, a URL, or models.dev, genai-prices or litellm for its public URL; can be repeated
    #[arg(long, value_name = "SOURCE")]
    pub from: Vec<String>,
    /// Keep running, and repeat the update at this interval, such as 24h
    #[arg(long, value_name = "DURATION", value_parser = super::regions::seconds, requires = "from")]
    pub every: Option<u64>,
    /// Accept implausible rates and limits, such as those that change more than tenfold
    #[arg(long, requires = "from")]
    pub allow_large_changes: bool,
    /// Show the changes without making them
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
pub struct PricedModelArgs {
    /// Only these models; `MODEL=PROVIDER/ID` names the catalogue's entry for a model
    #[arg(value_name = "MODEL")]
    pub models: Vec<String>,
    /// Catalogue: a file, a URL, or models.dev, genai-prices or litellm for its public URL; can be repeated
    #[arg(long, value_name = "SOURCE", default_value = "models.dev")]
    pub from: Vec<String>,
    /// Configuration file, directory, or - for standard input; can be repeated. Without it, the mesh's models are used
    #[arg(short = 'f', long = "file")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub report: ReportArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  portolan models prices import -f portolan.yaml --write
  portolan models prices import -f portolan.yaml --write prod-gpt=azure/gpt-4.1
  portolan models prices import --update --from genai-prices | portolan config plan -f -")]
pub struct PricesImportArgs {
    #[command(flatten)]
    pub chosen: PricedModelArgs,
    /// Change the files instead of printing them
    #[arg(long, short, requires = "files")]
    pub write: bool,
    /// Also add a new version to each price that differs from the catalogue
    #[arg(long)]
    pub update: bool,
    /// Accept prices of zero, which no budget in usd limits
    #[arg(long)]
    pub allow_zero: bool,
    /// Import a price although the catalogue lists a charge that it cannot express
    #[arg(long)]
    pub allow_partial: bool,
}

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    #[command(
        about = "Convert LiteLLM's config.yaml and its exported keys, teams and budgets, and grade every field"
    )]
    Litellm(ImportLitellmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  portolan config import litellm config.yaml
  portolan config import litellm config.yaml keys.json teams.json budgets.json --dry-run")]
pub struct ImportLitellmArgs {
    /// config.yaml, and exports of models, keys, teams, users and budgets as JSON or CSV, in any order
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// File to create. Literal provider secrets go to a directory beside it
    #[arg(long, short, value_name = "FILE", default_value = "portolan.yaml")]
    pub out: PathBuf,
    /// Price catalogue to prefer to the built-in one, as for `prices import --from`; can be repeated
    #[arg(long, value_name = "SOURCE")]
    pub prices: Vec<String>,
    /// Import keys although the restriction in this field, such as aliases, is then not enforced; can be repeated
    #[arg(long, value_name = "FIELD", value_delimiter = ',')]
    pub waive: Vec<String>,
    /// Region that keeps the content log and calls MCP servers
    #[arg(long, default_value = "local")]
    pub region: String,
    /// Print the report and write nothing
    #[arg(long)]
    pub dry_run: bool,
    /// List every field with its place, also those that are converted exactly
    #[arg(long)]
    pub all: bool,
    /// Print the report of all fields as JSON
    #[arg(long)]
    pub json: bool,
}
