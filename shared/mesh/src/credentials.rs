//! A node's mTLS certificate, key and CA certificates, read from files and rotated without a restart.
//!
//! New files are applied atomically or not at all: the key must match the certificate, which must be valid under the CA
//! file and name the running node. Later handshakes use the new files; existing connections stay open.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use arc_swap::{ArcSwap, Guard};
use base::{Backoff, WallMs};
use bytes::Bytes;
use ring::hmac;
use runtime::{Host, Lock, StopToken};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use wire::identity::IssuerTerms;

use crate::pki::describe;
use crate::tls::chain_rejection;
use crate::{IdentityError, NodeIdentity, PeerDirectory, PeerRejection, pki};

/// File name of the node's certificate chain.
pub const CERTIFICATE_FILE: &str = "node.pem";
/// File name of the node's private key.
pub const KEY_FILE: &str = "node.key";
/// File name of the trusted CA certificates. During a CA rotation it has both the old and the new one.
pub const CA_FILE: &str = "ca.pem";

/// File name, in a node's data directory, of a renewed certificate that could not replace a read-only `node.pem`.
const RENEWED_FILE: &str = "renewed.pem";

/// How often the files are re-read. A change takes effect within two intervals.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Loading a certificate with less validity left logs a warning.
const EXPIRES_SOON: Duration = Duration::from_secs(3 * 24 * 3600);

/// Interval between checks of the certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The delay between two attempts to renew.
const RETRY_DELAY: Backoff = Backoff { first: CHECK_INTERVAL, cap: Duration::from_secs(300) };

/// A node's mTLS credentials. Cheap to clone; all clones see a reload.
#[derive(Clone)]
pub struct NodeCredentials {
    shared: Arc<CredentialsInner>,
}

/// The current keyring and its directory, shared by all clones of `NodeCredentials`.
struct CredentialsInner {
    host: Host,
    dir: Option<PathBuf>,
    /// Path of [`RENEWED_FILE`]; `None` without a data directory.
    renewed: Option<PathBuf>,
    current: ArcSwap<Keyring>,
    /// The files last examined, so that an invalid set is reported once.
    seen: Lock<PemFiles>,
}

/// One consistent set of credentials.
pub(crate) struct Keyring {
    pub(crate) identity: NodeIdentity,
    pub(crate) certified: Arc<CertifiedKey>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    pub(crate) clients: Arc<dyn ClientCertVerifier>,
    expires: WallMs,
    key: PrivateKeyDer<'static>,
}

/// The unparsed contents of the certificate, key and CA files.
#[derive(Clone, PartialEq, Eq)]
struct PemFiles {
    certificate: Bytes,
    key: Bytes,
    authorities: Bytes,
}

/// A node's credentials are unreadable or invalid.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    /// A renewed certificate cannot be stored.
    #[error("cannot write {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
    /// A file is not valid PEM of the expected kind.
    #[error("{file} is not usable PEM: {why}")]
    Pem {
        /// The file name.
        file: &'static str,
        /// The parser's error message.
        why: String,
    },
    /// The key does not belong to the certificate.
    #[error("node.key does not belong to node.pem: {0}")]
    Key(String),
    /// The certificate has no valid node identity.
    #[error("node.pem: {0}")]
    Identity(#[from] IdentityError),
    /// The certificate is not valid under the trusted CAs.
    #[error("node.pem is not valid under ca.pem: {0}")]
    Invalid(PeerRejection),
    /// The new certificate names a different node from the running one.
    #[error("node.pem now names {found}, this node runs as {running}")]
    OtherNode {
        /// The identity in the file.
        found: Box<NodeIdentity>,
        /// The identity of the running node.
        running: Box<NodeIdentity>,
    },
}

impl NodeCredentials {
    /// Reads `node.pem`, `node.key` and `ca.pem` in `dir`.
    ///
    /// # Errors
    /// [`CredentialsError`] with the file and the cause.
    pub async fn load(host: &Host, dir: &Path) -> Result<Self, CredentialsError> {
        let files = PemFiles::read(host, dir, None).await?;
        Self::new(host, Some(dir.to_owned()), None, files)
    }

    /// As [`NodeCredentials::load`], for a node with the data directory `data`. If `dir` is read-only, renewed certificates
    /// are kept there.
    ///
    /// # Errors
    /// [`CredentialsError`] with the file and the cause.
    pub async fn load_node(host: &Host, dir: &Path, data: &Path) -> Result<Self, CredentialsError> {
        let renewed = data.join(RENEWED_FILE);
        let files = PemFiles::read(host, dir, Some(&renewed)).await?;
        Self::new(host, Some(dir.to_owned()), Some(renewed), files)
    }

    /// Creates credentials from PEM strings.
    ///
    /// # Errors
    /// [`CredentialsError`] if they are invalid.
    pub fn from_pem(
        host: &Host,
        certificate: &str,
        key: &str,
        authorities: &str,
    ) -> Result<Self, CredentialsError> {
        let files = PemFiles {
            certificate: Bytes::copy_from_slice(certificate.as_bytes()),
            key: Bytes::copy_from_slice(key.as_bytes()),
            authorities: Bytes::copy_from_slice(authorities.as_bytes()),
        };
        Self::new(host, None, None, files)
    }

    fn new(
        host: &Host,
        dir: Option<PathBuf>,
        renewed: Option<PathBuf>,
        files: PemFiles,
    ) -> Result<Self, CredentialsError> {
        let keyring = Keyring::parse(&files, host.wall())?;
        keyring.log_expiry(host.wall());
        let shared = CredentialsInner {
            host: host.clone(),
            dir,
            renewed,
            current: ArcSwap::from_pointee(keyring),
            seen: Lock::new(files),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// This node's identity.
    pub fn identity(&self) -> NodeIdentity {
        self.keyring().identity.clone()
    }

    /// When the certificate expires.
    pub fn expires(&self) -> WallMs {
        self.keyring().expires
    }

    /// The certificate in force.
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.keyring().certified.cert.first().cloned().unwrap_or_else(|| Vec::new().into())
    }

    /// Whether a CA certificate is among the trusted ones.
    pub fn trusts(&self, authority: &[u8]) -> bool {
        self.keyring().authorities.iter().any(|trusted| trusted.as_ref() == authority)
    }

    /// Tells the mesh from others of the same name: a digest of its first trusted CA certificate.
    pub fn mesh_fingerprint(&self) -> u64 {
        let keyring = self.keyring();
        let digest = ring::digest::digest(
            &ring::digest::SHA256,
            keyring.authorities.first().map_or(&[], AsRef::as_ref),
        );
        digest.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    /// A secret key for `purpose`, derived from the node's private key with HMAC-SHA256. It changes when that key is replaced.
    pub fn derive_key(&self, purpose: &[u8]) -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.keyring().secret()), purpose);
        let mut key = [0; 32];
        key.iter_mut().zip(tag.as_ref()).for_each(|(byte, derived)| *byte = *derived);
        key
    }

    /// Reloads the files when they change, until `stop`. Invalid files are reported once and ignored.
    pub async fn watch(&self, stop: StopToken) {
        let mut before = None;
        loop {
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = self.shared.host.sleep(RELOAD_INTERVAL) => {}
            }
            // A rotation replaces three files one by one, so wait until two reads agree.
            let now = self.read().await.ok();
            if let Some(files) = now.clone().filter(|_files| now == before)
                && let Err(error) = self.install(files)
            {
                tracing::warn!(%error, "rejected the new certificate files; keeping the previous ones");
            }
            before = now;
        }
    }

    /// Reloads the files now. Returns true if new ones took effect. Files that were rejected before are not checked
    /// again.
    ///
    /// # Errors
    /// [`CredentialsError`] if the files are unreadable or invalid. The old credentials stay in effect.
    pub async fn reload(&self) -> Result<bool, CredentialsError> {
        let files = self.read().await?;
        self.install(files)
    }

    /// Stores a renewed certificate and puts it in force. Nothing is written unless it fits the key and the trusted CAs.
    pub(crate) async fn install_renewed(&self, certificate: &str) -> Result<(), CredentialsError> {
        let certificate = Bytes::copy_from_slice(certificate.as_bytes());
        let files = PemFiles { certificate: certificate.clone(), ..self.read().await? };
        self.parse_own(&files)?;
        if let Some(dir) = &self.shared.dir {
            let disk = self.shared.host.disk().as_ref();
            let mut path = dir.join(CERTIFICATE_FILE);
            let mut written = runtime::write_atomic(disk, &path, certificate.clone()).await;
            match &self.shared.renewed {
                // The file exists only if the directory was read-only at an earlier renewal.
                Some(renewed) if written.is_ok() => drop(disk.remove(renewed).await),
                Some(renewed) => {
                    path.clone_from(renewed);
                    written = runtime::write_atomic(disk, &path, certificate).await;
                }
                None => {}
            }
            written.map_err(|source| CredentialsError::Write { path, source })?;
        }
        self.install(files).map(drop)
    }

    async fn read(&self) -> Result<PemFiles, CredentialsError> {
        match &self.shared.dir {
            Some(dir) => PemFiles::read(&self.shared.host, dir, self.shared.renewed.as_deref()).await,
            None => Ok(self.shared.seen.lock().clone()),
        }
    }

    fn install(&self, files: PemFiles) -> Result<bool, CredentialsError> {
        let mut seen = self.shared.seen.lock();
        if *seen == files {
            return Ok(false);
        }
        *seen = files;
        let keyring = self.parse_own(&seen)?;
        keyring.log_expiry(self.shared.host.wall());
        self.shared.current.store(Arc::new(keyring));
        Ok(true)
    }

    /// Parses files that must name the running node.
    fn parse_own(&self, files: &PemFiles) -> Result<Keyring, CredentialsError> {
        let keyring = Keyring::parse(files, self.shared.host.wall())?;
        let running = self.identity();
        if keyring.identity != running {
            let found = Box::new(keyring.identity);
            return Err(CredentialsError::OtherNode { found, running: Box::new(running) });
        }
        Ok(keyring)
    }

    pub(crate) fn host(&self) -> &Host {
        &self.shared.host
    }

    pub(crate) fn keyring(&self) -> Guard<Arc<Keyring>> {
        self.shared.current.load()
    }

    /// Calls `request` for a new certificate whenever one is due, and installs it. `report` periodically receives the expiry
    /// of the certificate in force.
    ///
    /// A renewal keeps the private key, so that it replaces a single file and no crash can separate key and certificate.
    pub async fn keep_renewed<F: Future<Output = Result<String, String>>>(
        &self,
        directory: &PeerDirectory,
        request: impl Fn() -> F,
        report: impl Fn(WallMs),
    ) -> ! {
        let host = self.host();
        let mut next_try = host.now();
        let mut delay = RETRY_DELAY.first;
        loop {
            report(self.expires());
            host.sleep(CHECK_INTERVAL).await;
            if !directory.current().issuer.as_ref().is_some_and(|terms| self.is_due(terms)) {
                (next_try, delay) = (host.now(), RETRY_DELAY.first);
            } else if host.now() >= next_try {
                let renewed = match request().await {
                    Ok(certificate) => {
                        self.install_renewed(&certificate).await.map_err(|error| error.to_string())
                    }
                    Err(why) => Err(why),
                };
                if let Err(why) = renewed {
                    let hours_left = self.expires().since(host.wall()).as_secs() / 3_600;
                    tracing::warn!(%why, hours_left, "cannot renew the node's certificate; retrying");
                }
                // A success may leave the certificate due as well, because none outlasts the CA.
                (next_try, delay) = (host.now() + delay, RETRY_DELAY.after(delay));
            }
        }
    }

    /// Whether less than half of central's validity remains, or the certificate is from a CA that central's has replaced.
    fn is_due(&self, terms: &IssuerTerms) -> bool {
        let now = self.host().wall();
        let certificate = self.certificate();
        let is_older = describe(&certificate).is_ok_and(|info| info.issued() <= terms.since);
        self.expires().since(now) < Duration::from_secs(terms.validity_s.into()) / 2
            || (is_older && !pki::is_signed_by(&certificate, &terms.authorities, now))
    }
}

impl fmt::Debug for NodeCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.keyring().identity)
    }
}

impl PemFiles {
    async fn read(host: &Host, dir: &Path, renewed: Option<&Path>) -> Result<Self, CredentialsError> {
        let mut certificate = read(host, dir, CERTIFICATE_FILE).await?;
        if let Some(path) = renewed
            && let Ok(renewed) = host.disk().read(path).await
            && is_renewal(&renewed, &certificate)
        {
            certificate = renewed;
        }
        Ok(Self {
            certificate,
            key: read(host, dir, KEY_FILE).await?,
            authorities: read(host, dir, CA_FILE).await?,
        })
    }
}

/// Whether `renewed` continues `original`, both in PEM. It does not once an operator has issued another certificate.
fn is_renewal(renewed: &[u8], original: &[u8]) -> bool {
    let lineage = |pem: &[u8]| {
        let info = describe(&CertificateDer::from_pem_slice(pem).ok()?).ok()?;
        Some((info.begins, info.public_key))
    };
    lineage(renewed).is_some_and(|renewed| Some(renewed) == lineage(original))
}

async fn read(host: &Host, dir: &Path, name: &str) -> Result<Bytes, CredentialsError> {
    let path = dir.join(name);
    runtime::read_text(host, &path).await.map_err(|source| CredentialsError::Read { path, source })
}

impl Keyring {
    fn parse(files: &PemFiles, now: WallMs) -> Result<Self, CredentialsError> {
        let chain = certificates(CERTIFICATE_FILE, &files.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|error| pem(KEY_FILE, &error))?;
        let mut roots = RootCertStore::empty();
        let authorities = certificates(CA_FILE, &files.authorities)?;
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| pem(CA_FILE, &error))?;
        }
        let [leaf, intermediates @ ..] = chain.as_slice() else {
            return Err(pem(CERTIFICATE_FILE, &"it has no certificate"));
        };
        let leaf = leaf.clone();
        let intermediates = intermediates.to_vec();
        let identity = NodeIdentity::from_certificate(&leaf)?;
        let expires = describe(&leaf)?.expires;
        let provider = runtime::crypto_provider();
        let certified = CertifiedKey::from_der(chain, key.clone_key(), &provider)
            .map_err(|error| CredentialsError::Key(error.to_string()))?;
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
            .build()
            .map_err(|error| pem(CA_FILE, &error))?;
        let at = UnixTime::since_unix_epoch(Duration::from_millis(now.as_millis()));
        clients
            .verify_client_cert(&leaf, &intermediates, at)
            .map_err(|error| CredentialsError::Invalid(chain_rejection(&error, Some(&identity))))?;
        Ok(Self { identity, certified: Arc::new(certified), roots, authorities, clients, expires, key })
    }

    /// The private key's bytes, for key derivation.
    pub(crate) fn secret(&self) -> &[u8] {
        self.key.secret_der()
    }

    fn log_expiry(&self, now: WallMs) {
        let hours = self.expires.since(now).as_secs() / 3600;
        if self.expires.since(now) < EXPIRES_SOON {
            tracing::warn!(identity = %self.identity, hours, "the node's certificate expires soon");
        } else {
            tracing::info!(identity = %self.identity, hours, "credentials in force");
        }
    }
}

fn certificates(file: &'static str, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>().map_err(|error| pem(file, &error))
}

fn pem(file: &'static str, why: &dyn fmt::Display) -> CredentialsError {
    CredentialsError::Pem { file, why: why.to_string() }
}
