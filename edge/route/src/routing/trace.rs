//! Reports a route's candidates, their exclusions and their order to the call's [`RouteTrace`].

use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, ResolvedRoute};

use super::filters::ExclusionReason;
use crate::route_trace::RouteTrace;

/// The reason for a demotion that no step has described.
const DEMOTED: &str = "recently slow, failing, giving empty answers, or refusing this tenant's requests";

impl RouteTrace {
    /// Records why a model cannot serve the call. The first reason stays.
    pub(crate) fn exclude(&self, candidate: &ModelCandidate, reason: &ExclusionReason) {
        self.candidate(candidate, |report| {
            report.excluded.get_or_insert_with(|| reason.report());
            report.rank = None;
        });
    }

    /// Records the models that enter the filters.
    pub(super) fn offered(&self, resolved_route: &ResolvedRoute) {
        self.record(|decision| {
            decision.route.get_or_insert_with(|| resolved_route.name().to_string());
            for candidate in resolved_route.candidates() {
                decision.candidate(candidate.model.name.as_str());
            }
        });
    }

    /// Records the order of the `usable` models in `ranked`, and the group of every model in `resolved_route`.
    pub(super) fn ordered(
        &self,
        (resolved_route, ranked, drawn): (&ResolvedRoute, &ResolvedRoute, u64),
        usable: &[(usize, CostBound)],
        demoted: &[usize],
    ) {
        self.record(|decision| {
            for candidate in resolved_route.candidates() {
                let group =
                    resolved_route.target_of(candidate).filter(|target| **target != candidate.model.name);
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
}
