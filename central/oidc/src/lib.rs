//! Requests to OpenID Connect issuers, by central and by `portolan auth login`.

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod allowed_hosts;
mod credentials;
pub mod flow;

use std::sync::Arc;

use base::base64;
use bytes::Bytes;
use central_api::DeviceCode;
use egress::{FetchErrorKind, HttpClient};
use http::StatusCode;
use jwt::Discovery;
use serde_json::Value;
use signing::oauth2::form;

use crate::allowed_hosts::AllowedHosts;
pub use credentials::{CREDENTIAL, IssuerCredential, read_credential};

/// The `grant_type` of the device flow.
pub const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// The default seconds between two polls, and their increase after `slow_down` (RFC 8628, section 3.5).
pub const POLL_STEP_S: u64 = 5;
/// The longest wait for the user, whatever the issuer allows.
const MAX_WAIT_S: u64 = 1_800;
/// Maximum length of an issuer's text in a message, in characters.
const MAX_QUOTED: usize = 300;

/// A failed request to an issuer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct OAuthError {
    /// The OAuth error code; `None` if the issuer gave no verdict, so that a retry may succeed.
    pub code: Option<String>,
    /// Names the setting to check, and has no secret.
    pub message: String,
}

impl OAuthError {
    /// A failure without a verdict of the issuer.
    pub fn other(message: impl ToString) -> Self {
        Self { code: None, message: message.to_string() }
    }

    /// The issuer's verdict.
    pub fn refusal(code: &str, description: Option<&str>) -> Self {
        let detail = description.map(|why| format!(" ({why})")).unwrap_or_default();
        let quoted: String = settings::redact(&format!("{code}{detail}")).chars().take(MAX_QUOTED).collect();
        let hint = match code {
            "invalid_client" | "unauthorized_client" => {
                "; check `sign_in.client_id`, `sign_in.client_secret` and the flows that the client may use"
            }
            "invalid_scope" => "; set `sign_in.scopes` to scopes that the client may request",
            "invalid_target" => "; check `sign_in.audience`",
            _other => "",
        };
        let message = format!("the issuer answered {}{hint}", settings::escape_controls(&quoted));
        Self { code: Some(code.to_owned()), message }
    }

    fn is_about_client(&self) -> bool {
        matches!(self.code.as_deref(), Some("invalid_client" | "unauthorized_client"))
    }
}

/// Calls one issuer. Every URL is checked first, because most come from the issuer's own documents.
#[derive(Clone, Debug)]
pub struct IssuerClient {
    pub http: HttpClient,
    /// Whether a host other than loopback may be called without TLS.
    pub allows_http: bool,
    pub allowed_hosts: Arc<AllowedHosts>,
}

impl IssuerClient {
    /// Reads the discovery document of the issuer whose `iss` is `url`.
    ///
    /// # Errors
    /// A message that names the issuer.
    pub async fn discover(&self, url: &str, token: Option<&str>) -> Result<Discovery, String> {
        let document = self.get(&jwt::discovery_url(url), token).await;
        let discovery = document.and_then(|document| Discovery::read(&document, url));
        discovery.map_err(|why| {
            format!("the discovery document of {}: {why}", url.split('?').next().unwrap_or(url))
        })
    }

    /// Gets a JSON document, with a bearer token if one is given.
    pub async fn get(&self, url: &str, token: Option<&str>) -> Result<Bytes, String> {
        self.check(url)?;
        let mut call = self.http.get(url).header("accept", "application/json, application/jwk-set+json");
        if let Some(token) = token {
            call = call.bearer(token);
        }
        call.success().await.map_err(|error| match error.kind {
            FetchErrorKind::Status(status) if status.is_redirection() => {
                format!("{error}; redirects are not followed, so check the issuer's `url` or set `jwks_url`")
            }
            FetchErrorKind::Status(StatusCode::NOT_FOUND) => format!("{error}; check the issuer's `url`"),
            _ => error.to_string(),
        })
    }

    /// Posts a form as the client `id`, with its secret in the form or, if `is_basic`, in a header.
    ///
    /// # Errors
    /// [`OAuthError`].
    pub async fn post(
        &self,
        url: &str,
        (id, secret): (&str, Option<&str>),
        is_basic: bool,
        fields: &[(&str, &str)],
    ) -> Result<Value, OAuthError> {
        self.check(url).map_err(OAuthError::other)?;
        let call = if is_basic && let Some(secret) = secret {
            let pair = base64::encode([id, secret].map(signing::percent_encode).join(":").as_bytes());
            self.http.post_form(url, form(fields)).header("authorization", &format!("Basic {pair}"))
        } else {
            let mut all = vec![("client_id", id)];
            all.extend(secret.map(|secret| ("client_secret", secret)));
            all.extend_from_slice(fields);
            self.http.post_form(url, form(&all))
        };
        let response = call.send().await.map_err(OAuthError::other)?;
        read_response(response.status(), response.body(), secret)
    }

    fn check(&self, url: &str) -> Result<(), String> {
        jwt::check_url(url, self.allows_http).map_err(|error| format!("its URL {error}"))?;
        self.allowed_hosts.check_url(url).map_err(|error| format!("its URL {error}"))
    }
}

/// Reads a response of an OAuth endpoint.
///
/// # Errors
/// [`OAuthError`], which does not repeat `secret`.
pub fn read_response(status: StatusCode, body: &[u8], secret: Option<&str>) -> Result<Value, OAuthError> {
    let response: Value = serde_json::from_slice(body).unwrap_or_default();
    let quotable = |field: &str| {
        text(&response, field).filter(|said| secret.is_none_or(|secret| !said.contains(secret)))
    };
    match quotable("error").filter(|_code| !status.is_server_error()) {
        Some(code) => Err(OAuthError::refusal(&code, quotable("error_description").as_deref())),
        None if status.is_success() => Ok(response),
        None if status == StatusCode::UNAUTHORIZED => Err(OAuthError::refusal("invalid_client", None)),
        None => Err(OAuthError::other(format!("the issuer answered {status}"))),
    }
}

/// Reads the page at which the user signs in, and the codes.
///
/// # Errors
/// [`OAuthError`] if one is missing.
pub fn read_device_code(response: &Value) -> Result<(String, DeviceCode), OAuthError> {
    // The last name is that of Google and of Microsoft's first endpoint.
    let mut pages = ["verification_uri_complete", "verification_uri", "verification_url"].into_iter();
    let page = pages.find_map(|field| text(response, field));
    let (Some(page), Some(device_code), Some(user_code)) =
        (page, text(response, "device_code"), text(response, "user_code"))
    else {
        return Err(OAuthError::other("its response has no device code"));
    };
    let interval_s = seconds(response, "interval").unwrap_or(POLL_STEP_S).clamp(1, MAX_WAIT_S);
    let expires_in_s = seconds(response, "expires_in").unwrap_or(MAX_WAIT_S).min(MAX_WAIT_S);
    Ok((page, DeviceCode { device_code, user_code, interval_s, expires_in_s }))
}

/// The PKCE challenge of the method `S256` (RFC 7636).
pub fn code_challenge(verifier: &str) -> String {
    base64::encode_url(mesh::join::hash(verifier.as_bytes()).0)
}

/// A field of a response that is a string and not empty.
pub fn text(response: &Value, field: &str) -> Option<String> {
    response.get(field)?.as_str().filter(|value| !value.is_empty()).map(str::to_owned)
}

/// A number of seconds, which some issuers send as a string.
pub fn seconds(response: &Value, field: &str) -> Option<u64> {
    let value = response.get(field)?;
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_challenge_is_that_of_the_example_in_rfc_7636() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(code_challenge(verifier), "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }

    #[test]
    fn no_error_repeats_the_client_secret_or_a_control_character() {
        fuzzing::check_text(
            &[r#"{"error": "invalid_client\n", "error_description": "sesame is wrong"}"#],
            |body| {
                let error =
                    read_response(StatusCode::BAD_REQUEST, body.as_bytes(), Some("sesame")).unwrap_err();
                assert!(!error.message.contains("sesame") && !error.message.contains('\n'), "{error}");
            },
        );
    }
}
