//! Admin API types for `portolan explain` and `portolan doctor`.

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};
use telemetry::failures::FailureRecord;

use super::RefusalResponse;

/// Response to `GET /v1/failures/REQUEST`: what the edges recorded about a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FailureResponse {
    /// `None` if no edge that responded has a record.
    pub failure: Option<FailureRecord>,
    /// Set if the request was authenticated and then refused.
    pub refusal: Option<RefusalResponse>,
    /// The edges that did not respond; empty once a record is found.
    pub unresponsive: Vec<Name>,
}

/// Response to `GET /v1/clocks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ClocksResponse {
    /// The wall clock of the responding node.
    pub now: WallMs,
    /// The other central nodes that responded.
    pub members: Vec<ClockRow>,
}

/// The wall clock of a central node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ClockRow {
    /// The central node.
    pub node: Name,
    /// Milliseconds by which its clock is ahead of the responding node's; negative if it is behind.
    pub ahead_ms: i64,
}

/// A problem of a central node, or one that it found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MemberProblem {
    pub kind: super::AttentionKind,
    pub message: String,
    /// The remedy, for an operator.
    pub fix: String,
    /// The node or provider at fault, if it may be another than the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<Name>,
    /// The effect on clients.
    #[serde(default)]
    pub effect: String,
}
