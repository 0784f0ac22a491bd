//! How a group chooses among its models, where their order does not say it (RTE-6).

use std::collections::BTreeMap;

use base::ModelName;
use serde::{Deserialize, Serialize};

/// One part of a model's score.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScoreTerm {
    /// As the operator rates it.
    Quality,
    /// How soon its answers have begun lately.
    Latency,
    /// What the call is expected to cost there.
    Cost,
    /// How few of its attempts have failed lately.
    Health,
    /// Whether it answered the call's conversation last.
    Affinity,
    /// How few calls wait for its first byte.
    Queue,
}

impl ScoreTerm {
    /// Each of them.
    pub const ALL: [Self; 6] =
        [Self::Quality, Self::Latency, Self::Cost, Self::Health, Self::Affinity, Self::Queue];

    /// As files spell it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Quality => "quality",
            Self::Latency => "latency",
            Self::Cost => "cost",
            Self::Health => "health",
            Self::Affinity => "affinity",
            Self::Queue => "queue",
        }
    }
}

/// How much terms count against each other; those that are absent do not. At least one is above 0.
pub type ScoreWeights = BTreeMap<ScoreTerm, u16>;

/// What a group's models are scored by.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupScoring {
    /// For tenants that have none of their own.
    pub score_weights: ScoreWeights,
    /// Those that differ from [`ModelRating::default`].
    pub ratings: BTreeMap<ModelName, ModelRating>,
}

/// What an operator says of a model in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelRating {
    /// How good it is at what the group is for, 0 to 100.
    pub quality: u8,
    /// Its share of calls against others of the same score, from 1.
    pub weight: u32,
}

impl Default for ModelRating {
    fn default() -> Self {
        Self { quality: 50, weight: 1 }
    }
}
