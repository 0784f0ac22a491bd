//! Admin API types of model verification and of providers' status feeds.

use base::{ModelName, Name, NanoUsd, WallMs};
use central_core::ReplicatedState;
use central_core::verification::{ModelFingerprint, VerificationRecords};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, Model, Provider};
use wire::verification::{CheckKind, CheckResult, CheckStatus};

/// The body of `POST /v1/verify`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyRequest {
    /// A model, or a name that a wildcard model matches.
    pub model: ModelName,
    /// The edge that makes the calls; by default, one near the model.
    #[serde(default)]
    pub edge: Option<Name>,
    /// Replaces the model's spending cap.
    #[serde(default)]
    pub max_cost: Option<NanoUsd>,
}

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct VerifyResponse {
    /// The configured model.
    pub model: ModelName,
    /// The worst status of any check; never `skipped`.
    pub status: CheckStatus,
    /// Whether `status` is `pass`.
    pub passed: bool,
    /// The reason why the model now takes no traffic, such as "is a draft".
    pub not_live: Option<String>,
    /// The edge that made the calls.
    pub edge: Name,
    /// The number of calls.
    pub calls: u32,
    /// The cost of the calls.
    pub cost: NanoUsd,
    /// The spending cap.
    pub max_cost: NanoUsd,
    /// The checks.
    pub checks: Vec<CheckRow>,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CheckRow {
    pub check: CheckKind,
    /// The upstreams and the operation, such as `replicas, chat`; empty for the model as a whole.
    pub target: String,
    pub status: CheckStatus,
    /// The observation, or the reason for skipping.
    pub detail: String,
    pub fix: Option<String>,
    /// The id of the call that the result rests on.
    pub request: Option<String>,
}

impl From<CheckResult> for CheckRow {
    fn from(CheckResult { check, target, status, detail, fix, request }: CheckResult) -> Self {
        Self { check, target, status, detail, fix, request: request.map(|request| request.to_string()) }
    }
}

/// A status as reports and metrics name it.
pub const fn status_name(status: CheckStatus) -> &'static str {
    match status {
        CheckStatus::Skipped => "skipped",
        CheckStatus::Pass => "pass",
        CheckStatus::Inconclusive => "inconclusive",
        CheckStatus::Fail => "fail",
    }
}

/// A model that was verified, or that central verifies by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct VerificationRow {
    pub model: ModelName,
    pub required: bool,
    /// Whether the model takes no traffic because it has to pass.
    pub blocked: bool,
    /// The latest result; `None` if there is none, or a change of the model voided it.
    pub status: Option<CheckStatus>,
    /// The time of that result.
    pub at: Option<WallMs>,
    /// Failed verifications since the last pass.
    pub failures: u32,
    /// The time of the next automatic verification; 0 if it is due at once.
    pub next: Option<WallMs>,
    /// The first eight checks that failed or were inconclusive.
    pub problems: Vec<CheckRow>,
}

impl VerificationRow {
    pub fn all(catalog: &Catalog, records: &VerificationRecords) -> Vec<Self> {
        let row = |model: &Model| {
            let policy = &model.policy.verification;
            let record = records.get(&model.name);
            if !policy.required && policy.every_s.is_none() && record.is_none() {
                return None;
            }
            let identity = ModelFingerprint::of(model, catalog).identity;
            let record = record.filter(|record| record.last.fingerprint.identity == identity);
            Some(Self {
                model: model.name.clone(),
                required: policy.required,
                blocked: policy.blocks_traffic(),
                status: record.map(|record| record.last.status),
                at: record.map(|record| record.at),
                failures: record.map_or(0, |record| record.failures),
                next: records.due(model, catalog),
                problems: record
                    .iter()
                    .flat_map(|record| &record.last.problems)
                    .cloned()
                    .map(CheckRow::from)
                    .collect(),
            })
        };
        catalog.models.values().filter_map(row).collect()
    }
}

/// The latest reading of a provider's status feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StatusFeedRow {
    pub provider: Name,
    /// The outage for which the provider's models are tried last.
    pub outage: Option<String>,
    /// The reason why the feed cannot be read.
    pub error: Option<String>,
    /// The time since which this has been so; `None` before the first poll.
    pub since: Option<WallMs>,
}

impl StatusFeedRow {
    pub fn all(state: &ReplicatedState) -> Vec<Self> {
        let row = |provider: &Provider| {
            let feed = provider.policy.status_feed.as_ref()?;
            let reading = state.feed_readings().get(&provider.name, feed);
            Some(Self {
                provider: provider.name.clone(),
                outage: feed.outage.clone(),
                error: reading.and_then(|reading| reading.error.clone()),
                since: reading.map(|reading| reading.since),
            })
        };
        state.catalog().providers.values().filter_map(row).collect()
    }
}
