//! Principals, permissions, and the roles that connect them.

use std::collections::BTreeSet;
use std::fmt;

use base::{Name, Only, Since, TenantId, TenantName};
use serde::{Deserialize, Serialize};
use wire::catalog::{AdminRole, Catalog, RoleBinding};

use super::UserProfile;
use crate::collect::CollectOrdered as _;

/// An authenticated caller of the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// The holder of an operator's certificate that is an admin unless a binding names it: that of a member's machine or of
    /// the mesh's first operator, or any below level 5.
    Certificate(Name),
    /// A user who signed in at an issuer.
    User {
        /// The issuer's name in the configuration.
        issuer: Name,
        /// The claim `sub`.
        subject: String,
        /// The values of the issuer's group claim.
        groups: Vec<String>,
        /// The user's readable name and other claims.
        #[serde(default, with = "Since::<3>")]
        profile: Option<Box<UserProfile>>,
    },
    /// The holder of an admin API token.
    Token(Box<TokenIdentity>),
    /// The holder of the API key with this name, signed in to the console. It has no role.
    Key(Name),
    /// The holder of any other operator's certificate, which has only the roles of its bindings.
    BoundCertificate(#[serde(with = "Only::<5>")] Name),
    /// The holder of the responding central node's own certificate. It is an admin whatever the bindings say.
    Member(#[serde(with = "Only::<5>")] Name),
}

/// The parts of an admin API token that decide its roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenIdentity {
    /// Unique in the mesh.
    pub name: Name,
    /// The token's only role. With `None`, it has the roles of the bindings that name it.
    pub grant: Option<Grant>,
    /// Never a token. A user has the groups that it had when it created the token.
    pub creator: Principal,
}

impl TokenIdentity {
    /// The tenant of the token's own role.
    pub fn tenant(&self) -> Option<&TenantName> {
        self.grant.as_ref()?.tenant.as_ref()
    }

    /// The token's roles, without those that its creator lacks in `catalog`. So a token loses a role with its creator,
    /// and taking a name that a binding lists gains nothing.
    pub fn roles(&self, catalog: &Catalog) -> Grants {
        let given = match &self.grant {
            Some(grant) => Grants(BTreeSet::from([grant.clone()])),
            None => Grants::bound(catalog, |binding| binding.tokens.contains(&self.name)),
        };
        let of_creator = Grants::of(&self.creator, catalog);
        given.0.into_iter().filter(|grant| of_creator.covers(grant)).collect()
    }

    /// Whether the creator still has the token's own role, or any if it has none. A blocked tenant may return, so its
    /// roles count.
    pub(crate) fn is_backed(&self, catalog: &Catalog) -> bool {
        let held = Grants::given(&self.creator, catalog);
        self.grant.as_ref().map_or(!held.0.is_empty(), |grant| held.covers(grant))
    }
}

impl Principal {
    /// The way of authentication: `certificate`, `oidc`, `token` or `key`.
    pub const fn method(&self) -> &'static str {
        match self {
            Self::Certificate(_) | Self::BoundCertificate(_) | Self::Member(_) => "certificate",
            Self::User { .. } => "oidc",
            Self::Token(_) => "token",
            Self::Key(_) => "key",
        }
    }

    /// The name in an operator's certificate.
    pub const fn certificate(&self) -> Option<&Name> {
        if let Self::Certificate(name) | Self::BoundCertificate(name) = self { Some(name) } else { None }
    }

    /// Whether both are the same certificate, user or token, whatever their groups.
    pub fn is_same_caller(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::User { issuer, subject, .. }, Self::User { issuer: at, subject: known_as, .. }) => {
                issuer == at && subject == known_as
            }
            _others => {
                self == other || self.certificate().is_some_and(|name| other.certificate() == Some(name))
            }
        }
    }

    /// The principal without the groups that neither a binding nor `personal_keys` names.
    pub fn with_bound_groups(&self, catalog: &Catalog) -> Self {
        self.with_groups(&Self::bound_groups(catalog))
    }

    pub(crate) fn bound_groups(catalog: &Catalog) -> BTreeSet<&String> {
        let of_terms = crate::keys::personal::all_terms(catalog).flat_map(|(_tenant, terms)| &terms.groups);
        catalog.role_bindings.values().flat_map(|binding| &binding.groups).chain(of_terms).collect_set()
    }

    pub(crate) fn with_groups(&self, named: &BTreeSet<&String>) -> Self {
        let mut principal = self.clone();
        if let Self::User { groups, .. } = &mut principal {
            groups.retain(|group| named.contains(group));
        }
        principal
    }

    pub(super) fn is_named_by(&self, binding: &RoleBinding) -> bool {
        match self {
            Self::Certificate(name) | Self::BoundCertificate(name) => binding.certificates.contains(name),
            Self::User { issuer, subject, groups, profile } => {
                binding.issuer.as_ref() == Some(issuer)
                    && (binding.subjects.contains(subject)
                        || profile.as_ref().is_some_and(|profile| profile.matches(&binding.claims))
                        || binding.groups.iter().any(|group| groups.contains(group)))
            }
            Self::Token(token) => binding.tokens.contains(&token.name),
            Self::Key(_) | Self::Member(_) => false,
        }
    }
}

impl fmt::Display for Principal {
    /// `NAME`, `user:ISSUER:SUBJECT`, `token:NAME`, `key:NAME` or `member:NAME`. A [`Name`] has no colon, so no two principals look alike.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificate(name) | Self::BoundCertificate(name) => write!(f, "{name}"),
            Self::Member(name) => write!(f, "member:{name}"),
            Self::User { issuer, subject, .. } => write!(f, "user:{issuer}:{subject}"),
            Self::Token(token) => write!(f, "token:{}", token.name),
            Self::Key(name) => write!(f, "key:{name}"),
        }
    }
}

/// The right to call a class of admin API routes.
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
pub enum Permission {
    /// Needs no role: the route tells callers only about themselves or the API.
    Authenticated,
    /// Reads configuration, epochs and routing decisions. The handler applies the tenant filter.
    ReadConfig,
    /// Reads usage, receipts, budgets and refusals. The handler applies the tenant filter.
    ReadUsage,
    /// Reads the state of the whole mesh: status, nodes, regions, rollouts, leases, the ledger and metrics.
    ReadMesh,
    /// Reads the audit log. The handler applies the tenant filter.
    ReadAudit,
    /// Plans and makes changes of configuration. The handler authorizes each changed object.
    ChangeConfig,
    /// Steers regions, placement and rollouts, verifies models and purges caches.
    Operate,
    /// Corrects spending, and settles the credit of lost and crashed edges.
    CorrectLedger,
    /// Manages the cluster, its certificates and tokens, downloads backups and approves MCP tools.
    Administer,
    /// Reads content logs. The handler applies the tenant filter.
    ReadContent,
}

impl Permission {
    /// Every permission.
    pub const ALL: [Self; 10] = base::variants();

    /// The permission's name in the API and the docs.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// One role in one scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    pub role: AdminRole,
    /// The scope; `None` is the whole mesh.
    pub tenant: Option<TenantName>,
}

impl Grant {
    /// The role that a binding gives.
    pub fn of(binding: &RoleBinding) -> Self {
        Self { role: binding.role, tenant: binding.tenant.clone() }
    }

    /// Whether the role has `permission` within its scope.
    pub fn has(&self, permission: Permission) -> bool {
        let role = self.role;
        let is_mesh_wide = self.tenant.is_none();
        let is = |other: AdminRole| is_mesh_wide && (role == other || role == AdminRole::Admin);
        match permission {
            Permission::Authenticated | Permission::ReadConfig | Permission::ReadUsage => true,
            Permission::ReadMesh => is_mesh_wide,
            Permission::ReadAudit => role == AdminRole::Admin || is(AdminRole::Auditor),
            Permission::ChangeConfig => role == AdminRole::Admin || is(AdminRole::Finance),
            Permission::ReadContent => role == AdminRole::Admin,
            Permission::Operate => is(AdminRole::Operator),
            Permission::CorrectLedger => is(AdminRole::Finance),
            Permission::Administer => is(AdminRole::Admin),
        }
    }
}

/// The tenants for which a principal has a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    /// All tenants, and everything that belongs to none.
    Mesh,
    /// Only these, which may be none.
    Tenants(BTreeSet<TenantName>),
}

impl Reach {
    /// Whether the things of `tenant` are within reach.
    pub fn includes(&self, tenant: &TenantName) -> bool {
        match self {
            Self::Mesh => true,
            Self::Tenants(tenants) => tenants.contains(tenant),
        }
    }

    /// Whether the records of `tenant` are within reach. Those of a deleted tenant need a role in the whole mesh.
    pub fn includes_id(&self, tenant: &TenantId, catalog: &Catalog) -> bool {
        *self == Self::Mesh || (self.includes(&tenant.name) && catalog.has_tenant(tenant))
    }

    /// The tenant, if exactly one is within reach.
    pub fn only_tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Tenants(tenants) if tenants.len() == 1 => tenants.first(),
            Self::Mesh | Self::Tenants(_) => None,
        }
    }
}

/// All roles of one principal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants(BTreeSet<Grant>);

impl Grants {
    /// The roles that `catalog` gives to `principal`.
    pub fn of(principal: &Principal, catalog: &Catalog) -> Self {
        Self::given(principal, catalog).without_blocked(catalog)
    }

    fn given(principal: &Principal, catalog: &Catalog) -> Self {
        if let Principal::Token(token) = principal {
            return token.roles(catalog);
        }
        let grants = Self::bound(catalog, |binding| principal.is_named_by(binding));
        if grants.0.is_empty() && matches!(principal, Principal::Certificate(_) | Principal::Member(_)) {
            return Self(BTreeSet::from([Grant { role: AdminRole::Admin, tenant: None }]));
        }
        grants
    }

    fn without_blocked(mut self, catalog: &Catalog) -> Self {
        let tenant = |grant: &Grant| catalog.tenants.get(grant.tenant.as_ref()?);
        self.0.retain(|grant| !tenant(grant).is_some_and(super::revocations::is_blocked));
        self
    }

    fn bound(catalog: &Catalog, applies: impl Fn(&RoleBinding) -> bool) -> Self {
        let bindings = catalog.role_bindings.values().filter(|binding| applies(binding));
        bindings.map(Grant::of).collect()
    }

    /// The roles, in a fixed order.
    pub fn iter(&self) -> impl Iterator<Item = &Grant> {
        self.0.iter()
    }

    /// Whether a role has `permission` in any scope.
    pub fn allows(&self, permission: Permission) -> bool {
        permission == Permission::Authenticated || self.iter().any(|grant| grant.has(permission))
    }

    /// The tenants for which a role has `permission`.
    pub fn reach(&self, permission: Permission) -> Reach {
        let scopes = self.iter().filter(|grant| grant.has(permission)).map(|grant| grant.tenant.clone());
        scopes.collect::<Option<BTreeSet<_>>>().map_or(Reach::Mesh, Reach::Tenants)
    }

    /// Whether the principal is an admin of the whole mesh.
    pub fn is_mesh_admin(&self) -> bool {
        self.allows(Permission::Administer)
    }

    /// Whether the principal holds `grant` or a role that includes it, and so may pass it on.
    pub fn covers(&self, grant: &Grant) -> bool {
        let is_included = |permission: Permission| match &grant.tenant {
            Some(tenant) if permission == Permission::ChangeConfig => self.administers(tenant),
            Some(tenant) => self.reach(permission).includes(tenant),
            None => self.reach(permission) == Reach::Mesh,
        };
        Permission::ALL.into_iter().filter(|permission| grant.has(*permission)).all(is_included)
    }

    /// Whether the principal is an admin of `tenant` or of the whole mesh.
    pub fn administers(&self, tenant: &TenantName) -> bool {
        self.iter().any(|grant| {
            grant.role == AdminRole::Admin && grant.tenant.as_ref().is_none_or(|scope| scope == tenant)
        })
    }
}

impl FromIterator<Grant> for Grants {
    fn from_iter<I: IntoIterator<Item = Grant>>(grants: I) -> Self {
        Self(grants.into_iter().collect_set())
    }
}
