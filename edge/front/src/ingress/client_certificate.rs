//! Client certificates. The handshake proves only that the client has the certificate's private key. The chain is
//! verified when a request relies on it, against the CAs of the tenant that it claims, so one tenant's CA cannot
//! vouch for another's clients, and a change of trust reaches open connections.

use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, WallMs};
use ring::digest;
use runtime::Lock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use wire::catalog::policy::{CertificateTrust, TenantPolicy, certificate_key};
use x509_parser::certificate::Validity;
use x509_parser::extensions::GeneralName;

/// Limits on the chain that a connection retains, and so on the signatures that one verification checks.
const MAX_CHAIN_LENGTH: usize = 4;
const MAX_CHAIN_BYTES: usize = 16 * 1024;

/// Further names in a certificate are ignored.
const MAX_NAMES: usize = 16;

/// A verdict is reused this long, so a CA's expiry takes effect at most this late.
const VERDICT_LIFETIME: Duration = Duration::from_secs(60);

/// The reason why a certificate authenticates nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateRefusal {
    /// The certificate has expired or is not yet valid.
    Expired,
    /// No key has one of its names, or no CA of that key's tenant signed it.
    Untrusted,
    Revoked,
}

impl CertificateRefusal {
    /// The message for the client.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Expired => "The client certificate has expired or is not valid yet. Use a current one.",
            Self::Untrusted => {
                "The client certificate is not accepted. Ask your operator to check its name and its CA, or send an API key."
            }
            Self::Revoked => "The client certificate was revoked. Ask your operator for a new one.",
        }
    }
}

/// The chain that a connection's client presented.
#[derive(Debug)]
pub struct ClientCertificate {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    /// The hashes of the keys that its names may belong to: alternative names first, then common names.
    pub keys: Vec<KeyHash>,
    /// In the form of [`CertificateTrust::revoked`].
    serial: String,
    validity: Validity,
    verdict: Lock<Option<ChainVerdict>>,
}

/// The result of the last verification, so that requests cost no signature checks.
#[derive(Debug)]
struct ChainVerdict {
    policy: Arc<TenantPolicy>,
    at: WallMs,
    result: Result<(), CertificateRefusal>,
}

impl ClientCertificate {
    /// `None` for a chain that is empty, too large or malformed.
    pub fn parse(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let bytes: usize = chain.iter().map(|der| der.len()).sum();
        let is_small = chain.len() <= MAX_CHAIN_LENGTH && bytes <= MAX_CHAIN_BYTES;
        let (leaf, intermediates) = chain.split_first().filter(|_chain| is_small)?;
        let (_rest, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
        let extension = parsed.subject_alternative_name().ok()?;
        let alternative = extension.iter().flat_map(|extension| &extension.value.general_names).filter_map(
            |name| match name {
                GeneralName::URI(name) | GeneralName::DNSName(name) | GeneralName::RFC822Name(name) => {
                    Some(*name)
                }
                _other => None,
            },
        );
        let key = |name: &str| {
            certificate_key(KeyHash::of_digest(digest::digest(&digest::SHA256, name.as_bytes()).as_ref()))
        };
        let common = parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok()).map(key);
        let keys = alternative.map(key).chain(common).take(MAX_NAMES).collect();
        Some(Self {
            leaf: leaf.clone().into_owned(),
            intermediates: intermediates.iter().map(|der| der.clone().into_owned()).collect(),
            keys,
            serial: parsed.tbs_certificate.serial.to_str_radix(16),
            validity: parsed.validity().clone(),
            verdict: Lock::new(None),
        })
    }

    /// Verifies the certificate for the tenant with `policy`, which is `None` if no key has one of its names.
    ///
    /// # Errors
    /// [`CertificateRefusal`], which tells nothing about a tenant unless that tenant's CA signed the certificate.
    pub fn verify(&self, policy: Option<&Arc<TenantPolicy>>, now: WallMs) -> Result<(), CertificateRefusal> {
        if !is_within(&self.validity, now) {
            return Err(CertificateRefusal::Expired);
        }
        let policy = policy.ok_or(CertificateRefusal::Untrusted)?;
        let mut verdict = self.verdict.lock();
        let is_current = |known: &&ChainVerdict| {
            Arc::ptr_eq(&known.policy, policy) && (known.at..known.at.plus(VERDICT_LIFETIME)).contains(&now)
        };
        if let Some(known) = verdict.as_ref().filter(is_current) {
            return known.result;
        }
        let result = match policy.certificates.as_ref().filter(|trust| self.is_signed(trust, now)) {
            None => Err(CertificateRefusal::Untrusted),
            Some(trust) if trust.revoked.contains(&self.serial) => Err(CertificateRefusal::Revoked),
            Some(_trust) => Ok(()),
        };
        *verdict = Some(ChainVerdict { policy: Arc::clone(policy), at: now, result });
        result
    }

    fn is_signed(&self, trust: &CertificateTrust, now: WallMs) -> bool {
        // A verifier ignores the validity of its roots.
        let current = trust.authorities.iter().filter(|der| {
            x509_parser::parse_x509_certificate(der).is_ok_and(|(_rest, ca)| is_within(ca.validity(), now))
        });
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(current.map(|der| CertificateDer::from(der.as_slice())));
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now.as_millis()));
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), runtime::crypto_provider()).build();
        verifier
            .is_ok_and(|verifier| verifier.verify_client_cert(&self.leaf, &self.intermediates, now).is_ok())
    }
}

fn is_within(validity: &Validity, now: WallMs) -> bool {
    let seconds = validity.not_before.timestamp()..=validity.not_after.timestamp();
    i64::try_from(now.as_millis() / 1_000).is_ok_and(|now| seconds.contains(&now))
}

/// Asks for an optional certificate and checks the handshake's signature, but not the chain.
#[derive(Debug)]
struct PossessionVerifier(WebPkiSupportedAlgorithms);

/// The verifier of a listener's handshakes.
pub(super) fn verifier(asks_for_certificate: bool) -> Arc<dyn ClientCertVerifier> {
    if asks_for_certificate {
        Arc::new(PossessionVerifier(runtime::crypto_provider().signature_verification_algorithms))
    } else {
        WebPkiClientVerifier::no_client_auth()
    }
}

impl ClientCertVerifier for PossessionVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// The names of CAs would tell anyone who the tenants are.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, leaf, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
