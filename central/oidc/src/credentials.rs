//! The tables `[[issuer_credentials]]` of `central.toml`, for issuers that serve their keys only to known callers.
//!
//! They are not in the catalog, whose author could otherwise have any file of a central node sent to any server.

use std::path::PathBuf;

use egress::{HttpClient, UpstreamTls};
use runtime::Host;
use settings::scalar::{PATH, STRING};
use settings::table;

/// The token and the CAs with which one issuer's keys are fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerCredential {
    /// Equals the issuer's `jwks_url`, or its `url` if it uses discovery.
    pub url: String,
    /// A file with a bearer token.
    pub token_file: Option<PathBuf>,
    /// A file with further CAs.
    pub authorities: Option<PathBuf>,
}

table! {
    pub const CREDENTIAL = fn read_credential(fields) -> IssuerCredential;
    /// Exactly the issuer's `jwks_url`, or its `url` if it uses discovery.
    url: required(STRING);
    {
        if let Some(Err(message)) = url.as_ref().map(|url| jwt::check_url(url, true)) {
            fields.invalid("url", message);
        }
    }
    /// File with a bearer token, read for each fetch. Default: none.
    token_file: optional(PATH);
    /// PEM file with further CAs, read for each fetch. Default: none.
    authorities: optional(PATH);
}

impl IssuerCredential {
    /// Reads both files, which Kubernetes rotates, and returns a client and the token.
    pub async fn load(&self, host: &Host) -> Result<(HttpClient, Option<String>), String> {
        let http = HttpClient::new(host, Some(UpstreamTls::load(host, self.authorities.as_deref()).await?))
            .direct_if_internal();
        let Some(file) = &self.token_file else { return Ok((http, None)) };
        Ok((http, Some(egress::secret_file::read(host, file).await?)))
    }
}
