//! Admin API types for `GET /v1/epochs/{epoch}` and `GET /v1/certificates`.

use base::{Epoch, Name, RegionName, Role, WallMs};
use central_core::plan::CatalogDiff;
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/epochs/{epoch}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EpochResponse {
    /// The current epoch, which is the `base` of a rollback.
    pub current: Epoch,
    /// The changes that the epoch made. Keys of the API and their budgets are not listed.
    pub changes: CatalogDiff,
    /// The changes that a rollback to the previous epoch would make now. That also undoes every later epoch.
    pub undo: CatalogDiff,
}

/// Response to `GET /v1/certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NodeCertificatesResponse {
    /// Central nodes and edges.
    pub nodes: Vec<NodeCertificateRow>,
}

/// A node's mesh certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NodeCertificateRow {
    pub name: Name,
    pub role: Role,
    pub region: RegionName,
    /// The end of the certificate that the node presented when its connection to the responding node opened, so a
    /// later renewal does not show. `None` if the node could not be reached.
    pub expires: Option<WallMs>,
}
