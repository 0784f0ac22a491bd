//! Queue priority of calls.

use serde::{Deserialize, Serialize};

/// A call's queue priority, highest first.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::VariantArray,
)]
#[serde(rename_all = "snake_case")]
pub enum Priority {
    /// A user is waiting for the response.
    #[default]
    Interactive,
    /// Background work, which yields to interactive calls for a limited time.
    Batch,
}

impl Priority {
    /// All priorities, highest first.
    pub const ALL: [Self; 2] = crate::variants();

    /// The name in configuration, headers and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Interactive => "interactive",
            Self::Batch => "batch",
        }
    }
}
