//! What a model accepts.

use serde::{Deserialize, Serialize};

/// What a model accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelTraits {}

impl ModelTraits {
    /// Merges with `below`; these settings take precedence.
    #[must_use]
    pub const fn merged_over(&self, _below: &Self) -> Self {
        Self {}
    }
}
