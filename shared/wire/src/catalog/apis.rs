//! The APIs that serve a model besides its `dialect`.

use serde::{Deserialize, Serialize};

/// The APIs that serve a model besides its `dialect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherApis {}

impl OtherApis {
    /// Merges with `below`; these settings take precedence.
    #[must_use]
    pub const fn merged_over(&self, _below: &Self) -> Self {
        Self {}
    }
}
