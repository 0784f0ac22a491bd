//! One line of the failure log. The admin API returns the same JSON, so fields are only ever added.

use base::{ModelName, Name, RegionName, RequestId, TenantId, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::ledger::Outcome;
use wire::refusal::RefusalRecord;

use crate::recent::{RequestMark, RequestRow};
use crate::record::AttemptRecord;

/// A request that was rejected, failed, was replayed or had a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FailureRecord {
    /// The request id. It must stay the first field, because a search matches the start of a line.
    pub request: String,
    /// Arrival time of the request.
    pub at: WallMs,
    pub edge: Name,
    pub region: RegionName,
    /// `None`, like `app` and `key`, if the caller was not authenticated.
    pub tenant: Option<TenantName>,
    /// Set if an earlier tenant had the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_generation: Option<u64>,
    pub app: Option<Name>,
    /// The key's name.
    pub key: Option<Name>,
    /// The requested model, if the request was parsed that far.
    pub asked: Option<ModelName>,
    /// The HTTP status that was sent.
    pub status: u16,
    pub outcome: Outcome,
    /// The public error code, if the request did not succeed.
    pub code: Option<String>,
    /// The gateway's reason for rejecting the request before any attempt.
    pub message: Option<String>,
    /// The budget that refused the request or ended its stream.
    pub budget: Option<Name>,
    /// The request whose response was replayed.
    pub replay_of: Option<String>,
    /// Every attempt at every node, in order.
    pub attempts: Vec<FailureAttempt>,
    /// The state of the limits and budgets that refused an authenticated request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub refusal: Option<RefusalRecord>,
}

/// One attempt at an upstream, or at a node that reported nothing about its upstreams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FailureAttempt {
    /// The node that made the attempt.
    pub node: String,
    /// The replica, provider or node that was called.
    pub upstream: String,
    /// The name of the provider key used.
    pub provider_key: Option<String>,
    /// The upstream's HTTP status; `None` if there was no response.
    pub status: Option<u16>,
    /// The public error code, if the attempt failed.
    pub code: Option<String>,
    /// The upstream's error message, without likely secrets and text of the request.
    pub message: Option<String>,
    /// The id that the upstream gave to a failed attempt.
    pub request_id: Option<String>,
    /// Duration of the attempt in microseconds.
    pub total_us: u32,
}

impl FailureRecord {
    /// The id of the caller's tenant.
    pub fn tenant_id(&self) -> Option<TenantId> {
        Some(TenantId { name: self.tenant.clone()?, generation: self.tenant_generation.unwrap_or(0) })
    }

    /// The request's row, as far as this record tells it; `None` if the id is damaged.
    pub fn row(&self) -> Option<RequestRow> {
        let marks = [
            (self.message.is_some(), RequestMark::Refused),
            (self.attempts.len() > 1, RequestMark::Retry),
            (self.replay_of.is_some(), RequestMark::Replay),
        ];
        Some(RequestRow {
            tenant: self.tenant.clone(),
            app: self.app.clone(),
            key: self.key.clone(),
            requested_model: self.asked.clone(),
            status: Some(self.status).filter(|status| *status != 0),
            outcome: self.outcome,
            code: self.code.clone(),
            attempts: u16::try_from(self.attempts.len()).unwrap_or(u16::MAX),
            marks: marks.into_iter().filter_map(|(applies, mark)| applies.then_some(mark)).collect(),
            ..RequestRow::new(self.request.parse().ok()?, self.at, self.edge.clone(), self.region.clone())
        })
    }

    /// The record of a failed request about which nothing else is known.
    pub fn new(request: RequestId, at: WallMs, edge: Name, region: RegionName) -> Self {
        Self {
            request: request.to_string(),
            at,
            edge,
            region,
            tenant: None,
            tenant_generation: None,
            app: None,
            key: None,
            asked: None,
            status: 0,
            outcome: Outcome::Failed,
            code: None,
            message: None,
            budget: None,
            replay_of: None,
            attempts: Vec::new(),
            refusal: None,
        }
    }
}

impl From<AttemptRecord> for FailureAttempt {
    fn from(attempt: AttemptRecord) -> Self {
        let AttemptRecord {
            node, upstream, provider_key, status, code, message, request_id, total_us, ..
        } = attempt;
        let code = code.map(|code| code.as_str().to_owned());
        Self { node, upstream, provider_key, status, code, message, request_id, total_us }
    }
}
