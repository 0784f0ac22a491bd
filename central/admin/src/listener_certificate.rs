//! An ordinary server certificate for clients that do not know the mesh's CA. It is read again when its files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::Name;
use runtime::Host;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use settings::scalar::PATH;
use settings::table;
use telemetry::metrics::CertificateMetrics;

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The PEM files of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The chain, beginning with the server's certificate.
    pub certificate: PathBuf,
    /// The private key of the certificate, unencrypted.
    pub key: PathBuf,
}

table! {
    pub const CERTIFICATE_FILES = fn certificate_files(fields) -> CertificateFiles;
    /// PEM file with the chain.
    certificate: required(PATH);
    /// PEM file with the private key.
    key: required(PATH);
}

/// The last usable content of [`CertificateFiles`].
#[derive(Debug)]
pub struct ListenerCertificate {
    host: Host,
    files: CertificateFiles,
    current: ArcSwap<CertifiedKey>,
}

/// Presents the node's own certificate to clients that ask for it by name, and the listener's to all others.
#[derive(Debug)]
struct NameResolver {
    node: Name,
    of_node: Arc<dyn ResolvesServerCert>,
    of_listener: Arc<ListenerCertificate>,
}

impl ListenerCertificate {
    pub async fn load(host: &Host, files: CertificateFiles) -> Result<Arc<Self>, String> {
        let current = ArcSwap::from_pointee(read(host, &files).await?);
        Ok(Arc::new(Self { host: host.clone(), files, current }))
    }

    /// Follows the files and reports the certificate's expiry. While they are unusable, the last certificate stays.
    pub async fn watch(self: Arc<Self>, metrics: CertificateMetrics) {
        let mut last_error = None;
        loop {
            if let Some(Ok(leaf)) = self.current.load().cert.first().map(|der| mesh::pki::describe(der)) {
                metrics.set_expiry(&self.files.certificate, leaf.expires);
            }
            self.host.sleep(RELOAD_INTERVAL).await;
            let error =
                read(&self.host, &self.files).await.map(|new| self.current.store(Arc::new(new))).err();
            if let Some(error) = error.as_ref().filter(|_new| error != last_error) {
                tracing::warn!(%error, "the listener's new certificate cannot be used; the old one stays");
            }
            last_error = error;
        }
    }

    /// Adds this certificate to `of_node`, the resolver of the node named `node`.
    pub(crate) fn resolver(
        self: &Arc<Self>,
        node: Name,
        of_node: Arc<dyn ResolvesServerCert>,
    ) -> Arc<dyn ResolvesServerCert> {
        Arc::new(NameResolver { node, of_node, of_listener: Arc::clone(self) })
    }
}

impl ResolvesServerCert for ListenerCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.load_full())
    }
}

impl ResolvesServerCert for NameResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_of_node =
            |name: &str| name == mesh::tls::SERVER_NAME || name.eq_ignore_ascii_case(self.node.as_str());
        if hello.server_name().is_some_and(is_of_node) {
            return self.of_node.resolve(hello);
        }
        Some(self.of_listener.current.load_full())
    }
}

async fn read(host: &Host, files: &CertificateFiles) -> Result<CertifiedKey, String> {
    let of_chain = files.certificate.display();
    let of_key = files.key.display();
    let chain =
        runtime::read_text(host, &files.certificate).await.map_err(|error| format!("{of_chain}: {error}"))?;
    let key = runtime::read_text(host, &files.key).await.map_err(|error| format!("{of_key}: {error}"))?;
    let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<Vec<_>, _>>().ok();
    let chain = chain.filter(|chain| !chain.is_empty());
    let chain = chain.ok_or_else(|| format!("{of_chain} is not a PEM file with certificates"))?;
    let key = PrivateKeyDer::from_pem_slice(&key)
        .map_err(|_other| format!("{of_key} is not a PEM file with an unencrypted private key"))?;
    CertifiedKey::from_der(chain, key, &runtime::crypto_provider()).map_err(|error| {
        format!("the certificate in {of_chain} cannot be used with the key in {of_key}: {error}")
    })
}
