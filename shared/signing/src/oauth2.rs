//! Token endpoint requests and responses (RFC 6749 §4.4 and §5, RFC 7523 §2.1).

use std::time::Duration;

use base::base64;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use wire::catalog::{ClientAuth, Oauth2};

use crate::{CredentialFormatError, percent_encode, split_credential};

/// The token lifetime used when the response gives none, and the cap on any lifetime.
const DEFAULT_LIFETIME_S: u64 = 300;
const MAX_LIFETIME_S: u64 = 24 * 3_600;

/// The codes of RFC 6749 §5.2 and RFC 8693 §2.2.2, and one that Keycloak adds.
const ERRORS: [&str; 8] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
    "invalid_target",
    "access_denied",
];

/// A request for a token.
#[expect(missing_debug_implementations, reason = "every field is secret")]
pub struct TokenRequest {
    /// The body, as `application/x-www-form-urlencoded`.
    pub form: String,
    /// The `authorization` header.
    pub authorization: Option<String>,
}

impl TokenRequest {
    /// Builds a client credentials request. A colon in the client id must be written as `%3A`.
    ///
    /// # Errors
    /// [`CredentialFormatError`] if the credential lacks the id or the secret.
    pub fn client_credentials(scheme: &Oauth2, credential: &str) -> Result<Self, CredentialFormatError> {
        Self::of_client(scheme, credential, &[("grant_type", "client_credentials")])
    }

    /// Builds a request with the parameters of `grant` and of the scheme, whose own take precedence.
    ///
    /// # Errors
    /// [`CredentialFormatError`] if the credential lacks the id or the secret.
    pub fn of_client(
        scheme: &Oauth2,
        credential: &str,
        grant: &[(&str, &str)],
    ) -> Result<Self, CredentialFormatError> {
        let (id, secret) = client(credential)?;
        let id = percent_decode_str(id).decode_utf8_lossy();
        let mut params = grant.to_vec();
        params.retain(|(name, _value)| !scheme.params.contains_key(*name));
        params.extend(scheme.params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let authorization = match scheme.client_auth {
            ClientAuth::Basic => Some(format!(
                "Basic {}",
                base64::encode([&id, secret].map(percent_encode).join(":").as_bytes())
            )),
            ClientAuth::Post => {
                params.extend([("client_id", &*id), ("client_secret", secret)]);
                None
            }
        };
        Ok(Self { form: form(&params), authorization })
    }

    /// Builds a JWT bearer request from a signed token.
    pub fn jwt_bearer(token: &str) -> Self {
        let form =
            form(&[("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", token)]);
        Self { form, authorization: None }
    }
}

/// Returns the bearer token and its lifetime from a successful response; `None` if there is none.
pub fn token(body: &[u8]) -> Option<(String, Duration)> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let bearer =
        body.get("token_type").and_then(Value::as_str).is_none_or(|kind| kind.eq_ignore_ascii_case("bearer"));
    let token = body.get("access_token")?.as_str()?;
    let visible = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    // Microsoft's first endpoint writes the number as a string.
    let seconds =
        body.get("expires_in").and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok()));
    (bearer && visible).then(|| {
        (
            token.to_owned(),
            Duration::from_secs(seconds.unwrap_or(DEFAULT_LIFETIME_S).clamp(1, MAX_LIFETIME_S)),
        )
    })
}

/// Returns the standard code of an error response. The other fields are ignored because they may echo the credential.
pub fn error(body: &[u8]) -> Option<&'static str> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let code = body.get("error")?;
    ERRORS.into_iter().find(|known| code == known)
}

pub(crate) fn client(credential: &str) -> Result<(&str, &str), CredentialFormatError> {
    split_credential(credential, "CLIENT_ID:CLIENT_SECRET")
}

/// Encodes parameters as `application/x-www-form-urlencoded`.
pub fn form(params: &[(&str, &str)]) -> String {
    let params: Vec<_> = params
        .iter()
        .map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)))
        .collect();
    params.join("&")
}
