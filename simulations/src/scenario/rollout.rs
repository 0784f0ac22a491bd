//! Canary rollouts that an operator starts when the load begins.

use central_core::rollouts::RolloutPhase;
use serde::Deserialize;

/// One rollout, and the phase that it must reach by itself.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RolloutPlan {
    /// The body of `POST /v1/rollouts`.
    pub start: central::api::StartRolloutRequest,
    /// `aborted` or `promoted`. The operator aborts a promoted rollout soon afterwards.
    pub reaches: RolloutPhase,
}
