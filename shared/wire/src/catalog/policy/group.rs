//! The routing settings of a group.

use serde::{Deserialize, Serialize};

/// The routing settings of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPolicy {
    /// The order of the models.
    pub selection: super::strategy::Selection,
    /// The weights other than 1, for the strategy `weighted`.
    pub weights: std::collections::BTreeMap<base::ModelName, u32>,
    /// The tenants that may use it.
    pub audience: super::audience::Audience,
}
