//! Regions, the plan, orders and placement. Rates are tokens of work a second: an input token is one, an output token ten.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name, RegionName, WallMs};
use central_core::regions::{PlacementGoal, Rollout, RolloutMove};
use scheduler::placement::PlacementCost;
use serde::{Deserialize, Serialize};
use wire::catalog::Residency;
use wire::regions::{Fleet, Latch, ReplicaOutage, SiteName, SiteStatus};

/// `GET /v1/regions`: what the asked node has heard within 3 s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionsResponse {
    /// Regions and providers.
    pub sites: BTreeMap<SiteName, SiteRow>,
    /// Models with replicas.
    pub models: BTreeMap<ModelName, PoolRow>,
    /// What waits for an operator.
    pub latches: Vec<LatchRow>,
}

/// Something that gets no calls until an operator returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatchRow {
    /// What.
    #[serde(flatten)]
    pub latch: Latch,
    /// `operator`, `latch_after_s`, `overbilling` or `region_down`.
    pub cause: String,
    /// Since when, in milliseconds since 1970.
    pub since: WallMs,
}

/// A region or a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteRow {
    /// `up`, `unheard` (by this node), `down` (the verdict), `draining`, `out` (by an order) or `returning`.
    pub state: String,
    /// Seconds until its order ends.
    pub order_ends_s: Option<u64>,
    /// Its edges that report.
    pub edges: Vec<Name>,
    /// Edges elsewhere that do not hear it.
    pub silent_at: Vec<Name>,
    /// Round trips to other regions.
    pub rtts_us: BTreeMap<RegionName, u32>,
    /// Its replicas that get no calls.
    pub outages: BTreeSet<ReplicaOutage>,
}

/// A model in all regions. Without a `speed` it has no rates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRow {
    /// What is asked of it.
    pub demand: Option<u64>,
    /// What it can take on in its tightest residency; below 0, a deficit.
    pub headroom: Option<i64>,
    /// The same after the worst loss of one site (N−1).
    pub headroom_after_loss: Option<i64>,
    /// That site.
    pub worst_loss: Option<SiteName>,
    /// Where it has replicas.
    pub regions: BTreeMap<RegionName, SupplyRow>,
}

/// A model in one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupplyRow {
    /// Configured or placed.
    pub replicas: u32,
    /// Those that take calls.
    pub ready: Option<u32>,
    /// Calls that run or wait.
    pub calls: Option<u32>,
    /// How long one more would wait.
    pub wait_ms: Option<u32>,
    /// GPU memory in use at the fullest replica that tells it.
    pub memory_percent: Option<u8>,
    /// What they can serve.
    pub capacity: Option<u32>,
    /// Edges that do not take it for simply up.
    pub doubts: BTreeMap<Name, SiteStatus>,
}

/// `GET /v1/regions/plan`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficPlanResponse {
    /// Seconds since it was made.
    pub age_s: u64,
    /// One for each model, residency and region that had calls.
    pub rows: Vec<FlowRow>,
}

/// Where some calls are planned to go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowRow {
    /// For which model.
    pub model: ModelName,
    /// What they are bound to.
    pub residency: Residency,
    /// Where they come in.
    pub from: RegionName,
    /// Shares in thousandths.
    pub weights: BTreeMap<SiteName, u16>,
    /// The same after the loss of a site.
    pub backups: BTreeMap<SiteName, BTreeMap<SiteName, u16>>,
}

/// `POST /v1/regions/{site}/drain` and `/shift`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteOrderRequest {
    /// For how many seconds; an hour unless said, 72 at most.
    pub for_s: Option<u64>,
    /// Even if some calls then have nowhere to go.
    #[serde(default)]
    pub force: bool,
}

/// `POST /v1/regions/{site}/latch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteLatchRequest {
    /// Which model.
    pub model: ModelName,
    /// Only this replica of it.
    pub replica: Option<Name>,
}

/// `POST /v1/regions/{site}/return`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteReturnRequest {
    /// Only release the latches of this model.
    pub model: Option<ModelName>,
}

/// `GET /v1/placement`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementResponse {
    /// Whether central applies what is worthwhile.
    pub auto: bool,
    /// GPUs and replicas of the regions whose driver is heard.
    pub fleets: BTreeMap<RegionName, Fleet>,
    /// What regions are to run.
    pub goals: BTreeMap<RegionName, PlacementGoal>,
    /// Those that do not yet.
    pub lagging: Vec<RegionName>,
    /// What follows then.
    pub waves: Vec<Vec<RolloutMove>>,
}

/// `POST /v1/placement/plan`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProposalResponse {
    /// For `POST /v1/placement/apply`.
    pub rollout: Rollout,
    /// Of what runs.
    pub before: PlacementCost,
    /// Of the placement.
    pub after: PlacementCost,
    /// Whether automatic placement would apply it.
    pub worthwhile: bool,
    /// Models for which no allowed region has room.
    pub unplaced: Vec<ModelName>,
}

/// `POST /v1/placement/auto`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AutoPlacementRequest {
    /// Whether central is to place by itself.
    pub on: bool,
}
