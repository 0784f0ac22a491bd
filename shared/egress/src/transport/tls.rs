//! TLS to upstreams, trusting the public CAs, those of the system, and any that an operator adds.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use runtime::{ByteStream, Host};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio_rustls::TlsConnector;

/// The TLS client configuration for upstreams. Cheap to clone.
#[derive(Clone)]
pub struct UpstreamTls {
    config: Arc<ClientConfig>,
}

/// The CA certificates for upstreams are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid CA certificates for upstreams: {0}")]
pub struct TlsConfigError(String);

impl UpstreamTls {
    /// Trusts the public CAs, those in the CA store of `host`, and the certificates in `pem`.
    ///
    /// # Errors
    /// [`TlsConfigError`] if `pem` contains an invalid certificate.
    pub fn new(host: &Host, pem: &[u8]) -> Result<Self, TlsConfigError> {
        let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        // System stores often hold old certificates that do not parse.
        roots.add_parsable_certificates(
            host.environment().authorities().iter().map(|der| CertificateDer::from(der.as_ref())),
        );
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| TlsConfigError(error.to_string()))?;
            roots.add(certificate).map_err(|error| TlsConfigError(error.to_string()))?;
        }
        let mut config = ClientConfig::builder_with_provider(runtime::crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsConfigError(error.to_string()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self { config: Arc::new(config) })
    }

    /// The problem of a `file` of CAs whose content, `pem`, has no certificate.
    pub fn missing_certificate(file: &Path, pem: &[u8]) -> Option<String> {
        let is_missing = CertificateDer::pem_slice_iter(pem).next().is_none();
        is_missing.then(|| format!("{} holds no PEM certificate, so it adds no CA", file.display()))
    }

    /// Reads and checks a PEM file of CAs, and returns the same host with them in its CA store.
    ///
    /// # Errors
    /// A message that names the file.
    pub async fn add_to_host(host: &Host, file: Option<&Path>) -> Result<Host, String> {
        let Some(file) = file else { return Ok(host.clone()) };
        let pem = runtime::read_text(host, file).await;
        let failed = |why: &dyn fmt::Display| format!("{}: {why}", file.display());
        let pem = pem.map_err(|error| failed(&error))?;
        Self::new(host, &pem).map_err(|error| failed(&error))?;
        if let Some(problem) = Self::missing_certificate(file, &pem) {
            tracing::warn!("{problem}");
        }
        let mut authorities = host.environment().authorities().to_vec();
        authorities
            .extend(CertificateDer::pem_slice_iter(&pem).flatten().map(|der| Bytes::copy_from_slice(&der)));
        Ok(host.clone().with_environment(host.environment().clone().with_authorities(authorities)))
    }

    /// Trusts the public CAs, those in the CA store of `host`, and those in a PEM file.
    ///
    /// # Errors
    /// A message that names the file.
    pub async fn load(host: &Host, file: Option<&Path>) -> Result<Self, String> {
        Self::new(&Self::add_to_host(host, file).await?, &[]).map_err(|error| error.to_string())
    }

    /// Returns a configuration that does not offer HTTP/2.
    pub(crate) fn http1_only(&self) -> Self {
        let mut config = (*self.config).clone();
        config.alpn_protocols.retain(|protocol| protocol != b"h2");
        Self { config: Arc::new(config) }
    }

    /// Performs the TLS handshake with `host`, for a protocol other than HTTP.
    ///
    /// # Errors
    /// If the handshake fails or the certificate is not trusted.
    pub async fn handshake_without_alpn(
        &self,
        stream: ByteStream,
        host: &str,
    ) -> std::io::Result<ByteStream> {
        let mut config = (*self.config).clone();
        config.alpn_protocols.clear();
        let plain = Self { config: Arc::new(config) };
        Ok(plain.handshake(stream, host).await?.0)
    }

    /// Performs the TLS handshake with `host`. The flag is whether ALPN selected HTTP/2.
    pub(crate) async fn handshake(
        &self,
        stream: ByteStream,
        host: &str,
    ) -> std::io::Result<(ByteStream, bool)> {
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await?;
        let h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok((Box::new(stream), h2))
    }
}

impl fmt::Debug for UpstreamTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}
