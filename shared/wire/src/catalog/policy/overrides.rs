//! The settings that a client may change for one request.

use serde::{Deserialize, Serialize};

/// A setting that a request header overrides.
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
pub enum Override {
    /// The model's `connect_ms`.
    ConnectTimeout,
    /// The model's `first_byte_ms`.
    FirstByteTimeout,
    /// The model's `idle_ms`.
    IdleTimeout,
    /// The model's `total_ms`.
    TotalTimeout,
    /// The route's strategy.
    Strategy,
    /// The region that serves the call.
    Region,
}

impl Override {
    /// All overrides.
    pub const ALL: [Self; 6] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The timeouts of an attempt that the client set below the model's own. When one of them expires, that says nothing
/// about the upstream's health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortenedTimeouts {
    pub connect: bool,
    pub first_byte: bool,
    pub idle: bool,
    pub total: bool,
}
