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

/// Body of `POST /v1/guardrails/test`, with either `name` or `guardrail`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GuardrailTestRequest {
    /// A configured guardrail.
    #[serde(default)]
    pub name: Option<Name>,
    /// A guardrail as in a configuration file. It is not stored.
    #[serde(default)]
    #[schema(value_type = Option<Object>)]
    pub guardrail: Option<serde_json::Value>,
    /// The text to check, of at most 64 KiB. It is neither stored nor counted.
    pub text: String,
}

/// Response to `POST /v1/guardrails/test`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GuardrailTestResponse {
    /// `passed`, `observed`, `masked` or `blocked`.
    pub result: String,
    /// The text with its masks; empty if it is blocked. A reversible guardrail sends placeholders in their places.
    pub text: String,
    /// The rules that matched, in the order of their first matches.
    pub matches: Vec<GuardrailMatch>,
}

/// The matches of one rule in a test text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GuardrailMatch {
    /// The rule's name.
    pub rule: String,
    /// `block`, `mask` or `observe`.
    pub action: String,
    /// The number of matches.
    pub count: u64,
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
