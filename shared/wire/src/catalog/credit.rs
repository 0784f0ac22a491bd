//! How a budget treats a call whose hold does not fit, and how much credit edges keep between calls.

use serde::{Deserialize, Serialize};

use super::Budget;

/// The longest outage of central that standing credit can be sized for: an hour.
pub const MAX_STANDING_MS: u32 = 3_600_000;
/// By default, standing credit lasts this many times the budget's horizon: ten minutes with the default horizon.
const DEFAULT_STANDING_HORIZONS: u32 = 10;

/// The credit settings of one budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditPolicy {
    /// The treatment of a call whose hold does not fit.
    pub when_short: WhenShort,
    /// The outage of central that standing credit is sized for, in milliseconds. Zero keeps none; `None` is the default.
    pub standing_ms: Option<u32>,
}

/// The treatment of a call whose worst-case hold does not fit.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum WhenShort {
    /// Queue behind the calls in progress. Lower the output cap if the hold can never fit, or the queue is slow.
    #[default]
    Auto,
    /// Queue, and never lower the output cap.
    Queue,
    /// Lower the output cap first, and queue only if that is not enough.
    LowerCap,
}

impl WhenShort {
    /// All values.
    pub const ALL: [Self; 3] = base::variants();

    /// The spelling in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl Budget {
    /// The outage of central that standing credit is sized for, in milliseconds.
    pub fn standing_ms(&self) -> u32 {
        let default = self.horizon_ms.saturating_mul(DEFAULT_STANDING_HORIZONS);
        self.credit.standing_ms.unwrap_or(default).min(MAX_STANDING_MS)
    }
}
