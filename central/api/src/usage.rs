//! Admin API types for usage and receipts.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, ModelName, Name, NanoUsd, TenantName, Tokens, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use usage_store::{Dimension, Dimensions};
use wire::ledger::{Receipt, ReceiptRouting};

use super::{Currency, SpendTotal};

/// Response to `GET /v1/usage`.
#[derive(Clone, Debug, PartialEq, Serialize, utoipa::ToSchema)]
#[serde(untagged)]
pub enum UsageResponse {
    /// The response to a request without parameters.
    Lifetime(Vec<UsageRow>),
    /// The response to a request with parameters.
    Report(Box<UsageReport>),
}

/// One row of `GET /v1/usage` without parameters: totals since the mesh was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UsageRow {
    pub tenant: TenantName,
    pub app: Name,
    pub key: Name,
    /// `None` for crash charges, and for corrections that concern no single model.
    pub model: Option<ModelName>,
    /// Whether the row sums corrections instead of receipts.
    #[serde(default)]
    pub correction: bool,
    /// Number of settled calls.
    pub calls: u64,
    /// Input tokens.
    pub input: Tokens,
    /// Output tokens.
    pub output: Tokens,
    /// In nano-dollars; negative for a credit.
    pub cost: i64,
}

/// Response to `GET /v1/usage` with parameters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UsageReport {
    /// The dimensions that the totals are grouped by.
    pub by: Vec<Dimension>,
    /// The report has the calls that ended at this time or later; `None` for no bound.
    pub since: Option<WallMs>,
    /// The report has the calls that ended before this time; `None` for no bound.
    pub until: Option<WallMs>,
    /// The IANA zone in which days, weeks and months begin.
    #[serde(default = "utc")]
    pub time_zone: String,
    /// Whether the period has ended and the report has all its receipts. Only a correction can still change it.
    #[serde(default, rename = "final")]
    pub is_final: bool,
    /// The silent edges that keep an ended period from being final. Only a role for the whole mesh sees them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_edges: Vec<Name>,
    /// Log entries whose receipts this node lacks and did not count. Non-zero only with `partial`.
    pub missing_entries: u64,
    /// Set if the totals may be too low, because they need usage from before this time, which is not retained.
    #[serde(default)]
    pub kept_from: Option<WallMs>,
    /// The display currency; `None` for dollars.
    #[serde(default)]
    pub currency: Option<Currency>,
    /// One row per combination of values, sorted by those values.
    pub rows: Vec<UsageGroup>,
    /// The `cursor` for the next page; `None` on the last page.
    pub next: Option<String>,
    /// If nothing matched: the filters whose values are neither configured nor recorded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<UnknownFilter>,
}

pub fn utc() -> String {
    "UTC".to_owned()
}

/// A filter whose value is probably mistyped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UnknownFilter {
    pub dimension: Dimension,
    pub value: String,
    /// A known value that is similar.
    pub suggestion: Option<String>,
}

/// The total of one combination of values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UsageGroup {
    /// The value of each requested dimension; `None` if the calls have none, for example no provider. Periods
    /// are RFC 3339 timestamps of their start.
    pub values: BTreeMap<Dimension, Option<String>>,
    /// The name of the end user, if that is the holder of a personal key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// Whether the row sums corrections instead of receipts. It then has only a `cost`, which is negative for a credit.
    #[serde(default)]
    pub correction: bool,
    #[serde(flatten)]
    pub total: SpendTotal,
    /// The `calls` whose outcome is `failed`.
    #[serde(default)]
    pub failed: u64,
}

/// Request body of `POST /v1/usage/reprice`. The period is given as for `GET /v1/usage`, and needs a start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RepriceRequest {
    /// The model, whose configured price is the right one.
    pub model: ModelName,
    pub period: Option<String>,
    pub since: Option<String>,
    pub until: Option<String>,
    /// The IANA zone of the period, and of the days that the correction has rows for.
    pub time_zone: Option<String>,
    /// The operator's reason, stored with the decision. A dry run needs none.
    #[serde(default)]
    pub reason: String,
    /// Whether to change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Response to `POST /v1/usage/reprice`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RepriceResponse {
    /// The receipts whose cost changes.
    pub requests: u64,
    /// Those of them that were free, and so name no budget to correct.
    pub uncharged: u64,
    /// The model's cost in the period until now, with earlier repricings.
    pub cost_before: NanoUsd,
    /// The change of that cost in nano-dollars; negative for a credit.
    pub difference: i64,
    /// The change for each tenant.
    pub tenants: BTreeMap<TenantName, i64>,
    /// The id of the decision; `None` if nothing was changed.
    pub decision: Option<String>,
}

/// Response to `GET /v1/receipts`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReceiptsResponse {
    /// Log entries whose receipts this node lacks and did not search. Non-zero only with `partial`.
    pub missing_entries: u64,
    /// Newest first.
    pub receipts: Vec<ReceiptRow>,
    /// The `cursor` for the next page; `None` on the last page.
    pub next: Option<String>,
    /// If nothing matched: the filters whose values are neither configured nor recorded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<UnknownFilter>,
}

/// One receipt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReceiptRow {
    /// The request id that the client saw.
    pub request: String,
    /// When the call ended.
    pub at: WallMs,
    /// The edge that wrote the receipt.
    pub edge: Name,
    /// The hash of the end user that the client named.
    #[serde(default)]
    pub user: Option<String>,
    /// The model name that the client requested. It is not in `values`, where older clients accept only known keys.
    #[serde(default)]
    pub requested_model: Option<ModelName>,
    /// The routing rule that matched.
    #[serde(default)]
    pub rule: Option<Name>,
    /// The rollout that the call took part in.
    #[serde(default)]
    pub rollout: Option<Name>,
    /// The call's arm of that rollout.
    #[serde(default)]
    pub arm: Option<wire::rollout::Arm>,
    /// The MCP tool that was called; the model is its server.
    #[serde(default)]
    pub tool: Option<String>,
    /// For a hit of the response cache, the cost that it avoided; otherwise `None`.
    #[serde(default)]
    pub saved: Option<NanoUsd>,
    /// The nano-dollars that the upstream's prompt cache saved, less the surcharge for writing to it.
    #[serde(default)]
    pub prompt_cache_saved: i64,
    /// The environment of the key, or else of its app or tenant.
    #[serde(default)]
    pub environment: Option<Name>,
    /// The labels of the key, its app and its tenant at the time of the request.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The request's tags, sorted.
    #[serde(default)]
    pub tags: Vec<String>,
    /// The value of every other dimension except time; `None` if the call has none.
    pub values: BTreeMap<Dimension, Option<String>>,
    /// Number of upstream attempts.
    pub attempts: u16,
    /// Whether the cost is an estimate or unknown: the upstream reported no usage or only a part, or `unpriced` is set.
    pub estimated: bool,
    /// Whether the model had no price. The cost is then by its provider's price for unlisted models, or zero.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpriced: bool,
    /// Input tokens of images, video and cached audio, by their names in a price.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub media: BTreeMap<String, u32>,
    /// Input tokens, cached ones included.
    pub input: Tokens,
    /// Input tokens read from the upstream's cache.
    pub cached_input: Tokens,
    /// Input tokens written to the upstream's cache.
    pub cache_write: Tokens,
    /// Input tokens of audio.
    pub audio_input: Tokens,
    /// Output tokens, reasoning included.
    pub output: Tokens,
    /// Output tokens of reasoning.
    pub reasoning: Tokens,
    /// Output tokens of audio.
    pub audio_output: Tokens,
    /// Images in the call.
    pub images: u32,
    /// Duration of the winning attempt in milliseconds if the price depends on it, otherwise 0.
    pub busy_ms: u32,
    /// The part of `cache_write` that is cached for one hour.
    #[serde(default)]
    pub cache_write_1h: Tokens,
    /// The part of `output` for generated images.
    #[serde(default)]
    pub image_output: Tokens,
    /// Web searches that the provider ran.
    #[serde(default)]
    pub web_searches: u32,
    /// Uses of the provider's other tools, by their names in a price.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tool_uses: BTreeMap<String, u16>,
    /// The cost that the provider reported, if that was the charge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reported_cost: Option<NanoUsd>,
    /// The provider's service tier, if the request or the response named one.
    #[serde(default)]
    pub service_tier: Option<base::ServiceTier>,
    /// Start time of the price version that `cost` was computed with; 0 for the initial version, `None` if the model
    /// had no price.
    pub price_from: Option<WallMs>,
    pub cost: NanoUsd,
    /// The charge to each budget.
    pub charges: Vec<ChargeRow>,
}

impl ReceiptRow {
    /// `edge` wrote the receipt.
    pub fn new(edge: Name, receipt: Receipt) -> Self {
        let dimensions = Dimensions::of(&receipt);
        let own_fields = [
            Dimension::RequestedModel,
            Dimension::User,
            Dimension::Rule,
            Dimension::Rollout,
            Dimension::Arm,
            Dimension::Tool,
            Dimension::Cache,
            Dimension::Environment,
            Dimension::Tag,
        ];
        let timeless = Dimension::ALL.iter().filter(|one| !one.is_time() && !own_fields.contains(one));
        let value = |one| Some(dimensions.text(one)).filter(|text| !text.is_empty()).map(str::to_owned);
        let tags = receipt.tags().to_vec();
        let estimated = receipt.has_estimated_cost();
        let media = receipt.usage.media.named().into_iter().filter(|(_name, count)| *count > 0);
        let ReceiptRouting { rule, rollout, saved, tool, prompt_cache_saved, attributes, unpriced, .. } =
            receipt.routing;
        Self {
            request: receipt.request.to_string(),
            at: receipt.at,
            edge,
            user: receipt.user.map(|user| user.to_string()),
            values: timeless.map(|one| (*one, value(*one))).collect(),
            requested_model: receipt.requested_model,
            rule,
            saved,
            prompt_cache_saved,
            tool,
            labels: attributes.label_map(),
            tags,
            environment: attributes.environment,
            arm: rollout.as_ref().map(|of| of.arm),
            rollout: rollout.map(|of| of.rollout),
            attempts: receipt.attempts,
            estimated,
            unpriced,
            media: media.map(|(name, count)| (name.to_owned(), count)).collect(),
            input: receipt.usage.input,
            cached_input: receipt.usage.cached_input,
            cache_write: receipt.usage.cache_write,
            audio_input: receipt.usage.audio_input,
            output: receipt.usage.output,
            reasoning: receipt.usage.reasoning,
            audio_output: receipt.usage.audio_output,
            images: receipt.usage.images,
            busy_ms: receipt.usage.busy_ms,
            cache_write_1h: receipt.usage.cache_write_1h,
            image_output: receipt.usage.image_output,
            web_searches: receipt.usage.web_searches,
            tool_uses: receipt
                .usage
                .tool_uses
                .used()
                .map(|(tool, uses)| (tool.as_str().to_owned(), uses))
                .collect(),
            reported_cost: receipt.usage.reported_cost,
            service_tier: receipt.usage.service_tier,
            price_from: receipt.price_from,
            cost: receipt.cost,
            charges: receipt
                .charges
                .iter()
                .map(|charge| ChargeRow {
                    budget: charge.budget.budget(),
                    window: charge.window,
                    amount: charge.amount,
                    overrun: charge.overrun,
                })
                .collect(),
        }
    }
}

/// One budget's charge for a call, in the budget's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ChargeRow {
    pub budget: BudgetId,
    /// The window's start.
    pub window: WindowId,
    pub amount: Amount,
    /// The call's cost beyond its hold.
    pub overrun: Amount,
}
