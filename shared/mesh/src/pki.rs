//! Creates the mesh's CAs and issues certificates. There is no file I/O here.
//!
//! Node certificates use Ed25519 and carry the node's identity. Client-facing listener certificates come from a
//! separate CA and use ECDSA P-256, because not every client supports Ed25519.

use std::fmt;
use std::time::Duration;

use base::{Name, Role, WallMs};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData as _, SanType, SubjectPublicKeyInfo,
};
use runtime::Host;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::ParsedCertificate;
use time::OffsetDateTime;

use crate::{IdentityError, NodeIdentity};

/// Certificates are backdated by this much to tolerate clock skew.
const BACKDATE: Duration = Duration::from_secs(3600);
/// The PKCS#8 prefix of a 32-byte Ed25519 key (RFC 8410, section 7).
const ED25519_PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// A certificate could not be issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PkiError {
    /// The CA's certificate or key is invalid.
    #[error("the CA's certificate or key is unusable: {0}")]
    Authority(String),
    /// A name is not valid in a certificate.
    #[error("{name:?} is not valid in a certificate: {why}")]
    Name {
        name: String,
        /// The cause.
        why: String,
    },
    /// A node's key is malformed or of an unsupported type.
    #[error("the node's key is unusable: {0}")]
    Key(String),
    /// Signing failed.
    #[error("cannot sign the certificate: {0}")]
    Sign(String),
}

/// A certificate and its private key, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub certificate: String,
    /// The private key in PKCS#8. Store it in a file that only its owner can read.
    pub key: String,
}

impl fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// Creates the CA for a mesh's nodes.
///
/// # Errors
/// [`PkiError`] when signing fails.
pub fn create_authority(host: &Host, mesh: &Name, validity: Duration) -> Result<IssuedCertificate, PkiError> {
    authority(host, &format!("portolan mesh {mesh}"), &ed25519(host)?, validity)
}

/// Creates the CA for a mesh's listeners.
///
/// # Errors
/// [`PkiError`] when signing fails.
pub fn create_listener_authority(
    host: &Host,
    mesh: &Name,
    validity: Duration,
) -> Result<IssuedCertificate, PkiError> {
    authority(host, &format!("portolan listeners {mesh}"), &p256()?, validity)
}

/// Issues a node certificate.
///
/// # Errors
/// [`PkiError`] if the CA is invalid.
pub fn issue(
    host: &Host,
    authority: &IssuedCertificate,
    identity: &NodeIdentity,
    validity: Duration,
) -> Result<IssuedCertificate, PkiError> {
    sign(authority, &node_params(identity, host.wall(), validity)?, &ed25519(host)?)
}

/// Signs a node certificate in PEM for a public key (a DER `SubjectPublicKeyInfo`). It ends at `expires` or with the CA,
/// whichever is earlier. A renewal passes the old certificate's [`CertificateInfo::issued`], which revocations refer to.
///
/// # Errors
/// [`PkiError`] if the CA or the key is invalid.
pub fn certify(
    authority: &IssuedCertificate,
    identity: &NodeIdentity,
    public_key: &[u8],
    issued: WallMs,
    expires: WallMs,
) -> Result<String, PkiError> {
    let signing = describe(&first_certificate(&authority.certificate)?);
    let expires = expires.min(signing.map_err(|error| PkiError::Authority(error.to_string()))?.expires);
    let mut params = node_params(identity, issued, expires.since(issued))?;
    // The default serial number depends on the key alone, and a renewal keeps the key.
    let serial = crate::join::hash(&[public_key, &expires.as_millis().to_be_bytes()].concat());
    params.serial_number = Some(serial.0.into_iter().take(16).collect::<Vec<u8>>().into());
    let certificate = params.signed_by(&parse_public_key(public_key)?, &issuer(authority)?);
    Ok(certificate.map_err(|error| PkiError::Sign(error.to_string()))?.pem())
}

/// Generates a node's private key, in PEM.
///
/// # Errors
/// [`PkiError`] if the key cannot be encoded.
pub fn generate_key(host: &Host) -> Result<String, PkiError> {
    Ok(ed25519(host)?.serialize_pem())
}

/// The public key of a private key in PEM, as a DER `SubjectPublicKeyInfo`.
///
/// # Errors
/// [`PkiError::Key`] if the key is malformed.
pub fn public_key(private_key: &str) -> Result<Vec<u8>, PkiError> {
    let pair = KeyPair::from_pem(private_key).map_err(|error| PkiError::Key(error.to_string()))?;
    Ok(pair.subject_public_key_info())
}

/// Checks that [`certify`] can use a public key.
///
/// # Errors
/// [`PkiError::Key`] if it cannot.
pub fn check_public_key(public_key: &[u8]) -> Result<(), PkiError> {
    parse_public_key(public_key).map(drop)
}

fn parse_public_key(der: &[u8]) -> Result<SubjectPublicKeyInfo, PkiError> {
    SubjectPublicKeyInfo::from_der(der).map_err(|error| PkiError::Key(error.to_string()))
}

/// The first certificate of a PEM text. In a CA file it is the signing one.
///
/// # Errors
/// [`PkiError::Authority`] if there is none.
pub fn first_certificate(pem: &str) -> Result<CertificateDer<'static>, PkiError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| PkiError::Authority(error.to_string()))
}

/// Whether a node certificate is valid at `now` under the first CA of the PEM text `authorities`.
pub fn is_signed_by(certificate: &CertificateDer<'_>, authorities: &str, now: WallMs) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(first_certificate(authorities).ok());
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.as_millis()));
    let algorithms = runtime::crypto_provider().signature_verification_algorithms.all;
    ParsedCertificate::try_from(certificate)
        .and_then(|parsed| verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms))
        .is_ok()
}

fn node_params(
    identity: &NodeIdentity,
    issued: WallMs,
    validity: Duration,
) -> Result<CertificateParams, PkiError> {
    let mut params = params(identity.node.as_str(), issued, validity);
    params.subject_alt_names = vec![SanType::URI(text(&identity.to_string())?)];
    if identity.role == Role::Central {
        // For admin API clients that verify a host name and do not know node identities.
        params.subject_alt_names.push(SanType::DnsName(text(identity.node.as_str())?));
    }
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Issues a listener certificate for `names` (DNS names and IP addresses).
///
/// # Errors
/// [`PkiError`] if a name is malformed or the CA is invalid.
pub fn issue_listener(
    host: &Host,
    authority: &IssuedCertificate,
    names: &[String],
    validity: Duration,
) -> Result<IssuedCertificate, PkiError> {
    let subject = names.first().map_or("listener", String::as_str);
    let mut params = params(subject, host.wall(), validity);
    params.subject_alt_names = names.iter().map(|name| listener_name(name)).collect::<Result<_, _>>()?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    sign(authority, &params, &p256()?)
}

/// A summary of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The node identity, or the subject name of a CA or listener certificate.
    pub subject: String,
    /// The name of the issuing CA.
    pub issuer: String,
    /// The end of the validity period.
    pub expires: WallMs,
    /// The start of the validity period.
    pub begins: WallMs,
    /// The certificate's SHA-256 in hexadecimal. It distinguishes otherwise identical certificates.
    pub fingerprint: String,
    /// The public key, as a DER `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
}

impl CertificateInfo {
    /// The time at which the certificate was first issued. A renewal by central keeps it.
    pub fn issued(&self) -> WallMs {
        self.begins.plus(BACKDATE)
    }
}

/// Summarizes a DER certificate without verifying it.
///
/// # Errors
/// [`IdentityError::Malformed`] when it cannot be parsed.
pub fn describe(der: &[u8]) -> Result<CertificateInfo, IdentityError> {
    let (_rest, parsed) =
        x509_parser::parse_x509_certificate(der).map_err(|_error| IdentityError::Malformed)?;
    let subject = NodeIdentity::from_certificate(der)
        .map_or_else(|_none| parsed.subject().to_string(), |id| id.to_string());
    let at =
        |seconds: i64| WallMs::from_millis(u64::try_from(seconds).unwrap_or_default().saturating_mul(1000));
    let begins = parsed.validity().not_before;
    let expires = parsed.validity().not_after;
    let digest = ring::digest::digest(&ring::digest::SHA256, der);
    Ok(CertificateInfo {
        subject,
        issuer: parsed.issuer().to_string(),
        expires: at(expires.timestamp()),
        begins: at(begins.timestamp()),
        fingerprint: digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect(),
        public_key: parsed.public_key().raw.to_vec(),
    })
}

fn authority(
    host: &Host,
    subject: &str,
    key: &KeyPair,
    validity: Duration,
) -> Result<IssuedCertificate, PkiError> {
    let mut params = params(subject, host.wall(), validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(key).map_err(|error| PkiError::Sign(error.to_string()))?;
    Ok(IssuedCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn params(subject: &str, now: WallMs, validity: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::CommonName, subject);
    params.not_before = date(WallMs::from_millis(
        now.as_millis().saturating_sub(u64::try_from(BACKDATE.as_millis()).unwrap_or(u64::MAX)),
    ));
    params.not_after = date(now.plus(validity));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params
}

fn sign(
    authority: &IssuedCertificate,
    params: &CertificateParams,
    key: &KeyPair,
) -> Result<IssuedCertificate, PkiError> {
    let certificate =
        params.signed_by(key, &issuer(authority)?).map_err(|error| PkiError::Sign(error.to_string()))?;
    Ok(IssuedCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn issuer(authority: &IssuedCertificate) -> Result<Issuer<'static, KeyPair>, PkiError> {
    let unusable = |error: rcgen::Error| PkiError::Authority(error.to_string());
    let signing = KeyPair::from_pem(&authority.key).map_err(unusable)?;
    Issuer::from_ca_cert_pem(&authority.certificate, signing).map_err(unusable)
}

/// Generates an Ed25519 key from the host's entropy.
fn ed25519(host: &Host) -> Result<KeyPair, PkiError> {
    let mut seed = [0; 32];
    host.fill_random(&mut seed);
    let pkcs8 = [ED25519_PKCS8.as_slice(), &seed].concat();
    KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(pkcs8), &PKCS_ED25519)
        .map_err(|error| PkiError::Sign(error.to_string()))
}

#[expect(clippy::disallowed_methods, reason = "only CLI commands generate listener keys, never nodes")]
fn p256() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| PkiError::Sign(error.to_string()))
}

fn listener_name(name: &str) -> Result<SanType, PkiError> {
    match name.parse() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_not_an_address) => Ok(SanType::DnsName(text(name)?)),
    }
}

fn text(name: &str) -> Result<Ia5String, PkiError> {
    name.try_into()
        .map_err(|error: rcgen::Error| PkiError::Name { name: name.to_owned(), why: error.to_string() })
}

/// Converts to a certificate time: whole seconds, capped at the year 9999.
fn date(at: WallMs) -> OffsetDateTime {
    const YEAR_9999: i64 = 253_370_764_800;
    let seconds = i64::try_from(at.as_millis() / 1000).unwrap_or(YEAR_9999).min(YEAR_9999);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}
