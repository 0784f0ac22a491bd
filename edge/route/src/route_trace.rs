//! The record of one routing decision, for the debug header, recent requests and `portolan routes test`.
//!
//! Every stage reports here through closures, which run only if a trace was requested.

use std::sync::Arc;

use edge_core::decision::{CandidateReport, Decision, StepReport};
use edge_core::plan::ModelCandidate;
use runtime::Lock;

/// A handle to a call's decision; clones share it. The default records nothing and allocates nothing.
#[derive(Clone, Debug, Default)]
pub struct RouteTrace {
    decision: Option<Arc<Lock<Decision>>>,
    /// Whether this handle records the routing of the route's `last_resort`.
    is_fallback: bool,
}

impl RouteTrace {
    pub fn recording() -> Self {
        Self { decision: Some(Arc::default()), is_fallback: false }
    }

    pub const fn is_recording(&self) -> bool {
        self.decision.is_some()
    }

    /// A handle that records in [`Decision::last_resort`].
    pub fn for_fallback(&self) -> Self {
        Self { decision: self.decision.clone(), is_fallback: true }
    }

    /// Runs `write` on the decision, if one is recorded. `write` must not use this trace.
    pub fn record(&self, write: impl FnOnce(&mut Decision)) {
        if let Some(decision) = &self.decision {
            self.write(decision, write);
        }
    }

    #[cold]
    #[inline(never)]
    fn write(&self, decision: &Lock<Decision>, write: impl FnOnce(&mut Decision)) {
        let mut decision = decision.lock();
        if self.is_fallback {
            write(decision.last_resort.get_or_insert_default());
        } else {
            write(&mut decision);
        }
    }

    /// Records one sentence about a `step`, such as `rule` or `rollout`. Clients read it, so it names no other tenant.
    pub fn step(&self, step: &'static str, detail: impl FnOnce() -> String) {
        self.record(|decision| decision.steps.push(StepReport { step: step.to_owned(), detail: detail() }));
    }

    /// Runs `write` on a model's entry, which is added if it is missing.
    pub fn candidate(&self, candidate: &ModelCandidate, write: impl FnOnce(&mut CandidateReport)) {
        self.record(|decision| write(decision.candidate(candidate.model.name.as_str())));
    }

    /// A copy of the decision so far.
    pub fn decision(&self) -> Option<Decision> {
        self.decision.as_ref().map(|decision| decision.lock().clone())
    }

    /// [`Self::decision`] as JSON.
    pub fn to_json(&self) -> Option<String> {
        serde_json::to_string(&*self.decision.as_ref()?.lock()).ok()
    }
}
