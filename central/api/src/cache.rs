//! Admin API types for the response cache.

use base::{ModelName, Name, RegionName, TenantName};
use serde::{Deserialize, Serialize};
use wire::edge_query::RouteCacheCounts;

/// Response to `GET /v1/cache`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CacheResponse {
    /// Every route that has a cache, by name, with the sums of the edges that responded.
    pub routes: Vec<RouteCacheCounts>,
    /// The edges that responded, by name.
    pub edges: Vec<CacheEdgeRow>,
    /// The edges that did not respond.
    pub unresponsive: Vec<Name>,
}

/// The stored responses of one edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CacheEdgeRow {
    pub edge: Name,
    pub region: RegionName,
    pub entries: u64,
    pub bytes: u64,
    pub max_bytes: u64,
}

/// Request body of `POST /v1/cache/purge`. Without a field, it purges every route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeCacheRequest {
    /// Only this route.
    #[serde(default)]
    pub route: Option<ModelName>,
    /// Only this tenant. Its responses are purged on every route, even if `route` is set.
    #[serde(default)]
    pub tenant: Option<TenantName>,
}
