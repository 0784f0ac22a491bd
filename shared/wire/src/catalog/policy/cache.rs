//! The exact response cache of a route.

use serde::{Deserialize, Serialize};

/// The cache settings of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteCache {
    /// The time for which a response is fresh, in seconds.
    pub ttl_s: u32,
    /// The callers that share responses.
    pub scope: CacheScope,
    /// A part of every cache key, which a purge raises. Central maintains it; files do not contain it.
    pub generation: u64,
}

/// The callers that share cached responses. Tenants never share any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheScope {
    /// All keys of a tenant.
    #[default]
    Tenant,
    /// One key.
    Key,
    /// One end user.
    User,
}
