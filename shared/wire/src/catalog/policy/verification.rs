//! When a model is verified, and whether clients may call it before that.

use base::NanoUsd;
use serde::{Deserialize, Serialize};

use crate::verification::CheckKind;

/// The spending cap of one verification, unless the model or the operator sets another: $0.05.
pub const DEFAULT_MAX_COST: NanoUsd = NanoUsd(50_000_000);

/// The verification settings of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationPolicy {
    /// Whether the model takes no traffic until it has passed.
    pub required: bool,
    /// Seconds between rechecks; `None` schedules none.
    pub every_s: Option<u32>,
    /// Consecutive failed rechecks after which a required model takes no traffic; with `None` they only alert.
    pub suspend_after: Option<u32>,
    /// The spending cap of one verification; `None` is [`DEFAULT_MAX_COST`].
    pub max_cost: Option<NanoUsd>,
    /// Checks that the operator has waived.
    pub skip: Vec<CheckKind>,
    /// The name to request from a wildcard model.
    pub sample_model: Option<String>,
    /// The JSON body of a valid request, for a model whose input cannot be generated.
    pub sample_request: Option<String>,
    /// Whether a required model has passed with its current settings. Central maintains this; files cannot set it.
    pub is_verified: bool,
}

impl VerificationPolicy {
    /// Whether the model is not live because it has yet to pass.
    pub const fn blocks_traffic(&self) -> bool {
        self.required && !self.is_verified
    }
}
