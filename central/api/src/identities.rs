//! The admin API's types for the CA that central signs with, join tokens, and node identities.

use std::fmt;

use base::{Name, RegionName, Role, WallMs};
use serde::{Deserialize, Serialize};

/// Request body of `POST /v1/issuer`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IssuerRequest {
    /// The trusted CA certificates in PEM, the signing one first.
    pub authorities: String,
    /// The signing CA's private key in PEM.
    pub key: String,
    /// Validity of the certificates that central signs, in seconds. By default it stays as it is, or is 90 days.
    #[serde(default)]
    pub validity_s: Option<u64>,
}

impl fmt::Debug for IssuerRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuerRequest").field("validity_s", &self.validity_s).finish_non_exhaustive()
    }
}

/// Response to `POST /v1/issuer` and `DELETE /v1/issuer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct IssuerResponse {
    /// False if central already had these settings.
    pub changed: bool,
    /// Validity of the certificates that central signs, in seconds; `None` if it signs none.
    pub validity_s: Option<u32>,
}

/// Request body of `POST /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// The role of the nodes that join: `edge` or `central`.
    pub role: Role,
    /// The region of the nodes that join.
    pub region: RegionName,
    /// The only name that may join; by default any free name.
    #[serde(default)]
    pub name: Option<Name>,
    /// Lifetime in seconds.
    pub ttl_s: u64,
    /// Number of nodes that may join; by default unlimited.
    #[serde(default)]
    pub uses: Option<u32>,
    /// Whether the token is for `portolan serve --join`. With the role `central`, one machine obtains the sealing keys
    /// with it, within a day at most.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub machine: bool,
}

/// Response to `POST /v1/tokens`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CreatedToken {
    /// The id under which the token is listed.
    pub id: String,
    /// The token itself. Central does not store it.
    pub token: String,
    /// The end of its lifetime.
    pub expires: WallMs,
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A join token in `GET /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TokenRow {
    pub id: String,
    /// `valid`, `expired`, `used up` or, in the response to a revocation, `revoked`.
    pub state: String,
    pub role: Role,
    pub region: RegionName,
    /// The only name that may join.
    pub name: Option<Name>,
    /// Number of nodes that joined.
    pub used: u32,
    /// Number of nodes that may join; `None` is unlimited.
    pub uses: Option<u32>,
    pub expires: WallMs,
    /// The operator who created it.
    pub by: String,
    /// Whether the token is for `portolan serve --join`.
    #[serde(default)]
    pub machine: bool,
}

/// An identity in `GET /v1/nodes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NodeRow {
    pub name: Name,
    pub role: Role,
    /// `None` for an identity that central knows only from its revocation.
    pub region: Option<RegionName>,
    /// `member`, `registered`, `left`, `expired`, `joined`, `deregistered` or `revoked`.
    pub state: String,
    /// The id of the token that the node joined with.
    pub token: Option<String>,
    /// After a revocation, the nodes and credentials that end with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<String>,
}

/// Request body of `POST /v1/nodes/{name}/revoke`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeNodeRequest {
    /// Required for a name that `GET /v1/nodes` does not list, such as an operator's.
    #[serde(default)]
    pub role: Option<Role>,
}
