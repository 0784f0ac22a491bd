//! The explanation of one routing decision, as JSON in the debug header and from `portolan route explain`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The steps that led from a requested name to a model and a path.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decision {
    /// The canonical name that the requested one resolved to: a route, a group or a model.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// The name of the rule that matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The name of the rollout that the call takes part in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<String>,
    /// The call's arm of that rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arm: Option<String>,
    /// The strategy that ordered the targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<String>,
    /// The remarks of the steps, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepReport>,
    /// Every model that was considered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<CandidateReport>,
    /// The routing of the route's `last_resort`, if every target failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_resort: Option<Box<Self>>,
}

/// A remark of one routing step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepReport {
    /// The step's name, such as `rule`.
    pub step: String,
    /// One sentence.
    pub detail: String,
}

/// One model's part in a decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CandidateReport {
    /// The model's name.
    pub model: String,
    /// The score within its group, from 0 to 1 (best).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub score: Option<f64>,
    /// The figures behind the score or the order, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub terms: BTreeMap<String, f64>,
    /// Set if the model cannot serve the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub excluded: Option<Reason>,
}

/// A reason, for programs and for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reason {
    /// A stable name.
    pub code: String,
    /// One sentence.
    pub detail: String,
}

impl Decision {
    /// The entry of `model`, which is added if it is missing.
    #[expect(clippy::indexing_slicing, reason = "the position was found or pushed just before")]
    pub fn candidate(&mut self, model: &str) -> &mut CandidateReport {
        let found = self.candidates.iter().position(|report| report.model == model);
        let position = found.unwrap_or_else(|| {
            self.candidates.push(CandidateReport { model: model.to_owned(), ..CandidateReport::default() });
            self.candidates.len() - 1
        });
        &mut self.candidates[position]
    }
}
