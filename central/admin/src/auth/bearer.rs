//! Authenticates the requests of a connection without a certificate: by an admin API token, a session of
//! `portolan auth login`, or an access token of an issuer.
//!
//! Every refusal has the same response, and its reason goes only to the audit log.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use base::{GenerationCache, KeyHash, Mono, Name, WallMs};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::ReplicatedState;
use central_core::access::{AdminTokenCommand, Permission, Principal};
use central_core::audit::{AuditActor, AuditEvent};
use central_services::audit::AuditLog;
use central_services::sessions::EdgeSessions;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method};
use jwt::{Purpose, TokenError};
use runtime::{Host, Lock};
use wire::catalog::Catalog;

use super::actor::{self, Actor};
use crate::http::connections::ConnectionSlot;
use crate::http::error::AdminError;
use crate::http::routes::RouteTable;
use crate::sources::record_sign_in;
use crate::tokens::change_admin_tokens;
use crate::{AdminState, Json, SharedState, tokens};

/// Begins the secret of a session of `portolan auth login`. A browser's secret lacks it, and so is no bearer token.
pub(crate) const SESSION_PREFIX: &str = "portolan-session-";

/// Delay of each response to a stranger. With the size of their pool, it bounds the work that strangers cause.
pub(crate) const STRANGER_DELAY: Duration = Duration::from_millis(100);
/// How long a request waits for an issuer's new signing key.
const KEY_TIMEOUT: Duration = Duration::from_secs(2);
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A token's last use is stored again after this time.
const LAST_USE_RESOLUTION: Duration = Duration::from_secs(60);
/// A credential's use from one address counts as a new sign-in after this time.
const SIGN_IN_INTERVAL: Duration = Duration::from_secs(3_600);
/// Maximum number of remembered sign-ins. Forgetting one only repeats its record.
const MAX_SIGN_INS: usize = 20_000;
/// Minimum time between two warnings about strangers in the node's log.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// A node's memory of bearers. No part of it grows with bad credentials.
#[derive(Debug)]
struct BearerState {
    /// The time of the last record, by the hash of the credential and the peer's address.
    sign_ins: Lock<GenerationCache<(KeyHash, std::net::IpAddr), Mono>>,
    /// The tokens whose last use is being proposed.
    storing_use: Lock<BTreeSet<KeyHash>>,
    /// The number of linearizable reads that were begun.
    reads_begun: AtomicU64,
    /// The number of the last finished read, and whether it succeeded. Locked during a read.
    last_read: tokio::sync::Mutex<(u64, bool)>,
    last_warning: Lock<Option<Mono>>,
}

impl Default for BearerState {
    fn default() -> Self {
        Self {
            sign_ins: Lock::new(GenerationCache::with_capacity(MAX_SIGN_INS)),
            storing_use: Lock::default(),
            reads_begun: AtomicU64::default(),
            last_read: tokio::sync::Mutex::default(),
            last_warning: Lock::default(),
        }
    }
}

impl BearerState {
    fn may_warn(&self, now: Mono) -> bool {
        let mut last = self.last_warning.lock();
        let is_due = last.is_none_or(|last| now.since(last) >= WARNING_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }

    fn is_new_sign_in(&self, credential: KeyHash, peer: SocketAddr, now: Mono) -> bool {
        let mut known = self.sign_ins.lock();
        let key = (credential, peer.ip());
        if known.get(&key).is_some_and(|at| now.since(at) < SIGN_IN_INTERVAL) {
            return false;
        }
        known.insert(key, now);
        true
    }
}

/// The address of a request that is served without credentials.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stranger(pub(crate) SocketAddr);

/// The reason why a request has no principal.
pub(crate) enum BearerError {
    /// The credential is not valid, for this reason.
    Invalid(String),
    /// The credential is genuine, but not accepted. `holder` is the name of its principal.
    Refused { holder: String, why: String },
    /// This node cannot tell, but another may.
    NoQuorum,
}

pub(crate) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_SIGN_IN, sign_in_options, Permission::Authenticated).public();
}

async fn sign_in_options(State(admin): SharedState) -> Json<api::SignInResponse> {
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let issuers = catalog.issuers.values().filter_map(|issuer| {
        let sign_in = issuer.sign_in.as_ref()?;
        Some(api::SignInIssuer {
            name: issuer.name.clone(),
            url: issuer.url.clone(),
            allow_http: issuer.allows_http,
            client_id: sign_in.client_id.clone(),
            audience: sign_in.audience.clone(),
            scopes: sign_in.scopes.clone(),
            confidential: sign_in.is_confidential,
        })
    });
    let response = api::SignInResponse { issuers: issuers.collect() };
    std::future::ready(Json(response)).await
}

/// Adds an [`Actor`] to each request of one connection, or refuses the request before its body is read.
pub(crate) fn authenticate(
    router: Router,
    admin: Arc<AdminState>,
    slot: Arc<ConnectionSlot>,
    peer: SocketAddr,
) -> Router {
    router.layer(middleware::from_fn(move |request: Request, next: Next| {
        let admin = Arc::clone(&admin);
        let slot = Arc::clone(&slot);
        async move { run(&admin, &slot, peer, request, next).await }
    }))
}

pub(crate) async fn run(
    admin: &Arc<AdminState>,
    slot: &ConnectionSlot,
    peer: SocketAddr,
    mut request: Request,
    next: Next,
) -> Response {
    let is_login = request.method() == Method::POST
        && [routes::START_SIGN_IN.path, routes::FINISH_SIGN_IN.path].contains(&request.uri().path().into());
    if is_login || (request.method() == Method::GET && request.uri().path() == routes::GET_SIGN_IN.path) {
        request.extensions_mut().insert(Stranger(peer));
        admin.host.sleep(STRANGER_DELAY).await;
        return next.run(request).await;
    }
    let is_read = actor::is_read(&request);
    let Some(credential) = credential(request.headers()).map(<[u8]>::to_vec) else {
        return admin.bearers.refuse(peer, BearerError::Invalid("no bearer token".to_owned())).await;
    };
    let token = tokens::secret_hash(&credential);
    let identified = match &token {
        Some(hash) => admin.bearers.token_holder(hash, is_read).await,
        None => admin.bearers.user(&credential, is_read).await,
    };
    let principal = match identified {
        Ok(principal) => principal,
        Err(error) => return admin.bearers.refuse(peer, error).await,
    };
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let actor = Actor::new(principal, peer, &catalog);
    if admin.bearers.state.is_new_sign_in(mesh::join::hash(&credential), peer, admin.host.now()) {
        admin.audit.record(AuditEvent::sign_in(crate::audit::audit_actor(&actor), Ok(())));
    }
    // Anyone with an account at an issuer can sign in, so only a role sets a caller apart from strangers.
    if actor.grants.iter().next().is_none() {
        admin.host.sleep(STRANGER_DELAY).await;
    } else if !slot.promote_caller(&actor.principal, &catalog) {
        return AdminError::unavailable("the caller has too many connections to this node").into_response();
    }
    drop(catalog);
    let response = actor::run_as(admin, actor.principal, peer, request, next).await.into_response();
    // A node that was behind may have learnt of a revocation while it served the read.
    let checked = token.filter(|_hash| is_read).map(|hash| admin.bearers.check_token(&hash));
    match checked {
        Some(Err(error)) => admin.bearers.refuse(peer, error).await,
        Some(Ok(_)) | None => response,
    }
}

/// The token of the only `Authorization` header (RFC 6750, section 2.1).
pub(crate) fn credential(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let only = values.next().filter(|_first| values.next().is_none())?;
    let (scheme, token) = only.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}

/// The hash of a credential that has the form of a session's secret.
pub(crate) fn session_hash(credential: &[u8]) -> Option<KeyHash> {
    credential.starts_with(SESSION_PREFIX.as_bytes()).then(|| mesh::join::hash(credential))
}

fn user_refusal(credential: &[u8], catalog: &Catalog, now: WallMs, error: &TokenError) -> BearerError {
    let why = error.to_string();
    // A token costs at most one verification.
    if *error == TokenError::Signature {
        return BearerError::Invalid(why);
    }
    let Some((issuer, subject)) = jwt::signed_subject(credential, catalog.issuers.values(), now) else {
        return BearerError::Invalid(why);
    };
    let user = Principal::User { issuer: issuer.name.clone(), subject, groups: Vec::new(), profile: None };
    BearerError::Refused { holder: user.to_string(), why }
}

/// Verifies admin tokens, sessions and access tokens against the replicated state.
#[derive(Debug)]
pub struct BearerAuth {
    host: Host,
    consensus: Consensus,
    sessions: EdgeSessions,
    audit: Arc<AuditLog>,
    state: Arc<BearerState>,
}

impl BearerAuth {
    pub fn new(host: Host, consensus: Consensus, sessions: EdgeSessions, audit: Arc<AuditLog>) -> Self {
        Self { host, consensus, sessions, audit, state: Arc::default() }
    }

    /// Whether a warning about a stranger may be logged now.
    pub(crate) fn may_warn(&self) -> bool {
        self.state.may_warn(self.host.now())
    }

    /// Whether the mesh has any way in without a certificate. An ended token counts while it is listed, so that its
    /// holder gets a 401 instead of a failed handshake.
    pub(crate) fn accepts_bearers(&self) -> bool {
        let now = self.consensus.wall();
        self.consensus.read(|state| {
            state.catalog().issuers.values().any(|issuer| issuer.sign_in.is_some())
                || state.admin_tokens().listed(now).next().is_some()
        })
    }

    /// The user of a session or of an access token.
    async fn user(&self, credential: &[u8], is_read: bool) -> Result<Principal, BearerError> {
        if let Some(hash) = session_hash(credential) {
            return self.session_holder(&hash, is_read).await;
        }
        if !is_read && !self.sessions.has_quorum() && !self.catch_up().await {
            return Err(BearerError::NoQuorum);
        }
        let known = self.consensus.read(ReplicatedState::shared_catalog);
        let mut catalog = &known;
        let refreshed;
        let mut verified = self.verify_access_token(credential, catalog);
        if let Some(name) = verified.as_ref().err().and_then(TokenError::issuer_to_refresh).cloned() {
            self.refresh_keys(&name, catalog).await;
            refreshed = self.consensus.read(ReplicatedState::shared_catalog);
            catalog = &refreshed;
            verified = self.verify_access_token(credential, catalog);
        }
        let refusal = |error: TokenError| user_refusal(credential, catalog, self.consensus.wall(), &error);
        let token = verified.map_err(refusal)?;
        let user = Principal::of_token(&token, catalog);
        let user = user.ok_or_else(|| refusal(TokenError::Issuer))?;
        if self.sessions.has_quorum()
            && record_sign_in(&self.consensus, &user, &token, true).await.is_err()
            && !is_read
        {
            return Err(BearerError::NoQuorum);
        }
        Ok(user)
    }

    pub(crate) fn verify_access_token<'a>(
        &self,
        credential: &[u8],
        catalog: &'a Catalog,
    ) -> Result<jwt::VerifiedToken<'a>, TokenError> {
        jwt::verify(credential, catalog.issuers.values(), Purpose::SignIn, self.consensus.wall())
    }

    /// Asks for an issuer's keys, and waits briefly for newer ones than those in `known`.
    pub(crate) async fn refresh_keys(&self, name: &Name, known: &Catalog) {
        self.sessions.key_set_requests().add(name.clone());
        let fetched = |catalog: &Catalog| Some(catalog.issuers.get(name)?.fetched.as_ref()?.at);
        let before = fetched(known);
        let until = self.host.now() + KEY_TIMEOUT;
        while self.consensus.read(|state| fetched(state.catalog())) == before && self.host.now() < until {
            self.host.sleep(KEY_POLL_INTERVAL).await;
        }
    }

    /// A node without a quorum serves reads to the sessions that it knows.
    async fn session_holder(&self, hash: &KeyHash, is_read: bool) -> Result<Principal, BearerError> {
        let find = || {
            let now = self.consensus.wall();
            self.consensus.read(|state| Some(state.console_credential(hash, now)?.principal.clone()))
        };
        let may_be_behind = is_read && !self.sessions.has_quorum() && find().is_some();
        if !may_be_behind && !self.catch_up().await {
            return Err(BearerError::NoQuorum);
        }
        find().ok_or_else(|| BearerError::Invalid("the session has ended, or its user is denied".to_owned()))
    }

    /// A token works from its creation until its revocation at every node that has a quorum. A node without one serves
    /// reads to the tokens that it knows.
    pub(crate) async fn token_holder(&self, hash: &KeyHash, is_read: bool) -> Result<Principal, BearerError> {
        let is_known = self.consensus.read(|state| state.admin_tokens().get(hash).is_some());
        let may_be_behind = is_read && is_known && !self.sessions.has_quorum();
        if !may_be_behind && !self.catch_up().await {
            return Err(BearerError::NoQuorum);
        }
        let (principal, last_used) = self.check_token(hash)?;
        if last_used.is_none_or(|last| self.consensus.wall().since(last) >= LAST_USE_RESOLUTION) {
            self.store_use(*hash);
        }
        Ok(principal)
    }

    /// The holder of a token according to this node's state, and the token's last use.
    fn check_token(&self, hash: &KeyHash) -> Result<(Principal, Option<WallMs>), BearerError> {
        let now = self.consensus.wall();
        self.consensus.read(|state| {
            let refusal = |why: String| match state.admin_tokens().get(hash) {
                Some(token) => {
                    let holder = Principal::Token(Box::new(token.identity.clone())).to_string();
                    BearerError::Refused { holder, why }
                }
                None => BearerError::Invalid(why),
            };
            let token = state.usable_admin_token(hash, now).map_err(refusal)?;
            Ok((Principal::Token(Box::new(token.identity.clone())), token.last_used))
        })
    }

    /// Waits until this node's state has every change that was acknowledged before the call. Concurrent callers share one
    /// read, so a flood of them causes one message to the leader at a time.
    pub(crate) async fn catch_up(&self) -> bool {
        let begun_before = self.state.reads_begun.load(Ordering::SeqCst);
        let mut last = self.state.last_read.lock().await;
        if last.0 <= begun_before {
            let number = self.state.reads_begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, self.consensus.read_index().await.is_ok());
        }
        last.1
    }

    /// Proposes a token's last use without delaying its request. After a failure, the next request tries again.
    fn store_use(&self, hash: KeyHash) {
        if !self.state.storing_use.lock().insert(hash) {
            return;
        }
        let consensus = self.consensus.clone();
        let state = Arc::clone(&self.state);
        drop(self.host.spawn("admin-token-use", async move {
            drop(change_admin_tokens(&consensus, AdminTokenCommand::Used(hash)).await);
            state.storing_use.lock().remove(&hash);
        }));
    }

    async fn refuse(&self, peer: SocketAddr, error: BearerError) -> Response {
        self.host.sleep(STRANGER_DELAY).await;
        let (caller, why) = match error {
            BearerError::Invalid(why) => (AuditActor::anonymous(Some(peer)), why),
            BearerError::Refused { holder, why } => (AuditActor::refused(&holder, peer), why),
            BearerError::NoQuorum => {
                return AdminError::unavailable("this node cannot check tokens without a majority")
                    .into_response();
            }
        };
        self.audit.record(AuditEvent::sign_in(caller, Err(&why)));
        if self.may_warn() {
            tracing::warn!(target: "audit", %peer, action = "sign in", %why, "refused");
        }
        AdminError::unauthenticated().into_response()
    }

    /// Waits until this node has every acknowledged change.
    pub(crate) async fn require_majority(&self) -> Result<(), AdminError> {
        match self.catch_up().await {
            true => Ok(()),
            false => Err(AdminError::unavailable(
                "this node has no majority, which changes and sign-ins need; retry later, or at another central node",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_one_bearer_token_or_none() {
        let of = |values: &[&str]| {
            let headers: HeaderMap =
                values.iter().map(|value| (AUTHORIZATION, value.parse().unwrap())).collect();
            credential(&headers).map(<[u8]>::to_vec)
        };
        assert_eq!(of(&["bearer  abc"]), Some(b"abc".to_vec()));
        assert_eq!(
            [of(&[]), of(&["Bearer"]), of(&["Basic abcd"]), of(&["Bearer a", "Bearer b"])],
            [const { None }; 4]
        );
    }

    #[test]
    fn a_credential_signs_in_once_an_hour_from_each_address() {
        let bearers = BearerState::default();
        let is_new = |host: u8, port: u16, s: u64| {
            let peer = SocketAddr::from(([192, 0, 2, host], port));
            bearers.is_new_sign_in(KeyHash([1; 32]), peer, Mono::ZERO + Duration::from_secs(s))
        };
        let seen = [is_new(1, 1, 0), is_new(1, 2, 3_599), is_new(2, 1, 3_599), is_new(1, 1, 3_600)];
        assert_eq!(seen, [true, false, true, true]);
    }
}
