//! Mutual TLS 1.3. [`NodeCredentials`] are read at each handshake, so certificate rotation needs no restart.
//!
//! A peer's certificate is checked in this order: CA and validity, identity, mesh, and then the expected role, region
//! and name. Session resumption is disabled because it would skip these checks.

use std::fmt;
use std::sync::Arc;

use base::Role;
use ring::hkdf;
use runtime::Host;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore,
    ServerConfig, SignatureScheme,
};

use crate::authorize::{check_mesh, check_roles};
use crate::credentials::Keyring;
use crate::{ExpectedPeer, NodeCredentials, NodeIdentity, PeerCheck, PeerRejection, join};

/// The SNI name. It only satisfies the protocol; identities come from certificates.
pub const SERVER_NAME: &str = "node.portolan.internal";

/// Builds a TLS client configuration that accepts only the node described by `expect`.
///
/// # Errors
/// When the provider lacks TLS 1.3.
pub fn client_config(
    credentials: &NodeCredentials,
    expect: &ExpectedPeer,
    alpn: &[&[u8]],
) -> Result<ClientConfig, rustls::Error> {
    let provider = runtime::crypto_provider();
    let verifier = ServerIdentityVerifier {
        trust: Trust::Credentials(credentials.clone()),
        expect: expect.clone(),
        provider: provider.clone(),
    };
    let mut config =
        ClientConfig::builder_with_details(provider, Arc::new(HostTime(credentials.host().clone())))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(OwnCertificate(credentials.clone())));
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Builds the TLS configuration of a join. It presents no certificate, and accepts only a central node whose certificate is
/// signed by the CA with the SHA-256 `authority`.
pub(crate) fn join_config(host: &Host, authority: [u8; 32]) -> Result<ClientConfig, rustls::Error> {
    config_without_certificate(host, Trust::Pinned(authority), &[join::ALPN])
}

/// Builds the TLS configuration of a client that presents no certificate, and accepts only a central node whose
/// certificate one of `roots` signed.
///
/// # Errors
/// When the provider lacks TLS 1.3.
pub fn anonymous_config(
    host: &Host,
    roots: RootCertStore,
    alpn: &[&[u8]],
) -> Result<ClientConfig, rustls::Error> {
    config_without_certificate(host, Trust::Roots(roots), alpn)
}

fn config_without_certificate(
    host: &Host,
    trust: Trust,
    alpn: &[&[u8]],
) -> Result<ClientConfig, rustls::Error> {
    let provider = runtime::crypto_provider();
    let expect = ExpectedPeer::role(Role::Central);
    let verifier = ServerIdentityVerifier { trust, expect, provider: provider.clone() };
    let mut config = ClientConfig::builder_with_details(provider, Arc::new(HostTime(host.clone())))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Builds a TLS server configuration that accepts nodes of the same mesh with one of `roles`. If `alpn` has the join
/// protocol, a client may omit its certificate, and the caller must refuse such a client for every other protocol.
///
/// # Errors
/// When the provider lacks TLS 1.3.
pub fn server_config(
    credentials: &NodeCredentials,
    roles: &'static [Role],
    alpn: &[&[u8]],
) -> Result<ServerConfig, rustls::Error> {
    build_server_config(credentials, roles, alpn, alpn.contains(&join::ALPN))
}

/// As [`server_config`], but a client may omit its certificate, and the caller must then authenticate it otherwise.
///
/// # Errors
/// When the provider lacks TLS 1.3.
pub fn optional_auth_server_config(
    credentials: &NodeCredentials,
    roles: &'static [Role],
    alpn: &[&[u8]],
) -> Result<ServerConfig, rustls::Error> {
    build_server_config(credentials, roles, alpn, true)
}

fn build_server_config(
    credentials: &NodeCredentials,
    roles: &'static [Role],
    alpn: &[&[u8]],
    is_optional: bool,
) -> Result<ServerConfig, rustls::Error> {
    let provider = runtime::crypto_provider();
    let verifier = ClientIdentityVerifier {
        credentials: credentials.clone(),
        roles,
        is_optional,
        provider: provider.clone(),
    };
    let mut config =
        ServerConfig::builder_with_details(provider, Arc::new(HostTime(credentials.host().clone())))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(OwnCertificate(credentials.clone())));
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Generates the key for address validation tokens from the host's entropy.
pub(crate) fn token_key(host: &Host) -> hkdf::Prk {
    let mut secret = [0; 64];
    host.fill_random(&mut secret);
    hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(&secret)
}

/// Makes rustls check certificate validity against the host's wall clock.
#[derive(Debug)]
struct HostTime(Host);

impl TimeProvider for HostTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(std::time::Duration::from_millis(self.0.wall().as_millis())))
    }
}

/// Resolves the node's current certificate.
#[derive(Debug)]
struct OwnCertificate(NodeCredentials);

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.keyring().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keyring = self.0.keyring();
        if !hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == join::ALPN)) {
            return Some(Arc::clone(&keyring.certified));
        }
        // A joining client knows only the CA's fingerprint, so it needs the certificate itself.
        let mut certified = CertifiedKey::clone(&keyring.certified);
        certified.cert.extend(keyring.authorities.iter().cloned());
        Some(Arc::new(certified))
    }
}

/// The CAs that a client trusts.
#[derive(Debug)]
enum Trust {
    /// Those of the node's `ca.pem`.
    Credentials(NodeCredentials),
    /// Those that a client without credentials was given.
    Roots(RootCertStore),
    /// The one with this SHA-256, among the certificates that the server presents.
    Pinned([u8; 32]),
}

/// The TLS verifier that accepts a server's certificate only if it identifies the expected peer.
#[derive(Debug)]
struct ServerIdentityVerifier {
    trust: Trust,
    expect: ExpectedPeer,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ServerIdentityVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        let verify = |roots: &RootCertStore, intermediates: &[CertificateDer<'_>]| {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)
        };
        let identity = match &self.trust {
            Trust::Credentials(credentials) => {
                let keyring = credentials.keyring();
                peer(&keyring, certificate, verify(&keyring.roots, intermediates))
            }
            Trust::Roots(roots) => verified(certificate, verify(roots, intermediates)),
            Trust::Pinned(fingerprint) => {
                let mut roots = RootCertStore::empty();
                let pinned = intermediates.iter().find(|der| join::hash(der).0 == *fingerprint);
                roots.add_parsable_certificates(pinned.cloned());
                verified(certificate, verify(&roots, &[]))
            }
        };
        identity
            .and_then(|peer| self.expect.check(&peer))
            .map(|()| ServerCertVerified::assertion())
            .map_err(into_tls_error)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// The TLS verifier that accepts a client's certificate only if it has one of the allowed roles.
#[derive(Debug)]
struct ClientIdentityVerifier {
    credentials: NodeCredentials,
    roles: &'static [Role],
    is_optional: bool,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for ClientIdentityVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let keyring = self.credentials.keyring();
        let chain = keyring.clients.verify_client_cert(certificate, intermediates, now).map(|_verified| ());
        peer(&keyring, certificate, chain)
            .and_then(|peer| check_roles(self.roles, &peer))
            .map(|()| ClientCertVerified::assertion())
            .map_err(into_tls_error)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Returns the peer's identity if its chain is valid and it belongs to this mesh.
fn peer(
    keyring: &Keyring,
    certificate: &CertificateDer<'_>,
    chain: Result<(), rustls::Error>,
) -> Result<NodeIdentity, PeerRejection> {
    let peer = verified(certificate, chain)?;
    check_mesh(&keyring.identity, &peer)?;
    Ok(peer)
}

/// Returns the identity in a certificate if its chain is valid.
fn verified(
    certificate: &CertificateDer<'_>,
    chain: Result<(), rustls::Error>,
) -> Result<NodeIdentity, PeerRejection> {
    let claimed = NodeIdentity::from_certificate(certificate);
    if let Err(error) = chain {
        return Err(chain_rejection(&error, claimed.as_ref().ok()));
    }
    claimed.map_err(|error| PeerRejection::new(PeerCheck::Identity, error.to_string()))
}

pub(crate) fn chain_rejection(error: &rustls::Error, claimed: Option<&NodeIdentity>) -> PeerRejection {
    let check = match error {
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => PeerCheck::Expired,
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => PeerCheck::NotYetValid,
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => PeerCheck::Authority,
        _other => PeerCheck::Certificate,
    };
    let claimed = claimed.map_or_else(|| "nobody".to_owned(), ToString::to_string);
    PeerRejection::new(check, format!("{error} (it claims {claimed})"))
}

/// Wraps a rejection as a TLS error. Its message becomes the close reason that the peer reads.
fn into_tls_error(refusal: PeerRejection) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(RejectionMessage(refusal)))).into()
}

/// Implements `Debug` as the plain message, because rustls prints custom errors only with `Debug`.
#[derive(thiserror::Error)]
#[error("{0}")]
struct RejectionMessage(PeerRejection);

impl fmt::Debug for RejectionMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
