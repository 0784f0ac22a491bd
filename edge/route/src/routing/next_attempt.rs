//! Chooses a call's next attempt. Healthy models come first, then demoted ones, then substitutes, and last the targets that
//! have stopped answering.

use std::sync::Arc;

use edge_core::plan::{ModelCandidate, NodeLinks, TargetAttempt, UpstreamPath};
use edge_link::regions::{PlannedAttempt, RegionSteering};
use wire::catalog::policy::SubstituteWhen;

use super::{CallRoute, bound_at, serving_region};

/// A model that may be slow, or with a path, one that is silent there.
#[derive(Debug)]
pub struct DoubtedTarget {
    pub candidate: Arc<ModelCandidate>,
    pub path: Option<UpstreamPath>,
}

impl From<TargetAttempt> for DoubtedTarget {
    fn from(TargetAttempt { candidate, path }: TargetAttempt) -> Self {
        Self { candidate, path: Some(path) }
    }
}

impl CallRoute {
    /// The next attempt; `None` when nothing is left to try.
    pub fn next(&mut self, links: &NodeLinks, regions: &RegionSteering) -> Option<PlannedAttempt> {
        let (mut planned, silent) = self.choose(links, regions, true);
        if planned.is_none() && !silent.is_empty() {
            planned = self.choose(links, regions, false).0;
        }
        self.doubted.extend(silent);
        self.trace_skipped(planned.as_ref());
        planned
    }

    /// The same by `path` if one is given, unless an operator has closed its site.
    pub fn next_at(
        &mut self,
        path: Option<&UpstreamPath>,
        links: &NodeLinks,
        regions: &RegionSteering,
    ) -> Option<PlannedAttempt> {
        let Some(path) = path else { return self.next(links, regions) };
        let candidate = self.resolved_route.candidates().next()?;
        regions.pick(
            &mut self.steering_context,
            candidate,
            bound_at(&self.bounds, candidate)?,
            vec![path.clone()],
            true,
        )
    }

    /// Whether the call can choose among models, or among the regions and the provider of `candidate`.
    pub fn has_other_target(&self, candidate: &ModelCandidate) -> bool {
        self.has_choice || has_several_sites(candidate) || self.fallback_model().is_some()
    }

    /// All targets, if every one has stopped answering.
    pub(super) fn hung_targets(
        &self,
        links: &NodeLinks,
        regions: &RegionSteering,
    ) -> Option<Vec<DoubtedTarget>> {
        let tenant = self.steering_context.tenant.as_ref()?;
        let mut hung = Vec::new();
        let is_usable = |candidate: &ModelCandidate| self.bound(candidate).is_some();
        let answering = self.plan.choose(links, is_usable, |candidate, paths, _last_resort| {
            for path in paths {
                if !regions.silences.is_avoided(candidate, &path, tenant) {
                    return Some(());
                }
                hung.push(DoubtedTarget { candidate: Arc::clone(candidate), path: Some(path) });
            }
            None
        });
        (answering.is_none() && !hung.is_empty()).then_some(hung)
    }

    /// The best attempt, and the targets that were passed over if it `avoids_silent` ones.
    fn choose(
        &mut self,
        links: &NodeLinks,
        regions: &RegionSteering,
        avoids_silent: bool,
    ) -> (Option<PlannedAttempt>, Vec<DoubtedTarget>) {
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
                let has_alternative = avoids_silent && (*has_choice || has_several_sites(candidate));
                let tenant = steering_context.tenant.as_ref().filter(|_| has_alternative);
                let is_silent = |path: &mut UpstreamPath| {
                    tenant.is_some_and(|tenant| regions.silences.is_avoided(candidate, path, tenant))
                };
                let passed_over: Vec<_> = paths.extract_if(.., is_silent).collect();
                for path in passed_over {
                    steering_context.skip(&candidate.model, (&path, &*region), "has stopped answering");
                    silent.push(DoubtedTarget { candidate: Arc::clone(candidate), path: Some(path) });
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
