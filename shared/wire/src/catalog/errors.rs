//! Rules that classify an upstream's errors.

use serde::{Deserialize, Serialize};

/// Rules that classify an upstream's errors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorPatterns {}

impl ErrorPatterns {
    /// Merges with `below`; these settings take precedence.
    #[must_use]
    pub const fn merged_over(&self, _below: &Self) -> Self {
        Self {}
    }
}
