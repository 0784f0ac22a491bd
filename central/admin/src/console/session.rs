//! Authenticates the API requests of the console's listener by their cookie, and refuses those that another site forged.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base::KeyHash;
use central_api::routes;
use central_core::ReplicatedState;
use central_core::access::{ConsoleCredential, Principal};
use futures_util::StreamExt as _;
use http::HeaderMap;
use http::header::ORIGIN;

use super::Browser;
use super::listener::is_event_stream;
use crate::auth::{actor, bearer};
use crate::http::error::AdminError;
use crate::{AdminState, SharedState};

/// Another site can send this header only after a CORS preflight, which the listener never grants.
const CONSOLE_HEADER: &str = "x-portolan-console";

/// The middleware. A request without the cookie may have a bearer token instead.
pub(super) async fn authenticate(
    State(admin): SharedState,
    browser: Browser,
    request: Request,
    next: Next,
) -> Result<Response, AdminError> {
    // The paths that need no session.
    let public_paths = [
        routes::GET_CONSOLE_SIGN_IN.path,
        routes::CREATE_CONSOLE_SESSION.path,
        routes::START_CONSOLE_SIGN_IN.path,
        routes::FINISH_CONSOLE_SIGN_IN.path,
    ];
    let is_public = public_paths.contains(&request.uri().path().into());
    if !is_public && browser.session.is_none() && bearer::credential(request.headers()).is_some() {
        return Ok(Box::pin(bearer::run(&admin, &browser.slot, browser.peer, request, next)).await);
    }
    if !request.method().is_safe() {
        check_origin(&browser, request.headers())?;
    }
    if is_public {
        return Ok(next.run(request).await);
    }
    check_fetch_site(request.headers())?;
    let hash = browser.session.ok_or_else(signed_out)?;
    let is_read = actor::is_read(&request);
    let principal = find_session(&admin, &hash, is_read).await?.ok_or_else(signed_out)?.principal;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    if let Principal::Key(name) = &principal
        && let Some(key) = catalog.keys.get(name)
        && !super::sign_in::allows_address(&catalog, key, browser.peer.ip().to_canonical())
    {
        return Err(AdminError::signed_out("this API key is not allowed from your address"));
    }
    if !browser.slot.promote_caller(&principal, &catalog) {
        return Err(AdminError::unavailable("the caller has too many connections to this node"));
    }
    drop(catalog);
    let response = actor::run_as(&admin, principal, browser.peer, request, next).await.into_response();
    // A node that was behind may have learnt of the session's end while it served the read.
    if is_read && known_session(&admin, &hash).is_none() {
        return Err(signed_out());
    }
    Ok(if is_event_stream(&response) { end_with_session(response, admin, hash) } else { response })
}

fn check_origin(browser: &Browser, headers: &HeaderMap) -> Result<(), AdminError> {
    let is_own =
        headers.get(ORIGIN).is_some_and(|origin| browser.site.is_own_origin(&browser.url, origin.as_bytes()));
    if is_own && headers.get(CONSOLE_HEADER).is_some_and(|value| value == "1") {
        return Ok(());
    }
    Err(AdminError::forbidden(format!(
        "this request needs the header `{CONSOLE_HEADER}: 1` and the `Origin` of {}; behind a proxy, pass on the `Host` header with its port, or set `console.url`",
        browser.url
    )))
}

/// Browsers send the cookie with a link on another site, and with any request of a page at another port or subdomain.
/// Such a page cannot read the response, but could start a backup or an export in the user's name.
fn check_fetch_site(headers: &HeaderMap) -> Result<(), AdminError> {
    if headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site") {
        return Err(AdminError::forbidden("a session serves only requests of the console's own pages"));
    }
    Ok(())
}

fn end_with_session(response: Response, admin: Arc<AdminState>, hash: KeyHash) -> Response {
    response.map(|body| {
        let events = body.into_data_stream();
        Body::from_stream(
            events.take_while(move |_event| std::future::ready(known_session(&admin, &hash).is_some())),
        )
    })
}

fn signed_out() -> AdminError {
    AdminError::signed_out("you are not signed in, or your session has ended; sign in again")
}

/// The session with this hash according to this node's state.
pub(super) fn known_session(admin: &AdminState, hash: &KeyHash) -> Option<ConsoleCredential> {
    let now = admin.consensus.wall();
    // Sessions are replicated, so a key's may have begun at a node that accepts keys, or while this one did.
    let accepts_keys = admin.console.site.as_ref().is_some_and(|site| site.key_sign_in);
    let found = admin.consensus.read(|state| state.console_credential(hash, now).cloned());
    found.filter(|found| !found.is_link && (accepts_keys || !matches!(found.principal, Principal::Key(_))))
}

/// As [`known_session`], after this node has caught up. A known session's read does not wait for that, so that
/// the console works while there is no leader.
pub(super) async fn find_session(
    admin: &AdminState,
    hash: &KeyHash,
    is_read: bool,
) -> Result<Option<ConsoleCredential>, AdminError> {
    if let Some(session) = known_session(admin, hash).filter(|_session| is_read) {
        return Ok(Some(session));
    }
    admin.bearers.require_majority().await?;
    Ok(known_session(admin, hash))
}
