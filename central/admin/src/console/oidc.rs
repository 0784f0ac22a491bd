//! Signs a browser in at an OpenID Connect issuer, by the authorization code flow.
//!
//! The issuer's tokens are discarded once they have identified the user. The flow's state is in a cookie, so any node can
//! finish it.

use std::time::Duration;

use axum::extract::State;
use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use base::{Name, base64};
use central_api::routes;
use central_core::access::Permission;
use central_core::audit::AuditActor;
use central_oidc::flow::parameter;
use http::header::SET_COOKIE;
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use signing::oauth2::form;

use super::Browser;
use super::issuer::failed;
use super::sign_in::new_secret;
use crate::console::issuer::{identify_user, sign_in_flow, sign_in_issuer};
use crate::console::sign_in::{limit_sign_ins_from, refuse_sign_in, start_session_of};
use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::paging::QueryReader;
use crate::http::routes::{Route, RouteTable};
use crate::{AdminState, SharedState};

/// The name of the cookie with a [`PendingSignIn`].
const FLOW_COOKIE: &str = "sign-in";
/// The time that a user has at the issuer.
const FLOW_LIFETIME: Duration = Duration::from_secs(600);
/// A longer page is forgotten, so that the cookie stays below the 4,096 bytes that browsers keep.
const MAX_NEXT_BYTES: usize = 1_024;

/// A sign-in that waits for the issuer's redirect.
#[derive(Serialize, Deserialize)]
struct PendingSignIn {
    issuer: Name,
    state: String,
    verifier: String,
    /// The console's page to return to, after the `#`.
    next: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    let redirects = |route: &mut Route| {
        route.returns_bytes("text/plain").public().successes = vec![StatusCode::SEE_OTHER];
    };
    redirects(
        table
            .add(routes::START_CONSOLE_SIGN_IN, start, Permission::Authenticated)
            .query::<Name>("issuer", "The issuer, if the mesh has several.")
            .query::<String>("next", "The console's page to return to, such as `/spend`."),
    );
    redirects(table.add(routes::FINISH_CONSOLE_SIGN_IN, callback, Permission::Authenticated));
}

async fn start(
    State(admin): SharedState,
    browser: Browser,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    limit_sign_ins_from(&admin, &browser)?;
    let mut query = QueryReader::new(pairs)?;
    let issuer = query.take::<Name>("issuer")?;
    let next = query.take::<String>("next")?;
    query.finish()?;
    let issuer = sign_in_issuer(&admin.consensus, issuer.as_ref())?.name;
    let state = new_secret(&admin.host).0;
    let verifier = new_secret(&admin.host).0;
    let pending = PendingSignIn { issuer, state, verifier, next: page(next.as_deref()) };
    Ok(match Box::pin(authorization_url(&admin, &browser, &pending)).await {
        Ok(url) => {
            let json =
                serde_json::to_vec(&pending).map_err(|error| AdminError::internal(error.to_string()))?;
            let cookie = browser.site.set_cookie(FLOW_COOKIE, &base64::encode_url(&json), FLOW_LIFETIME);
            ([(SET_COOKIE, cookie)], Redirect::to(&url)).into_response()
        }
        Err(error) => show_failure(&admin, &browser, error).await,
    })
}

async fn callback(
    State(admin): SharedState,
    browser: Browser,
    headers: HeaderMap,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    limit_sign_ins_from(&admin, &browser)?;
    let pending = browser.site.cookie(&headers, FLOW_COOKIE).and_then(read_pending);
    let Some(pending) = pending.filter(|pending| parameter(&pairs, "state") == Some(pending.state.as_str()))
    else {
        let why = "this sign-in took too long, or began in another browser; start again";
        return Ok(show_failure(&admin, &browser, AdminError::forbidden(why)).await);
    };
    let forget = (SET_COOKIE, browser.site.set_cookie(FLOW_COOKIE, "", Duration::ZERO));
    Ok(match Box::pin(finish_sign_in(&admin, &browser, &pending, &pairs)).await {
        Ok(cookie) => {
            let target = format!("{}#{}", browser.url, page(Some(&pending.next)));
            (AppendHeaders([forget, (SET_COOKIE, cookie)]), Redirect::to(&target)).into_response()
        }
        Err(error) => ([forget], show_failure(&admin, &browser, error).await).into_response(),
    })
}

async fn authorization_url(
    admin: &AdminState,
    browser: &Browser,
    pending: &PendingSignIn,
) -> Result<String, AdminError> {
    let (flow, _permit) =
        sign_in_flow(admin, &pending.issuer, &pending.verifier, Some(redirect_uri(browser))).await?;
    flow.authorization_url(&pending.state).map_err(failed)
}

/// Returns the cookie of the new session.
async fn finish_sign_in(
    admin: &AdminState,
    browser: &Browser,
    pending: &PendingSignIn,
    response: &[(String, String)],
) -> Result<String, AdminError> {
    let (flow, _permit) =
        sign_in_flow(admin, &pending.issuer, &pending.verifier, Some(redirect_uri(browser))).await?;
    let tokens = flow.redeem_redirect(response).await.map_err(failed)?;
    let user = identify_user(admin, &flow, &tokens, browser.peer).await?;
    let started = start_session_of(admin, browser, user, None).await?;
    started.map(|session| session.cookie).ok_or_else(|| failed("the subject is denied"))
}

/// Returns the browser to the console's sign-in page, with the message.
async fn show_failure(admin: &AdminState, browser: &Browser, error: AdminError) -> Response {
    refuse_sign_in(admin, AuditActor::anonymous(Some(browser.peer)), &error.message()).await;
    Redirect::to(&format!("{}#{}", browser.url, form(&[("error", error.for_caller())]))).into_response()
}

fn redirect_uri(browser: &Browser) -> String {
    format!("{}{}", browser.url, routes::FINISH_CONSOLE_SIGN_IN.path.trim_start_matches('/'))
}

/// A page that can stand in a fragment; the first page in place of any other.
fn page(next: Option<&str>) -> String {
    let is_usable = |next: &&str| {
        next.starts_with('/')
            && next.len() <= MAX_NEXT_BYTES
            && next.bytes().all(|byte| byte.is_ascii_graphic())
    };
    next.filter(is_usable).unwrap_or("/").to_owned()
}

fn read_pending(cookie: &str) -> Option<PendingSignIn> {
    serde_json::from_slice(&base64::decode_url(cookie.as_bytes()).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_page_of_the_console_is_returned_to() {
        assert_eq!(page(Some("/spend?by=model")), "/spend?by=model");
        let long = "/".repeat(MAX_NEXT_BYTES + 1);
        for other in [None, Some("code=1"), Some("https://example.com"), Some("/a\r\nb"), Some(long.as_str())]
        {
            assert_eq!(page(other), "/");
        }
    }
}
