//! The routing settings of a model.

use serde::{Deserialize, Serialize};

/// The routing settings of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelPolicy {
    /// Set if a stream whose upstream fails is continued at another one.
    pub continuation: Option<super::prefill::StreamContinuation>,
    /// Copies of the calls that this model serves.
    pub shadow: Option<super::shadow::ShadowTraffic>,
}
