//! Admin API types for captures of a tenant's raw upstream exchanges.

use base::{ModelName, Name, RegionName, TenantName};
use serde::{Deserialize, Serialize};
use wire::capture::{CaptureProgress, CaptureSpec, CapturedExchange, ExchangeSummary};

use super::WithheldRequests;

/// Request body of `POST /v1/captures`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartCaptureRequest {
    /// The tenant whose exchanges are recorded.
    pub tenant: TenantName,
    /// The reason, for the audit log: 1 to 256 bytes.
    pub reason: String,
    /// Only requests of this key.
    pub key: Option<Name>,
    /// Only attempts at this model.
    pub model: Option<ModelName>,
    /// The time to record in seconds, from 1 to 3600. Default: 600.
    pub duration_s: Option<u32>,
    /// The most exchanges at each node, from 1 to 1000. Default: 100.
    pub max_exchanges: Option<u32>,
}

/// Response to `GET /v1/captures`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CapturesResponse {
    /// Newest first.
    pub captures: Vec<CaptureRow>,
    /// The nodes that did not respond.
    pub unresponsive: Vec<Name>,
}

/// A capture, and its state at the nodes that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CaptureRow {
    #[serde(flatten)]
    pub spec: CaptureSpec,
    pub nodes: Vec<CaptureNodeRow>,
}

/// A capture at one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CaptureNodeRow {
    pub node: Name,
    pub region: RegionName,
    #[serde(flatten)]
    pub progress: CaptureProgress,
}

/// Response to the requests about one capture.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CaptureResponse {
    /// The capture after the request.
    pub capture: CaptureRow,
    /// For `GET /v1/captures/{id}`: every exchange, oldest first.
    pub summaries: Vec<ExchangeSummary>,
    /// For `GET /v1/captures/{id}/requests/{request}`: the exchanges of that request, oldest first.
    pub exchanges: Vec<CapturedExchange>,
    /// Exchanges that may not be sent to this central node's region.
    pub withheld: Vec<WithheldRequests>,
    /// The nodes that did not respond, and so may not have carried out the request.
    pub unresponsive: Vec<Name>,
    /// The nodes that lack the capture, because they have restarted or already kept eight others.
    pub absent: Vec<Name>,
}
