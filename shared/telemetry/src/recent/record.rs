//! The record of a recent request. Edges send it to central as JSON, and the admin API returns the same JSON, so fields
//! are only ever added. Times that end in `_us` are microseconds since the request arrived, unless stated otherwise.

use base::{Amount, ModelName, Name, NanoUsd, RegionName, RequestId, TenantName, Tokens, Unit, WallMs};
use serde::{Deserialize, Serialize};
use wire::ledger::{Outcome, Receipt, ReceiptKind};

use super::SearchCursor;
use crate::record::GuardrailRecord;

/// The searchable fields of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RequestRow {
    /// The request id.
    pub request: String,
    /// Arrival time.
    pub at: WallMs,
    /// End time. Searches filter and sort by it.
    pub ended: WallMs,
    /// The edge that received the request.
    pub edge: Name,
    /// That edge's region.
    pub region: RegionName,
    /// `None`, like `app` and `key`, if the caller was not authenticated.
    pub tenant: Option<TenantName>,
    pub app: Option<Name>,
    /// The key's name.
    pub key: Option<Name>,
    /// The hash of the end user that the client named.
    pub user: Option<String>,
    pub scenario: Option<Name>,
    /// The client's two-letter country code, if its address is in the edge's database.
    pub country: Option<String>,
    /// The operation, such as `chat`.
    pub operation: Option<String>,
    /// The name that the client requested.
    pub requested_model: Option<ModelName>,
    /// The model of the last attempt.
    pub model: Option<ModelName>,
    /// The path of the last attempt: `local`, `peer:REGION`, `relay:NODE` or `direct`.
    pub served_by: Option<String>,
    /// Hidden from a tenant's members.
    pub provider: Option<Name>,
    /// The routing rule that matched.
    pub rule: Option<Name>,
    /// The HTTP status that was sent; `None` if only the receipt is known.
    pub status: Option<u16>,
    pub outcome: Outcome,
    /// The public error code, if the request did not succeed.
    pub code: Option<String>,
    pub marks: Vec<RequestMark>,
    /// The number of attempts at upstreams.
    pub attempts: u16,
    /// Time until the first byte of the response body was sent.
    pub first_byte_us: Option<u64>,
    /// Time until the request ended; `None` if it is not known.
    pub total_us: Option<u64>,
    /// Input tokens, cached ones included.
    pub input: Tokens,
    /// Input tokens read from the upstream's prompt cache.
    pub cached_input: Tokens,
    /// Output tokens.
    pub output: Tokens,
    /// `None` if it is not known.
    pub cost: Option<NanoUsd>,
    /// The number of requests that this one stands for: 1 unless the edge was sampling.
    pub weight: u32,
}

/// A notable property of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RequestMark {
    /// The response was requested as a stream.
    Stream,
    /// It was rejected before any attempt, for example by a limit or a budget.
    Refused,
    /// It had several attempts.
    Retry,
    /// The last attempt went to another model than the first.
    Fallback,
    /// The upstream read part of the prompt from its cache.
    Cache,
    /// The client got the stored response of an earlier request.
    Replay,
    /// A budget made it cheaper.
    Downgrade,
    /// Its stream went on at another upstream.
    Continued,
    /// It is a shadow copy of another request.
    Shadow,
}

/// The stages and decisions of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct RequestTimeline {
    /// The trace id, as 32 hexadecimal digits.
    pub trace: Option<String>,
    /// Time until the caller was authenticated.
    pub identified_us: Option<u64>,
    /// Time until the body was read and routed. From here to `admitted_us`, the request waited for limits and credit.
    pub routed_us: Option<u64>,
    /// Time until limits and budgets admitted the request.
    pub admitted_us: Option<u64>,
    /// Whether the request waited for budget credit.
    pub waited_for_credit: bool,
    /// The time that the request waited for a replica of a placed model to start.
    pub replica_wait_us: Option<u64>,
    /// The edge's attempts, in order.
    pub attempts: Vec<TimelineAttempt>,
    /// Time until the response started; for a stream, its first content.
    pub head_us: Option<u64>,
    /// The longest time between two chunks of the response.
    pub longest_gap_us: Option<u64>,
    /// Chunks sent.
    pub chunks: u32,
    /// Size of the request body.
    pub bytes_in: u64,
    /// Size of the response body.
    pub bytes_out: u64,
    /// The routing decision with `route`, `rule`, `strategy`, `steps`, `candidates`, `choices` and `budgets`, as in
    /// `POST /v1/route/explain`. Under load, an edge records it only for the requests that it samples on arrival.
    #[schema(value_type = Option<Object>)]
    pub decision: Option<serde_json::Map<String, serde_json::Value>>,
    /// The result of each guardrail at each stage.
    pub guardrails: Vec<GuardrailRecord>,
    /// The system prompts that were added, each as `NAME@VERSION`.
    pub prompts: Vec<String>,
    /// Request fields that were lost in translation, each with a reason.
    pub lost: Vec<String>,
    /// How budgets made the request cheaper: `output_cap`, `cheapest_model`, `features_off`, `tool_uses`, `substitute`.
    pub downgrade: Vec<String>,
    /// The values of `x-portolan-budget`, such as a lowered output cap.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub budget_notices: Vec<String>,
    /// The hold and the charge of each budget.
    pub holds: Vec<TimelineHold>,
    /// Start time of the price version that was charged; 0 for the initial version, `None` without a price.
    pub price_from: Option<WallMs>,
    /// Whether the token counts are estimates.
    pub estimated: bool,
    /// The budget that refused the request or ended its stream.
    pub budget: Option<Name>,
    /// The limit that refused the request, such as `key.requests_per_s`.
    pub limit: Option<String>,
    /// The request whose response was replayed.
    pub replay_of: Option<String>,
    /// The request that this one is a shadow copy of.
    pub shadow_of: Option<String>,
}

/// One attempt of the edge that received the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TimelineAttempt {
    pub model: ModelName,
    /// `local`, `peer:REGION`, `relay:NODE` or `direct`.
    pub served_by: String,
    pub start_us: u64,
    pub end_us: u64,
    /// The public error code, if the attempt failed.
    pub code: Option<String>,
    /// The serving node's attempts at upstreams, in order. The time before the first is queueing and the network.
    pub hops: Vec<TimelineHop>,
}

/// One attempt at an upstream, or at a node that reported nothing about its upstreams. Durations are measured by
/// `node`; their position within the edge's attempt is an estimate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TimelineHop {
    /// The node that made the attempt.
    pub node: String,
    /// The replica, provider or node that was called. Hidden from a tenant's members, like `provider_key`, `message`
    /// and `request_id`.
    pub upstream: Option<String>,
    /// The name of the provider key used.
    pub provider_key: Option<String>,
    /// The upstream's HTTP status; `None` if there was no response.
    pub status: Option<u16>,
    /// The public error code, if the attempt failed.
    pub code: Option<String>,
    /// The upstream's error message, without likely secrets and text of the request.
    pub message: Option<String>,
    /// The id that the upstream gave to the attempt.
    pub request_id: Option<String>,
    pub start_us: u64,
    /// Time until a connection was available.
    pub connected_us: u64,
    /// Time until the first body byte arrived.
    pub first_byte_us: Option<u64>,
    pub end_us: u64,
}

/// A budget's hold for a request and its final charge, in the budget's unit (`usd` counts nano-dollars).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TimelineHold {
    pub budget: Name,
    pub unit: Unit,
    /// The worst case that was reserved at admission.
    pub held: Amount,
    /// The amount charged, including any cost beyond the hold.
    pub charged: Amount,
}

/// The requests that ended in one interval. Under sampling, the counts are estimates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct HistogramBucket {
    /// The interval's start.
    pub from: WallMs,
    /// Requests with the outcome `complete`.
    pub complete: u64,
    /// Requests that were rejected before any attempt.
    pub refused: u64,
    /// All others.
    pub failed: u64,
}

impl RequestRow {
    /// The row of a failed request about which nothing else is known.
    pub fn new(request: RequestId, at: WallMs, edge: Name, region: RegionName) -> Self {
        Self {
            request: request.to_string(),
            at,
            ended: at,
            edge,
            region,
            tenant: None,
            app: None,
            key: None,
            user: None,
            scenario: None,
            country: None,
            operation: None,
            requested_model: None,
            model: None,
            served_by: None,
            provider: None,
            rule: None,
            status: None,
            outcome: Outcome::Failed,
            code: None,
            marks: Vec::new(),
            attempts: 0,
            first_byte_us: None,
            total_us: None,
            input: Tokens(0),
            cached_input: Tokens(0),
            output: Tokens(0),
            cost: None,
            weight: 1,
        }
    }

    /// The row's position in the order of results.
    pub fn position(&self) -> SearchCursor {
        SearchCursor { ended: self.ended, request: self.request.parse().unwrap_or_default() }
    }

    /// The row of a request of which only the receipt is known.
    pub fn from_stored_receipt(receipt: &Receipt, edge: Name) -> Self {
        // A request id starts with its arrival time.
        let arrived = u64::try_from(receipt.request.0 >> 80).map_or(receipt.at, WallMs::from_millis);
        let total_ms = receipt.at.as_millis().checked_sub(arrived.as_millis());
        Self {
            total_us: total_ms.map(|ms| ms.saturating_mul(1_000)),
            ..Self::from_receipt(receipt, arrived, edge)
        }
    }

    /// The row with the facts of a request's receipt, and the marks that follow from them.
    pub fn from_receipt(receipt: &Receipt, at: WallMs, edge: Name) -> Self {
        let marks = [
            (receipt.attempts > 1, RequestMark::Retry),
            (receipt.usage.cached_input.0 > 0, RequestMark::Cache),
            (receipt.kind == ReceiptKind::Shadow, RequestMark::Shadow),
        ];
        Self {
            ended: receipt.at,
            tenant: Some(receipt.tenant.clone()),
            app: Some(receipt.app.clone()),
            key: Some(receipt.key.clone()),
            user: receipt.user.map(|user| user.to_string()),
            scenario: receipt.scenario.clone(),
            operation: receipt.operation.map(|operation| operation.as_str().to_owned()),
            requested_model: receipt.requested_model.clone(),
            model: receipt.model.clone(),
            served_by: receipt.served_by.clone(),
            provider: receipt.provider.clone(),
            rule: receipt.routing.rule.clone(),
            outcome: receipt.outcome,
            code: receipt.code.map(|code| code.as_str().to_owned()),
            marks: marks.into_iter().filter_map(|(applies, mark)| applies.then_some(mark)).collect(),
            attempts: receipt.attempts,
            input: receipt.usage.input,
            cached_input: receipt.usage.cached_input,
            output: receipt.usage.output,
            cost: Some(receipt.cost),
            ..Self::new(receipt.request, at, edge, receipt.region.clone())
        }
    }
}
