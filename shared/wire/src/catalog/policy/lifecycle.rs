//! The status of a model, and the one predicate that says whether it takes requests.

use base::WallMs;
use serde::{Deserialize, Serialize};

use crate::catalog::Model;

/// A model's stage in its lifecycle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ModelStatus {
    /// Takes requests.
    #[default]
    Active,
    /// Configured, but not yet released to clients.
    Draft,
    /// Takes requests, and its responses announce its end.
    Deprecated,
    /// Withdrawn from clients.
    Disabled,
}

impl ModelStatus {
    /// All statuses.
    pub const ALL: [Self; 4] = [Self::Draft, Self::Active, Self::Deprecated, Self::Disabled];

    /// The name in configuration files and model listings.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A model's status, with the dates that a deprecated model announces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle {
    pub status: ModelStatus,
    /// The date of the `Deprecation` header (RFC 9745).
    pub deprecated_at: Option<WallMs>,
    /// The date of the `Sunset` header (RFC 8594). It does not change the status.
    pub sunset_at: Option<WallMs>,
}

/// The reason why a model takes no requests from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotLive {
    /// Its status is `draft`.
    Draft,
    /// Its status is `disabled`.
    Disabled,
    /// It must pass verification first.
    Unverified,
}

impl NotLive {
    /// The reason as a predicate of the model, such as "is disabled".
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Draft => "is a draft",
            Self::Disabled => "is disabled",
            Self::Unverified => "has not passed verification",
        }
    }
}

impl Model {
    /// The reason why the model takes no requests from clients; `None` if it is live.
    pub fn not_live(&self) -> Option<NotLive> {
        match self.policy.lifecycle.status {
            ModelStatus::Draft => Some(NotLive::Draft),
            ModelStatus::Disabled => Some(NotLive::Disabled),
            ModelStatus::Active | ModelStatus::Deprecated => {
                self.policy.verification.blocks_traffic().then_some(NotLive::Unverified)
            }
        }
    }
}
