//! Routing: resolves a call's model name to candidate models, bounds its cost at each, and yields the attempts in
//! order.
//!
//! No I/O. The only changing input is a view of the links and their round-trip times, which a task refreshes. The route
//! is consulted again after each failure.

pub(crate) mod capacity;
mod caps;
pub(crate) mod detours;
pub(crate) mod scores;
pub(crate) mod standing;

use std::sync::Arc;

use base::{Amount, BudgetId, ModelName, Name, RegionName, Tokens, WallMs};
use edge_core::bound::{CallSize, CostBound, MissingBounds};
use edge_core::plan::{FailoverPlan, FailureCause, ModelCandidate, NodeLinks, ResolvedRoute, TargetAttempt};
use wire::catalog::{Budget, Operation, Residency};

use crate::identity::Caller;
use crate::ingress::headers::Attribution;
use crate::pipeline::admission::thresholds::Downgrade;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::services::Edge;
use crate::regions::{PlannedAttempt, RegionSteering, SteeringContext};
use crate::snapshot::budgets::{PayingBudget, payers};
use scores::{ModelScores, ScoreContext};
use standing::ModelStandings;

/// The reason why a call has no target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RouteError {
    #[error("no such model")]
    ModelNotFound,
    /// The key is not allowed to use the model.
    #[error("the key may not use the model")]
    Forbidden,
    /// No candidate is served within the call's data residency.
    #[error("the model is not served in {0}")]
    OutsideResidency(Residency),
    /// No candidate supports the operation.
    #[error("the model does not offer {}", .0.as_str())]
    Unsupported(Operation),
    /// The counted input exceeds the context of every candidate.
    #[error("the input does not fit the model's context")]
    ContextTooLong { input: Tokens, context: Tokens },
    /// A strict budget pays, and the cost has no upper bound at any candidate.
    #[error("the cost of {model} under budget {budget} has no upper bound")]
    Unbounded {
        /// The strict budget.
        budget: Name,
        /// The first candidate.
        model: ModelName,
        /// The settings that this model lacks.
        lacks: MissingBounds,
    },
}

impl RouteError {
    /// The budget that refused.
    pub(crate) const fn budget(&self) -> Option<&Name> {
        match self {
            Self::Unbounded { budget, .. } => Some(budget),
            Self::ModelNotFound
            | Self::Forbidden
            | Self::ContextTooLong { .. }
            | Self::OutsideResidency(_)
            | Self::Unsupported(_) => None,
        }
    }
}

/// One call's remaining targets, with its cost bounds and paying budgets.
#[derive(Debug)]
pub(crate) struct CallRoute {
    plan: FailoverPlan,
    steering_context: SteeringContext,
    /// Usable models by index, with their cost bounds.
    bounds: Vec<(usize, CostBound)>,
    /// Whether the call had several models to choose among.
    has_choice: bool,
    /// Indices of the models that the first attempt avoids.
    demoted: Vec<usize>,
    payers: Vec<PayingBudget>,
    offer: Arc<ResolvedRoute>,
    stream: bool,
    is_downgraded: bool,
    region: RegionName,
    /// The arrival time, which selects the prices.
    at: WallMs,
}

/// The inputs of a routing decision that do not come from the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutingContext<'a> {
    /// This edge's region.
    home: &'a RegionName,
    scores: &'a ModelScores,
    standings: &'a ModelStandings,
    /// Arrival time of the call, which selects the prices.
    at: WallMs,
    /// Random number for the choice among weighted targets.
    drawn: u64,
}

impl<'a> RoutingContext<'a> {
    /// Draws one random number from the edge's generator.
    pub(crate) fn new(edge: &'a Edge, at: WallMs) -> Self {
        Self {
            home: &edge.region,
            scores: edge.dispatcher.scores(),
            standings: edge.dispatcher.standings(),
            at,
            drawn: edge.rng.next_u64(),
        }
    }
}

/// Resolves a call's targets and paying budgets. `chance` is its arrival time and a random number.
///
/// # Errors
/// [`RouteError`] if it has no target.
pub(crate) fn route(
    caller: &Caller,
    call: &ParsedCall,
    attribution: &Attribution,
    context: RoutingContext<'_>,
) -> Result<CallRoute, RouteError> {
    let offer = caller.snapshot().offer(call.model()).ok_or(RouteError::ModelNotFound)?;
    if !caller.principal().may_use_model(call.model()) {
        return Err(RouteError::Forbidden);
    }
    route_over(offer, caller, call, attribution, context)
}

/// For embeddings, the space of the first model under the requested name. Vectors of another space would be useless to
/// the client, who could not tell.
fn embedding_space<'a>(caller: &'a Caller, call: &ParsedCall) -> Option<&'a str> {
    let operation = Some(call.operation()).filter(|operation| *operation == Operation::Embeddings)?;
    let mut models = caller.snapshot().offer(call.model())?.candidates().map(|candidate| &candidate.model);
    Some(models.find(|model| model.operations.contains(&operation))?.embedding_space())
}

/// Like [`route`], for an `offer` that the client is already known to be allowed.
///
/// # Errors
/// [`RouteError`] if the call has no target.
pub(crate) fn route_over(
    offer: &Arc<ResolvedRoute>,
    caller: &Caller,
    call: &ParsedCall,
    attribution: &Attribution,
    RoutingContext { home, scores, standings, at, drawn: random }: RoutingContext<'_>,
) -> Result<CallRoute, RouteError> {
    let (operation, offer) = (call.operation(), &call.with_chosen_apis(offer));
    let space = embedding_space(caller, call);
    let offered = || {
        let models = offer.candidates().filter(|candidate| candidate.model.operations.contains(&operation));
        models.filter(|candidate| space.is_none_or(|space| candidate.model.embedding_space() == space))
    };
    if offered().next().is_none() {
        return Err(RouteError::Unsupported(operation));
    }
    let residency = caller.residency().clone();
    let offered = || {
        offered()
            .filter(|candidate| residency.regions().is_none() || candidate.is_within(&residency))
            .filter(|candidate| caller.may_send_ids(&candidate.model))
    };
    if offered().next().is_none() {
        return Err(RouteError::OutsideResidency(residency));
    }
    let has_affinity =
        offered().any(|candidate| candidate.is_scored || candidate.model.serving.speed.is_some());
    let session = has_affinity.then(|| attribution.session.or_else(|| call.prefix_hash())).flatten();
    let of_models = caller.snapshot().model_budgets();
    let payers = payers(caller.principal(), attribution, offered().map(AsRef::as_ref), of_models);
    let bound = |candidate: &ModelCandidate| {
        let is_paid = payers.iter().any(|payer| payer.pays_for(candidate.index));
        CostBound::of(&call.size(&candidate.model), operation, &candidate.model, is_paid, at)
    };
    let offered: Vec<_> = offered().map(|candidate| (candidate, bound(candidate))).collect();
    if let Some(refused) = unbounded_error(&offered, &payers) {
        return Err(refused);
    }
    let payable = |(candidate, bound): &(&Arc<ModelCandidate>, CostBound)| {
        unpayable(candidate.index, bound, &payers).is_none()
    };
    let mut offered: Vec<_> = offered.into_iter().filter(payable).collect();
    capacity::retain_suitable(&mut offered, call)?;
    let (has_choice, candidates) = (offered.len() > 1, offered.iter().map(|(candidate, _)| *candidate));
    let demoted =
        if has_choice { standings.demoted(candidates, &caller.principal().tenant) } else { Vec::new() };
    let bounds: Vec<_> = offered.into_iter().map(|(candidate, bound)| (candidate.index, bound)).collect();
    let steering_context = SteeringContext::new(caller, attribution.priority, session);
    let ranked = rank_by_score(
        offer,
        &bounds,
        caller,
        scores,
        ScoreContext { stream: call.stream(), session: steering_context.session },
    );
    let plan = FailoverPlan::new(ranked, operation, random).within(residency.clone());
    let offer = Arc::clone(offer);
    Ok(CallRoute {
        plan,
        steering_context,
        bounds,
        has_choice,
        demoted,
        payers,
        offer,
        stream: call.stream(),
        is_downgraded: false,
        region: home.clone(),
        at,
    })
}

/// Reorders the models of scored groups for this call.
fn rank_by_score(
    offer: &Arc<ResolvedRoute>,
    bounds: &[(usize, CostBound)],
    caller: &Caller,
    scores: &ModelScores,
    context: ScoreContext,
) -> Arc<ResolvedRoute> {
    let ranked = offer.ranked(|scoring, models| {
        let usable: Vec<_> =
            models.iter().filter_map(|model| Some((model, bound_at(bounds, model)?))).collect();
        *models = scores.rank(&usable, scoring, caller.principal().steering.score_weights.as_ref(), context);
    });
    ranked.map_or_else(|| Arc::clone(offer), Arc::new)
}

fn bound_at<'a>(bounds: &'a [(usize, CostBound)], candidate: &ModelCandidate) -> Option<&'a CostBound> {
    bounds.iter().find(|(index, _)| *index == candidate.index).map(|(_, bound)| bound)
}

/// A budget under which the model's cost has no bound.
fn unpayable<'p>(model: usize, bound: &CostBound, payers: &'p [PayingBudget]) -> Option<&'p Budget> {
    let mut budgets = payers.iter().filter(|payer| payer.pays_for(model)).map(|payer| payer.budget.as_ref());
    budgets.find(|budget| bound.amount(budget.unit).is_none())
}

/// The error for the first model, if no model's cost is bounded.
fn unbounded_error(
    offered: &[(&Arc<ModelCandidate>, CostBound)],
    payers: &[PayingBudget],
) -> Option<RouteError> {
    if offered.iter().any(|(candidate, bound)| unpayable(candidate.index, bound, payers).is_none()) {
        return None;
    }
    let (candidate, bound) = offered.first()?;
    let budget = unpayable(candidate.index, bound, payers)?;
    let (model, lacks) = (candidate.model.name.clone(), bound.missing_bounds(budget.unit));
    Some(RouteError::Unbounded { budget: budget.name.clone(), model, lacks })
}

impl CallRoute {
    /// The amount that each budget must hold: its worst case over the models that it pays for.
    pub(crate) fn hold_amounts(&self) -> Vec<(BudgetId, Amount)> {
        let priced = if base::mutant!(FirstModelHeld) { 1 } else { self.bounds.len() };
        let most = |payer: &PayingBudget| {
            let paid = self.bounds.iter().filter(|(model, _)| payer.pays_for(*model));
            paid.take(priced).filter_map(|(_, bound)| bound.amount(payer.budget.unit)).max()
        };
        self.payers.iter().filter_map(|payer| Some((payer.id(), most(payer)?))).collect()
    }

    /// The call's likely tokens at the model where they are highest.
    pub(crate) fn likely_tokens(&self) -> u64 {
        self.bounds.iter().map(|(_model, bound)| bound.likely_tokens()).max().unwrap_or_default()
    }

    /// The first model to try, skipping the `limited` ones; `None` if none is reachable.
    pub(crate) fn first(&self, links: &NodeLinks, limited: &[usize]) -> Option<Arc<ModelCandidate>> {
        let usable =
            |candidate: &ModelCandidate| self.may_use(candidate) && !limited.contains(&candidate.index);
        let preferred =
            |candidate: &ModelCandidate| usable(candidate) && !self.demoted.contains(&candidate.index);
        self.plan
            .next(links, preferred)
            .or_else(|| self.plan.next(links, usable))
            .map(|attempt| attempt.candidate)
    }

    /// Whether the call had several models to choose among.
    pub(crate) const fn has_choice(&self) -> bool {
        self.has_choice
    }

    pub(crate) fn exclude_models(&mut self, models: &[usize]) {
        self.bounds.retain(|(model, _bound)| !models.contains(model));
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
        if self.bounds.iter().all(|(model, _)| payer.pays_for(*model)) {
            return false;
        }
        self.bounds.retain(|(model, _)| !payer.pays_for(*model));
        self.payers.retain(|payer| payer.id() != budget);
        true
    }

    /// Applies threshold downgrades: a smaller output cap, disabled features, or only the cheapest models.
    pub(crate) fn apply_downgrade(&mut self, call: &ParsedCall, downgrade: &Downgrade) {
        self.is_downgraded |= *downgrade != Downgrade::default();
        let cap = downgrade.output_cap.filter(|_| call.accepts_cap());
        if cap.is_some() || !downgrade.disabled_features.is_empty() {
            self.recompute_bounds(call, cap);
        }
        // Compare likely costs, because models' worst cases are bounded in different ways.
        let least = self.bounds.iter().filter_map(|(_, bound)| bound.likely_cost).min();
        if downgrade.cheapest
            && let Some(least) = least
        {
            self.bounds.retain(|(_, bound)| bound.likely_cost == Some(least));
        }
    }

    /// Whether thresholds have downgraded the call.
    pub(crate) const fn is_downgraded(&self) -> bool {
        self.is_downgraded
    }

    /// The fallback for when every target has failed.
    pub(crate) fn fallback_model(&self) -> Option<&Arc<ResolvedRoute>> {
        self.offer.last_resort()
    }

    /// Recomputes the cost bounds for the call's current features and an optional smaller cap.
    fn recompute_bounds(&mut self, call: &ParsedCall, cap: Option<Tokens>) {
        for (model, bound) in &mut self.bounds {
            let candidate = self.offer.candidates().find(|candidate| candidate.index == *model);
            let Some(candidate) = candidate else { continue };
            let size = call.size(&candidate.model);
            let smaller = cap.filter(|cap| size.cap.is_none_or(|given| given > *cap));
            let is_paid = self.payers.iter().any(|payer| payer.pays_for(*model));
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

    /// The region that received the call.
    pub(crate) const fn region(&self) -> &RegionName {
        &self.region
    }

    /// The next attempt; `None` when nothing is left to try.
    pub(crate) fn next(&mut self, links: &NodeLinks, regions: &RegionSteering) -> Option<PlannedAttempt> {
        let Self { plan, steering_context, bounds, demoted, .. } = self;
        let bound = |candidate: &ModelCandidate| bound_at(bounds, candidate);
        let mut choose = |avoided: &[usize]| {
            plan.choose(
                links,
                |candidate| bound(candidate).is_some() && !avoided.contains(&candidate.index),
                |candidate, paths, last_resort| {
                    // A demoted model is better than a path that appears to be down.
                    let bound = bound(candidate).filter(|_| !last_resort || avoided.is_empty())?;
                    regions.pick(steering_context, candidate, bound, paths, last_resort)
                },
            )
        };
        choose(demoted).or_else(|| if demoted.is_empty() { None } else { choose(&[]) })
    }

    /// The inputs for steering among regions.
    pub(crate) const fn steering_context(&self) -> &SteeringContext {
        &self.steering_context
    }

    fn may_use(&self, candidate: &ModelCandidate) -> bool {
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
        self.demoted.clear();
    }
}
