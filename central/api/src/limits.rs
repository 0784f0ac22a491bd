//! The default scope of rate and concurrency limits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How limits without a scope are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LimitDefault {
    /// For each region; those of replicas and provider keys for the mesh.
    Shared,
    /// By each node alone.
    Edge,
}

/// Response body of `GET /v1/limits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitsResponse {
    pub default: LimitDefault,
    /// The tenants, apps, keys, models, replicas and provider keys that have limits without a scope.
    pub unscoped: u64,
}

/// Request body of `POST /v1/limits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitsRequest {
    pub default: LimitDefault,
}
