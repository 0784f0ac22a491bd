//! Options of `portolan dns`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ConfirmArgs, ReportArgs};

#[derive(Debug, Subcommand)]
pub enum DnsCommand {
    /// Serve a domain from the edges with a certificate, and print the records that delegate it
    ///
    /// This accepts the CA's terms of service. Run it again to change a setting; the others stay.
    #[command(after_help = "Examples:\n  portolan dns enable mesh.example.com --email ops@example.com")]
    Enable(Box<EnableArgs>),
    /// Show the records, the edges in the answers, and the certificate
    #[command(after_help = "Examples:\n  portolan dns status")]
    Status(ReportArgs),
    /// Stop serving the domain, and close its DNS and HTTPS ports
    #[command(after_help = "Examples:\n  portolan dns disable")]
    Disable {
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        report: ReportArgs,
    },
}

#[derive(Debug, Args)]
pub struct EnableArgs {
    /// Domain to delegate to the edges; clients use api.DOMAIN
    pub(crate) domain: String,
    /// Address for the CA's notices
    #[arg(long, value_name = "ADDRESS")]
    pub email: Option<String>,
    /// GeoIP database (.mmdb or .mmdb.gz) that locates clients [default: each name server prefers its region]
    #[arg(long, value_name = "URL")]
    pub(crate) geo_database: Option<String>,
    /// ACME directory of the CA [default: Let's Encrypt]
    #[arg(long, value_name = "URL")]
    pub(crate) acme_directory: Option<String>,
    /// PEM file of the CA that signed the directory's own certificate
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    pub(crate) acme_ca: Option<PathBuf>,
    /// Port for DNS queries [default: 53]
    #[arg(long, value_name = "PORT")]
    pub(crate) dns_port: Option<u16>,
    /// Port for clients [default: 443]
    #[arg(long, value_name = "PORT")]
    pub(crate) https_port: Option<u16>,
    /// Seconds for which resolvers may cache an answer, up to 60 [default: 30]
    #[arg(long, value_name = "SECONDS")]
    pub ttl: Option<u32>,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}
