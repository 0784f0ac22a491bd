//! Tuning settings of the product. Nodes get only those that a scenario names.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The `timeouts` of all models. A field that is absent has the product's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimeoutsSpec {
    /// Until a connection is established.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_ms: Option<u32>,
    /// Until the first content of a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_byte_ms: Option<u32>,
    /// Between two chunks of a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u32>,
    /// For the whole call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_ms: Option<u32>,
}

impl TimeoutsSpec {
    /// The time after which an edge ends any call.
    pub fn deadline(&self) -> Duration {
        let total_ms = self.total_ms.unwrap_or_else(|| wire::catalog::Timeouts::default().total_ms);
        Duration::from_millis(total_ms.into())
    }
}
