//! Access token cache. Concurrent calls share one fetch (single-flight), and a token is renewed in the background
//! before it expires.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Elsewhere, Mono};
use runtime::{Host, Lock};
use signing::oauth2::{self, TokenRequest};
use signing::{CredentialFormatError, jwt};
use tokio::sync::Mutex;
use upstream::{FailureVerdict, HealthSignal, UpstreamFault, classify_fault};
use wire::catalog::{Auth, ProxyChoice};

use super::{CredentialInner, identity};
use crate::{HttpClient, UpstreamTls};

/// Timeout and response size limit for the token endpoint.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// How long a failure is cached, so that a struggling endpoint does not get a request for every call.
const FAILURE_TTL: Duration = Duration::from_secs(2);

/// A credential could not be resolved for a request.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum AccessTokenError {
    #[error("the credential {0}")]
    InvalidCredential(#[from] CredentialFormatError),
    #[error("the token endpoint rejected the credential: {0} {1}")]
    Rejected(u16, &'static str),
    #[error("failed to get an access token: {0}")]
    Unavailable(String),
    #[error("cannot use this node's cloud identity: {0}")]
    Identity(String),
}

/// How token endpoints are reached: like the provider that the token is for.
pub(super) struct TokenClient {
    pub(super) host: Host,
    pub(super) http: HttpClient,
    pub(super) proxy: ProxyChoice,
}

/// Caches one credential's access token, so that concurrent calls share one fetch.
#[derive(Default)]
pub(super) struct TokenCache {
    state: Lock<CacheState>,
    /// Held while a token is being fetched.
    fetch_lock: Arc<Mutex<()>>,
}

/// The cached access token and the last failure to fetch one.
#[derive(Default)]
struct CacheState {
    token: Option<AccessToken>,
    /// The last failure and when it expires.
    failed: Option<(AccessTokenError, Mono)>,
}

/// A fetched access token with the times at which it is renewed and expires.
#[derive(Clone)]
struct AccessToken {
    value: Arc<str>,
    renew_at: Mono,
    expires_at: Mono,
}

impl AccessTokenError {
    /// An unavailable token endpoint or cloud identity does not count against the key.
    pub(crate) const fn verdict(&self) -> FailureVerdict {
        match self {
            Self::InvalidCredential(_) | Self::Rejected(..) => FailureVerdict {
                code: Code::UpstreamAuth,
                health: HealthSignal::AuthRejected,
                elsewhere: Elsewhere::Yes,
            },
            Self::Unavailable(_) => classify_fault(UpstreamFault::Connect),
            Self::Identity(_) => {
                FailureVerdict { code: Code::UpstreamAuth, ..classify_fault(UpstreamFault::Connect) }
            }
        }
    }

    pub(crate) fn unavailable(why: impl std::fmt::Display) -> Self {
        Self::Unavailable(why.to_string())
    }
}

impl TokenCache {
    /// Discards `refused`, unless a newer token has already replaced it.
    pub(super) fn discard(&self, refused: &Arc<str>) {
        self.state.lock().token.take_if(|token| Arc::ptr_eq(&token.value, refused));
    }

    /// Returns the cached token or the cached failure, if either is still valid.
    fn cached(&self, now: Mono) -> Option<Result<Arc<str>, AccessTokenError>> {
        let state = self.state.lock();
        let token = state.token.as_ref().filter(|token| now < token.expires_at);
        token.map(|token| Ok(Arc::clone(&token.value))).or_else(|| state.failure(now).cloned().map(Err))
    }

    fn needs_renewal(&self, now: Mono) -> bool {
        let state = self.state.lock();
        state.failure(now).is_none() && state.token.as_ref().is_none_or(|token| now >= token.renew_at)
    }
}

impl CacheState {
    fn failure(&self, now: Mono) -> Option<&AccessTokenError> {
        self.failed.as_ref().filter(|(_why, until)| now < *until).map(|(why, _until)| why)
    }
}

/// Returns a valid token. The fetch runs in its own task, so cancelling a call does not abort it.
pub(super) async fn get(
    credential: &Arc<CredentialInner>,
    host: &Host,
    tls: Option<&UpstreamTls>,
    proxy: &ProxyChoice,
) -> Result<Arc<str>, AccessTokenError> {
    let cache = &credential.token;
    let renewal = |guard| {
        let credential = Arc::clone(credential);
        let client = TokenClient {
            host: host.clone(),
            http: HttpClient::new(host, tls.cloned()),
            proxy: proxy.clone(),
        };
        host.spawn("egress-token", async move {
            let _guard = guard;
            renew(&credential, &client).await
        })
    };
    if let Some(known) = cache.cached(host.now()) {
        if let Ok(guard) = Arc::clone(&cache.fetch_lock).try_lock_owned()
            && cache.needs_renewal(host.now())
        {
            drop(renewal(guard));
        }
        return known;
    }
    let guard = Arc::clone(&cache.fetch_lock).lock_owned().await;
    match cache.cached(host.now()) {
        Some(known) => known,
        None => renewal(guard)
            .await
            .map_err(|_gone| AccessTokenError::unavailable("this node is shutting down"))?,
    }
}

/// Fetches and caches a token. Its lifetime counts from the start of the request. It is renewed after 75% of the
/// lifetime and not used after 95%.
async fn renew(credential: &CredentialInner, client: &TokenClient) -> Result<Arc<str>, AccessTokenError> {
    let host = &client.host;
    let requested_at = host.now();
    let issued = host.timeout(FETCH_TIMEOUT, issue(credential, client)).await;
    match issued.unwrap_or_else(|_elapsed| Err(AccessTokenError::unavailable("the token endpoint timed out")))
    {
        Ok((value, lifetime)) => {
            let token = AccessToken {
                value: value.into(),
                renew_at: requested_at + lifetime / 4 * 3,
                expires_at: requested_at + lifetime / 20 * 19,
            };
            *credential.token.state.lock() = CacheState { token: Some(token.clone()), failed: None };
            Ok(token.value)
        }
        Err(why) => {
            tracing::warn!(%why, "failed to get an access token for a provider");
            credential.token.state.lock().failed = Some((why.clone(), host.now() + FAILURE_TTL));
            Err(why)
        }
    }
}

async fn issue(
    credential: &CredentialInner,
    client: &TokenClient,
) -> Result<(String, Duration), AccessTokenError> {
    let TokenClient { host, http, proxy } = client;
    let (url, grant) = match &credential.auth {
        Auth::Identity(cloud) => return identity::issue(cloud, client).await,
        Auth::Oauth2(scheme) => {
            (&scheme.token_url, credential.users.token_request(scheme, &credential.secret)?)
        }
        Auth::Jwt(scheme) => {
            let signed = jwt::sign(scheme, &credential.secret, host.wall(), host.random_u128())?;
            let Some(url) = &scheme.token_url else {
                return Ok((signed, Duration::from_secs(scheme.lifetime_s.into())));
            };
            (url, TokenRequest::jwt_bearer(&signed))
        }
        _without_tokens => return Err(AccessTokenError::unavailable("the scheme does not use tokens")),
    };
    let mut call = http.post_form(url, grant.form).proxy(proxy.clone()).max_bytes(MAX_RESPONSE_BYTES);
    if let Some(authorization) = &grant.authorization {
        call = call.header("authorization", authorization);
    }
    let response = call.send().await.map_err(AccessTokenError::unavailable)?;
    match response.status().as_u16() {
        200..300 => oauth2::token(response.body()).ok_or_else(|| {
            AccessTokenError::unavailable("the token endpoint's response has no bearer token")
        }),
        status @ (400 | 401 | 403) => {
            Err(AccessTokenError::Rejected(status, oauth2::error(response.body()).unwrap_or_default()))
        }
        status => Err(AccessTokenError::unavailable(format_args!("the token endpoint returned {status}"))),
    }
}
