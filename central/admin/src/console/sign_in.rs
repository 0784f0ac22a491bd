//! Makes one-time links, begins sessions for links, admin tokens and API keys, and ends sessions.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::{KeyHash, WallMs};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::access::{ConsoleCommand, ConsoleCredential, Permission, Principal};
use central_core::audit::{AuditActor, AuditEvent};
use central_core::{Command, CommandReply, ReplicatedState};
use data_encoding::HEXLOWER;
use http::HeaderMap;
use http::header::SET_COOKIE;
use runtime::Host;
use wire::catalog::{Catalog, Key};

use super::{Browser, SESSION_COOKIE, SIGN_INS_PER_S};
use crate::audit::audit_actor;
use crate::auth::actor::Actor;
use crate::auth::bearer::{self, STRANGER_DELAY};
use crate::console::session::find_session;
use crate::http::connections::network;
use crate::http::error::AdminError;
use crate::http::extract::{JsonBody, OptionalJsonBody};
use crate::http::routes::RouteTable;
use crate::operators::ClientCertificate;
use crate::sources::tracks_sources;
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState};

const DEFAULT_LINK_S: u64 = 60;
const MAX_LINK_S: u64 = 86_400;
const MAX_REQUEST_BYTES: usize = 4 * 1024;

/// A new session.
pub(super) struct StartedSession {
    /// The value of `Set-Cookie`.
    pub(super) cookie: String,
    shown: api::ConsoleSession,
}

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::CREATE_CONSOLE_LINK, create_link, Permission::Authenticated)
        .max_body(MAX_REQUEST_BYTES);
    table.add(routes::GET_CONSOLE_SIGN_IN, options, Permission::Authenticated).public();
    table
        .add(routes::CREATE_CONSOLE_SESSION, sign_in, Permission::Authenticated)
        .max_body(MAX_REQUEST_BYTES)
        .public();
    table.add(routes::DELETE_CONSOLE_SESSION, sign_out, Permission::Authenticated).public();
}

async fn create_link(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    browser: Option<Extension<Browser>>,
    certificate: Option<Extension<ClientCertificate>>,
    headers: HeaderMap,
    OptionalJsonBody(request): OptionalJsonBody<api::ConsoleLinkRequest>,
) -> ApiResult<api::ConsoleLink> {
    if browser.is_some_and(|browser| browser.session.is_some()) {
        return Err(AdminError::forbidden(
            "a session cannot prolong itself with a link; run `portolan console`",
        ));
    }
    let has_personal_keys =
        admin.consensus.read(|state| !by.principal.personal_tenants(state.catalog()).is_empty());
    if by.grants.iter().next().is_none() && !has_personal_keys {
        return Err(AdminError::forbidden(format!(
            "{} has no role; ask an admin for a role binding",
            by.name
        )));
    }
    let seconds = request.expires_in_s.unwrap_or(DEFAULT_LINK_S);
    if !(1..=MAX_LINK_S).contains(&seconds) {
        return Err(AdminError::bad_request(format!("expires_in_s: must be 1 to {MAX_LINK_S} (one day)")));
    }
    let catalog = admin.changes.current().await?;
    let now = admin.consensus.wall();
    let bearer = bearer::credential(&headers).filter(|_bearer| certificate.is_none());
    let source = admin.consensus.read(|state| token_hash(state, &by.principal, now));
    let source = source.or_else(|| bearer::session_hash(bearer?));
    let source_expires = match certificate {
        Some(Extension(ClientCertificate(der))) => mesh::pki::describe(&der).ok().map(|info| info.expires),
        None => bearer
            .and_then(|token| admin.bearers.verify_access_token(token, &catalog).ok())
            .map(|token| token.expires),
    };
    let source_expires = source_expires.filter(|_end| tracks_sources(&admin.consensus));
    let principal = by.principal.with_bound_groups(&catalog);
    let expires = now.plus(Duration::from_secs(seconds));
    let expires = source_expires.map_or(expires, |end| end.min(expires));
    let (code, hash) = new_secret(&admin.host);
    let scope = ConsoleCredential::scope_of(&principal, &catalog);
    let link = ConsoleCredential { principal, scope, source, is_link: true, expires, source_expires };
    change_sessions(&admin.consensus, ConsoleCommand::Add(hash, Box::new(link))).await?;
    let url = admin.console.site.as_ref().map(|site| format!("{}#code={code}", site.url));
    Ok(Json(api::ConsoleLink { url, code, expires }))
}

async fn options(State(admin): SharedState, browser: Browser) -> ApiResult<api::ConsoleSignIn> {
    let signed_in = match &browser.session {
        Some(hash) => find_session(&admin, hash, true).await?.is_some(),
        None => false,
    };
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let issuers = catalog.issuers.values().filter(|issuer| issuer.sign_in.is_some());
    Ok(Json(api::ConsoleSignIn {
        issuers: issuers.map(|issuer| issuer.name.clone()).collect(),
        keys: browser.site.key_sign_in,
        signed_in,
        gateway_url: browser.site.gateway_url.clone().filter(|_url| signed_in),
    }))
}

async fn sign_in(
    State(admin): SharedState,
    browser: Browser,
    JsonBody(request): JsonBody<api::ConsoleSessionRequest>,
) -> Result<Response, AdminError> {
    let hash = |secret: &str| mesh::join::hash(secret.trim().as_bytes());
    let (started, why) = match (request.code, request.key, request.token) {
        (None, None, Some(token)) => (
            Box::pin(sign_in_with_token(&admin, &browser, hash(&token))).await?,
            "this token or key is unknown, has ended or is not allowed from your address",
        ),
        (Some(code), None, None) => (
            redeem_link(&admin, &browser, hash(&code)).await?,
            "this link was used before, has expired or is incomplete; `portolan console` prints a new one",
        ),
        (None, Some(key), None) if browser.site.key_sign_in => (
            sign_in_with_key(&admin, &browser, hash(&key)).await?,
            "this API key is unknown, has ended or is not allowed from your address",
        ),
        (None, Some(_key), None) => return Err(AdminError::forbidden("this console accepts no API keys")),
        _none_or_several => {
            return Err(AdminError::bad_request("give one of `code`, `token` and `key`"));
        }
    };
    let Some(StartedSession { cookie, shown }) = started else {
        // Only failures count, because a flood may share its address with good clients.
        if let Err(refusal) = limit_sign_ins(&admin, &format!("failed:{}", network(browser.peer.ip()))) {
            admin.host.sleep(STRANGER_DELAY).await;
            return Err(refusal);
        }
        refuse_sign_in(&admin, AuditActor::anonymous(Some(browser.peer)), why).await;
        return Err(AdminError::signed_out(why));
    };
    Ok(([(SET_COOKIE, cookie)], Json(shown)).into_response())
}

async fn sign_out(State(admin): SharedState, browser: Browser) -> Result<Response, AdminError> {
    let mut ended = false;
    if let Some(hash) = browser.session {
        // Also a session that is barred now, and so would work again if its subject left a deny-list.
        admin.bearers.require_majority().await?;
        let now = admin.consensus.wall();
        ended = admin.consensus.read(|state| state.console_sessions().get(&hash, now).is_some());
        if ended {
            change_sessions(&admin.consensus, ConsoleCommand::Remove(hash)).await?;
            admin.consensus.read_index().await?;
        }
    }
    let cookie = browser.site.set_cookie(SESSION_COOKIE, "", Duration::ZERO);
    Ok(([(SET_COOKIE, cookie)], Json(api::SignedOut { ended })).into_response())
}

/// `None` if the link is not valid, or another browser was first.
async fn redeem_link(
    admin: &AdminState,
    browser: &Browser,
    link: KeyHash,
) -> Result<Option<StartedSession>, AdminError> {
    admin.bearers.require_majority().await?;
    let now = admin.consensus.wall();
    if !admin.consensus.read(|state| state.console_credential(&link, now).is_some_and(|found| found.is_link))
    {
        return Ok(None);
    }
    start_session(admin, browser, |session, expires| ConsoleCommand::Redeem { link, session, expires }).await
}

/// A secret that is no usable admin token is tried as an API key, because the form has one field for both.
async fn sign_in_with_token(
    admin: &Arc<AdminState>,
    browser: &Browser,
    secret: KeyHash,
) -> Result<Option<StartedSession>, AdminError> {
    admin.bearers.require_majority().await?;
    match admin.bearers.token_holder(&secret, false).await.ok() {
        Some(principal) => {
            limit_sign_ins(admin, &principal.to_string())?;
            start_session_of(admin, browser, principal, Some(secret)).await
        }
        None if browser.site.key_sign_in => sign_in_with_key(admin, browser, secret).await,
        None => Ok(None),
    }
}

/// `None` if edges would refuse the key for this address.
async fn sign_in_with_key(
    admin: &AdminState,
    browser: &Browser,
    secret: KeyHash,
) -> Result<Option<StartedSession>, AdminError> {
    admin.bearers.require_majority().await?;
    let catalog = admin.consensus.read(|state| state.indexed_catalog().clone());
    let now = admin.consensus.wall();
    let address = browser.peer.ip().to_canonical();
    let find = move || {
        let key = catalog.key_with_secret(&secret)?;
        (key.accepts(&secret, now) && allows_address(&catalog, key, address)).then(|| key.name.clone())
    };
    let Some(name) = admin.compute(find).await? else { return Ok(None) };
    let principal = Principal::Key(name);
    limit_sign_ins(admin, &principal.to_string())?;
    start_session_of(admin, browser, principal, Some(secret)).await
}

/// `None` if the principal was barred meanwhile.
pub(super) async fn start_session_of(
    admin: &AdminState,
    browser: &Browser,
    principal: Principal,
    source: Option<KeyHash>,
) -> Result<Option<StartedSession>, AdminError> {
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let scope = ConsoleCredential::scope_of(&principal, &catalog);
    let add = |hash, expires| {
        ConsoleCommand::Add(
            hash,
            Box::new(ConsoleCredential {
                principal,
                scope,
                source,
                is_link: false,
                expires,
                source_expires: None,
            }),
        )
    };
    start_session(admin, browser, add).await
}

/// Commits the command for a session's hash and end, and returns the session if that created it.
async fn start_session(
    admin: &AdminState,
    browser: &Browser,
    command: impl FnOnce(KeyHash, WallMs) -> ConsoleCommand,
) -> Result<Option<StartedSession>, AdminError> {
    let (secret, hash) = new_secret(&admin.host);
    let lifetime = browser.site.session;
    let expires = admin.consensus.wall().plus(lifetime);
    change_sessions(&admin.consensus, command(hash, expires)).await?;
    let Some(session) = find_session(admin, &hash, true).await? else { return Ok(None) };
    let actor =
        Actor::new(session.principal, browser.peer, &admin.consensus.read(ReplicatedState::shared_catalog));
    admin.audit.record(AuditEvent::sign_in(audit_actor(&actor), Ok(())).with_target("console"));
    let cookie = browser.site.set_cookie(SESSION_COOKIE, &secret, lifetime);
    Ok(Some(StartedSession {
        cookie,
        shown: api::ConsoleSession { name: actor.name, expires: session.expires },
    }))
}

pub(crate) async fn change_sessions(
    consensus: &Consensus,
    command: ConsoleCommand,
) -> Result<(), AdminError> {
    match consensus.propose(Command::Console(command)).await? {
        CommandReply::Refused(why) => Err(why.into()),
        _done => Ok(()),
    }
}

/// Records a failed sign-in, and delays its response.
pub(super) async fn refuse_sign_in(admin: &AdminState, caller: AuditActor, why: &str) {
    admin.audit.record(AuditEvent::sign_in(caller, Err(why)).with_target("console"));
    admin.host.sleep(STRANGER_DELAY).await;
}

pub(super) fn limit_sign_ins_from(admin: &AdminState, browser: &Browser) -> Result<(), AdminError> {
    limit_sign_ins(admin, &network(browser.peer.ip()).to_string())
}

pub(super) fn limit_sign_ins(admin: &AdminState, source: &str) -> Result<(), AdminError> {
    admin.console.sign_ins.admit(source, admin.host.now()).map_err(|_wait| {
        AdminError::rate_limited(format!(
            "an address or a key may try to sign in {SIGN_INS_PER_S} times per second; retry in a moment"
        ))
        .with_retry_after(1)
    })
}

/// 256 random bits in hexadecimal, and the hash of that text.
pub(super) fn new_secret(host: &Host) -> (String, KeyHash) {
    let mut bytes = [0; 32];
    host.fill_random(&mut bytes);
    let secret = HEXLOWER.encode(&bytes);
    let hash = mesh::join::hash(secret.as_bytes());
    (secret, hash)
}

/// The hash of the valid admin token that `principal` holds.
fn token_hash(state: &ReplicatedState, principal: &Principal, now: WallMs) -> Option<KeyHash> {
    let Principal::Token(identity) = principal else { return None };
    let mut tokens = state.admin_tokens().listed(now);
    tokens
        .find(|(_hash, token)| token.is_valid(now) && token.identity == **identity)
        .map(|(hash, _token)| *hash)
}

/// Whether the allow-lists of a key, its app and its tenant all admit `address`.
pub(super) fn allows_address(catalog: &Catalog, key: &Key, address: IpAddr) -> bool {
    let app = catalog.apps.get(&(key.tenant.clone(), key.app.clone()));
    let of_tenant = catalog.tenants.get(&key.tenant).map(|tenant| &tenant.policy.caller);
    [key.policy.as_deref(), app.and_then(|app| app.policy.as_deref()), of_tenant].into_iter().flatten().all(
        |policy| {
            policy.allowed_ips.is_empty() || policy.allowed_ips.iter().any(|range| range.contains(address))
        },
    )
}
