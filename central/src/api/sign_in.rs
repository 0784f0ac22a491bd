//! Admin API types for `portolan login` and `portolan admin-tokens`.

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
    /// The public OAuth client.
    pub client_id: String,
    /// The `aud` that the admin API demands.
    pub audience: String,
    /// The scopes to ask for.
    pub scopes: Vec<String>,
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
