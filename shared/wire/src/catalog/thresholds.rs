//! Budget thresholds: actions on calls as spending approaches or reaches the limit.

use base::{Name, TenantName, Tokens};
use serde::{Deserialize, Serialize};

/// An action that applies once a given share of a budget is spent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Threshold {
    /// The share of the limit from which the action applies, in thousandths.
    pub at_per_mille: u16,
    pub action: ThresholdAction,
    /// Keys that are exempt.
    pub except_keys: Vec<Name>,
    /// Tenants that are exempt.
    pub except_tenants: Vec<TenantName>,
}

/// The effect of a threshold on calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ThresholdAction {
    /// Responses report how much is spent.
    Warn,
    /// Calls are made cheaper, and their responses report this.
    Downgrade {
        /// Maximum output tokens of one response.
        output_cap: Option<Tokens>,
        /// Only the route's cheapest model may serve.
        cheapest: bool,
    },
    /// Calls are rejected.
    Refuse,
    /// Like `Downgrade`, and features are turned off too. Calls that require one of them are rejected.
    Restrict {
        /// Maximum output tokens of one response.
        output_cap: Option<Tokens>,
        /// Only the route's cheapest model may serve.
        cheapest: bool,
        /// The disabled features.
        off: Vec<CallFeature>,
    },
}

/// A request feature that a threshold can turn off.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum CallFeature {
    Tools,
    /// More than one choice (`n`).
    #[strum(serialize = "n")]
    Choices,
    /// Reasoning beyond a low effort.
    Reasoning,
    Images,
    Audio,
}

impl CallFeature {
    /// Every feature.
    pub const ALL: [Self; 5] = base::variants();

    /// The name in files, headers and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}
