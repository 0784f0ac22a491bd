//! The sessions of `portolan auth login`. If the admin API takes an issuer's access tokens, the command is itself a public OAuth
//! client: the device flow (RFC 8628), refresh (RFC 6749) and revocation (RFC 7009). Otherwise see [`brokered`].

pub(crate) mod brokered;
#[cfg(test)]
pub(crate) mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use central_api::{DeviceCode, SignInIssuer};
use central_oidc::{
    DEVICE_GRANT, IssuerClient, OAuthError, POLL_STEP_S, code_challenge, read_device_code, seconds, text,
};
use egress::HttpClient;
use runtime::Host;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::escape_controls;

use crate::failure::{CliError, ExitReason};
use crate::out;

/// The lifetime of an access token if the issuer states none or a longer one. Central's refusal then renews it.
const MAX_LIFETIME: Duration = Duration::from_secs(366 * 86_400);
/// An access token is renewed this long before it expires, or after half of a shorter life.
const RENEWAL_MARGIN: Duration = Duration::from_secs(60);

/// The tokens of one sign-in, with the parameters that renew them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    client_id: String,
    /// The resource indicator (RFC 8707).
    resource: Option<String>,
    token_endpoint: String,
    revocation_endpoint: Option<String>,
    pub(crate) access_token: String,
    pub(crate) refresh_token: Option<String>,
    pub(crate) renew_at: WallMs,
    pub expires: WallMs,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("expires", &self.expires).finish_non_exhaustive()
    }
}

impl Session {
    /// Whether central issued the token, and not an issuer.
    pub(crate) fn is_brokered(&self) -> bool {
        self.token_endpoint.is_empty()
    }

    /// The session with the tokens of a response. An issuer that does not rotate refresh tokens sends none.
    fn with_tokens(&self, response: &Value, now: WallMs) -> Result<Self, OAuthError> {
        let is_bearer = text(response, "token_type").is_some_and(|kind| kind.eq_ignore_ascii_case("bearer"));
        let access_token = text(response, "access_token").filter(|_token| is_bearer);
        let lifetime =
            seconds(response, "expires_in").map_or(MAX_LIFETIME, Duration::from_secs).min(MAX_LIFETIME);
        Ok(Self {
            access_token: access_token
                .ok_or_else(|| OAuthError::other("the response has no bearer token"))?,
            refresh_token: text(response, "refresh_token").or_else(|| self.refresh_token.clone()),
            renew_at: now.plus(lifetime.saturating_sub(RENEWAL_MARGIN).max(lifetime / 2)),
            expires: now.plus(lifetime),
            ..self.clone()
        })
    }
}

/// The error of a command that failed to do `what`.
pub(crate) fn failure(what: &str, error: &OAuthError) -> CliError {
    let exit = if error.code.is_some() { ExitReason::Refused } else { ExitReason::Failed };
    CliError::new(exit, format!("cannot {what}: {error}"))
}

/// A sign-in that waits for the user.
pub(crate) struct DeviceGrant {
    /// It has no tokens yet.
    session: Session,
    page: String,
    codes: DeviceCode,
    /// Present if the issuer supports PKCE, which Keycloak can require of this flow too.
    verifier: Option<String>,
}

/// An OAuth client without a secret.
pub(crate) struct PublicClient {
    host: Host,
    client: IssuerClient,
}

impl PublicClient {
    pub(crate) fn new(host: &Host) -> Self {
        // A session's endpoints are checked when it begins.
        let client =
            IssuerClient { http: HttpClient::system(host), allows_http: true, allowed_hosts: Arc::default() };
        Self { host: host.clone(), client }
    }

    /// Finds the issuer's endpoints, and asks it for a code.
    pub(crate) async fn begin_device_flow(&self, issuer: &SignInIssuer) -> Result<DeviceGrant, CliError> {
        let what = format!("sign in at issuer {}", issuer.name);
        self.request_code(issuer).await.map_err(|error| failure(&what, &error))
    }

    async fn request_code(&self, issuer: &SignInIssuer) -> Result<DeviceGrant, OAuthError> {
        let checked = |name: &str, url: Option<String>| {
            let url =
                url.ok_or_else(|| OAuthError::other(format!("it has no `{name}`; enable its device flow")))?;
            let usable = jwt::check_url(&url, issuer.allow_http);
            usable.map(|()| url).map_err(|why| OAuthError::other(format!("its `{name}` {why}")))
        };
        let url = checked("url", Some(issuer.url.clone()))?;
        let endpoints = self.client.discover(&url, None).await.map_err(OAuthError::other)?;
        let random = || format!("{:032x}{:032x}", self.host.random_u128(), self.host.random_u128());
        let verifier = endpoints.supports_pkce().then(random);
        let session = Session {
            client_id: issuer.client_id.clone(),
            resource: jwt::resource_indicator(&issuer.audience).map(str::to_owned),
            token_endpoint: checked("token_endpoint", endpoints.token_endpoint)?,
            revocation_endpoint: checked("revocation_endpoint", endpoints.revocation_endpoint).ok(),
            ..Session::default()
        };
        let url = checked("device_authorization_endpoint", endpoints.device_authorization_endpoint)?;
        // Some issuers select the token's audience by `audience` instead of `resource`. Others must ignore it.
        let scope = issuer.scopes.join(" ");
        let challenge = verifier.as_deref().map(code_challenge);
        let mut fields = vec![("scope", scope.as_str()), ("audience", issuer.audience.as_str())];
        if let Some(challenge) = challenge.as_deref() {
            fields.extend([("code_challenge", challenge), ("code_challenge_method", "S256")]);
        }
        let (page, codes) = read_device_code(&self.post(&url, &session, &fields).await?)?;
        Ok(DeviceGrant { session, page, codes, verifier })
    }

    /// Shows the code, and waits until the user has signed in.
    pub(crate) async fn finish_device_flow(&self, grant: DeviceGrant) -> Result<Session, CliError> {
        let DeviceGrant { session, page, codes, verifier } = &grant;
        let mut fields = vec![("grant_type", DEVICE_GRANT), ("device_code", codes.device_code.as_str())];
        fields.extend(verifier.as_deref().map(|verifier| ("code_verifier", verifier)));
        let (interval, lifetime) = show_code(page, codes);
        let response =
            poll(&self.host, interval, lifetime, || self.post(&session.token_endpoint, session, &fields))
                .await;
        let session = response.and_then(|response| session.with_tokens(&response, self.host.wall()));
        session.map_err(|error| failure("sign in", &error))
    }

    /// The session with a new access token.
    pub(crate) async fn refresh(
        &self,
        session: &Session,
        refresh_token: &str,
    ) -> Result<Session, OAuthError> {
        let fields = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        let response = self.post(&session.token_endpoint, session, &fields).await?;
        session.with_tokens(&response, self.host.wall())
    }

    /// Revokes the refresh token. Returns false if there is none.
    pub(crate) async fn revoke(&self, session: &Session) -> Result<bool, OAuthError> {
        let Some(token) = session.refresh_token.as_deref() else { return Ok(false) };
        let url = session.revocation_endpoint.as_deref();
        let url = url.ok_or_else(|| OAuthError::other("it has no `revocation_endpoint`"))?;
        self.post(url, session, &[("token", token), ("token_type_hint", "refresh_token")])
            .await
            .map(|_empty| true)
    }

    async fn post(&self, url: &str, session: &Session, fields: &[(&str, &str)]) -> Result<Value, OAuthError> {
        let mut all = fields.to_vec();
        all.extend(session.resource.as_deref().map(|resource| ("resource", resource)));
        self.client.post(url, (session.client_id.as_str(), None), false, &all).await
    }
}

/// Tells the user the page and the code. Returns the time between two polls, and the code's lifetime.
fn show_code(page: &str, codes: &DeviceCode) -> (Duration, Duration) {
    out::stderr_line(format_args!(
        "Open {} and confirm the code {}",
        escape_controls(page),
        escape_controls(&codes.user_code)
    ));
    (Duration::from_secs(codes.interval_s), Duration::from_secs(codes.expires_in_s))
}

/// Repeats `ask` until the user has decided. It backs off when the issuer asks for that or cannot be reached.
async fn poll<T, F: Future<Output = Result<T, OAuthError>>>(
    host: &Host,
    mut interval: Duration,
    lifetime: Duration,
    mut ask: impl FnMut() -> F,
) -> Result<T, OAuthError> {
    let until = host.now() + lifetime;
    loop {
        host.sleep(interval).await;
        let error = match ask().await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        match error.code.as_deref() {
            Some("authorization_pending") => {}
            Some("slow_down") | None => interval += Duration::from_secs(POLL_STEP_S),
            Some(_verdict) => return Err(error),
        }
        if host.now() >= until {
            let expired = || "the code has expired; run `portolan auth login` again".to_owned();
            return Err(if error.code.is_some() {
                OAuthError { message: expired(), ..error }
            } else {
                error
            });
        }
    }
}
