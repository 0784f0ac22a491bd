//! Options of `portolan nodes probe`.

use std::path::PathBuf;

use clap::Args;

const EXAMPLES: &str = "Examples:
  portolan probe http://127.0.0.1:8080/readyz
  portolan nodes probe https://api.example.com/healthz --ca ca.pem --timeout 5s";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ProbeArgs {
    /// URL to GET; proxies are not used and redirects are not followed
    pub url: String,
    /// Time allowed for the name look-up, the connection and the response
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = super::regions::seconds)]
    pub timeout: u64,
    /// CA certificates (PEM) to trust besides the public ones and the system's
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}
