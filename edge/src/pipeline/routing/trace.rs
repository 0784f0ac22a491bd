//! The record of one routing decision, for the debug header, recent requests and `portolan route explain`.
//!
//! Every routing step reports here through closures, which run only if a trace was requested.

use std::sync::Arc;

use edge_core::bound::CostBound;
use edge_core::decision::{CandidateReport, Decision, StepReport};
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use runtime::Lock;

use super::filters::ExclusionReason;

/// The reason for a demotion that no step has described.
const DEMOTED: &str = "recently slow, failing, or refusing this tenant's requests";

/// A handle to a call's decision; clones share it. The default records nothing and allocates nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct RouteTrace {
    decision: Option<Arc<Lock<Decision>>>,
    /// Whether this handle records the routing of the route's `last_resort`.
    is_fallback: bool,
}

impl RouteTrace {
    pub(crate) fn recording() -> Self {
        Self { decision: Some(Arc::default()), is_fallback: false }
    }

    pub(crate) const fn is_recording(&self) -> bool {
        self.decision.is_some()
    }

    /// A handle that records in [`Decision::last_resort`].
    pub(crate) fn for_fallback(&self) -> Self {
        Self { decision: self.decision.clone(), is_fallback: true }
    }

    /// Runs `write` on the decision, if one is recorded. `write` must not use this trace.
    pub(crate) fn record(&self, write: impl FnOnce(&mut Decision)) {
        let Some(decision) = &self.decision else { return };
        let mut decision = decision.lock();
        if self.is_fallback {
            write(decision.last_resort.get_or_insert_default());
        } else {
            write(&mut decision);
        }
    }

    /// Records one sentence about a `step`, such as `rule` or `rollout`. Clients read it, so it names no other tenant.
    pub(crate) fn step(&self, step: &'static str, detail: impl FnOnce() -> String) {
        self.record(|decision| decision.steps.push(StepReport { step: step.to_owned(), detail: detail() }));
    }

    /// Records why a model cannot serve the call. The first reason stays.
    pub(crate) fn exclude(&self, candidate: &ModelCandidate, reason: &ExclusionReason) {
        self.candidate(candidate, |report| {
            report.excluded.get_or_insert_with(|| reason.report());
            report.rank = None;
        });
    }

    /// Runs `write` on a model's entry, which is added if it is missing.
    pub(crate) fn candidate(&self, candidate: &ModelCandidate, write: impl FnOnce(&mut CandidateReport)) {
        self.record(|decision| write(decision.candidate(candidate.model.name.as_str())));
    }

    /// Records the models that enter the filters.
    pub(super) fn offered(&self, offer: &ResolvedRoute) {
        self.record(|decision| {
            decision.route.get_or_insert_with(|| offer.name().to_string());
            for candidate in offer.candidates() {
                decision.candidate(candidate.model.name.as_str());
            }
        });
    }

    /// Records the order of the `usable` models in `ranked`, and the group of every model in `offer`.
    pub(super) fn ordered(
        &self,
        (offer, ranked, drawn): (&ResolvedRoute, &ResolvedRoute, u64),
        usable: &[(usize, CostBound)],
        demoted: &[usize],
    ) {
        self.record(|decision| {
            for candidate in offer.candidates() {
                let group = offer.target_of(candidate).filter(|target| **target != candidate.model.name);
                decision.candidate(candidate.model.name.as_str()).group = group.map(ToString::to_string);
            }
            let mut order: Vec<_> = ranked.in_order(drawn).collect();
            order.retain(|candidate| usable.iter().any(|(index, _)| *index == candidate.index));
            order.sort_by_key(|candidate| demoted.contains(&candidate.index));
            let mut ranks = 1..;
            for candidate in order {
                let report = decision.candidate(candidate.model.name.as_str());
                report.rank = report.rank.or_else(|| ranks.next());
                if demoted.contains(&candidate.index) {
                    report.demoted.get_or_insert_with(|| DEMOTED.to_owned());
                }
            }
        });
    }

    /// A copy of the decision so far.
    pub(crate) fn decision(&self) -> Option<Decision> {
        self.decision.as_ref().map(|decision| decision.lock().clone())
    }
}
