//! Enforces a model's `retries`: the attempts of one call at that model, over all its paths.

use edge_core::plan::ModelCandidate;
use wire::call::CallTail;

use super::CallRoute;

impl CallRoute {
    /// The attempts that may follow the next one at this model; `None` if the model sets no limit.
    pub(crate) fn retries_left(&self, candidate: &ModelCandidate) -> Option<u8> {
        let retries = candidate.model.policy.registry.retries?;
        Some(retries.saturating_sub(u8::try_from(self.attempts_at(candidate)).unwrap_or(u8::MAX)))
    }

    /// Counts the upstream attempts in a failed call's `tail`, and removes the model if it allows no more.
    pub(crate) fn count_attempts(&mut self, candidate: &ModelCandidate, tail: &CallTail) {
        let Some(retries) = candidate.model.policy.registry.retries else { return };
        // A node that was lost reports no hops.
        let made = tail.hops.len().max(tail.reached_upstream.into());
        self.attempted.extend(std::iter::repeat_n(candidate.index, made));
        if self.attempts_at(candidate) > usize::from(retries) {
            self.bounds.retain(|(model, _bound)| *model != candidate.index);
        }
    }

    fn attempts_at(&self, candidate: &ModelCandidate) -> usize {
        self.attempted.iter().filter(|model| **model == candidate.index).count()
    }
}
