//! Verification of a model: central's request to an edge, and the edge's report.

use base::{Epoch, ModelName, Name, NanoUsd, RequestId, TenantName};
use serde::{Deserialize, Serialize};

use crate::call::CallHead;

/// The app and key of verification's calls, under the reserved tenant of the mesh.
pub const CALLER_NAME: &str = "verify";

impl CallHead {
    /// Whether verification made the call. Its failures say nothing about the health of a replica or key.
    pub fn is_verification(&self) -> bool {
        self.key.as_str() == CALLER_NAME && self.tenant == TenantName::mesh()
    }
}

/// Asks an edge to verify a model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationRequest {
    /// A model, or a name that a wildcard model matches.
    pub model: ModelName,
    /// The edge waits for a configuration that is at least this new.
    pub epoch: Epoch,
    /// The cap on the cost of all calls together.
    pub max_cost: NanoUsd,
}

/// An edge's report, or the reason why it sent no call.
pub type VerificationReply = Result<VerificationReport, String>;

/// The results of one verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationReport {
    /// The edge whose pipeline made the calls.
    pub edge: Name,
    /// The checks, in the order in which they ran.
    pub checks: Vec<CheckResult>,
    /// The number of calls that were admitted.
    pub calls: u32,
    /// The cost of those calls.
    pub cost: NanoUsd,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// The check.
    pub check: CheckKind,
    /// The upstreams and the operation that were called; empty if the check made no call.
    pub target: String,
    /// The result.
    pub status: CheckStatus,
    /// The observation, or the reason for skipping. It never quotes a completion.
    pub detail: String,
    /// The remedy for a failure.
    pub fix: Option<String>,
    /// The call that the result rests on.
    pub request: Option<RequestId>,
}

/// Whether a check passed, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckStatus {
    /// The check does not apply, or was waived.
    Skipped,
    /// The model behaved as configured.
    Pass,
    /// An error that may pass by itself, such as a timeout or overload, prevented a result.
    Inconclusive,
    /// The model or its configuration is wrong.
    Fail,
}

/// One item of the checklist. New variants go at the end.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum CheckKind {
    /// The model has a price.
    Price,
    /// The model's settings bound the cost of a call.
    Caps,
    /// The tokenizer is loaded, and agrees with the upstream.
    Tokenizer,
    /// The upstream accepts the credential.
    Authentication,
    /// A call without streaming gets a well-formed response.
    Response,
    /// A streamed call gets a well-formed, complete stream.
    Streaming,
    /// The model calls a tool and accepts its result.
    Tools,
    /// The upstream honours the output cap.
    OutputCap,
    /// The upstream has the configured context.
    Context,
    /// The configured rate limits are usable, and within the upstream's.
    RateLimits,
    /// An invalid request is reported as the client's error.
    Errors,
    /// Each receipt equals the reported usage at the configured price, and lies within the hold.
    Billing,
}

impl CheckKind {
    /// All checks.
    pub const ALL: [Self; 12] = base::variants();

    /// The name in configuration files and reports.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}
