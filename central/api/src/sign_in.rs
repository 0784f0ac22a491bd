//! Admin API types for `portolan auth login` and `portolan auth tokens`.

use std::fmt;

use base::{Name, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HeldRole;

/// Response to `GET /v1/sign-in`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInResponse {
    /// The issuers at which operators can sign in.
    pub issuers: Vec<SignInIssuer>,
}

/// The parameters of a request for an access token. None is secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInIssuer {
    /// The issuer's name in the configuration.
    pub name: Name,
    /// The value of `iss`, below which the discovery document lies.
    pub url: String,
    /// Whether the issuer may be reached without TLS at a host that is not loopback.
    pub allow_http: bool,
    /// The OAuth client.
    pub client_id: String,
    /// The `aud` that the admin API demands; empty if it takes no access tokens of this issuer.
    pub audience: String,
    /// The scopes to ask for.
    pub scopes: Vec<String>,
    /// Whether the client has a secret, so that only central can ask for tokens.
    #[serde(default)]
    pub confidential: bool,
}

/// Body of `POST /v1/sign-in/start`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartLoginRequest {
    /// The issuer's name in the configuration.
    pub issuer: Name,
    /// The issuer redirects to `http://localhost:PORT/callback`. Without a port, the device flow is used.
    pub port: Option<u16>,
}

/// Response to `POST /v1/sign-in/start`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct StartedLogin {
    /// The page at which the user signs in.
    pub url: String,
    /// The secret that finishes this sign-in.
    pub verifier: String,
    /// The `state` that the issuer's redirect has.
    pub state: String,
    /// Present in the device flow.
    pub device: Option<DeviceCode>,
}

/// An issuer's response in the device flow (RFC 8628, section 3.2).
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct DeviceCode {
    /// The code that is exchanged for tokens.
    pub device_code: String,
    /// The code that the user enters or confirms.
    pub user_code: String,
    /// Seconds between two polls.
    pub interval_s: u64,
    /// Seconds for which the codes are valid.
    pub expires_in_s: u64,
}

/// Body of `POST /v1/sign-in/finish`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct FinishLoginRequest {
    /// As at the start.
    pub issuer: Name,
    /// As at the start.
    pub port: Option<u16>,
    /// From the response to the start.
    pub verifier: String,
    /// With `port`, the query of the issuer's redirect; otherwise the device code.
    pub grant: String,
}

/// Response to `POST /v1/sign-in/finish`.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct LoginOutcome {
    /// `authorization_pending` or `slow_down` while the device flow waits for the user.
    pub pending: Option<String>,
    /// The bearer token of the new session.
    pub token: Option<String>,
    /// The session's lifetime in seconds.
    pub expires_in_s: u64,
}

/// Body of `POST /v1/admin-tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateAdminTokenRequest {
    /// Unique among the mesh's valid tokens.
    pub name: Name,
    /// The token's only role. Without it, the token has the roles of the bindings that name it.
    pub role: Option<String>,
    /// The tenant of `role`; without it, the role is in the whole mesh.
    pub tenant: Option<TenantName>,
    /// The lifetime in seconds, at most 366 days. Default: 30 days.
    #[schema(minimum = 1, maximum = 31622400)]
    pub expires_in_s: Option<u64>,
}

/// Response to `POST /v1/admin-tokens`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreatedAdminToken {
    /// The bearer token. No other response has it.
    pub secret: String,
    /// The token as it is listed.
    pub token: AdminTokenRow,
}

impl fmt::Debug for CreatedAdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedAdminToken").field("token", &self.token).finish_non_exhaustive()
    }
}

/// An admin API token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdminTokenRow {
    /// The audit log names the token `token:NAME`.
    pub name: Name,
    /// `active`, `expired`, `revoked`, or `creator_revoked` if its creator is revoked or can no longer sign in.
    pub state: String,
    /// The roles that it has now; none unless it is active.
    pub roles: Vec<HeldRole>,
    /// The time of its creation.
    pub created: WallMs,
    /// A certificate's name, or `user:ISSUER:SUBJECT`.
    pub created_by: String,
    /// The end of its lifetime.
    pub expires: WallMs,
    /// Up to a minute before its last request.
    pub last_used: Option<WallMs>,
}

/// Response to `GET /v1/admin-tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdminTokenPage {
    /// In the order of their names.
    pub items: Vec<AdminTokenRow>,
    /// The `cursor` of the next page; null on the last.
    pub next: Option<String>,
}
