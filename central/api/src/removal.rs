//! The admin API's types for removing machines and regions, and for recovering from a lost majority.

use base::{Epoch, ModelName, Name, RegionName};
use serde::{Deserialize, Serialize};

/// Request body of `POST /v1/removals`. It names either a machine or a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemovalRequest {
    /// A machine that no longer runs, or one of its nodes.
    pub machine: Option<Name>,
    pub region: Option<RegionName>,
    /// Removes a region even if some requests then have no target, and gives up the stored objects that cannot move.
    pub force: bool,
    /// Only checks the request.
    pub dry_run: bool,
}

/// Response to `POST /v1/removals`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RemovalResponse {
    /// `machine NAME` or `region NAME`. `GET /v1/removals` lists it until the removal is complete.
    pub target: String,
    pub region: RegionName,
    /// The central nodes that are removed.
    pub members: Vec<Name>,
    /// The edges that are removed.
    pub edges: Vec<Name>,
    /// The models whose configuration still has replicas in a removed region.
    pub models: Vec<ModelName>,
    /// The responding node.
    pub node: Name,
    /// The credentials that end with the machines' operators, unless another admin first takes them over.
    #[serde(default)]
    pub credentials: Vec<String>,
}

/// A row of `GET /v1/removals`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PendingRemoval {
    pub target: String,
    /// The current step, for people.
    pub step: String,
    /// Why stored objects cannot move. The removal waits until that ends, or until it is repeated with `force`.
    #[serde(default)]
    pub obstacle: Option<String>,
}

/// Request body of `POST /v1/recovery`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryRequest {
    /// The lost machines or nodes, including every member that does not answer. By default, the machines of those members.
    pub lost: Vec<Name>,
    /// Only checks the request.
    pub dry_run: bool,
    /// Makes the caller the source of the certificates and tokens that the lost machines' operators created.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_credentials: bool,
}

/// Response to `POST /v1/recovery`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RecoveryResponse {
    /// The survivor with the newest log, which becomes the only voter.
    pub leader: Name,
    /// The central nodes that stay members.
    pub survivors: Vec<Name>,
    /// The nodes that are removed and revoked.
    pub lost: Vec<Name>,
    /// Other edges that do not answer. Budgets do not wait for them, and they may return.
    pub silent_edges: Vec<Name>,
    /// The responding node's configuration version before the recovery.
    pub epoch: Epoch,
    /// The newest version at any edge that answers.
    pub edge_epoch: Option<Epoch>,
    /// The credentials that end with the lost machines' operators.
    #[serde(default)]
    pub credentials: Vec<String>,
}
