//! Admin API types for regions, the routing plan, orders and placement. Rates are in work tokens per second: an input
//! token counts as one, an output token as ten.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name, RegionName, WallMs};
use central_core::regions::{PlacementGoal, Rollout, RolloutMove};
use scheduler::placement::PlacementCost;
use serde::{Deserialize, Serialize};
use wire::catalog::Residency;
use wire::regions::{Fleet, Latch, ReplicaOutage, ReplicaProblem, SiteName, SiteStatus};
use wire::stored::BucketStatus;

/// Response to `GET /v1/regions`, based on the reports that the responding node received in the last 3 s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RegionsResponse {
    /// Regions and providers.
    pub sites: BTreeMap<SiteName, SiteRow>,
    /// Models with replicas.
    pub models: BTreeMap<ModelName, PoolRow>,
    /// Latches that wait for an operator to release them.
    pub latches: Vec<LatchRow>,
}

/// A latch: a target that gets no calls until an operator returns it to service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LatchRow {
    /// The latched target.
    #[serde(flatten)]
    pub latch: Latch,
    /// `operator`, `latch_after_s`, `overbilling` or `region_down`.
    pub cause: String,
    /// Start time in Unix milliseconds.
    pub since: WallMs,
}

/// The status of a region or a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SiteRow {
    /// `up`, `unheard` (no reports at this node), `down` (as decided by the leader), `draining`, `out` (by an order) or
    /// `returning`.
    pub state: String,
    /// Seconds until the site's order ends.
    pub order_ends_s: Option<u64>,
    /// The site's edges that are reporting.
    pub edges: Vec<Name>,
    /// Edges in other regions that receive no reports from the site.
    pub silent_at: Vec<Name>,
    /// Round-trip times to other regions, in microseconds.
    pub rtts_us: BTreeMap<RegionName, u32>,
    /// The site's replicas that get no calls.
    pub outages: BTreeSet<ReplicaOutage>,
    /// The failures of the site's replicas; at most 64 from each edge.
    #[serde(default)]
    pub problems: Vec<ReplicaProblem>,
    /// The replicas that the site's edges have found in DNS.
    #[serde(default)]
    pub discovered: BTreeSet<DiscoveredRow>,
    /// The bucket of each of the site's edges that has one.
    #[serde(default)]
    pub buckets: BTreeMap<Name, BucketStatus>,
}

/// The servers of a replica with `discover`. Edges that disagree have a row each.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DiscoveredRow {
    pub model: ModelName,
    pub replica: Name,
    /// Each with its port.
    pub addresses: Vec<String>,
}

/// A model's demand and capacity over all regions. Rates are absent until its speed is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PoolRow {
    pub demand: Option<u64>,
    /// Spare capacity in the tightest residency group; negative for a deficit.
    pub headroom: Option<i64>,
    /// Headroom after the worst loss of one site (N−1).
    pub headroom_after_loss: Option<i64>,
    /// The site whose loss is worst.
    pub worst_loss: Option<SiteName>,
    /// The regions with replicas.
    pub regions: BTreeMap<RegionName, SupplyRow>,
}

/// A model's capacity and load in one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SupplyRow {
    /// Replicas configured or placed.
    pub replicas: u32,
    /// Replicas that accept calls.
    pub ready: Option<u32>,
    /// Calls running or queued.
    pub calls: Option<u32>,
    /// Expected queueing time of a new call.
    pub wait_ms: Option<u32>,
    /// The highest GPU memory usage among the replicas that report it.
    pub memory_percent: Option<u8>,
    /// Work tokens per second that the replicas can serve.
    pub capacity: Option<u32>,
    /// The edges that see any status other than up, with that status.
    pub doubts: BTreeMap<Name, SiteStatus>,
}

/// Response to `GET /v1/regions/plan`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TrafficPlanResponse {
    /// Age of the plan in seconds.
    pub age_s: u64,
    /// One row per model, residency and origin region that had calls.
    pub rows: Vec<FlowRow>,
}

/// The planned routing of one class of calls from one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FlowRow {
    pub model: ModelName,
    #[schema(value_type = Option<Vec<RegionName>>)]
    pub residency: Residency,
    /// The region where the calls arrive.
    pub from: RegionName,
    /// Shares in thousandths.
    pub weights: BTreeMap<SiteName, u16>,
    /// The weights that apply after the loss of each site.
    pub backups: BTreeMap<SiteName, BTreeMap<SiteName, u16>>,
}

/// Request body of `POST /v1/regions/{site}/drain` and `/shift`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteOrderRequest {
    /// Duration in seconds. The default is one hour and the maximum 72 hours.
    pub for_s: Option<u64>,
    /// Proceed even if some calls would have no site left.
    #[serde(default)]
    pub force: bool,
}

/// Request body of `POST /v1/regions/{site}/latch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteLatchRequest {
    pub model: ModelName,
    /// Latch only this replica of the model.
    pub replica: Option<Name>,
}

/// Request body of `POST /v1/regions/{site}/return`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteReturnRequest {
    /// Only release the latches of this model.
    pub model: Option<ModelName>,
}

/// Response to `GET /v1/placement`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacementResponse {
    /// Whether central applies worthwhile proposals automatically.
    pub auto: bool,
    /// GPUs and replicas of the regions whose driver is reporting.
    pub fleets: BTreeMap<RegionName, Fleet>,
    /// The desired replicas of each region.
    pub goals: BTreeMap<RegionName, PlacementGoal>,
    /// Regions that have not reached their goal yet.
    pub lagging: Vec<RegionName>,
    /// The remaining waves of the rollout.
    pub waves: Vec<Vec<RolloutMove>>,
    /// Every placed model, also those without replicas.
    #[serde(default)]
    pub models: BTreeMap<ModelName, PlacedModelRow>,
}

/// The wanted and the running replicas of a placed model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacedModelRow {
    /// The replicas that its demand and its minimums call for, including those without room.
    pub wanted: u32,
    pub ready: u32,
    pub starting: u32,
    /// Requests that wait for a replica or for a free slot.
    pub waiting: u32,
    /// The regions where it has or should have replicas.
    pub regions: BTreeMap<RegionName, PlacedRegionRow>,
    /// Absent if the model runs as wanted.
    pub reason: Option<PlacementReason>,
}

/// The replicas of a placed model in one region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacedRegionRow {
    /// The region's goal.
    pub wanted: u32,
    pub ready: u32,
    pub starting: u32,
    pub draining: u32,
}

/// The reason why a model has no replica, or other replicas than wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacementReason {
    pub kind: PlacementReasonKind,
    /// A sentence for operators, with the fix if there is one. It does not name the model.
    pub message: String,
    /// Whether an operator should act.
    pub problem: bool,
}

/// The kind of a placement reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlacementReasonKind {
    /// The model has no requests, and so no replica.
    Idle,
    Starting,
    Stopping,
    /// Replicas of another version are being replaced.
    Updating,
    /// Demand calls for more than `max_replicas`.
    AtMaximum,
    /// Automatic placement is off, and no applied plan has the wanted replicas.
    NotApplied,
    /// No region where it must or may run has a driver in service.
    NoRegion,
    /// No node has GPUs of the right type, number and memory.
    NoSuitableNode,
    /// All suitable GPUs are in use.
    NoRoom,
    StartFailed,
}

/// Response to `POST /v1/placement/plan`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProposalResponse {
    /// The request body for `POST /v1/placement/apply`.
    pub rollout: Rollout,
    /// Cost of the running placement.
    pub before: PlacementCost,
    /// Cost of the proposed placement.
    pub after: PlacementCost,
    /// Whether automatic placement would apply the proposal.
    pub worthwhile: bool,
    /// Models that fit in no allowed region.
    pub unplaced: Vec<ModelName>,
}

/// Request body of `POST /v1/placement/auto`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AutoPlacementRequest {
    /// Whether to enable automatic placement.
    pub on: bool,
}
