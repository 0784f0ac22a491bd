//! Signs `portolan auth login` in. Central talks to the issuer, so the client secret and the issuer's tokens never leave it.
//!
//! The result is a session like a browser's, whose secret is a bearer token.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::{ConsoleCommand, ConsoleCredential, Permission};
use central_core::audit::{AuditActor, AuditEvent};
use http::{HeaderMap, Uri};

use super::issuer::failed;
use super::sign_in::new_secret;
use crate::auth::bearer::{self, SESSION_PREFIX, Stranger};
use crate::console::issuer::{identify_user, sign_in_flow};
use crate::console::session::known_session;
use crate::console::sign_in::{change_sessions, limit_sign_ins};
use crate::console_server::DEFAULT_SESSION_S;
use crate::http::connections::network;
use crate::http::error::AdminError;
use crate::http::extract::JsonBody;
use crate::http::routes::RouteTable;
use crate::http::signature::HandlerInput;
use crate::{AdminState, ApiResult, Json, SharedState};

const MAX_REQUEST_BYTES: usize = 16 * 1024;

type Caller = Option<Extension<Stranger>>;

impl<Q> HandlerInput<Q> for Caller {}

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::START_SIGN_IN, start, Permission::Authenticated).max_body(MAX_REQUEST_BYTES).public();
    table.add(routes::FINISH_SIGN_IN, finish, Permission::Authenticated).max_body(MAX_REQUEST_BYTES).public();
    table.add(routes::DELETE_SIGN_IN_SESSION, sign_out, Permission::Authenticated);
}

async fn start(
    State(admin): SharedState,
    caller: Caller,
    JsonBody(request): JsonBody<api::StartLoginRequest>,
) -> ApiResult<api::StartedLogin> {
    admit_login(&admin, caller)?;
    let state = new_secret(&admin.host).0;
    let verifier = new_secret(&admin.host).0;
    let (flow, _permit) =
        sign_in_flow(&admin, &request.issuer, &verifier, request.port.map(redirect_uri)).await?;
    let (url, device) = match request.port {
        Some(_port) => (flow.authorization_url(&state).map_err(failed)?, None),
        None => flow.request_device_code().await.map(|(url, codes)| (url, Some(codes))).map_err(failed)?,
    };
    Ok(Json(api::StartedLogin { url, verifier, state, device }))
}

async fn finish(
    State(admin): SharedState,
    caller: Caller,
    JsonBody(request): JsonBody<api::FinishLoginRequest>,
) -> ApiResult<api::LoginOutcome> {
    let peer = admit_login(&admin, caller)?;
    let outcome = Box::pin(finish_login(&admin, &request, peer)).await;
    if let Err(error) = &outcome {
        admin.audit.record(AuditEvent::sign_in(AuditActor::anonymous(Some(peer)), Err(&error.message())));
    }
    outcome.map(Json)
}

async fn sign_out(State(admin): SharedState, headers: HeaderMap) -> ApiResult<api::SignedOut> {
    let session = bearer::credential(&headers).and_then(bearer::session_hash);
    let Some(hash) = session.filter(|hash| known_session(&admin, hash).is_some()) else {
        return Ok(Json(api::SignedOut { ended: false }));
    };
    change_sessions(&admin.consensus, ConsoleCommand::Remove(hash)).await?;
    Ok(Json(api::SignedOut { ended: true }))
}

/// Entra ID and Cognito document plain HTTP only for the name `localhost`.
fn redirect_uri(port: u16) -> String {
    format!("http://localhost:{port}/callback")
}

fn admit_login(admin: &AdminState, caller: Caller) -> Result<SocketAddr, AdminError> {
    let Extension(Stranger(peer)) =
        caller.ok_or_else(|| AdminError::not_found("only a caller without credentials can sign in"))?;
    limit_sign_ins(admin, &network(peer.ip()).to_string()).map(|()| peer)
}

async fn finish_login(
    admin: &AdminState,
    request: &api::FinishLoginRequest,
    peer: SocketAddr,
) -> Result<api::LoginOutcome, AdminError> {
    // A code works once, so a node that could not store the session leaves the code to another.
    admin.bearers.require_majority().await?;
    let (flow, _permit) =
        sign_in_flow(admin, &request.issuer, &request.verifier, request.port.map(redirect_uri)).await?;
    let tokens = if request.port.is_some() {
        let uri = format!("/?{}", request.grant).parse::<Uri>().ok();
        let query = uri.and_then(|uri| Query::<Vec<(String, String)>>::try_from_uri(&uri).ok());
        let Query(pairs) =
            query.ok_or_else(|| AdminError::bad_request("grant: is not the query of a URL"))?;
        flow.redeem_redirect(&pairs).await.map_err(failed)?
    } else {
        match flow.redeem_device_code(&request.grant).await {
            Ok(tokens) => tokens,
            Err(error) if matches!(error.code.as_deref(), Some("authorization_pending" | "slow_down")) => {
                return Ok(api::LoginOutcome { pending: error.code, ..api::LoginOutcome::default() });
            }
            Err(error) => return Err(failed(error)),
        }
    };
    let principal = identify_user(admin, &flow, &tokens, peer).await?;
    let site = admin.console.site.as_ref();
    let expires_in_s = site.map_or_else(|| u64::from(DEFAULT_SESSION_S), |site| site.session.as_secs());
    let expires = admin.consensus.wall().plus(Duration::from_secs(expires_in_s));
    let scope =
        ConsoleCredential::scope_of(&principal, &admin.consensus.read(ReplicatedState::shared_catalog));
    let session =
        ConsoleCredential { principal, scope, source: None, is_link: false, expires, source_expires: None };
    let token = format!("{SESSION_PREFIX}{}", new_secret(&admin.host).0);
    change_sessions(
        &admin.consensus,
        ConsoleCommand::Add(mesh::join::hash(token.as_bytes()), Box::new(session)),
    )
    .await?;
    Ok(api::LoginOutcome { pending: None, token: Some(token), expires_in_s })
}
