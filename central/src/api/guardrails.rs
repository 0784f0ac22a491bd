//! Admin API types for the results of guardrails and for content logs.

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};
use wire::edge_query::{ContentEntry, GuardrailCounts};

use super::WithheldRequests;

/// Response to `GET /v1/guardrails`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GuardrailsResponse {
    /// Each stage of every guardrail, by name, with the sums of the edges that responded.
    pub results: Vec<GuardrailCounts>,
    /// The edges that did not respond.
    pub unresponsive: Vec<Name>,
}

/// Response to `GET /v1/content/{tenant}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ContentLogResponse {
    /// Newest first.
    pub entries: Vec<ContentEntry>,
    /// The `until` of the next page; `None` on the last page.
    pub next: Option<WallMs>,
    /// The entries that may not pass through this central node.
    pub withheld: Vec<WithheldRequests>,
    /// The edges that did not respond, or could not read their log.
    pub unresponsive: Vec<Name>,
}

/// Response to `DELETE /v1/content/{tenant}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DeletedContentLog {
    /// The edges that confirmed the deletion, which are all of the mesh.
    pub edges: Vec<Name>,
}
