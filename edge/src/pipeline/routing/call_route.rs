//! The result of routing: the targets that a call has left, which shrink with admission and with each failure.

use std::sync::Arc;

use base::{Amount, BudgetId, RegionName, Tokens, WallMs};
use edge_core::bound::{CallSize, CostBound};
use edge_core::plan::{
    FailoverPlan, FailureCause, ModelCandidate, NodeLinks, ResolvedRoute, SubstituteGate, TargetAttempt,
};
use edge_core::score::learned::LearningContext;
use wire::catalog::policy::substitutes::SubstituteWhen;

use super::bound_at;
use super::downgrade::{Downgrade, DowngradeKinds};
use super::filters::ExclusionReason;
use super::region_pin::serving_region;
use super::scores::ScoreContext;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::destination::PermittedModels;
use crate::pipeline::route_trace::RouteTrace;
use crate::regions::{PlannedAttempt, RegionSteering, SteeringContext};
use crate::snapshot::budgets::PayingBudget;

/// One call's remaining targets, with its cost bounds and paying budgets.
#[derive(Debug)]
pub(crate) struct CallRoute {
    pub(super) plan: FailoverPlan,
    pub(super) steering_context: SteeringContext,
    /// Usable models by index, with their cost bounds.
    pub(super) bounds: PermittedModels,
    /// Whether the call had several models to choose among.
    pub(super) has_choice: bool,
    /// Indices of the models that the first attempt avoids.
    pub(super) demoted: Vec<usize>,
    /// Those of them that later attempts avoid too, because their providers report an outage.
    pub(super) in_outage: Vec<usize>,
    /// Keeps substitutes unused until their condition is met.
    pub(super) gate: SubstituteGate,
    /// The model's index for each failed attempt at a model that sets `retries`.
    pub(super) attempted: Vec<usize>,
    /// Whether the call's strategy relies on measurements, to which its attempts then contribute.
    pub(super) is_measured: bool,
    pub(super) payers: Vec<PayingBudget>,
    pub(super) resolved_route: Arc<ResolvedRoute>,
    pub(super) stream: bool,
    pub(super) is_downgraded: bool,
    pub(crate) downgrade: DowngradeKinds,
    pub(super) is_last_resort: bool,
    /// Set if one of the call's groups learns.
    pub(super) learning: Option<LearningContext>,
    pub(super) region: RegionName,
    /// The arrival time, which selects the prices.
    pub(super) at: WallMs,
    /// The only region that may serve the call, if the client named one.
    pub(super) pin: Option<RegionName>,
    pub(super) trace: RouteTrace,
    pub(super) rollouts: Vec<super::rollouts::RolloutCall>,
    /// Indices of the canaries that have had their free retry at the baseline.
    pub(super) failed_canaries: Vec<usize>,
    /// The provider and the key of each failed attempt, oldest first.
    pub(super) failed_keys: Vec<(base::Name, base::Name)>,
    pub(super) issuers: super::issuers::IssuerState,
}

impl CallRoute {
    /// The amount that each budget must hold: its worst case over the models that it pays for.
    pub(crate) fn hold_amounts(&self) -> Vec<(BudgetId, Amount)> {
        let priced = if base::mutant!(FirstModelHeld) { 1 } else { self.bounds.len() };
        let most = |payer: &PayingBudget| {
            let paid = self.bounds.iter().filter(|(model, _)| payer.pays_for(*model));
            paid.take(priced).filter_map(|(_, bound)| bound.hold(&payer.budget)).max()
        };
        self.payers.iter().filter_map(|payer| Some((payer.id(), most(payer)?))).collect()
    }

    /// The models that are left.
    pub(crate) fn models(&self) -> impl Iterator<Item = &wire::catalog::Model> {
        self.resolved_route
            .candidates()
            .filter(|candidate| self.may_use(candidate))
            .map(|candidate| &candidate.model)
    }

    /// The cost bound at each model that is left.
    pub(crate) fn bounds(&self) -> impl Iterator<Item = &CostBound> + Clone {
        self.bounds.iter().map(|(_model, bound)| bound)
    }

    /// The call's likely tokens at the model where they are highest.
    pub(crate) fn likely_tokens(&self) -> u64 {
        self.bounds.iter().map(|(_model, bound)| bound.likely_tokens()).max().unwrap_or_default()
    }

    /// The first model to try, skipping the `limited` ones; `None` if none is reachable.
    pub(crate) fn first(&self, links: &NodeLinks, limited: &[usize]) -> Option<Arc<ModelCandidate>> {
        let first = |assumed: Option<SubstituteWhen>| {
            let usable = |candidate: &ModelCandidate| {
                self.may_use(candidate)
                    && !limited.contains(&candidate.index)
                    && self.gate.admits(candidate.index, assumed)
            };
            let preferred =
                |candidate: &ModelCandidate| usable(candidate) && !self.demoted.contains(&candidate.index);
            self.plan.next_model(links, &preferred).or_else(|| self.plan.next_model(links, &usable))
        };
        if limited.is_empty() {
            first(None).or_else(|| first(Some(self.gate.default_cause()?)))
        } else {
            first(Some(SubstituteWhen::Limited))
        }
    }

    /// Whether the call had several models to choose among.
    pub(crate) const fn has_choice(&self) -> bool {
        self.has_choice
    }

    pub(crate) fn exclude_models(&mut self, models: &[usize], reason: &ExclusionReason) {
        self.release_for(models, reason);
        self.bounds.retain(|(model, _bound)| !models.contains(model));
        self.trace_removed(|| reason.clone());
    }

    pub(crate) fn payers(&self) -> &[PayingBudget] {
        &self.payers
    }

    /// Removes the models that a refusing budget pays for, if others remain. Returns whether it did.
    pub(crate) fn exclude_budget(&mut self, budget: BudgetId) -> bool {
        let Some(payer) = self.payers.iter().find(|payer| payer.id() == budget && payer.is_model_specific())
        else {
            return false;
        };
        let (paid, others): (Vec<_>, Vec<_>) =
            self.bounds.iter().map(|(model, _)| *model).partition(|model| payer.pays_for(*model));
        if !others.iter().any(|model| self.gate.admits(*model, Some(SubstituteWhen::OutOfBudget))) {
            return false;
        }
        let reason = ExclusionReason::Budget(payer.budget.name.clone());
        self.downgrade.substitute |= paid.iter().any(|model| self.gate.admits(*model, None));
        self.exclude_models(&paid, &reason);
        self.payers.retain(|payer| payer.id() != budget);
        true
    }

    /// Applies threshold downgrades: a smaller output cap, disabled features, or only the cheapest models.
    pub(crate) fn apply_downgrade(&mut self, call: &ParsedCall, downgrade: &Downgrade) {
        if *downgrade == Downgrade::default() {
            return;
        }
        self.is_downgraded = true;
        let cap = downgrade.output_cap.filter(|_| call.accepts_cap());
        self.downgrade.output_cap |= cap.is_some();
        self.downgrade.cheapest_model |= downgrade.cheapest;
        self.downgrade.features_off |= !downgrade.disabled_features.is_empty();
        if cap.is_some() || !downgrade.disabled_features.is_empty() {
            self.recompute_bounds(call, cap);
        }
        // Compare likely costs, because models' worst cases are bounded in different ways.
        let admitted = self.bounds.iter().filter(|(model, _)| self.gate.admits(*model, None));
        let least = admitted.filter_map(|(_, bound)| bound.likely_cost).min();
        if downgrade.cheapest
            && let Some(least) = least
        {
            self.bounds.retain(|(_, bound)| bound.likely_cost.is_some_and(|cost| cost <= least));
            self.trace_removed(|| ExclusionReason::Downgrade);
        }
    }

    /// Whether thresholds have downgraded the call.
    pub(crate) const fn is_downgraded(&self) -> bool {
        self.is_downgraded
    }

    /// The fallback for when every target has failed.
    pub(crate) fn fallback_model(&self) -> Option<&Arc<ResolvedRoute>> {
        self.resolved_route.last_resort()
    }

    /// Recomputes the cost bounds for the call's current features and an optional smaller cap.
    fn recompute_bounds(&mut self, call: &ParsedCall, cap: Option<Tokens>) {
        for (model, bound) in self.bounds.bounds_mut() {
            let candidate = self.resolved_route.candidates().find(|candidate| candidate.index == *model);
            let Some(candidate) = candidate else { continue };
            let size = call.size(&candidate.model);
            let smaller = cap.filter(|cap| size.cap.is_none_or(|given| given > *cap));
            let is_paid = call.has_cost_limit() || self.payers.iter().any(|payer| payer.pays_for(*model));
            let size = CallSize { cap: smaller.or(size.cap), ..size };
            *bound = CostBound::of(&size, call.operation(), &candidate.model, is_paid, self.at);
            // The client set no cap, or a larger one.
            bound.wire_cap = bound.wire_cap.or(smaller);
        }
    }

    /// Whether an event stream was asked for.
    pub(crate) const fn stream(&self) -> bool {
        self.stream
    }

    /// The next attempt; `None` when nothing is left to try.
    pub(crate) fn next(&mut self, links: &NodeLinks, regions: &RegionSteering) -> Option<PlannedAttempt> {
        let Self { plan, steering_context, bounds, demoted, pin, region, gate, .. } = self;
        let bound = |candidate: &ModelCandidate| bound_at(bounds, candidate);
        let mut choose = |avoided: &[usize], assumed: Option<SubstituteWhen>| {
            plan.choose(
                links,
                |candidate| {
                    bound(candidate).is_some()
                        && !avoided.contains(&candidate.index)
                        && gate.admits(candidate.index, assumed)
                },
                |candidate, mut paths, last_resort| {
                    paths.retain(|path| {
                        pin.is_none() || serving_region(candidate, path, region) == pin.as_ref()
                    });
                    // A demoted model is better than a path that appears to be down.
                    let bound = bound(candidate).filter(|_| !last_resort || avoided.is_empty())?;
                    regions.pick(steering_context, candidate, bound, paths, last_resort)
                },
            )
        };
        let planned = choose(demoted, None)
            .or_else(|| if demoted.is_empty() { None } else { choose(&[], None) })
            .or_else(|| choose(&[], Some(gate.default_cause()?)));
        self.trace_skipped(planned.as_ref());
        planned
    }

    /// The properties of the call that scores depend on.
    pub(crate) const fn score_context(&self) -> ScoreContext {
        ScoreContext { is_measured: self.is_measured, stream: self.stream, learning: self.learning }
    }

    /// The inputs for steering among regions.
    pub(crate) const fn steering_context(&self) -> &SteeringContext {
        &self.steering_context
    }

    pub(super) fn may_use(&self, candidate: &ModelCandidate) -> bool {
        self.bounds.iter().any(|(index, _)| *index == candidate.index)
    }

    /// The call's size and cost bound at a model of this route.
    pub(crate) fn bound(&self, candidate: &ModelCandidate) -> Option<&CostBound> {
        bound_at(&self.bounds, candidate)
    }

    /// Records a failed attempt, so that the culprit is skipped.
    pub(crate) fn failed(&mut self, attempt: &TargetAttempt, culprit: FailureCause) {
        self.plan.record_failure(attempt, culprit);
        // A slow model is better than a second failure.
        self.demoted.clone_from(&self.in_outage);
    }
}
