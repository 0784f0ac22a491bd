//! The part of a canary rollout that edges need. Central's leader maintains it on the baseline model; files never do.

use base::{ModelName, Name, TenantName};
use serde::{Deserialize, Serialize};

/// The share of all users, in hundredths of a percent.
pub const FULL_SHARE: u16 = 10_000;

/// A running or promoted rollout of a canary model in place of the model that carries it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryRollout {
    /// Unique among the rollouts that central remembers.
    pub name: Name,
    /// A random number that identifies the rollout and seeds the assignment of users to arms.
    pub seed: u64,
    /// The model under test.
    pub canary: ModelName,
    /// The group or route in which the baseline is replaced; `None` is everywhere.
    pub scope: Option<ModelName>,
    /// Tenants whose users all get the canary, sorted by name.
    pub tenants: Vec<TenantName>,
    /// The share of other users that get the canary, up to [`FULL_SHARE`].
    pub share: u16,
    /// Increases with each change of the share. Counts are kept per period.
    pub period: u32,
    /// Whether the canary serves everyone and is no longer judged.
    pub is_promoted: bool,
    /// The checks and their tolerances.
    pub checks: CheckSettings,
}

/// A measure by which a canary is compared with its baseline.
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
pub enum RolloutCheck {
    /// Attempts that failed before the response began.
    Failures,
    /// Responses that broke off.
    CutStreams,
    /// The time to the first byte.
    FirstByte,
    /// Output tokens per second.
    OutputSpeed,
    /// The cost of a call.
    Cost,
    /// Responses without text or tool calls.
    EmptyAnswers,
    /// Responses that ended at the output cap.
    TruncatedAnswers,
    /// Tool calls whose arguments are not JSON.
    MalformedToolCalls,
}

impl RolloutCheck {
    /// All checks, in the order of their discriminants.
    pub const ALL: [Self; 8] = base::variants();

    /// The name in commands and in the admin API.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The checks of a rollout and their tolerances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckSettings {
    /// Whether the canary is never aborted automatically.
    pub is_observe_only: bool,
    /// Checks that are counted but never abort the rollout.
    pub ignored: Vec<RolloutCheck>,
    /// The canary's tolerated time to the first byte and time per output token, in percent of the baseline's.
    pub max_latency_percent: u32,
    /// The canary's tolerated cost per call, in percent of the baseline's.
    pub max_cost_percent: u32,
}

impl Default for CheckSettings {
    fn default() -> Self {
        Self { is_observe_only: false, ignored: Vec::new(), max_latency_percent: 150, max_cost_percent: 150 }
    }
}
