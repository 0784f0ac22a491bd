//! The replicated state of the ACME client: its account, and each certificate with its order and its failures.
//!
//! The leader decides every change. A change names the version that it was made for, so a former leader cannot
//! overwrite the work of its successor.

use std::collections::{BTreeMap, BTreeSet};

use base::{Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};
use wire::acme::{ChallengeLocation, ChallengeResponse};

use crate::SealedSecret;

/// The account and the certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeState {
    /// The number of changes so far.
    pub version: u64,
    pub account: Option<AcmeAccount>,
    pub certificates: BTreeMap<Name, ManagedCertificate>,
}

/// A change that applies only to one version of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeCommand {
    /// The expected version.
    pub base: u64,
    pub change: AcmeChange,
}

/// Replaces one part of the state. `None` removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeChange {
    Account(Option<AcmeAccount>),
    Certificate(Name, Option<Box<ManagedCertificate>>),
}

/// An account at a CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// URL of the CA's directory.
    pub directory: String,
    /// ID of the external account that it is bound to.
    pub external_id: Option<String>,
    /// The contact URLs that the CA was given.
    pub contacts: Vec<String>,
    /// The account's URL and private key.
    pub credentials: SealedSecret,
}

/// The settings of one certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSpec {
    pub request: CertificateRequest,
    pub validation: ValidationMethod,
    /// The regions whose edges may have the key; `None` for all.
    pub regions: Option<BTreeSet<RegionName>>,
}

/// The settings whose change needs a new certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// URL of the CA's directory.
    pub directory: String,
    /// In lower case and without a final dot. A wildcard begins with `*.`.
    pub domains: BTreeSet<String>,
    /// One of the CA's certificate profiles.
    pub profile: Option<String>,
    /// A number that an operator changes to get a new certificate at once.
    pub generation: u32,
}

/// The way in which control of a domain is proved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValidationMethod {
    /// DNS-01.
    Dns {
        /// The domain to whose challenge name those of all domains point by CNAME.
        alias: Option<String>,
    },
    /// HTTP-01.
    Http,
}

/// A certificate that central keeps valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedCertificate {
    pub spec: CertificateSpec,
    /// The last certificate that was issued, possibly for an earlier `spec`.
    pub issued: Option<IssuedChain>,
    pub order: Option<PendingOrder>,
    /// Consecutive failed attempts.
    pub failures: u32,
    /// The reason why the last attempt failed or cannot start.
    pub error: Option<String>,
    /// No attempt starts before this time.
    pub retry_at: WallMs,
}

/// An issued certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedChain {
    pub request: CertificateRequest,
    /// PEM, the leaf first.
    pub chain: String,
    pub key: SealedSecret,
    /// Strictly later than that of the certificate that this one replaced.
    pub obtained: WallMs,
    pub expires: WallMs,
    pub renew_at: WallMs,
    /// The start and end of the CA's suggested renewal window, in which `renew_at` was drawn.
    pub window: Option<(WallMs, WallMs)>,
}

/// An order in progress. Any leader can finish it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOrder {
    /// The order's URL at the CA.
    pub url: String,
    /// The key of the future certificate.
    pub key: SealedSecret,
    /// The challenges that edges answer while the order lasts.
    pub challenges: Vec<ChallengeResponse>,
}

impl AcmeState {
    /// Applies `command`, unless it was made for another version. Returns whether it did.
    pub fn apply(&mut self, command: &AcmeCommand) -> bool {
        if command.base != self.version {
            return false;
        }
        self.version = self.version.saturating_add(1);
        match &command.change {
            AcmeChange::Account(account) => self.account.clone_from(account),
            AcmeChange::Certificate(name, Some(certificate)) => {
                self.certificates.insert(name.clone(), ManagedCertificate::clone(certificate));
            }
            AcmeChange::Certificate(name, None) => {
                self.certificates.remove(name);
            }
        }
        true
    }
}

impl ValidationMethod {
    /// The place where the challenge for `domain` is answered. A wildcard shares it with its base domain.
    pub fn location(&self, domain: &str) -> ChallengeLocation {
        match self {
            Self::Dns { alias } => {
                let owner = alias.as_deref().unwrap_or_else(|| domain.trim_start_matches("*."));
                ChallengeLocation::Dns(format!("_acme-challenge.{}", owner.to_ascii_lowercase()))
            }
            Self::Http => ChallengeLocation::Http,
        }
    }
}

impl ManagedCertificate {
    /// The record for `spec`. It keeps the certificate of `earlier`, and also its order and backoff unless `spec`
    /// needs another order.
    pub fn configured(spec: &CertificateSpec, earlier: Option<&Self>) -> Self {
        let spec = spec.clone();
        let issued = earlier.and_then(|earlier| earlier.issued.clone());
        match earlier {
            Some(earlier)
                if earlier.spec.request == spec.request && earlier.spec.validation == spec.validation =>
            {
                Self { spec, ..earlier.clone() }
            }
            Some(_) | None => {
                Self { spec, issued, order: None, failures: 0, error: None, retry_at: WallMs::default() }
            }
        }
    }

    /// The time from which the leader orders, or continues its order.
    pub fn due_at(&self) -> WallMs {
        let current = self.issued.as_ref().filter(|issued| issued.request == self.spec.request);
        let renewal = current.filter(|_| self.order.is_none()).map(|issued| issued.renew_at);
        renewal.unwrap_or_default().max(self.retry_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_for_an_earlier_version_changes_nothing() {
        let name: Name = "api".parse().unwrap();
        let command = |base, certificate| AcmeCommand {
            base,
            change: AcmeChange::Certificate(name.clone(), certificate),
        };
        let mut state = AcmeState::default();
        assert!(state.apply(&command(0, Some(Box::new(failing())))));
        assert!(!state.apply(&command(0, None)));
        assert_eq!((state.version, state.certificates.get(&name)), (1, Some(&failing())));
        assert!(state.apply(&command(1, None)) && state.certificates.is_empty());
    }

    #[test]
    fn only_new_settings_for_the_ca_end_the_backoff_and_they_keep_the_certificate() {
        let earlier = failing();
        let at = WallMs::from_millis;
        let due = |edit: fn(&mut CertificateSpec)| {
            let mut spec = earlier.spec.clone();
            edit(&mut spec);
            let next = ManagedCertificate::configured(&spec, Some(&earlier));
            assert_eq!((&next.issued, &next.spec), (&earlier.issued, &spec));
            (next.due_at(), next.failures)
        };
        assert_eq!(due(|spec| spec.regions = Some(BTreeSet::new())), (at(700), 3));
        assert_eq!(due(|spec| spec.validation = ValidationMethod::Dns { alias: None }), (at(600), 0));
        assert_eq!(due(|spec| spec.request.generation = 1), (at(0), 0));
    }

    #[test]
    fn a_wildcard_is_validated_at_its_base_domain_or_at_the_alias() {
        let location = |alias: Option<&str>| {
            ValidationMethod::Dns { alias: alias.map(str::to_owned) }.location("*.a.test")
        };
        assert_eq!(location(None), ChallengeLocation::Dns("_acme-challenge.a.test".to_owned()));
        assert_eq!(location(Some("b.test")), ChallengeLocation::Dns("_acme-challenge.b.test".to_owned()));
    }

    fn failing() -> ManagedCertificate {
        let at = WallMs::from_millis;
        let request = CertificateRequest {
            directory: "https://ca.test/dir".to_owned(),
            domains: ["a.test".to_owned()].into(),
            profile: None,
            generation: 0,
        };
        let issued = IssuedChain {
            request: request.clone(),
            chain: "chain".to_owned(),
            key: SealedSecret { key: 1, nonce: [0; 12], ciphertext: Vec::new(), vault: None },
            obtained: at(0),
            expires: at(900),
            renew_at: at(600),
            window: None,
        };
        let spec = CertificateSpec { request, validation: ValidationMethod::Http, regions: None };
        let error = Some("refused".to_owned());
        ManagedCertificate { spec, issued: Some(issued), order: None, failures: 3, error, retry_at: at(700) }
    }
}
