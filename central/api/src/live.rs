//! Admin API types of the live view: the state and traffic of the mesh now, and over the last day.
//!
//! | Route | Query | Response |
//! |---|---|---|
//! | `GET /v1/live` | `model`, `tenant` | [`LiveSummary`] |
//! | `GET /v1/live/events` | `model`, `tenant` | Server-sent events named `summary`, each a [`LiveSummary`] |
//! | `GET /v1/live/series` | `range` (`hour` or `day`), `since` (Unix milliseconds) | [`LiveSeries`] |
//!
//! All need the permission `read_mesh`. Any node answers from its own view, also without a majority. A figure that is
//! unknown is `null`, never zero. Ages count from the summary's `at`.

use base::{Epoch, ModelName, Name, NanoUsd, NodeId, RegionName, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::regions::SiteName;

use super::AttentionItem;

/// Response to `GET /v1/live`, and the data of each event of `GET /v1/live/events`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveSummary {
    /// When the summary was made.
    pub at: WallMs,
    pub mesh: Name,
    /// The responding node.
    pub node: Name,
    /// Whether that node is in contact with a majority. If not, it refuses changes.
    pub has_majority: bool,
    pub leader: Option<Name>,
    /// The configuration version.
    pub epoch: Epoch,
    /// The period that rates and percentiles cover.
    pub window_ms: u64,
    /// The model that traffic and spend are limited to.
    pub model: Option<ModelName>,
    /// The tenant that traffic and spend are limited to.
    pub tenant: Option<TenantName>,
    /// The traffic of all reporting edges; `null` if none reports.
    pub totals: Option<LiveTraffic>,
    /// Running edges whose traffic is missing from the figures, or was not fully attributed to the filter's tenant.
    pub missing_edges: Vec<Name>,
    /// `null` if the usage store has not answered.
    pub spend_today: Option<LiveSpend>,
    pub regions: Vec<LiveRegion>,
    pub providers: Vec<LiveProvider>,
    /// Requests by the region that received them and the site that served them, busiest first.
    pub flows: Vec<LiveFlow>,
    /// One row per pair of regions with edges.
    pub links: Vec<LiveLink>,
    /// The models that have replicas or traffic.
    pub models: Vec<LiveModel>,
    /// The 20 busiest tenants.
    pub tenants: Vec<LiveTenant>,
    /// Problems of the whole mesh, most severe first.
    pub attention: Vec<AttentionItem>,
    /// The number of problems beyond those listed.
    pub attention_omitted: usize,
}

/// Rates and latencies of the requests that ended within the window.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveTraffic {
    /// Requests per second, including failures and refusals.
    pub rate: f64,
    /// Requests per second that ended with a fault of the gateway or an upstream.
    pub failure_rate: f64,
    /// Requests per second that were refused with a 4xx status, such as by a limit or a budget.
    pub refusal_rate: f64,
    /// Input plus output tokens per second.
    pub tokens_per_s: f64,
    /// Median time to the first byte; `null` without responses.
    pub first_byte_p50_ms: Option<f64>,
    /// 99th percentile of the time to the first byte; `null` without responses.
    pub first_byte_p99_ms: Option<f64>,
    /// The age of the oldest of the edges' latest reports; 0 in a series.
    pub age_ms: u64,
}

/// The cost of the requests that ended since midnight UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveSpend {
    pub cost: NanoUsd,
    /// Whether this node's usage store lacks receipts.
    pub partial: bool,
    pub age_ms: u64,
}

/// The state of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LiveRegionState {
    /// All of its edges report.
    Up,
    /// Some of its edges do not report.
    Degraded,
    /// None of its edges has reported to this node for two seconds.
    Unreachable,
    /// The leader has declared it down.
    Down,
    /// An operator's order is moving traffic away.
    Draining,
    /// An operator's order keeps traffic away.
    Out,
    /// Traffic is coming back after an order.
    Returning,
    /// It has no running edge, only central nodes, replicas or coordinates.
    NoEdges,
    /// This node has just started, and has no report from it yet.
    Unknown,
}

/// A position in degrees.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveCoordinates {
    /// North is positive.
    pub latitude: f64,
    /// East is positive.
    pub longitude: f64,
}

/// A region, with its nodes and traffic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveRegion {
    pub name: RegionName,
    /// `null` if neither the configuration nor an edge gives them.
    pub coordinates: Option<LiveCoordinates>,
    pub state: LiveRegionState,
    /// Whether the residency of the filter's tenant allows the region; `true` without that filter.
    pub allowed: bool,
    /// The requests that its edges received; `null` if none reports.
    pub traffic: Option<LiveTraffic>,
    /// Requests per second that its replicas served, for any region.
    pub served_rate: Option<f64>,
    /// Requests running or queued at its replicas, as a share of their concurrency; above 1 if requests queue.
    pub load: Option<f64>,
    /// The age of its newest report.
    pub age_ms: Option<u64>,
    pub edges: Vec<LiveEdge>,
    /// The central nodes in the region.
    pub members: Vec<LiveMember>,
}

/// An edge that has not shut down. The values are those of its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveEdge {
    pub name: Name,
    /// Whether it has reported within two seconds.
    pub reporting: bool,
    /// The configuration version that it uses.
    pub epoch: Option<Epoch>,
    /// The age of its last report.
    pub age_ms: Option<u64>,
}

/// A central node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveMember {
    pub id: NodeId,
    pub name: Name,
    pub leader: bool,
    pub voter: bool,
    /// Whether it answered the responding node's last status request; `null` before the first.
    pub reachable: Option<bool>,
    /// The age of `reachable`.
    pub age_ms: Option<u64>,
}

/// A provider, with the requests whose last attempt went to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveProvider {
    pub name: Name,
    /// The region where it processes requests, if it is configured.
    pub region: Option<RegionName>,
    /// Whether the residency of the filter's tenant allows the provider; `true` without that filter.
    pub allowed: bool,
    /// `null` if no edge reports.
    pub traffic: Option<LiveTraffic>,
}

/// The requests that one region received and whose last attempt went to one site.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveFlow {
    pub from: RegionName,
    /// A region, which equals `from` for local requests, or `provider:NAME`.
    pub to: SiteName,
    /// Requests per second.
    pub rate: f64,
    /// Failed requests per second.
    pub failure_rate: f64,
}

/// The link between two regions, as their edges see it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveLink {
    /// The region whose name sorts first.
    pub from: RegionName,
    pub to: RegionName,
    /// The last measured round-trip time.
    pub rtt_ms: Option<f64>,
    /// Whether the edges of one region hear no edge of the other.
    pub cut: bool,
    /// The age of the newest report; `null` if neither region reports, so that `cut` is unknown.
    pub age_ms: Option<u64>,
}

/// A model's traffic, and its health in each region with replicas.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveModel {
    pub name: ModelName,
    /// The provider that serves it.
    pub provider: Option<Name>,
    /// `null` if no edge reports.
    pub traffic: Option<LiveTraffic>,
    pub regions: Vec<LiveModelRegion>,
}

/// The health of a model in a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LiveModelHealth {
    /// All replicas accept requests.
    Up,
    /// Some replicas accept none, or an edge sends the region less than its share.
    Degraded,
    /// No replica accepts requests, or the region is down.
    Down,
    /// It gets no requests until an operator returns it.
    Latched,
    /// The region does not report.
    Unknown,
}

/// A model's replicas in one region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveModelRegion {
    pub region: RegionName,
    pub health: LiveModelHealth,
    /// Replicas configured, placed or registered.
    pub replicas: u32,
    /// Replicas that accept requests.
    pub ready: Option<u32>,
    /// Requests running or queued, of all tenants.
    pub in_flight: Option<u32>,
    /// `in_flight` as a share of the concurrency of the ready replicas.
    pub load: Option<f64>,
    /// Requests per second that the replicas served.
    pub rate: Option<f64>,
    /// The age of the region's report.
    pub age_ms: Option<u64>,
}

/// A tenant with traffic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveTenant {
    pub name: TenantName,
    /// Requests per second.
    pub rate: f64,
}

/// Response to `GET /v1/live/series`: the responding node's memory of the whole mesh, which a restart empties.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveSeries {
    /// When the response was made.
    pub at: WallMs,
    /// The responding node.
    pub node: Name,
    /// The period of a point: 10 s for `hour`, 1 min for `day`.
    pub step_ms: u64,
    /// Oldest first. Periods in which the node did not run have no point.
    pub points: Vec<LivePoint>,
    /// Oldest first.
    pub marks: Vec<LiveMark>,
}

/// The mesh during one period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LivePoint {
    /// The end of the period.
    pub at: WallMs,
    /// `null` if no edge reported.
    pub totals: Option<LiveTraffic>,
    pub regions: Vec<LiveRegionPoint>,
    /// The 128 busiest flows; empty for the range `day`.
    pub flows: Vec<LiveFlow>,
    /// The pairs of regions whose link was cut at the end of the period; empty for the range `day`.
    pub cut_links: Vec<Vec<RegionName>>,
    /// The leader at the end of the period.
    pub leader: Option<Name>,
}

/// A region during one period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveRegionPoint {
    pub name: RegionName,
    /// The state at the end of the period.
    pub state: LiveRegionState,
    /// Requests per second that its edges received.
    pub rate: Option<f64>,
    /// The load at the end of the period.
    pub load: Option<f64>,
}

/// The type of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LiveMarkKind {
    /// The configuration changed. The subject is the new epoch.
    Epoch,
    /// A region went down or became unreachable.
    RegionDown,
    /// That region is back.
    RegionUp,
    /// Another node became the leader.
    Leader,
}

/// An event on the time axis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LiveMark {
    pub at: WallMs,
    pub kind: LiveMarkKind,
    /// The epoch's number, or the name of the region or the node.
    pub subject: String,
    /// The event, in one sentence.
    pub message: String,
}
