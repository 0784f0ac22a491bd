//! The messages of the lease protocol between edges and central: reports, grants and receipts.
//!
//! All counters are cumulative per (edge, incarnation, budget, window) and merged by maximum, so that loss,
//! duplication and reordering are harmless. Central owns `granted`; the edge owns `spent` and `returned`, and at every
//! instant `spent + returned + held ≤ granted`.

pub use base::Usage;
use base::{
    Amount, BudgetId, Code, Era, Incarnation, ModelName, Name, NanoUsd, RegionName, RequestId, Since,
    TenantName, UserHash, WallMs, WindowId,
};
use serde::{Deserialize, Serialize};

use crate::catalog::Operation;

/// The maximum credit that one edge keeps of a budget between calls: a twentieth of the `remaining` amount, and nothing
/// once that is below a twentieth of the `limit`.
pub const fn standing_limit(limit: Amount, remaining: Amount) -> Amount {
    if remaining.0 < limit.0 / 20 { Amount::ZERO } else { Amount(remaining.0 / 20) }
}

/// An edge's counters for one budget and window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditReportRow {
    pub budget: BudgetId,
    /// The edge reports a window until central closes it.
    pub window: WindowId,
    /// Sum of settled charges, holds not included.
    pub spent: Amount,
    /// Credit returned; durable at the edge before it is sent.
    pub returned: Amount,
    /// The edge's target for its unspent credit, holds included.
    pub demand: Amount,
    /// The smallest amount that a waiting call lacks, at least one unit; zero if no call waits.
    pub shortfall: Amount,
    /// Increases with each changed row of this budget; 0 while the edge does not know the window. The row with the
    /// highest number defines the demand regardless of arrival order, and is repeated until central acknowledges it.
    pub sequence: u64,
    /// The edge has dropped its state for this account. If it requests credit again, it resumes from central's
    /// counters.
    pub evicted: bool,
}

/// An edge's counters and credit requests. Sent every 250 ms, or at once when a call waits or surplus is returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditReport {
    /// The era that the edge knows.
    pub era: Era,
    pub incarnation: Incarnation,
    /// Rows that changed, and rows whose response is overdue. A budget's first row requests its first grant with window
    /// 0, and central responds with the open window.
    pub rows: Vec<CreditReportRow>,
}

/// The state of a window in the lease protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WindowState {
    /// The window may grant credit.
    Open,
    /// No more grants; the edge returns what it has not held.
    Closed,
    /// Closed, and all that was granted is spent or returned: the edge need not report it again.
    Settled,
}

/// Central's counters for one budget and window at one edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRow {
    pub budget: BudgetId,
    pub window: WindowId,
    /// The committed total granted to this incarnation in this window.
    pub granted: Amount,
    /// The highest row sequence number that central has applied. `granted` includes the result of that row and all
    /// earlier ones.
    pub acked_sequence: u64,
    /// Central's record of this incarnation's spending in this window.
    pub acked_spent: Amount,
    /// Central's record of its returns.
    pub acked_returned: Amount,
    pub state: WindowState,
    /// A recall: if set, the edge returns unspent credit above this amount.
    pub keep: Option<Amount>,
    /// The budget's limit at central.
    pub limit: Amount,
    /// Spent in this window at all edges, as far as central knows.
    pub spent: Amount,
    /// The maximum that could still be granted to this edge: the pool plus the credit that other edges could return.
    pub remaining: Amount,
    /// Whether nothing is left to grant or recall, so that calls should be rejected at once instead of waiting.
    pub exhausted: bool,
}

/// Central's response to reports, sent only after its log entry commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditGrants {
    /// The current era.
    pub era: Era,
    /// The recipient. Any other incarnation ignores the message.
    pub incarnation: Incarnation,
    pub rows: Vec<GrantRow>,
    /// The number of the recipient's [transfers](crate::transfers) that central has applied.
    #[serde(with = "Since::<4>")]
    pub transfers: u64,
}

/// The last report of an incarnation that will never spend again. All unspent credit is returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalReport {
    pub incarnation: Incarnation,
    /// The amount spent in each window, crash charges included.
    pub rows: Vec<(BudgetId, WindowId, Amount)>,
    /// Number of receipts in the incarnation's spool. Central closes the incarnation once all are applied.
    pub receipts: u64,
}

/// The origin of a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiptKind {
    /// One call, settled.
    Call,
    /// An amount that a crashed incarnation may have spent beyond its receipts.
    Crash,
    /// A failed attempt that its provider may still bill. No caller pays for it.
    Overhead,
    /// A copy of a call, sent as shadow traffic. No caller pays for it. Level 2.
    Shadow,
}

/// As the derived implementation, except that `Shadow` requires level 2 although it has no content to mark with
/// [`base::Only`].
impl Serialize for ReceiptKind {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (index, name) = match self {
            Self::Call => (0, "call"),
            Self::Crash => (1, "crash"),
            Self::Overhead => (2, "overhead"),
            Self::Shadow if serializer.is_human_readable() => (3, "shadow"),
            Self::Shadow => {
                return serializer.serialize_newtype_variant("ReceiptKind", 3, "shadow", &base::Only::<2>);
            }
        };
        serializer.serialize_unit_variant("ReceiptKind", index, name)
    }
}

/// How a call ended.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The response was complete.
    Complete,
    /// The client disconnected first.
    CallerGone,
    /// Interrupted after the first byte.
    Cut,
    /// Failed before the first byte.
    Failed,
    /// Unknown: the node that ran it crashed.
    Lost,
}

/// One budget's charge for one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charge {
    pub budget: BudgetId,
    /// The window that granted the credit.
    pub window: WindowId,
    /// The amount charged, at most the hold.
    pub amount: Amount,
    /// The cost beyond the hold; counted separately and charged before any new grant.
    pub overrun: Amount,
}

/// A billing record. Exactly one of [`ReceiptKind::Call`] exists for each call that took a hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub request: RequestId,
    pub kind: ReceiptKind,
    /// The time at which the call ended.
    pub at: WallMs,
    pub tenant: TenantName,
    pub app: Name,
    /// The API key's name.
    pub key: Name,
    /// The scenario that the client named; `_more` stands for the excess of a tenant with too many scenarios.
    pub scenario: Option<Name>,
    /// The end user that the caller named.
    pub user: Option<UserHash>,
    /// The model of the last attempt, or the requested name if there was none; empty on a crash charge.
    pub model: Option<ModelName>,
    pub operation: Option<Operation>,
    /// The region of the edge that accepted the call.
    pub region: RegionName,
    /// The region, or central, that served the call.
    pub served_by: Option<String>,
    /// The provider, when central served the call.
    pub provider: Option<Name>,
    /// The name of the provider key that was used.
    pub provider_key: Option<Name>,
    /// Attempts made.
    pub attempts: u16,
    pub usage: Usage,
    /// Whether `usage` is an estimate because the upstream reported none, or only a part.
    pub estimated: bool,
    /// The start of the price version that `cost` was computed with: the one in effect at admission. `None` if the
    /// model had no price.
    pub price_from: Option<WallMs>,
    pub cost: NanoUsd,
    pub outcome: Outcome,
    /// The error code, unless the call succeeded.
    pub code: Option<Code>,
    /// The charge to each budget.
    pub charges: Vec<Charge>,
    /// The name that the caller requested: a model, a group or a route.
    #[serde(default, with = "Since::<2>")]
    pub requested_model: Option<ModelName>,
    /// The routing decisions that applied to the call.
    #[serde(with = "Since::<2>")]
    pub routing: ReceiptRouting,
    /// With `tenant`, the tenant's id.
    #[serde(with = "Since::<3>")]
    pub tenant_generation: u64,
}

/// The routing decisions that applied to a call, its savings and its attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReceiptRouting {
    /// The routing rule that matched.
    pub rule: Option<Name>,
    /// The rollout that the call took part in.
    pub rollout: Option<crate::rollout::RolloutArm>,
    /// Set for a cache hit: the cost that it avoided.
    pub saved: Option<NanoUsd>,
    /// The MCP tool that was called, by its server's own name of at most 256 bytes.
    pub tool: Option<String>,
    /// The nano-dollars that the upstream's prompt cache saved, less the surcharge for writing to it.
    #[serde(default, with = "Since::<3>")]
    pub prompt_cache_saved: i64,
    /// The caller's environment and labels, and the request's tags.
    #[serde(default, with = "Since::<3>")]
    pub attributes: crate::attributes::Attributes,
    /// The request's tags, if `attributes` has fewer because totals are bounded.
    #[serde(default, with = "Since::<4>")]
    pub all_tags: crate::attributes::TextSet,
    /// Whether the model had no price and its provider reported no cost. The cost is then an estimate, or zero.
    #[serde(default, with = "Since::<4>")]
    pub unpriced: bool,
}

impl Receipt {
    /// Whether the cost is not exact, because the usage is an estimate or the model had no price.
    pub fn has_estimated_cost(&self) -> bool {
        self.estimated || self.routing.unpriced
    }

    /// All tags of the request.
    pub fn tags(&self) -> &crate::attributes::TextSet {
        if self.routing.all_tags.is_empty() { &self.routing.attributes.tags } else { &self.routing.all_tags }
    }

    /// The id of the paying tenant.
    pub fn tenant_id(&self) -> base::TenantId {
        base::TenantId { name: self.tenant.clone(), generation: self.tenant_generation }
    }

    /// A receipt with no caller, no usage and the outcome `Lost`.
    pub fn blank(kind: ReceiptKind, request: RequestId, at: WallMs, region: RegionName) -> Self {
        Self {
            request,
            kind,
            at,
            tenant: TenantName::mesh(),
            tenant_generation: 0,
            app: Name::mesh(),
            key: Name::mesh(),
            scenario: None,
            user: None,
            model: None,
            operation: None,
            region,
            served_by: None,
            provider: None,
            provider_key: None,
            attempts: 0,
            usage: Usage::default(),
            estimated: true,
            price_from: None,
            cost: NanoUsd(0),
            outcome: Outcome::Lost,
            code: None,
            charges: Vec::new(),
            requested_model: None,
            routing: Default::default(),
        }
    }
}

/// Receipts from an edge's spool, in order and without gaps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptBatch {
    /// The incarnation that wrote them.
    pub incarnation: Incarnation,
    /// Position of the first receipt in that incarnation's spool, from 0.
    pub first: u64,
    pub receipts: Vec<Receipt>,
}

impl ReceiptBatch {
    /// The position after the last receipt.
    pub const fn end(&self) -> u64 {
        self.first.saturating_add(self.receipts.len() as u64)
    }
}
