//! The listeners' part in ACME: certificates that arrive while they run, and responses to HTTP-01 challenges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ::http::header::CONTENT_TYPE;
use ::http::{HeaderValue, Method, Response, StatusCode};
use arc_swap::ArcSwap;
use base::Name;
use bytes::Bytes;
use runtime::Lock;
use wire::acme::{ChallengeLocation, ChallengeResponse, ListenerKeyPair};

use super::certificate::ListenerCertificate;
use super::{RequestHandler, ResponseBody};
use crate::config::{IngressConfig, TlsSource};

/// RFC 8555, 8.3.
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The certificates and challenges that the listeners take from central. All clones see a change.
#[derive(Clone, Debug)]
pub struct AcmeSlots {
    certificates: Arc<Lock<BTreeMap<Name, ListenerCertificate>>>,
    /// The certificates that the listeners of the file name.
    configured: BTreeSet<Name>,
    /// Response bodies by token.
    responses: Arc<ArcSwap<BTreeMap<String, Bytes>>>,
    answers_http: bool,
}

impl AcmeSlots {
    pub fn new(listeners: &[IngressConfig]) -> Self {
        let certificates = listeners.iter().filter_map(|listener| match &listener.tls {
            Some(TlsSource::Acme(name)) => Some((name.clone(), ListenerCertificate::default())),
            Some(TlsSource::Files(_)) | None => None,
        });
        let answers_http = listeners.iter().any(|listener| listener.challenges_only);
        let certificates: BTreeMap<_, _> = certificates.collect();
        let configured = certificates.keys().cloned().collect();
        Self {
            certificates: Arc::new(Lock::new(certificates)),
            configured,
            responses: Arc::default(),
            answers_http,
        }
    }

    /// Sets the certificate that the listeners of the managed zone name.
    pub fn set_managed(&self, managed: Option<&Name>) {
        let mut certificates = self.certificates.lock();
        certificates.retain(|name, _| self.configured.contains(name) || Some(name) == managed);
        if let Some(name) = managed {
            certificates.entry(name.clone()).or_default();
        }
    }

    /// The certificates that listeners name.
    pub fn names(&self) -> BTreeSet<Name> {
        self.certificates.lock().keys().cloned().collect()
    }

    /// The certificates of the file that have not arrived. Their listeners fail every handshake.
    pub fn missing(&self) -> impl Iterator<Item = &Name> {
        self.configured.iter().filter(|name| self.certificate(name).is_missing())
    }

    /// Whether the certificate `name` has arrived, and is one for `domain`.
    pub fn covers(&self, name: &Name, domain: &str) -> bool {
        self.certificate(name).covers(domain)
    }

    pub const fn answers_http(&self) -> bool {
        self.answers_http
    }

    pub(super) fn certificate(&self, name: &Name) -> ListenerCertificate {
        self.certificates.lock().get(name).cloned().unwrap_or_default()
    }

    /// Uses `pair` for new handshakes over TCP and QUIC. Returns false, and changes nothing, if no listener names it or
    /// it is unusable.
    pub fn install(&self, name: &Name, pair: &ListenerKeyPair) -> bool {
        self.certificates
            .lock()
            .get(name)
            .is_some_and(|certificate| certificate.replace(&pair.chain, &pair.key))
    }

    /// Replaces the HTTP-01 challenges.
    pub fn set_challenges<'a>(&self, challenges: impl IntoIterator<Item = &'a ChallengeResponse>) {
        let ours = challenges.into_iter().filter(|challenge| challenge.location == ChallengeLocation::Http);
        let responses = ours.map(|challenge| (challenge.token.clone(), Bytes::from(challenge.value.clone())));
        self.responses.store(Arc::new(responses.collect()));
    }

    /// The handler of a listener that serves only challenges.
    pub(super) fn challenge_handler(&self) -> RequestHandler {
        let slots = self.clone();
        Arc::new(move |request, _connection| {
            let (status, body) = slots.respond(request.method(), request.uri().path());
            let mut response = Response::new(ResponseBody::buffered(body));
            *response.status_mut() = status;
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            Box::pin(std::future::ready(response))
        })
    }

    fn respond(&self, method: &Method, path: &str) -> (StatusCode, Bytes) {
        let token = path.strip_prefix(CHALLENGE_PATH).filter(|_token| method == Method::GET);
        match token.and_then(|token| self.responses.load().get(token).cloned()) {
            Some(body) => (StatusCode::OK, body),
            None => (
                StatusCode::NOT_FOUND,
                Bytes::from_static(b"This port serves only ACME challenges. Use HTTPS.\n"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_current_http_challenge_is_answered() {
        let slots = AcmeSlots::new(&[]);
        let challenge = |location, token: &str| ChallengeResponse {
            location,
            token: token.to_owned(),
            value: format!("{token}.thumbprint"),
        };
        let get = |path: &str| slots.respond(&Method::GET, path);
        let dns = ChallengeLocation::Dns("_acme-challenge.a.test".to_owned());
        slots.set_challenges(&[challenge(ChallengeLocation::Http, "a"), challenge(dns, "b")]);
        assert_eq!(get("/.well-known/acme-challenge/a"), (StatusCode::OK, "a.thumbprint".into()));
        for path in ["/.well-known/acme-challenge/b", "/.well-known/acme-challenge/", "/v1/models"] {
            assert_eq!(get(path).0, StatusCode::NOT_FOUND, "{path}");
        }
        slots.set_challenges(&[]);
        assert_eq!(get("/.well-known/acme-challenge/a").0, StatusCode::NOT_FOUND);
    }
}
