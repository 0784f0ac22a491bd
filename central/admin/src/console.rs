//! The admin API for browsers: the console's listener, its sessions, and the ways to begin one.

pub(crate) mod issuer;
mod listener;
mod login;
mod oidc;
mod own_key;
mod personal_keys;
mod session;
pub(crate) mod sign_in;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use base::KeyHash;
use central_api::ConsoleUrl;
use http::request::Parts;
use tokio::sync::Semaphore;

use super::RateLimiter;
use super::http::connections::ConnectionSlot;
use super::http::error::AdminError;
use super::http::routes::RouteTable;
use super::http::signature::HandlerInput;
use super::playground::RunningRequests;
use crate::console_server::ConsoleListener;
use crate::console_server::site::ConsoleSite;
pub use listener::serve;

/// The name of the cookie with a session's secret.
const SESSION_COOKIE: &str = "session";

/// The rate at one node of sign-ins with one API key, and of an address's failed sign-ins and its requests for an issuer.
const SIGN_INS_PER_S: u32 = 10;
/// Maximum number of a node's sign-ins that wait for an issuer's response.
const MAX_ISSUER_REQUESTS: usize = 64;

/// A node's memory of its console.
#[derive(Debug)]
pub struct ConsoleState {
    /// `None` if this node has no console.
    site: Option<Arc<ConsoleSite>>,
    sign_ins: RateLimiter,
    issuer_requests: Semaphore,
    pub(super) playground: RunningRequests,
}

impl ConsoleState {
    pub fn new(listener: Option<&ConsoleListener>) -> Self {
        Self {
            site: listener.map(|listener| Arc::clone(&listener.site)),
            sign_ins: RateLimiter::new(SIGN_INS_PER_S),
            issuer_requests: Semaphore::new(MAX_ISSUER_REQUESTS),
            playground: RunningRequests::default(),
        }
    }
}

/// The origin of a request at the console's listener.
#[derive(Clone, Debug)]
struct Browser {
    site: Arc<ConsoleSite>,
    /// The console's URL for this request.
    url: ConsoleUrl,
    /// The connection's peer, or the client that a trusted proxy states.
    peer: SocketAddr,
    slot: Arc<ConnectionSlot>,
    /// The hash of the session's cookie, valid or not.
    session: Option<KeyHash>,
}

impl<S: Send + Sync> FromRequestParts<S> for Browser {
    type Rejection = AdminError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, AdminError> {
        let browser = parts.extensions.get::<Self>().cloned();
        browser.ok_or_else(|| AdminError::not_found("only the console's listener serves this path"))
    }
}

impl<Q> HandlerInput<Q> for Browser {}

impl<Q> HandlerInput<Q> for Option<axum::Extension<Browser>> {}

pub(super) fn routes(table: &mut RouteTable) {
    sign_in::routes(table);
    oidc::routes(table);
    login::routes(table);
    own_key::routes(table);
    personal_keys::routes(table);
}
