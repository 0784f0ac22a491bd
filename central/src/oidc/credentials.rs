//! The tables `[[issuer_credentials]]` of `central.toml`, for issuers that serve their keys only to known callers.
//!
//! They are not in the catalog, whose author could otherwise have any file of a central node sent to any server.

use std::path::PathBuf;

use egress::{HttpClient, UpstreamTls};
use runtime::Host;
use settings::{FieldReader, path, text};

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

impl IssuerCredential {
    pub(crate) fn read(fields: &mut FieldReader<'_, '_>) -> Option<Self> {
        let url = fields.required("url", text);
        if let Some(Err(message)) = url.as_ref().map(|url| jwt::check_url(url, true)) {
            fields.invalid("url", message);
        }
        let token_file = fields.optional("token_file", path);
        let authorities = fields.optional("authorities", path);
        Some(Self { url: url?, token_file: token_file?, authorities: authorities? })
    }

    /// Reads both files, which Kubernetes rotates, and returns a client and the token.
    pub(crate) async fn load(&self, host: &Host) -> Result<(HttpClient, Option<String>), String> {
        let http = HttpClient::new(host, Some(UpstreamTls::load(host, self.authorities.as_deref()).await?))
            .direct_if_internal();
        let Some(file) = &self.token_file else { return Ok((http, None)) };
        let token =
            runtime::read_text(host, file).await.map_err(|error| format!("{}: {error}", file.display()))?;
        Ok((http, Some(String::from_utf8_lossy(&token).into_owned())))
    }
}
