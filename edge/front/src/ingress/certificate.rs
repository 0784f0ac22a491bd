//! A listener's TLS certificate, replaced without a restart when its files change or central sends a new one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use base::WallMs;
use bytes::Bytes;
use runtime::{Host, StopToken};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, version};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use telemetry::metrics::CertificateMetrics;

use super::client_certificate;
use crate::config::{ClientSettings, TlsFiles};

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// A listener's certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// A file is not valid PEM of the expected kind.
    #[error("{} is not a PEM file with {wanted}", path.display())]
    Pem {
        path: PathBuf,
        /// The expected contents.
        wanted: &'static str,
    },
    /// The key is protected by a passphrase.
    #[error("the key in {} is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`", path.display())]
    Encrypted { path: PathBuf },
    /// The certificate does not match the key, or TLS cannot use them.
    #[error("the certificate in {} cannot be used with the key in {}", certificate.display(), key.display())]
    Pair {
        /// The chain's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
        source: rustls::Error,
    },
}

/// The current certificate. All clones see a change. While there is none, handshakes fail.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListenerCertificate(Arc<ArcSwapOption<CertifiedKey>>);

/// Keeps a certificate equal to its files.
#[derive(Debug)]
pub(crate) struct CertificateReloader {
    files: TlsFiles,
    pub(super) certificate: ListenerCertificate,
    read: (Bytes, Bytes),
}

impl CertificateReloader {
    pub(crate) async fn load(host: &Host, files: TlsFiles) -> Result<Self, TlsError> {
        let read = read(host, &files).await?;
        let certificate =
            ListenerCertificate(Arc::new(ArcSwapOption::from_pointee(certified(&files, &read)?)));
        Ok(Self { files, certificate, read })
    }

    /// Reloads the files until `stop`. Invalid files are logged once, and the current certificate stays in use.
    pub(crate) async fn watch(mut self, host: &Host, metrics: &CertificateMetrics, stop: &StopToken) {
        while !stop.is_requested() {
            if let Some(expires) = self.certificate.expires() {
                metrics.set_expiry(&self.files.certificate, expires);
            }
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = host.sleep(RELOAD_INTERVAL) => {}
            }
            let reloaded = self.reload(host).await;
            let files = self.files.certificate.display();
            match reloaded {
                Ok(true) => tracing::info!(%files, "the listener's certificate was renewed"),
                Ok(false) => {}
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(error, %files, "the listener's new certificate cannot be used; the old one stays");
                }
            }
        }
    }

    async fn reload(&mut self, host: &Host) -> Result<bool, TlsError> {
        let read = match read(host, &self.files).await {
            Ok(read) => read,
            // A renewal may be replacing the files right now; the next check will see them.
            Err(_absent_for_now) => return Ok(false),
        };
        if self.read == read {
            return Ok(false);
        }
        self.read = read;
        self.certificate.0.store(Some(Arc::new(certified(&self.files, &self.read)?)));
        Ok(true)
    }
}

impl ListenerCertificate {
    fn expires(&self) -> Option<WallMs> {
        let current = self.0.load_full()?;
        mesh::pki::describe(current.cert.first()?).ok().map(|leaf| leaf.expires)
    }

    pub(super) fn covers(&self, domain: &str) -> bool {
        let Some(current) = self.0.load_full() else { return false };
        let leaf = current.cert.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        leaf.zip(ServerName::try_from(domain).ok())
            .is_some_and(|(leaf, name)| rustls::client::verify_server_name(&leaf, &name).is_ok())
    }

    pub(super) fn is_missing(&self) -> bool {
        self.0.load().is_none()
    }

    /// Replaces the certificate with a PEM chain and key. Returns false, and keeps the old one, if they are unusable.
    pub(super) fn replace(&self, chain: &str, key: &str) -> bool {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>().ok();
        let pair = chain.zip(PrivateKeyDer::from_pem_slice(key.as_bytes()).ok());
        let certified = pair
            .and_then(|(chain, key)| CertifiedKey::from_der(chain, key, &runtime::crypto_provider()).ok());
        certified.map(|certified| self.0.store(Some(Arc::new(certified)))).is_some()
    }

    /// TLS over TCP: HTTP/2 or HTTP/1.1, chosen by ALPN.
    pub(crate) fn tcp_config(&self, clients: &ClientSettings) -> Result<ServerConfig, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(runtime::crypto_provider())
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])?
            .with_client_cert_verifier(client_certificate::verifier(clients.certificates))
            .with_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }

    /// TLS for QUIC: HTTP/3, without early data, because a replayed call would be billed twice.
    pub(crate) fn quic_config(&self, clients: &ClientSettings) -> Result<ServerConfig, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(runtime::crypto_provider())
            .with_protocol_versions(&[&version::TLS13])?
            .with_client_cert_verifier(client_certificate::verifier(clients.certificates))
            .with_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = vec![b"h3".to_vec()];
        Ok(config)
    }
}

impl ResolvesServerCert for ListenerCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.load_full()
    }
}

/// Checks that a listener can start with these files.
///
/// # Errors
/// The [`TlsError`] that the start would report.
pub async fn check_tls_files(host: &Host, files: &TlsFiles) -> Result<(), TlsError> {
    certified(files, &read(host, files).await?).map(drop)
}

async fn read(host: &Host, files: &TlsFiles) -> Result<(Bytes, Bytes), TlsError> {
    Ok((read_file(host, &files.certificate).await?, read_file(host, &files.key).await?))
}

async fn read_file(host: &Host, path: &Path) -> Result<Bytes, TlsError> {
    runtime::read_text(host, path).await.map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

fn certified(files: &TlsFiles, (chain, key): &(Bytes, Bytes)) -> Result<CertifiedKey, TlsError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<_, _>>()
        .map_err(|_no_pem| TlsError::Pem { path: files.certificate.clone(), wanted: "certificates" })?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_no_pem| {
        let path = files.key.clone();
        // PKCS #8 has the word in its label, and OpenSSL's older format in a header.
        match memchr::memmem::find(key, b"ENCRYPTED") {
            Some(_at) => TlsError::Encrypted { path },
            None => TlsError::Pem { path, wanted: "a private key" },
        }
    })?;
    if chain.is_empty() {
        return Err(TlsError::Pem { path: files.certificate.clone(), wanted: "certificates" });
    }
    CertifiedKey::from_der(chain, key, &runtime::crypto_provider()).map_err(|source| TlsError::Pair {
        certificate: files.certificate.clone(),
        key: files.key.clone(),
        source,
    })
}
