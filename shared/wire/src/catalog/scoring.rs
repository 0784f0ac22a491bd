//! Scoring, by which a group ranks its models instead of using their listed order.

use std::collections::BTreeMap;

use base::{ModelName, Since};
use serde::{Deserialize, Serialize};

/// One part of a model's score.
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
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ScoreTerm {
    /// The operator's rating.
    Quality,
    /// Recent time to first byte.
    Latency,
    /// The call's expected cost.
    Cost,
    /// Recent success rate of attempts.
    Health,
    /// Whether the model served the previous turn of the conversation.
    Affinity,
    /// The number of calls waiting for a first byte; fewer is better.
    Queue,
}

impl ScoreTerm {
    /// All terms.
    pub const ALL: [Self; 6] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The relative weights of the terms. Absent terms have weight 0, and at least one weight is positive.
pub type ScoreWeights = BTreeMap<ScoreTerm, u16>;

/// The scoring settings of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupScoring {
    /// The weights for tenants that set none of their own.
    pub score_weights: ScoreWeights,
    /// Ratings that differ from [`ModelRating::default`].
    pub ratings: BTreeMap<ModelName, ModelRating>,
    /// If set, the terms are learned for each kind of call.
    #[serde(default, with = "Since::<2>")]
    pub learning: Option<Learning>,
}

/// The settings of learned routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learning {
    /// The share of calls that try a random other model first.
    pub explore_percent: u8,
    /// Time after which a rating or a measured cost counts half.
    pub half_life_s: u32,
}

impl Default for Learning {
    fn default() -> Self {
        Self { explore_percent: 1, half_life_s: 600 }
    }
}

/// An operator's rating of a model within one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelRating {
    /// The model's quality for the group's purpose, 0 to 100.
    pub quality: u8,
    /// The model's share of calls among models of equal score; at least 1.
    pub weight: u32,
}

impl Default for ModelRating {
    fn default() -> Self {
        Self { quality: 50, weight: 1 }
    }
}
