//! Private keys, signing requests and issued chains.

use std::collections::BTreeSet;

use base::{Name, WallMs};
use central_core::CredentialId;
use instant_acme::CertificateIdentifier;
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, Der, PrivateKeyDer};
use x509_parser::extensions::{GeneralName, ParsedExtension};

/// The owner under which a certificate's key is sealed. No provider or replica has this ID.
pub(super) fn certificate_owner(certificate: &Name) -> CredentialId {
    CredentialId::of_provider(Name::mesh(), certificate.clone())
}

/// The owner under which the account's key is sealed.
pub(super) fn account_owner() -> CredentialId {
    CredentialId::of_provider(Name::mesh(), Name::mesh())
}

/// Generates an ECDSA P-256 key, as PEM.
pub(super) fn generate() -> Result<String, String> {
    let (_account_form, pkcs8) = instant_acme::Key::generate_pkcs8().map_err(|error| error.to_string())?;
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, &PKCS_ECDSA_P256_SHA256);
    key.map(|key| key.serialize_pem()).map_err(|error| error.to_string())
}

/// A certificate signing request in DER, with `domains` as alternative names and an empty subject.
pub(super) fn signing_request(key: &str, domains: &BTreeSet<String>) -> Result<Vec<u8>, rcgen::Error> {
    let mut params = CertificateParams::new(domains.iter().cloned().collect::<Vec<_>>())?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(&KeyPair::from_pem(key)?)?.der().to_vec())
}

/// The fields of a chain's first certificate that ordering and renewal depend on.
#[derive(Debug)]
pub(super) struct LeafCertificate {
    pub(super) begins: WallMs,
    pub(super) expires: WallMs,
    /// The certificate's ID for renewal information; `None` without an authority key identifier.
    pub(super) id: Option<CertificateIdentifier<'static>>,
    domains: BTreeSet<String>,
}

impl LeafCertificate {
    pub(super) fn parse(chain: &str) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
        let (_rest, leaf) = x509_parser::parse_x509_certificate(&der).ok()?;
        let mut id = None;
        let mut domains = BTreeSet::new();
        for extension in leaf.iter_extensions() {
            if let ParsedExtension::AuthorityKeyIdentifier(authority) = extension.parsed_extension() {
                let serial = Der::from_slice(leaf.raw_serial());
                let key = authority.key_identifier.as_ref().map(|key| Der::from_slice(key.0));
                id = key.map(|key| CertificateIdentifier::new(key, serial));
            } else if let ParsedExtension::SubjectAlternativeName(names) = extension.parsed_extension() {
                domains.extend(names.general_names.iter().filter_map(|name| {
                    let GeneralName::DNSName(name) = name else { return None };
                    Some(name.to_ascii_lowercase())
                }));
            }
        }
        let at = |seconds: i64| u64::try_from(seconds).ok()?.checked_mul(1_000).map(WallMs::from_millis);
        let validity = leaf.validity();
        let begins = at(validity.not_before.timestamp())?;
        let expires = at(validity.not_after.timestamp())?;
        Some(Self { begins, expires, id, domains })
    }

    /// Parses `chain` if a listener can serve `domains` with it and `key`. The error completes "the certificate …".
    pub(super) fn check(
        chain: &str,
        key: &str,
        domains: &BTreeSet<String>,
        now: WallMs,
    ) -> Result<Self, &'static str> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let (leaf, certificates) = Self::parse(chain).zip(certificates.ok()).ok_or("cannot be parsed")?;
        let provider = runtime::crypto_provider();
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok();
        key.and_then(|key| CertifiedKey::from_der(certificates, key, &provider).ok())
            .ok_or("is for another key")?;
        if !domains.is_subset(&leaf.domains) {
            return Err("lacks one of the domains");
        }
        if leaf.expires <= now {
            return Err("has expired already; check central's clock");
        }
        Ok(leaf)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh::pki;
    use runtime::Host;

    use super::*;

    #[test]
    fn a_chain_must_match_the_key_cover_the_domains_and_be_unexpired() {
        let host = Host::real();
        let day = Duration::from_secs(86_400);
        let authority = pki::create_listener_authority(&host, &"ca".parse().unwrap(), day).unwrap();
        let issued = pki::issue_listener(&host, &authority, &["*.a.test".to_owned()], day).unwrap();
        let check = |chain: &str, key: &str, domain: &str, now| {
            LeafCertificate::check(chain, key, &[domain.to_owned()].into(), now)
        };
        let chain = issued.certificate.as_str();
        let key = issued.key.as_str();
        let now = host.wall();
        let leaf = check(chain, key, "*.a.test", now).unwrap();
        assert!(leaf.begins < now && leaf.id.is_some(), "{leaf:?}");
        assert_eq!(check("<html>", key, "*.a.test", now).unwrap_err(), "cannot be parsed");
        assert_eq!(check(chain, &generate().unwrap(), "*.a.test", now).unwrap_err(), "is for another key");
        assert_eq!(check(chain, key, "a.test", now).unwrap_err(), "lacks one of the domains");
        assert!(check(chain, key, "*.a.test", leaf.expires).unwrap_err().starts_with("has expired"));
    }

    #[test]
    fn a_mutated_certificate_is_refused_or_has_lowercase_domains() {
        let host = Host::real();
        let day = Duration::from_secs(86_400);
        let authority = pki::create_listener_authority(&host, &"ca".parse().unwrap(), day).unwrap();
        let issued = pki::issue_listener(&host, &authority, &["a.test".to_owned()], day).unwrap();
        let sample = pki::first_certificate(&issued.certificate).unwrap().to_vec();
        fuzzing::check(&[&sample], |der| {
            let encoded = base::base64::encode(der);
            let chain = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
            let leaf = LeafCertificate::parse(&chain);
            assert!(leaf.is_some() || der != sample);
            assert!(
                leaf.iter().flat_map(|leaf| &leaf.domains).all(|name| *name == name.to_ascii_lowercase())
            );
        });
    }
}
