//! The result of a guardrail in a call's record. It holds names and counts, and nothing of the checked texts.

use std::collections::BTreeMap;

use base::Name;
use serde::{Deserialize, Serialize};

/// The result of one guardrail at one stage of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GuardrailRecord {
    pub name: Name,
    pub stage: GuardrailStage,
    pub result: GuardrailResult,
    /// Matches by rule, entity type or category. `_unread` counts the parts that could not be read.
    pub rules: BTreeMap<String, u64>,
    /// The reason why a check gave no verdict, such as `timeout`.
    pub error: Option<String>,
}

/// The side of the model on which a guardrail runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GuardrailStage {
    Request,
    Response,
}

/// The effect of a guardrail. Of several checks of one stream, the greatest counts.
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
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum GuardrailResult {
    /// Everything was read, and nothing matched.
    Passed,
    /// Nothing matched, but some content could not be read.
    Unread,
    /// Matches were only counted.
    Observed,
    /// Text was replaced.
    Masked,
    /// A check gave no verdict.
    Error,
    /// The request or response was refused.
    Blocked,
}

impl GuardrailStage {
    /// The name in records and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Response => "response",
        }
    }
}

impl GuardrailResult {
    /// The name in records and metrics.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}
