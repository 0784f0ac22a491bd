//! Admin API types that explain why a call was refused.

use base::{Amount, Code, ModelName, Name, RegionName, TenantName, Unit, WallMs};
use serde::{Deserialize, Serialize};

use super::BudgetAccount;

/// Response to `GET /v1/refusals/REQUEST`: why an edge refused a call, and the current state of the call's budgets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RefusalResponse {
    /// The request id.
    pub request: String,
    /// Arrival time of the call.
    pub at: WallMs,
    /// The edge that refused the call.
    pub edge: Name,
    /// The edge's region.
    pub region: RegionName,
    pub tenant: TenantName,
    pub app: Name,
    /// The key's name.
    pub key: Name,
    /// The requested model, if the request was parsed that far.
    #[serde(rename = "asked")]
    pub requested_model: Option<ModelName>,
    /// The error code.
    #[schema(value_type = String)]
    pub code: Code,
    /// The error message that the client received.
    pub message: String,
    /// The limit that refused the call, for example `tenant.concurrency`.
    pub limit: Option<String>,
    /// The budget that refused the call.
    pub budget: Option<Name>,
    /// Whether the edge was attached to central at the time.
    pub attached: bool,
    /// The budgets that applied to the call.
    pub budgets: Vec<RefusalBudget>,
}

/// A budget of a refused call, in the budget's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RefusalBudget {
    pub budget: Name,
    /// The end user's hash, for a per-user budget.
    pub user: Option<String>,
    /// `None` if the budget is no longer configured.
    pub unit: Option<Unit>,
    /// The call's maximum cost.
    pub needed: Amount,
    /// Credit at the edge that no call held.
    pub free: Amount,
    /// Credit at the edge that calls held.
    pub held: Amount,
    /// The budget's state in central's last grant to the edge; `None` if there was none yet.
    #[serde(rename = "said")]
    pub last_grant: Option<RefusalLastGrant>,
    /// The account's current state at central.
    pub now: Option<BudgetAccount>,
}

/// A budget's state as central last reported it to the edge before a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RefusalLastGrant {
    pub limit: Amount,
    pub spent: Amount,
    /// Credit that could still be granted.
    pub remaining: Amount,
    /// Age of this state at the time of the refusal, in milliseconds.
    pub ms_before: u32,
}
