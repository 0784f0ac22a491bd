//! A tenant's replacements for models, and the models that its scenarios may use.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};

/// A condition under which substitutes serve a call. New variants go at the end.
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
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum SubstituteWhen {
    /// The model fails, is unreachable or is not live.
    Failing,
    /// A rate or concurrency limit of the model or its upstream refuses the call.
    Limited,
    /// A budget cannot pay for the call at the model.
    OutOfBudget,
    /// The model itself is never called.
    Always,
}

impl SubstituteWhen {
    /// All conditions.
    pub const ALL: [Self; 4] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The replacements for one model, group or route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Substitutes {
    /// Models and groups, in the order to try them; never empty.
    pub models: Vec<ModelName>,
    /// Never empty.
    pub when: BTreeSet<SubstituteWhen>,
}

/// The models that a tenant's scenarios may use. Entries may be wildcard patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScenarioModels {
    /// Empty if the tenant has no restriction.
    pub listed: BTreeMap<Name, Vec<ModelName>>,
    /// The models of calls that name no listed scenario. Empty refuses such calls.
    pub others: Vec<ModelName>,
}
