//! Chooses a call's next attempt. Healthy models come first, then demoted ones, then substitutes, and last the targets that
//! have stopped answering.

use std::sync::Arc;

use edge_core::plan::{ModelCandidate, NodeLinks, TargetAttempt, UpstreamPath};
use edge_link::regions::{PlannedAttempt, RegionSteering};
use upstream::Suspicion;
use wire::catalog::policy::SubstituteWhen;

use super::{CallRoute, bound_at, serving_region};

impl CallRoute {
    /// The next attempt; `None` when nothing is left to try.
    pub fn next(&mut self, links: &NodeLinks, regions: &RegionSteering) -> Option<PlannedAttempt> {
        let (mut planned, silent) = self.choose(links, regions, &[Suspicion::Avoid]);
        if planned.is_none() && !silent.is_empty() {
            planned = self.choose(links, regions, &[]).0;
        } else if !self.steering_context.is_dry_run {
            regions.silences.record_diverted(silent);
        }
        self.trace_skipped(planned.as_ref());
        planned
    }

    /// Whether the call has a target left that is not suspected of hanging.
    pub fn has_answering_target(&mut self, links: &NodeLinks, regions: &RegionSteering) -> bool {
        self.hang == Suspicion::Trial
            || self.choose(links, regions, &[Suspicion::Avoid, Suspicion::Trial]).0.is_some()
    }

    /// Whether the call can choose among models, or among the regions and the provider of `candidate`.
    pub fn has_other_target(&self, candidate: &ModelCandidate) -> bool {
        self.has_choice || has_several_sites(candidate) || self.fallback_model().is_some()
    }

    /// If every target is suspected of hanging, returns them all, and whether one is due for a trial.
    pub(super) fn hanging_targets(
        &self,
        links: &NodeLinks,
        regions: &RegionSteering,
    ) -> Option<(Vec<TargetAttempt>, bool)> {
        let tenant = self.steering_context.tenant.as_ref()?;
        let mut hanging = Vec::new();
        let mut has_trial = false;
        let is_usable = |candidate: &ModelCandidate| self.bound(candidate).is_some();
        let answering = self.plan.choose(links, is_usable, |candidate, paths, _last_resort| {
            for path in paths {
                match regions.silences.suspicion(candidate, &path, tenant) {
                    Suspicion::None => return Some(()),
                    suspicion @ (Suspicion::Avoid | Suspicion::Trial) => {
                        has_trial |= suspicion == Suspicion::Trial;
                    }
                }
                hanging.push(TargetAttempt { candidate: Arc::clone(candidate), path });
            }
            None
        });
        (answering.is_none() && !hanging.is_empty()).then_some((hanging, has_trial))
    }

    /// The best attempt at a target under none of the `excluded` suspicions, and those that were passed over for one.
    fn choose(
        &mut self,
        links: &NodeLinks,
        regions: &RegionSteering,
        excluded: &[Suspicion],
    ) -> (Option<PlannedAttempt>, Vec<TargetAttempt>) {
        let Self { plan, steering_context, bounds, demoted, pin, region, gate, has_choice, .. } = self;
        let bound = |candidate: &ModelCandidate| bound_at(bounds, candidate);
        let mut silent = Vec::new();
        let mut choose = |avoided: &[usize], assumed: Option<SubstituteWhen>| {
            let is_usable = |candidate: &ModelCandidate| {
                bound(candidate).is_some()
                    && !avoided.contains(&candidate.index)
                    && gate.admits(candidate.index, assumed)
            };
            plan.choose(links, is_usable, |candidate, mut paths, last_resort| {
                paths.retain(|path| pin.is_none() || serving_region(candidate, path, region) == pin.as_ref());
                let tenant =
                    steering_context.tenant.as_ref().filter(|_| *has_choice || has_several_sites(candidate));
                let is_silent = |path: &mut UpstreamPath| {
                    tenant.is_some_and(|tenant| {
                        excluded.contains(&regions.silences.suspicion(candidate, path, tenant))
                    })
                };
                let passed_over: Vec<_> = paths.extract_if(.., is_silent).collect();
                for path in passed_over {
                    steering_context.skip(&candidate.model, (&path, &*region), "has stopped answering");
                    silent.push(TargetAttempt { candidate: Arc::clone(candidate), path });
                }
                // A demoted or silent target is better than a path that appears to be down.
                let bound =
                    bound(candidate).filter(|_| !last_resort || (avoided.is_empty() && silent.is_empty()))?;
                regions.pick(steering_context, candidate, bound, paths, last_resort)
            })
        };
        let planned = choose(demoted, None)
            .or_else(|| if demoted.is_empty() { None } else { choose(&[], None) })
            .or_else(|| choose(&[], Some(gate.default_cause()?)));
        (planned, silent)
    }
}

fn has_several_sites(candidate: &ModelCandidate) -> bool {
    candidate.regions.len() + usize::from(candidate.local) + usize::from(candidate.relayed) > 1
}
