//! Authentication: resolves the hash of an API key to its principal.
//!
//! Reads the key from wherever each API's clients send it, and checks that it exists, is valid now, and that the
//! configuration is fresh enough for its tenant. Keys are looked up by SHA-256, so lookup timing reveals nothing about
//! any key. The plaintext key never leaves [`extract_credential`]. [`verifier`] resolves a JWT to a hash that is looked up
//! in the same way.

pub mod client_credential;
mod rejections;
pub mod verifier;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use base::{KeyHash, Mono, RegionName, UserHash, WallMs};
use edge_core::plan::{ModelCandidate, ResolvedRoute, RouteTable};
use http::HeaderMap;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use jwt::TokenErrorKind;
use percent_encoding::percent_decode_str;
use ring::digest;
use wire::catalog::storage::TenantStorage;
use wire::catalog::{Model, Residency, UNKNOWN_COUNTRY};
use wire::client_credential::{ClientCredential, ForwardedCredential};
use wire::responses::Confinement;
use wire::stored::ObjectOwner;

use crate::ingress::headers::{AZURE_KEY_HEADER, GATEWAY_KEY, KEY_HEADERS};
use crate::ingress::{CertificateRefusal, ClientCertificate, ClientLocation, ClientPeer};
use crate::snapshot::external::ExternalCaller;
use crate::snapshot::resolutions::NameResolution;
use crate::snapshot::rules::RuleTable;
use crate::snapshot::views::ServingView;
use crate::snapshot::{ConfigSnapshot, Principal, SnapshotStore};
use verifier::SentToken;

const SCHEME: &str = "bearer ";

/// Browsers cannot set WebSocket headers, so OpenAI's clients send the key as a subprotocol with this prefix.
pub(crate) const KEY_PROTOCOL: &str = "openai-insecure-api-key.";

/// A longer value is a token: a JWT, or one that is refused without being hashed.
const MAX_KEY_BYTES: usize = 512;
/// The API key of clients that authenticate by certificate, but whose SDK must send a key.
const CERTIFICATE_PLACEHOLDER: &[u8] = b"certificate";

/// The reason why a client is not authenticated or not allowed at this edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("no key was sent")]
    Missing,
    #[error("the authorization header is malformed")]
    Malformed,
    /// Several keys were sent, and they differ.
    #[error("several keys were sent")]
    Conflicting,
    /// No key has this hash.
    #[error("the key is unknown")]
    NoSuchKey,
    #[error("the key is revoked")]
    Revoked,
    #[error("the key is paused")]
    Paused,
    #[error("the key has expired")]
    Expired,
    #[error("the personal key has lapsed")]
    Lapsed,
    /// A rotation replaced the secret, and its overlap is over.
    #[error("the secret was replaced")]
    Replaced,
    /// The reason is for the operator only. A token that ends during a connection has none.
    #[error("the JWT is not valid")]
    InvalidToken(Option<TokenErrorKind>),
    /// During a flood of bad tokens, the queue of new tokens is full.
    #[error("too many JWTs wait for their verification")]
    TooManyTokens,
    #[error("there is no configuration yet")]
    NoConfiguration,
    /// The configuration is older than the tenant allows.
    #[error("the configuration is stale")]
    Stale,
    /// Data residency excludes this region, for the tenant or for clients in this country.
    #[error("data residency does not allow this region")]
    ResidencyDenied,
    #[error("the client certificate is refused")]
    Certificate(CertificateRefusal),
    /// Holds the client's address, if it is known.
    #[error("an allow-list excludes the client's address")]
    AddressDenied(Option<IpAddr>),
}

/// The credential in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    Key(KeyHash),
    Token(SentToken),
}

/// An authenticated client, with the configuration snapshot that applies to its whole call.
#[derive(Clone, Debug)]
pub struct Caller {
    principal: Arc<Principal>,
    snapshot: Arc<ConfigSnapshot>,
    /// The tenant's routes and rules, unless they are the public ones.
    own_view: Option<ServingView>,
    /// The first name that the call has resolved, which is nearly always its only one.
    resolution: OnceLock<Arc<NameResolution>>,
    residency: Residency,
    /// The client's own credential for a provider.
    pub credential: Option<Arc<ClientCredential>>,
    /// Provider ids in the call that only a grant allows.
    granted_ids: Vec<String>,
    /// Where the stored items in the call may go.
    confinements: Vec<Confinement>,
    /// Set if the client has no API key.
    external: Option<ExternalCaller>,
}

impl Caller {
    fn new(key: &KeyHash, principal: Arc<Principal>, snapshot: Arc<ConfigSnapshot>) -> Self {
        Self {
            own_view: snapshot.own_view(&principal),
            resolution: OnceLock::new(),
            residency: principal.steering.residency.clone(),
            external: principal.external_key.as_ref().and_then(|_key| ExternalCaller::of(key)),
            principal,
            snapshot,
            granted_ids: Vec::new(),
            credential: None,
            confinements: Vec::new(),
        }
    }

    /// The environment and the labels of the caller's key, app and tenant.
    pub fn attributes(&self) -> wire::attributes::Attributes {
        self.principal.attributes(self.snapshot.catalog()).clone()
    }

    /// The regions that the call must stay in; always includes this edge's.
    pub const fn residency(&self) -> &Residency {
        &self.residency
    }

    /// The client's subject and end user, if it has no API key.
    pub const fn external(&self) -> Option<ExternalCaller> {
        self.external
    }

    /// Narrows the residency by the client's location.
    pub fn with_location(self, location: ClientLocation, home: &RegionName) -> Result<Self, AuthError> {
        let steering = &self.principal.steering;
        let residency = match location {
            ClientLocation::Country(country) => steering.of_country(country.as_str()),
            ClientLocation::Unknown => steering.of_country(UNKNOWN_COUNTRY),
            ClientLocation::Stored | ClientLocation::StoredFrom(_) => steering.of_work_in(home),
        };
        let residency = if base::mutant!(ResidencyForgotten) { Residency::default() } else { residency };
        if residency.allows(home) { Ok(Self { residency, ..self }) } else { Err(AuthError::ResidencyDenied) }
    }

    /// Narrows the call to the `residency` of the stored items that it uses, and to the models at which its
    /// `granted_ids` are granted.
    pub fn restrict(&mut self, residency: &Residency, granted_ids: Vec<String>) {
        (self.residency, self.granted_ids) = (self.residency.intersect(residency), granted_ids);
    }

    /// Narrows the call to the destinations that its stored items may go to.
    pub fn confine(&mut self, confinements: Vec<Confinement>) {
        self.confinements = confinements;
    }

    pub fn confinements(&self) -> &[Confinement] {
        &self.confinements
    }

    /// Another `principal` with this caller's configuration and residency.
    pub fn replaced_by(&self, principal: Principal) -> Self {
        Self {
            own_view: self.snapshot.own_view(&principal),
            resolution: OnceLock::new(),
            principal: Arc::new(principal),
            credential: None,
            granted_ids: Vec::new(),
            confinements: Vec::new(),
            ..self.clone()
        }
    }

    /// The client's own credential, if `model` takes one. The model must have passed the check as a destination.
    pub fn credential_at(&self, model: &ModelCandidate) -> Option<Box<ForwardedCredential>> {
        let provider = model.client_provider.clone()?;
        Some(Box::new(ForwardedCredential { provider, credential: self.credential.as_deref()?.clone() }))
    }

    /// Whether the call's provider ids may be sent to `model`.
    pub fn may_send_ids(&self, model: &Model) -> bool {
        self.granted_ids.iter().all(|id| self.storage().is_some_and(|storage| storage.is_granted(id, model)))
    }

    /// The tenant's settings for stored responses and provider ids.
    pub fn storage(&self) -> Option<&TenantStorage> {
        self.snapshot.catalog().tenants.get(&self.principal.tenant).map(|tenant| &*tenant.storage)
    }

    /// The model names that the tenant is offered.
    pub fn routes(&self) -> &RouteTable {
        &self.view().routes
    }

    /// The rules of those routes.
    pub fn rules(&self) -> &RuleTable {
        &self.view().rules
    }

    fn view(&self) -> &ServingView {
        self.own_view.as_ref().unwrap_or_else(|| self.snapshot.public_view())
    }

    /// The meaning of an exact or wildcard name for the tenant. The key may still lack the permission for it.
    pub fn resolve(&self, name: &str) -> Option<Cow<'_, Arc<NameResolution>>> {
        if let Some(known) = self.resolved(name) {
            return Some(Cow::Borrowed(known));
        }
        let found = self.snapshot.resolutions().get(self.routes(), &self.principal, name)?;
        match self.resolution.set(found) {
            Ok(()) => self.resolution.get().map(Cow::Borrowed),
            Err(further) => Some(Cow::Owned(further)),
        }
    }

    /// As [`RouteTable::find`], without a search if the call has resolved the name.
    pub fn find_route(&self, name: &str) -> Option<&Arc<ResolvedRoute>> {
        self.resolved(name).map(|known| &known.route).or_else(|| self.routes().find(name))
    }

    fn resolved(&self, name: &str) -> Option<&Arc<NameResolution>> {
        self.resolution.get().filter(|known| *known.name == *name)
    }

    /// The configured route that a name, an alias or a dated name leads to.
    pub fn route(&self, model: &str) -> Option<&wire::catalog::Route> {
        let routes = self.routes();
        let catalog = self.snapshot().catalog();
        let configured = Some(&catalog.routes).filter(|routes| !routes.is_empty())?;
        let route = configured.get(self.find_route(routes.resolve(model))?.name())?;
        // A private route may have the name of the model that another tenant calls.
        routes.has_route(&route.name).then_some(route)
    }

    /// The owner of the objects that the caller stores and may use, in every API.
    pub fn owner(&self) -> ObjectOwner {
        let user =
            self.end_user().map(|user| (self.external.map_or(user.0, |external| external.subject), user));
        let id = (self.principal.tenant.clone(), self.principal.app.clone());
        let later = self.snapshot.catalog().apps.get(&id).filter(|app| app.generation != 0).and_then(|app| {
            let digest = blake3::hash(format!("{}@{}", app.name, app.generation).as_bytes());
            digest.to_hex().get(..32)?.parse().ok()
        });
        ObjectOwner { tenant: self.principal.tenant_id.clone(), app: later.unwrap_or(id.1), user }
    }

    /// The end user that the token or the personal key names. The client cannot name another.
    pub fn end_user(&self) -> Option<UserHash> {
        self.principal.person.as_ref().map(|person| person.user).or_else(|| self.external?.user)
    }

    /// Whether the credential names the end user, who then owns objects apart from the app's other users.
    pub fn is_end_user(&self) -> bool {
        self.end_user().is_some()
    }

    /// Whether the providers' accounts may hold objects of another tenant, or of an earlier one of this name.
    pub fn shares_providers(&self) -> bool {
        self.has_other_tenants() || self.principal.tenant_id.generation != 0
    }

    pub fn has_other_tenants(&self) -> bool {
        self.snapshot.catalog().tenants.len() > 1
    }

    pub const fn principal(&self) -> &Arc<Principal> {
        &self.principal
    }

    pub const fn snapshot(&self) -> &Arc<ConfigSnapshot> {
        &self.snapshot
    }
}

/// Resolves a key hash to its principal. `wall` is read only for a secret that expires.
///
/// # Errors
/// [`AuthError`] if the key or the configuration is not acceptable.
pub fn identify(
    sent_key: Result<KeyHash, AuthError>,
    snapshots: &SnapshotStore,
    now: Mono,
    wall: impl Fn() -> WallMs,
) -> Result<Caller, AuthError> {
    let key = sent_key?;
    let snapshot = snapshots.load();
    let principal = snapshot.principal(&key).cloned();
    let age = snapshots.age(now);
    match principal {
        None if age == std::time::Duration::MAX => Err(AuthError::NoConfiguration),
        None => Err(AuthError::NoSuchKey),
        Some(principal) if principal.revoked => Err(AuthError::Revoked),
        Some(principal)
            if principal.valid_until.is_some_and(|end| wall() >= end && !base::mutant!(ExpiryIgnored)) =>
        {
            Err(match &principal.person {
                Some(person) if principal.valid_until == Some(person.lapses) => AuthError::Lapsed,
                _other if principal.is_replaced => AuthError::Replaced,
                _other => AuthError::Expired,
            })
        }
        Some(principal) if principal.paused && !base::mutant!(PauseIgnored) => Err(AuthError::Paused),
        Some(principal) if age > principal.max_stale => Err(AuthError::Stale),
        Some(principal) if !principal.steering.residency.allows(snapshots.home()) => {
            Err(AuthError::ResidencyDenied)
        }
        Some(principal) => Ok(Caller::new(&key, principal, snapshot)),
    }
}

/// The caller of a request in progress, which finishes even if its credential has ended. `name` is that of its key.
/// `None` if the configuration lacks the key, or the mapping of a token.
pub fn identify_again(key: KeyHash, name: &str, snapshots: &SnapshotStore) -> Option<Caller> {
    let snapshot = snapshots.load();
    let any_subject =
        ExternalCaller::of(&key).map(|caller| ExternalCaller { subject: 0, ..caller }.key_hash());
    let rotated = snapshot.catalog().keys.get(name).map(|key| key.hash);
    let principal =
        [Some(key), any_subject, rotated].iter().flatten().find_map(|hash| snapshot.principal(hash)).cloned();
    Some(Caller::new(&key, principal?, snapshot))
}

/// The key or token that a client sent, in a header or in the `key` parameter of `query`. If [`GATEWAY_KEY`] is
/// present, only that header counts.
///
/// # Errors
/// [`AuthError`] if it is missing, malformed or ambiguous.
pub fn extract_credential<'a>(
    headers: &HeaderMap,
    query: impl Iterator<Item = &'a str>,
) -> Result<Credential, AuthError> {
    // Comparing a request's few names costs less than hashing this one.
    if headers.keys().any(|name| name.as_str() == GATEWAY_KEY) {
        let mut known = None;
        headers.get_all(GATEWAY_KEY).iter().try_for_each(|key| add_key(&mut known, key.as_bytes()))?;
        return known.ok_or(AuthError::Missing);
    }
    let mut known = bearer(headers)?.map(credential).transpose()?;
    let mut has_protocols = false;
    for (name, value) in headers {
        has_protocols |= *name == SEC_WEBSOCKET_PROTOCOL;
        if KEY_HEADERS.contains(&name.as_str()) {
            add_key(&mut known, value.as_bytes())?;
        }
    }
    for key in query.filter_map(|pair| pair.strip_prefix("key=")) {
        add_key(&mut known, &Cow::<[u8]>::from(percent_decode_str(key)))?;
    }
    if has_protocols {
        for key in protocols(headers).filter_map(|protocol| protocol.strip_prefix(KEY_PROTOCOL)) {
            add_key(&mut known, key.as_bytes())?;
        }
    }
    let azure = || headers.get(AZURE_KEY_HEADER).map(|value| value.as_bytes().trim_ascii());
    let azure = || azure().filter(|key| !key.is_empty()).and_then(|key| credential(key).ok());
    known.or_else(azure).ok_or(AuthError::Missing)
}

/// Sets the `known` credential, or checks that `key` is the same.
fn add_key(known: &mut Option<Credential>, key: &[u8]) -> Result<(), AuthError> {
    let key = key.trim_ascii();
    // Some clients send the header empty when they have no key of that kind.
    if key.is_empty() {
        return Ok(());
    }
    let sent = credential(key)?;
    if *known.get_or_insert_with(|| sent.clone()) == sent { Ok(()) } else { Err(AuthError::Conflicting) }
}

fn credential(sent: &[u8]) -> Result<Credential, AuthError> {
    if jwt::looks_like_token(sent) {
        Ok(Credential::Token(SentToken(sent.into())))
    } else if sent.len() <= MAX_KEY_BYTES {
        Ok(Credential::Key(hash(sent)))
    } else {
        Err(AuthError::InvalidToken(Some(TokenErrorKind::TooLong)))
    }
}

/// The subprotocols that a WebSocket's handshake offers.
pub fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(','))
        .map(str::trim)
}

/// The key in the `Authorization` header.
fn bearer(headers: &HeaderMap) -> Result<Option<&[u8]>, AuthError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(AuthError::Malformed);
    }
    let value = value.as_bytes();
    let (scheme, key) = value.split_at_checked(SCHEME.len()).ok_or(AuthError::Malformed)?;
    let key = key.trim_ascii();
    if !scheme.eq_ignore_ascii_case(SCHEME.as_bytes()) || key.is_empty() {
        return Err(AuthError::Malformed);
    }
    Ok(Some(key))
}

/// The SHA-256 hash by which a key is looked up.
pub fn hash(key: &[u8]) -> KeyHash {
    KeyHash::of_digest(digest::digest(&digest::SHA256, key).as_ref())
}

/// The key that `certificate` authenticates, unless the request has a credential of its own.
///
/// # Errors
/// The error of that credential, or the reason why the certificate is refused.
pub fn key_or_certificate(
    sent: Result<KeyHash, AuthError>,
    certificate: &ClientCertificate,
    snapshots: &SnapshotStore,
    (now, wall): (Mono, WallMs),
) -> Result<KeyHash, AuthError> {
    if sent != Err(AuthError::Missing) && sent != Ok(hash(CERTIFICATE_PLACEHOLDER)) {
        return sent;
    }
    if snapshots.age(now) == std::time::Duration::MAX {
        return Err(AuthError::NoConfiguration);
    }
    let snapshot = snapshots.load();
    let found = certificate.keys.iter().find_map(|key| Some((*key, snapshot.principal(key)?)));
    let policy = found.map(|(_key, principal)| &principal.tenant_policy);
    certificate.verify(policy, wall).map_err(AuthError::Certificate)?;
    found.map(|(key, _principal)| key).ok_or(AuthError::NoSuchKey)
}

/// Checks the allow-lists, and the certificate if `key` came from it: a socket outlives the request that opened it.
///
/// # Errors
/// [`AuthError`] if the client may not use the key.
pub fn check_peer(
    peer: &ClientPeer,
    (key, principal): (&KeyHash, &Principal),
    wall: impl FnOnce() -> WallMs,
) -> Result<(), AuthError> {
    if let Some(certificate) = peer.certificate.as_ref().filter(|certificate| certificate.keys.contains(key))
    {
        certificate.verify(Some(&principal.tenant_policy), wall()).map_err(AuthError::Certificate)?;
    }
    if principal.allows_address(peer.address) { Ok(()) } else { Err(AuthError::AddressDenied(peer.address)) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use base::{Era, Revision, Stamp};
    use test_kit::fixtures;

    use super::*;

    #[test]
    fn a_key_leads_to_its_holder_whatever_the_case_of_the_scheme() {
        let snapshots = snapshots();
        let caller = identify(bearer("bearer sk-test"), &snapshots, at(1)).unwrap();
        assert_eq!(caller.principal().key.as_str(), "k1");
        assert!(identify(bearer("Bearer  sk-test "), &snapshots, at(1)).is_ok());
    }

    #[test]
    fn what_is_no_key_is_told_apart() {
        let snapshots = snapshots();
        let refused = |pairs: &[(&str, &str)]| identify(by(pairs, ""), &snapshots, at(1)).unwrap_err();
        let bearer = |value: &str| refused(&[("authorization", value)]);
        assert_eq!(refused(&[]), AuthError::Missing);
        assert_eq!(bearer("Basic c2st"), AuthError::Malformed);
        assert_eq!(bearer("Bearer "), AuthError::Malformed);
        assert_eq!(bearer("Bearer sk-wrong"), AuthError::NoSuchKey);
        assert_eq!(bearer("Bearer sk-revoked"), AuthError::Revoked);
        let twice = [("authorization", "Bearer sk-test"), ("authorization", "Bearer sk-other")];
        assert_eq!(refused(&twice), AuthError::Malformed);
        assert_eq!(
            refused(&[("x-api-key", &"k".repeat(MAX_KEY_BYTES + 1))]),
            AuthError::InvalidToken(Some(TokenErrorKind::TooLong))
        );
        assert_eq!(refused(&[("x-api-key", " ")]), AuthError::Missing);
    }

    #[test]
    fn each_apis_clients_may_send_the_key_their_way_and_two_must_be_the_same() {
        let snapshots = snapshots();
        let of = |pairs: &[(&str, &str)], query: &'static str| {
            identify(by(pairs, query), &snapshots, at(1)).map(|caller| caller.principal().key.to_string())
        };
        let known = Ok("k1".to_owned());
        assert_eq!(of(&[("x-api-key", "sk-test")], ""), known);
        assert_eq!(of(&[("x-goog-api-key", "sk-test")], ""), known);
        assert_eq!(of(&[], "alt=sse&key=sk%2Dtest"), known);
        let both = [("authorization", "Bearer sk-test"), ("x-api-key", "sk-test")];
        assert_eq!(of(&both, "key=sk-test"), known);
        assert_eq!(of(&both, "key=sk-revoked"), Err(AuthError::Conflicting));
        let differ = [("x-api-key", "sk-test"), ("x-goog-api-key", "sk-wrong")];
        assert_eq!(of(&differ, ""), Err(AuthError::Conflicting));
        assert_eq!(of(&[("x-api-key", "sk-test"), ("x-api-key", "sk-x")], ""), Err(AuthError::Conflicting));
        assert_eq!(of(&[("authorization", "Bearer sk-test"), ("x-api-key", "")], ""), known);
    }

    #[test]
    fn configuration_that_is_absent_or_too_old_serves_nobody() {
        let empty = SnapshotStore::new("here".parse().unwrap());
        assert_eq!(
            identify(bearer("Bearer sk-test"), &empty, at(1)).unwrap_err(),
            AuthError::NoConfiguration
        );
        let snapshots = snapshots();
        assert_eq!(identify(bearer("Bearer sk-test"), &snapshots, at(3_700)).unwrap_err(), AuthError::Stale);
    }

    /// REQ GEO-3
    #[test]
    fn a_country_narrows_the_residency_and_kept_work_is_bound_as_any_caller_who_may_have_left_it() {
        let regions = |names: &str| names.split(' ').map(|name| name.parse().unwrap()).collect::<Residency>();
        let countries = [("CH", "here a c"), ("DE", "here b"), ("US", "a")]
            .map(|(country, names)| (country.to_owned(), regions(names)));
        let steering = Arc::new(wire::catalog::TenantSteering {
            residency: regions("here a b"),
            countries: countries.into(),
            ..Default::default()
        });
        let snapshots = snapshots();
        let mut catalog = fixtures::catalog();
        catalog.tenants.values_mut().for_each(|tenant| tenant.steering = Arc::clone(&steering));
        snapshots.install(snapshots.load().stamp(), catalog, at(0));
        let of = |location| {
            identify(bearer("Bearer sk-test"), &snapshots, at(1))?
                .with_location(location, snapshots.home())
                .map(|caller| caller.residency)
        };
        let from = |code| of(ClientLocation::Country(geo::Country::new(code).unwrap()));
        assert_eq!(
            [from("CH"), from("FR"), from("US"), of(ClientLocation::Stored)],
            [
                Ok(regions("here a")),
                Ok(regions("here a b")),
                Err(AuthError::ResidencyDenied),
                Ok(regions("here"))
            ]
        );
    }

    #[test]
    fn a_personal_key_names_its_holder_and_follows_the_terms_and_the_issuer() {
        use wire::catalog::{Catalog, Issuer, PERSONAL_APP, issuer};

        let user = UserHash::of_person(&[0xff; 32]);
        assert_eq!(user.0 >> 62, 1, "the hash of a name has the highest bit");
        let person = serde_json::json!({"issuer": "corp", "subject": "ann", "user": user, "email": "Ann@a.example", "lapses": 100});
        let mut base = fixtures::catalog();
        let key = base.keys.get_mut("k1").unwrap();
        key.app = PERSONAL_APP.parse().unwrap();
        key.edit_lifecycle(|lifecycle| lifecycle.person = serde_json::from_value(person).unwrap());
        let mut corp = Issuer::new("corp".parse().unwrap(), String::new());
        corp.sign_in = Some(issuer::SignIn::default());
        base.issuers.insert(corp.name.clone(), corp);
        let with_terms = |paused: bool, removed: &str| {
            let mut catalog = base.clone();
            let mut app = catalog.apps.values().next().unwrap().clone();
            let terms = serde_json::json!({
                "issuer": "corp", "everyone": true, "groups": [], "claims": {}, "models": ["a/*"], "lifetime_s": 1,
                "paused": paused, "removed": [removed],
            });
            app.name = PERSONAL_APP.parse().unwrap();
            app.personal_keys = serde_json::from_value(terms).unwrap();
            catalog.apps.insert((app.tenant.clone(), app.name.clone()), app);
            catalog
        };
        let snapshots = snapshots();
        let under = |catalog: Catalog, ms: u64| {
            snapshots.install(snapshots.load().stamp(), catalog, at(0));
            super::identify(Ok(hash(b"sk-test")), &snapshots, at(1), || WallMs::from_millis(ms))
        };

        let caller = under(with_terms(false, "bob"), 99).unwrap();
        assert_eq!((caller.end_user(), caller.owner().user), (Some(user), Some((user.0, user))));
        assert_eq!(["a/x", "b"].map(|name| caller.principal().may_use_model(name)), [true, false]);
        assert_eq!(under(with_terms(true, "bob"), 0).unwrap_err(), AuthError::Paused);
        assert_eq!(under(with_terms(false, "ann@a.example"), 0).unwrap_err(), AuthError::Revoked);
        assert_eq!(under(with_terms(false, "bob"), 100).unwrap_err(), AuthError::Lapsed);
        let mut denying = with_terms(false, "bob");
        Arc::make_mut(&mut denying.issuers.get_mut("corp").unwrap().deny).subjects.insert("ann".to_owned());
        assert_eq!(under(denying, 0).unwrap_err(), AuthError::Revoked);
    }

    #[test]
    fn secrets_end_by_the_wall_clock_and_both_of_a_rotated_key_share_its_limits() {
        let snapshots = snapshots();
        let mut catalog = fixtures::catalog();
        let key = catalog.keys.get_mut("k1").unwrap();
        let previous = wire::catalog::PreviousSecret { hash: key.hash, until: WallMs::from_millis(100) };
        key.hash = hash(b"sk-next");
        key.edit_lifecycle(|lifecycle| {
            (lifecycle.previous, lifecycle.expires) = (Some(previous), Some(WallMs::from_millis(200)));
        });
        snapshots.install(snapshots.load().stamp(), catalog.clone(), at(0));
        let of = |secret: &str, ms| {
            super::identify(Ok(hash(secret.as_bytes())), &snapshots, at(1), || WallMs::from_millis(ms))
        };
        let old = of("sk-test", 99).unwrap();
        let new = of("sk-next", 199).unwrap();
        assert!(Arc::ptr_eq(&old.principal().key_limiter, &new.principal().key_limiter));
        assert_eq!(of("sk-test", 100).unwrap_err(), AuthError::Replaced);
        assert_eq!(of("sk-next", 200).unwrap_err(), AuthError::Expired);

        catalog.keys.get_mut("k1").unwrap().edit_lifecycle(|lifecycle| lifecycle.paused = true);
        snapshots.install(snapshots.load().stamp(), catalog.clone(), at(0));
        assert!(["sk-test", "sk-next"].into_iter().all(|key| of(key, 0).unwrap_err() == AuthError::Paused));
        catalog.keys.get_mut("k1").unwrap().revoked = true;
        snapshots.install(snapshots.load().stamp(), catalog.clone(), at(0));
        assert_eq!(of("sk-test", 0).unwrap_err(), AuthError::Revoked);
        catalog.keys.remove("k1");
        snapshots.install(snapshots.load().stamp(), catalog, at(0));
        assert_eq!(of("sk-test", 0).unwrap_err(), AuthError::NoSuchKey);
    }

    fn identify(
        key: Result<KeyHash, AuthError>,
        snapshots: &SnapshotStore,
        now: Mono,
    ) -> Result<Caller, AuthError> {
        super::identify(key, snapshots, now, WallMs::default)
    }

    fn snapshots() -> SnapshotStore {
        let snapshots = SnapshotStore::new("here".parse().unwrap());
        let stamp = Stamp { era: Era(1), revision: Revision(1) };
        snapshots.install(stamp, fixtures::catalog(), at(0));
        snapshots
    }

    fn at(seconds: u64) -> Mono {
        Mono::ZERO + Duration::from_secs(seconds)
    }

    fn bearer(authorization: &str) -> Result<KeyHash, AuthError> {
        by(&[("authorization", authorization)], "")
    }

    fn by(pairs: &[(&str, &str)], query: &'static str) -> Result<KeyHash, AuthError> {
        extract_credential(&headers(pairs), query.split('&')).map(|credential| match credential {
            Credential::Key(key) => key,
            Credential::Token(_) => panic!("a key was taken for a token"),
        })
    }

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(http::HeaderName::try_from(*name).unwrap(), value.parse().unwrap());
        }
        headers
    }
}
