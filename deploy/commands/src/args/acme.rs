//! The ACME options of `portolan serve`.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};

use clap::Args;
use serde_json::json;

/// The name of the certificate in the nodes' settings and in the status.
const CERTIFICATE: &str = "serve";

#[derive(Debug, Args)]
#[command(next_help_heading = "Certificate by ACME")]
pub struct AcmeArgs {
    /// Serve HTTPS on --listen with a certificate for this domain, obtained and renewed by HTTP-01; can be repeated
    #[arg(long, value_name = "DOMAIN", value_parser = domain, value_delimiter = ',', conflicts_with = "tls_cert")]
    #[arg(requires_all = ["listen", "acme_directory", "acme_accept_terms"])]
    acme_domain: Vec<String>,
    #[arg(long, value_name = "URL", value_parser = central_core::yaml::integrations::parse_directory, requires = "acme_domain")]
    #[arg(help = "Directory of the CA, such as https://acme-v02.api.letsencrypt.org/directory")]
    acme_directory: Option<String>,
    /// Accept the CA's terms of service
    #[arg(long, requires = "acme_domain")]
    acme_accept_terms: bool,
    /// Address that answers only the CA's challenges; the domain's port 80 must reach it [default: 0.0.0.0:80]
    #[arg(long, value_name = "ADDR", value_parser = super::serve::listen_address, requires = "acme_domain")]
    acme_listen: Option<SocketAddr>,
}

impl AcmeArgs {
    /// The lines of `edge.toml` that follow the client listener's address; empty without ACME.
    pub fn edge_settings(&self) -> String {
        if self.acme_domain.is_empty() {
            return String::new();
        }
        let listen = self.acme_listen.unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, 80).into());
        format!(
            "tls = {{ acme = \"{CERTIFICATE}\" }}\n[[ingress]]\nlisten = \"{listen}\"\nchallenges_only = true\n"
        )
    }

    /// The `acme` table of `central.toml` on one line; empty without ACME.
    pub fn central_settings(&self) -> String {
        let mut line = String::new();
        if let Some(directory) = &self.acme_directory {
            // JSON's strings and lists are valid in TOML.
            let directory = json!(directory);
            let domains = json!(self.acme_domain);
            let accepted = self.acme_accept_terms;
            let _infallible = writeln!(
                line,
                "acme = {{ directory = {directory}, accept_terms = {accepted}, certificates = [\
                 {{ name = \"{CERTIFICATE}\", domains = {domains}, challenge = \"http-01\" }}] }}"
            );
        }
        line
    }
}

fn domain(text: &str) -> Result<String, String> {
    if text.starts_with('*') {
        return Err("a wildcard needs DNS-01 and GeoDNS; see docs/operate/certificates.md#acme".to_owned());
    }
    central_core::yaml::integrations::parse_domain(text)
}
