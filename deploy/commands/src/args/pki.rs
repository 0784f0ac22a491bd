//! Options of `portolan nodes pki`.

use std::path::PathBuf;

use base::{Name, RegionName, Role};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum Pki {
    /// Create the certificate authorities (CAs) of a new mesh
    Init {
        /// Directory for the CAs. Keep it offline: anyone who has it can join the mesh
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Name of the mesh
        #[arg(long)]
        mesh: Name,
        /// Validity of the CAs, in days
        #[arg(long, default_value_t = 3650)]
        days: u32,
    },
    /// Issue mTLS credentials for a node or an operator
    Issue {
        /// CA directory, created by `portolan nodes pki init`
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Role: central, edge or operator
        #[arg(long)]
        role: Role,
        /// Region of the node or operator
        #[arg(long)]
        region: RegionName,
        /// Name of the node or operator, unique in the mesh
        #[arg(long)]
        node: Name,
        /// Output directory for node.pem, node.key and ca.pem
        #[arg(long)]
        out: PathBuf,
        /// Validity of the certificate, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
    },
    /// Issue a TLS certificate for a client-facing listener
    Listener {
        /// CA directory, created by `portolan nodes pki init`
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// DNS name or IP address that clients connect to; can be repeated
        #[arg(long = "name", required = true)]
        names: Vec<String>,
        /// Output directory for listener.pem and listener.key
        #[arg(long)]
        out: PathBuf,
        /// Validity of the certificate, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
    },
    /// Renew credentials in place with a new key; running nodes reload them within seconds
    Rotate {
        /// CA directory, created by `portolan nodes pki init`
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Credential directories to renew, each with node.pem, node.key and ca.pem
        #[arg(long, num_args = 1.., required_unless_present = "authority")]
        credentials: Vec<PathBuf>,
        /// Only update ca.pem; after --authority, do this for every node before renewing certificates
        #[arg(long)]
        trust_only: bool,
        /// Create a new CA; the old CA remains trusted
        #[arg(long, conflicts_with_all = ["credentials", "trust_only"])]
        authority: bool,
        /// Validity of the new certificates, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
    },
    /// Have any member issue an operator's credentials, without the CA directory
    Operator {
        /// Name of the operator, who has the roles of the bindings that list this name
        name: Name,
        /// Output directory for node.pem, node.key and ca.pem
        #[arg(long)]
        out: PathBuf,
        /// Validity of the certificate, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
        #[command(flatten)]
        report: super::ReportArgs,
    },
    /// Have any member renew your own certificate, if you are an admin
    Renew {
        /// Validity of the certificate, in days
        #[arg(long, default_value_t = 90)]
        days: u32,
        #[command(flatten)]
        report: super::ReportArgs,
    },
    /// Hand the CA to central, so that nodes can join by token and renew their certificates
    Delegate(super::identities::DelegateArgs),
    /// Add a key for encrypting provider credentials at central; the newest encrypts, all decrypt
    SealKey {
        /// Key file to create or extend; set it as `seal_keys` on every central node
        #[arg(long)]
        out: PathBuf,
    },
    /// Show the subject, validity, issuer and fingerprint of certificates
    Show {
        /// PEM certificate files, or directories that contain them
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
}
