//! The admin client without a certificate: its trust in the server, and its bearer token.

use std::path::Path;
use std::sync::Arc;

use http::HeaderValue;
use http::header::AUTHORIZATION;
use http::request::Builder;
use runtime::Host;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio_rustls::TlsConnector;

use super::{ALPN, AdminClient, ServerTrust};
use crate::context::session::StoredSession;
use crate::failure::{CliError, ExitReason};
use crate::files;

/// The source of a client's `Authorization` header.
pub enum Bearer {
    None,
    Fixed(String),
    Session(StoredSession),
}

impl AdminClient {
    /// Creates a client that presents no certificate. It trusts only the CAs in the file `ca`, or else the system's.
    pub fn without_certificate(
        host: &Host,
        nodes: &[String],
        ca: Option<&Path>,
        bearer: Bearer,
    ) -> Result<Self, CliError> {
        let mut roots = RootCertStore::empty();
        let mut trust = Vec::new();
        if let Some(path) = ca {
            let text = files::read(path)?;
            roots.add_parsable_certificates(
                CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok),
            );
            if roots.is_empty() {
                let message = format!("{} is not a PEM file with CA certificates", path.display());
                return Err(CliError::new(ExitReason::Invalid, message));
            }
            // The file may be the mesh's CA or that of a listener certificate.
            let of_mesh = mesh::tls::anonymous_config(host, roots.clone(), ALPN).map_err(CliError::local)?;
            trust.push(ServerTrust::Mesh(TlsConnector::from(Arc::new(of_mesh))));
        } else {
            let system = host.environment().authorities().iter();
            roots.add_parsable_certificates(system.map(|der| CertificateDer::from(der.as_ref())));
        }
        let by_name = ClientConfig::builder_with_provider(runtime::crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(CliError::local)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        trust.push(ServerTrust::HostName(TlsConnector::from(Arc::new(by_name))));
        Ok(Self::with_trust(host, nodes, trust, Some(bearer)))
    }

    /// The token for the next request. A session renews the one that central `refused`.
    pub(super) async fn token(&self, refused: Option<&str>) -> Result<Option<String>, CliError> {
        let token = match &self.bearer {
            None | Some(Bearer::None) => return Ok(None),
            Some(Bearer::Fixed(token)) => token.clone(),
            Some(Bearer::Session(session)) => Box::pin(session.access_token(&self.host, refused)).await?,
        };
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let message = "the token has a space or a character that is not ASCII";
            return Err(
                CliError::new(ExitReason::Usage, message).hint("give the token alone, without `Bearer`")
            );
        }
        Ok(Some(token))
    }

    /// Replaces a token that central refused. Returns false if there is no other.
    pub(super) async fn renew(&self, token: &mut Option<String>) -> Result<bool, CliError> {
        let renewed = self.token(token.as_deref()).await?;
        Ok(std::mem::replace(token, renewed) != *token)
    }
}

pub(super) fn authorize(request: Builder, token: Option<&str>) -> Builder {
    match token.and_then(|token| HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok()) {
        Some(value) => request.header(AUTHORIZATION, value),
        None => request,
    }
}
