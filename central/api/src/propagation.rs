//! Admin API types that tell which edges have a change of the configuration.

use base::{Name, RegionName};
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/propagation`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PropagationResponse {
    /// The log position of the change that `edges` refers to; by default the latest change.
    pub revision: u64,
    /// The edges that have not shut down, by name.
    pub edges: Vec<PropagationRow>,
}

/// Whether one edge has a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PropagationRow {
    /// The edge's name.
    pub edge: Name,
    /// The edge's region.
    pub region: RegionName,
    /// Whether it has applied the change; null if no central node could tell.
    pub applied: Option<bool>,
}
