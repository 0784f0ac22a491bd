//! Roles at the admin API, and their bindings to users, certificates and tokens. Edges do not use them.

use std::collections::BTreeMap;

use base::{Name, Since, TenantName};
use serde::{Deserialize, Serialize};

/// A fixed set of permissions at the admin API. New variants go at the end.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum AdminRole {
    /// Reads configuration, status and usage.
    Viewer,
    /// A viewer who also steers regions, placement and rollouts.
    Operator,
    /// A viewer who also changes budgets and prices, and corrects the ledger.
    Finance,
    /// A viewer who also reads the audit log.
    Auditor,
    /// Does everything in the mesh, or manages one tenant.
    Admin,
    /// Reads one tenant's configuration and usage.
    Member,
}

impl AdminRole {
    /// Every role.
    pub const ALL: [Self; 6] = base::variants();

    /// The role's name in files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Whether the role exists in a tenant (`in_tenant`) or else in the whole mesh.
    pub const fn has_scope(self, in_tenant: bool) -> bool {
        match self {
            Self::Viewer | Self::Operator | Self::Finance | Self::Auditor => !in_tenant,
            Self::Admin => true,
            Self::Member => in_tenant,
        }
    }
}

/// Gives one role, in one scope, to everyone whom it names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleBinding {
    /// Unique in the mesh.
    pub name: Name,
    pub role: AdminRole,
    /// The scope; `None` is the whole mesh.
    pub tenant: Option<TenantName>,
    /// The issuer whose tokens carry `groups` and `subjects`.
    pub issuer: Option<Name>,
    /// Values of the issuer's group claim.
    pub groups: Vec<String>,
    /// Values of the claim `sub`.
    pub subjects: Vec<String>,
    /// Names in operators' certificates. A certificate that no binding names is an admin.
    pub certificates: Vec<Name>,
    /// Names of admin API tokens.
    pub tokens: Vec<Name>,
    /// Unless it is empty, this names the issuer's users who have one of the listed values in every one of these claims.
    #[serde(with = "Since::<3>")]
    pub claims: BTreeMap<String, Vec<String>>,
}
