//! Reports to the trace what happens to a route after the filters: removed models, skipped regions and attempts.

use base::Code;
use edge_core::decision::{PathChoice, Reason};
use edge_core::plan::{ModelCandidate, UpstreamPath};
use edge_link::regions::PlannedAttempt;

use super::filters::ExclusionReason;
use super::{CallRoute, served_by, serving_region};

impl CallRoute {
    /// Gives `reason` to each model that is no longer usable and has none yet.
    pub(super) fn trace_removed(&self, reason: impl FnOnce() -> ExclusionReason) {
        if self.trace.is_recording() {
            let reason = reason();
            for candidate in self.resolved_route.candidates().filter(|candidate| !self.may_use(candidate)) {
                self.trace.exclude(candidate, &reason);
            }
        }
    }

    /// Records the sites that steering skipped. Before the first attempt, a model that ranks above the `planned` one was
    /// skipped whole.
    pub(super) fn trace_skipped(&mut self, planned: Option<&PlannedAttempt>) {
        let Some(skipped) = self.steering_context.skipped.as_mut().map(std::mem::take) else { return };
        self.trace.record(|decision| {
            for site in skipped {
                decision.candidate(site.model.as_str()).skipped.insert(site.place, site.reason.to_owned());
            }
            if !decision.choices.is_empty() {
                return;
            }
            let chosen =
                planned.and_then(|one| decision.candidate(one.attempt.candidate.model.name.as_str()).rank);
            let is_before = |rank| planned.is_none() || chosen.is_some_and(|chosen| rank < chosen);
            // A substitute that is not needed yet was not looked at.
            for candidate in self.resolved_route.candidates().filter(|one| self.gate.admits(one.index, None))
            {
                let report = decision.candidate(candidate.model.name.as_str());
                if report.rank.is_some_and(is_before) {
                    (report.rank, report.excluded) = (None, Some(ExclusionReason::Unavailable.report()));
                }
            }
        });
    }

    /// Records an attempt that is being sent.
    pub fn trace_attempt(&self, planned: &PlannedAttempt) {
        self.trace.record(|decision| {
            let candidate = &planned.attempt.candidate;
            let path = &planned.attempt.path;
            let model = candidate.model.name.to_string();
            let is_retry = decision.choices.iter().any(|earlier| earlier.model == model);
            // A model that had no path at first can be reached later in the call.
            let report = decision.candidate(&model);
            report.excluded = None;
            decision.group = report.group.clone();
            decision.choices.push(PathChoice {
                model,
                served_by: served_by(path),
                region: serving_region(candidate, path, &self.region).map(ToString::to_string),
                provider: candidate
                    .model
                    .provider
                    .as_ref()
                    .filter(|_| path.is_provider())
                    .map(ToString::to_string),
                reason: self.path_reason(planned, is_retry),
                failed: None,
            });
        });
    }

    /// Records the failure of the latest attempt.
    pub fn trace_failure(&self, code: Code) {
        self.trace.record(|decision| {
            if let Some(choice) = decision.choices.last_mut() {
                choice.failed = Some(code.as_str().to_owned());
            }
        });
    }

    fn path_reason(&self, planned: &PlannedAttempt, is_retry: bool) -> Reason {
        let candidate = &planned.attempt.candidate;
        let path = &planned.attempt.path;
        let reason = |code: &str, detail: &str| Reason { code: code.to_owned(), detail: detail.to_owned() };
        if self.pin.is_some() {
            reason("pinned", "the request pins this region")
        } else if is_retry {
            reason("retry", "the best place left after an earlier attempt at this model")
        } else if places(candidate) == 1 {
            reason("only", "no other region or provider serves the model")
        } else if let Some(steered) = planned.steering_reason() {
            steered
        } else if path.is_provider() {
            reason("provider", "no region with a usable replica is available")
        } else if *path == UpstreamPath::Local {
            reason("nearest", "this edge's own region has a replica")
        } else {
            reason("nearest", "the nearest available region that has a replica")
        }
    }
}

/// The number of regions and providers that serve a model.
fn places(candidate: &ModelCandidate) -> usize {
    usize::from(candidate.local) + candidate.regions.len() + usize::from(candidate.relayed)
}
