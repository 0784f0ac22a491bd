//! Admin API types for `portolan auth status`.

use base::TenantName;
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/me`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MeResponse {
    /// A certificate's name, `user:ISSUER:SUBJECT`, `token:NAME` or `key:NAME`.
    pub name: String,
    /// A user's readable name, such as an email address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// A reason why a role binding may not apply to the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The way of authentication: `certificate`, `oidc`, `token` or `key`.
    pub method: String,
    /// A user's groups at its issuer.
    pub groups: Vec<String>,
    /// Empty if no role binding names the caller.
    pub roles: Vec<HeldRole>,
    /// The permissions that the caller has in at least one scope.
    pub permissions: Vec<String>,
    /// The tenants in which the caller may have personal keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub personal_tenants: Vec<TenantName>,
}

/// One role in one scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct HeldRole {
    /// `viewer`, `operator`, `finance`, `auditor`, `admin` or `member`.
    pub role: String,
    /// The scope; `None` is the whole mesh.
    pub tenant: Option<TenantName>,
}
