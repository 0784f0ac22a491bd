//! Admin API types for budgets and for operators' credit decisions.

use base::{Amount, Incarnation, Name, NanoUsd, TenantName, Unit, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::Window;

/// Response to `GET /v1/budgets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct BudgetsResponse {
    /// One per budget, sorted by name.
    pub budgets: Vec<BudgetAccount>,
    /// The `cursor` of the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The status of a budget's open window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct BudgetRow {
    pub name: Name,
    /// Human-readable description of the calls that the budget covers.
    pub scope: String,
    pub unit: Unit,
    /// When the budget resets.
    pub window: Window,
    pub limit: Amount,
    /// For a budget per user: the sum of the limits of the users seen, some of whom may have their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_limit: Option<Amount>,
    /// Settled spending, including crash charges and overruns.
    pub spent: Amount,
    /// Granted to edges and not spent.
    pub held: Amount,
    /// Credit that may still be granted.
    pub left: Amount,
    /// The part of `held` at edges that have expired or lost their data. It is neither spent nor billed.
    #[serde(default)]
    pub reserved: Amount,
    /// The limit less spending, shown as "remaining". A rolling budget counts only recent spending.
    #[serde(default)]
    pub unspent: Option<Amount>,
}

/// A budget's open window, in the budget's unit. `limit = spent + held + remaining`, unless more than the limit is
/// spent or leased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct BudgetAccount {
    pub budget: Name,
    /// In the list of budgets: the tenant whose requests it pays for; absent for a budget of the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantName>,
    /// Human-readable description of the calls that the budget covers.
    pub scope: String,
    pub unit: Unit,
    /// When the budget resets.
    pub window: Window,
    /// Whether calls are admitted by the budget's thresholds instead of by its credit.
    #[serde(default)]
    pub soft: bool,
    /// The open window's start; 0 for lifetime and rolling budgets.
    pub since: WindowId,
    /// The window's end in Unix milliseconds; `None` if it never ends.
    pub until: Option<WallMs>,
    /// Number of accounts: one, or one per end user seen. All amounts except `limit` are summed over them.
    pub accounts: u64,
    /// The limit of each account in this window.
    pub limit: Amount,
    /// For a budget per user: the sum of the limits of the users seen, some of whom may have their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_limit: Option<Amount>,
    /// Includes receipts, crash charges, write-offs, debt and corrections.
    pub spent: Amount,
    /// Granted to edges, and neither spent nor returned.
    pub held: Amount,
    /// Credit that may still be granted.
    pub remaining: Amount,
    /// The part of `held` at edges that have expired or lost their data. It is neither spent nor billed.
    #[serde(default)]
    pub reserved: Amount,
    /// The limit less spending, shown as "remaining". A rolling budget counts only recent spending.
    #[serde(default)]
    pub unspent: Option<Amount>,
    /// In the list of budgets: the nano-dollars a minute that its keys spend now, of those that spend at least $0.50.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spend_per_min: Option<Amount>,
    /// Cost of calls beyond their holds. Part of `spent`, and deducted before any new grant.
    pub debt: Amount,
    /// Credit that lost edges may have spent; part of `spent`.
    pub written_off: Amount,
    /// Operators' charges minus their credits; part of `spent`.
    pub corrected: i128,
    /// Leased credit by edge and incarnation.
    pub holders: Vec<BudgetHolder>,
}

/// A budget's credit at one edge incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct BudgetHolder {
    pub edge: Name,
    /// The edge's incarnation.
    pub life: Incarnation,
    /// Granted and not returned.
    pub granted: Amount,
    /// The part of `granted` that is not spent.
    pub held: Amount,
    /// Whether the incarnation may still receive credit.
    pub lives: bool,
}

/// Request body of `POST /v1/edges/NAME/lost`, after which central no longer waits for the edge. Its unreported credit
/// stays reserved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LostEdgeRequest {
    /// The operator's reason, stored with the decision.
    pub reason: String,
    /// Return the credit to the budget instead. The operator asserts that it was not spent.
    #[serde(default)]
    pub refund: bool,
    /// Restricts the decision to this incarnation.
    #[serde(default)]
    pub life: Option<Incarnation>,
    /// Idempotency key, chosen by the operator.
    #[serde(default)]
    pub id: Option<String>,
}

/// Request body of `POST /v1/budgets/NAME/corrections`, which adjusts spending up or down from what receipts show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CorrectionRequest {
    /// The operator's reason, stored with the decision.
    pub reason: String,
    /// For a per-user budget: the end user, as the application names them.
    #[serde(default)]
    pub user: Option<String>,
    /// Defaults to the open window.
    #[serde(default)]
    pub window: Option<WindowId>,
    /// Amount to add to spending, in the budget's unit.
    #[serde(default)]
    pub charge: Option<Amount>,
    /// Amount to subtract from spending.
    #[serde(default)]
    pub credit: Option<Amount>,
    /// Idempotency key, chosen by the operator.
    #[serde(default)]
    pub id: Option<String>,
}

/// Response to `GET /v1/crashes`, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CrashesResponse {
    /// The last 1,000 crashes that left a receipt.
    pub crashes: Vec<CrashRow>,
}

/// The crash receipts of one incarnation of an edge, summed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CrashRow {
    pub edge: Name,
    /// The edge's incarnation.
    pub life: Incarnation,
    /// When the crash was charged.
    pub at: WallMs,
    /// The number of crash receipts.
    pub receipts: u64,
    /// The sum of the receipts' `cost`.
    pub cost: NanoUsd,
    /// The number of accounts with a charge that was not refunded.
    pub accounts: u64,
    /// When the crash was refunded.
    pub refunded: Option<WallMs>,
}

/// Request body of `POST /v1/edges/NAME/crashes/LIFE/refund`, which refunds one crash's charges to every account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CrashRefundRequest {
    /// The operator's reason, stored with the decision.
    pub reason: String,
    /// Idempotency key: a retry returns the first result.
    #[serde(default)]
    pub id: Option<String>,
}

/// Response to `GET /v1/decisions`, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DecisionsResponse {
    /// The last 10,000 decisions.
    pub decisions: Vec<DecisionResponse>,
}

/// An operator's credit decision and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DecisionResponse {
    pub id: String,
    /// Time of the decision on the ledger's clock.
    pub at: WallMs,
    /// The operator.
    pub by: String,
    pub reason: String,
    pub action: DecisionAction,
    /// The edge that was lost or crashed.
    pub edge: Option<Name>,
    /// The changes, by budget, window and incarnation.
    pub rows: Vec<DecisionRow>,
}

/// The kind of a credit decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DecisionAction {
    /// A lost edge's credit stays reserved.
    Reserve,
    /// A lost edge's credit counts as spent. Only below format level 5.
    WriteOff,
    /// A lost edge's credit returns to the budget.
    Refund,
    /// Spending was corrected upwards.
    Charge,
    /// Spending was corrected downwards.
    Credit,
    /// The charges of one crash were refunded.
    RefundCrash,
    /// A period was corrected to a model's present price, upwards or downwards.
    Reprice,
}

/// A decision's change to one budget window, summed over all end users' accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DecisionRow {
    pub budget: Name,
    /// The hash of the end user whose account was corrected.
    #[serde(default)]
    pub user: Option<String>,
    pub unit: Unit,
    /// The window's start; 0 for a lifetime budget.
    pub window: WindowId,
    /// The incarnation that held the credit; `None` for a correction.
    pub life: Option<Incarnation>,
    pub amount: Amount,
}
