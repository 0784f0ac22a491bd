//! The counts by which canary rollouts are judged.
//!
//! All counts are cumulative per (edge process, rollout, period), so that loss and duplication are harmless.

use base::Name;
use serde::{Deserialize, Serialize};

use crate::catalog::rollout::RolloutCheck;

/// The side of a rollout that a call is assigned to.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Arm {
    /// The model in use.
    Baseline,
    /// The model under test, with the baseline as its failover.
    Canary,
}

impl Arm {
    /// The name in records, metrics and usage.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Baseline => "baseline",
            Self::Canary => "canary",
        }
    }
}

/// A call's place in a rollout.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RolloutArm {
    /// The rollout's name.
    pub rollout: Name,
    /// The assigned arm. The baseline may still have served a call of the canary's arm.
    pub arm: Arm,
}

/// The observations of one check in one arm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckCounts {
    /// Attempts that the check applied to.
    pub attempts: u64,
    /// Attempts that the check found bad.
    pub events: u64,
    /// The part of `attempts` that is left after each user's weight is capped.
    pub capped_attempts: u64,
    /// The part of `events` that is left after each user's weight is capped.
    pub capped_events: u64,
    /// One bit, chosen by hash, for each user with an event. It shows how far the users of two edges overlap.
    pub event_users: u128,
}

/// The observations of one arm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArmCounts {
    /// Distinct users.
    pub users: u64,
    /// Attempts that count towards a step's minimum, to which each user contributes a limited number.
    pub credited: u64,
    /// In the order of [`RolloutCheck::ALL`].
    pub checks: [CheckCounts; RolloutCheck::ALL.len()],
}

/// The reason for an automatic abort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CanaryFault {
    /// The canary failed, or could not be tried, in most of the recent calls that the baseline could serve.
    Unavailable,
    /// The sequential test found the canary worse than the baseline.
    Worse(RolloutCheck),
}

/// The observations of both arms in one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodCounts {
    pub baseline: ArmCounts,
    pub canary: ArmCounts,
}

/// An edge's report on one rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutReport {
    /// The rollout's name.
    pub rollout: Name,
    /// The rollout's seed, which tells it from an earlier one of that name.
    pub seed: u64,
    /// The period that `counts` covers.
    pub period: u32,
    /// The counts since the period began or the process started.
    pub counts: PeriodCounts,
    /// Set once the edge has stopped sending calls to the canary.
    pub fault: Option<CanaryFault>,
}
