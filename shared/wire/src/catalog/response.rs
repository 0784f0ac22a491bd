//! Rules for an upstream's responses.

use serde::{Deserialize, Serialize};

/// Rules for an upstream's responses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseRules {}

impl ResponseRules {
    /// Merges with `below`; these settings take precedence.
    #[must_use]
    pub const fn merged_over(&self, _below: &Self) -> Self {
        Self {}
    }
}
