//! Admin API types of canary rollouts. Shares are in percent.

use base::{Epoch, ModelName, Name, TenantName, WallMs};
use central_core::rollouts::RolloutPhase;
use serde::{Deserialize, Serialize};
use wire::catalog::rollout::RolloutCheck;

/// Request body of `POST /v1/rollouts`. An absent setting has the default of `portolan routes rollout start`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartRolloutRequest {
    pub name: Name,
    pub baseline: ModelName,
    pub canary: ModelName,
    /// The group or route in which the baseline is replaced; everywhere if absent.
    #[serde(default)]
    pub on: Option<ModelName>,
    /// Tenants whose users all get the canary.
    #[serde(default)]
    pub tenants: Vec<TenantName>,
    /// The shares of the other users, ascending.
    #[serde(default)]
    pub steps: Option<Vec<f64>>,
    /// The minimum time at each step.
    #[serde(default)]
    pub dwell_s: Option<u64>,
    /// The canary's minimum number of calls at each step.
    #[serde(default)]
    pub min_calls: Option<u32>,
    /// The tolerated excess of failed and cut calls, in percentage points.
    #[serde(default)]
    pub max_harm: Option<f64>,
    /// The tolerated latency, as a multiple of the baseline's.
    #[serde(default)]
    pub max_latency: Option<f64>,
    /// The tolerated cost per call, as a multiple of the baseline's.
    #[serde(default)]
    pub max_cost: Option<f64>,
    /// Checks that never abort or hold the rollout.
    #[serde(default)]
    pub ignore: Vec<RolloutCheck>,
    /// Whether to wait for an operator after the last step.
    #[serde(default)]
    pub manual: bool,
    /// Whether the rollout is never aborted by its checks, nor promoted without an operator.
    #[serde(default)]
    pub observe_only: bool,
}

/// Request body of `POST /v1/rollouts/{name}/share`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RolloutShareRequest {
    /// The new share.
    pub share: f64,
}

/// Request body of `POST /v1/rollouts/{name}/promote`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PromoteRolloutRequest {
    /// Whether to promote a canary that lacks the evidence.
    pub force: bool,
}

/// Response to `GET /v1/rollouts`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RolloutsResponse {
    /// Newest first.
    pub rollouts: Vec<RolloutStatus>,
}

/// The state of one rollout.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RolloutStatus {
    pub name: Name,
    pub phase: RolloutPhase,
    pub baseline: ModelName,
    pub canary: ModelName,
    pub on: Option<ModelName>,
    pub tenants: Vec<TenantName>,
    /// The share of users that get the canary now.
    pub share: f64,
    pub steps: Vec<f64>,
    pub dwell_s: u32,
    pub started: WallMs,
    /// The time at which the share last changed.
    pub since: WallMs,
    /// The author and the reason of the last change.
    pub by: String,
    pub note: String,
    /// The condition for the next change; `None` once the rollout has ended.
    pub next: Option<String>,
    /// The configuration's current epoch.
    pub epoch: Epoch,
    /// Distinct users of the last step, counted at each edge.
    pub baseline_users: u64,
    pub canary_users: u64,
    /// The results of the last step.
    pub checks: Vec<RolloutCheckRow>,
}

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RolloutCheckRow {
    pub check: RolloutCheck,
    /// The calls that the check applied to, and those that it found bad.
    pub baseline_calls: u64,
    pub baseline_events: u64,
    pub canary_calls: u64,
    pub canary_events: u64,
    /// The likelihood ratio of "worse" to "alike".
    pub evidence: f64,
    /// The evidence at which the rollout is aborted; `None` if this check never aborts it.
    pub limit: Option<f64>,
}
