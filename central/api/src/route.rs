//! Admin API types for `portolan routes test`.

use base::{Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};

/// Request for `POST /v1/route/explain`: a call whose routing is to be explained.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteExplainRequest {
    /// The name that the client requests.
    pub model: String,
    /// The key's name; may be left out if the mesh has only one that is not revoked.
    pub key: Option<Name>,
    /// The edge that is asked.
    pub edge: Option<Name>,
    /// The region whose edge is asked.
    pub region: Option<RegionName>,
    /// The request's path and query.
    pub path: Option<String>,
    /// The request's headers, as pairs of name and value.
    #[serde(default)]
    pub headers: Vec<(String, String)>,
    /// The request's JSON body, as text.
    pub body: Option<String>,
    /// The client's two-letter country code.
    pub country: Option<String>,
    /// The arrival time.
    pub at: Option<WallMs>,
}
