//! Records the phases of canary rollouts as an operator reads them.

use base::Mono;
use central_core::rollouts::RolloutPhase;

/// One rollout of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedRollout {
    /// The model that callers ask for.
    pub baseline: String,
    /// The model under test.
    pub canary: String,
    /// The phase that it must reach by itself.
    pub reaches: RolloutPhase,
    /// The answers to successive reads of its status.
    pub reads: Vec<RolloutRead>,
}

/// One answer about a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolloutRead {
    /// The time of the answer.
    pub at: Mono,
    /// The phase that it showed.
    pub phase: RolloutPhase,
    /// The configuration's epoch at that time.
    pub epoch: u64,
}
