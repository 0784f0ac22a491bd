//! What edges store for a tenant, and which objects at providers it may use.

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};

use super::Model;

/// A tenant's settings for stored responses and provider ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantStorage {
    /// Whether the tenant has opted out of stored responses.
    pub discards_responses: bool,
    /// Ids that it may use although it did not create them through the gateway.
    pub grants: Vec<IdGrant>,
}

/// Permission to use objects that were made at a provider outside the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdGrant {
    /// Restricts the grant to this provider's models.
    pub provider: Option<Name>,
    /// Restricts the grant to this model.
    pub model: Option<ModelName>,
    /// Whole ids, or prefixes followed by `*`.
    pub ids: Vec<String>,
}

impl TenantStorage {
    /// Whether a grant covers `id` at `model`.
    pub fn is_granted(&self, id: &str, model: &Model) -> bool {
        let matches =
            |pattern: &String| pattern.strip_suffix('*').map_or(pattern == id, |start| id.starts_with(start));
        self.grants.iter().any(|grant| {
            (grant.provider.is_none() || grant.provider == model.provider)
                && grant.model.as_ref().is_none_or(|name| *name == model.name)
                && grant.ids.iter().any(matches)
        })
    }

    /// Whether a grant names the whole `id`.
    pub fn names(&self, id: &str) -> bool {
        self.grants.iter().flat_map(|grant| &grant.ids).any(|pattern| pattern == id)
    }
}
