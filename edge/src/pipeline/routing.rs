//! Where a call may go: what its name stands for, what each of its models can cost at most, and the walk over them.
//!
//! Pure but for one view that a task refreshes: which links stand and how long they take. Asked again after each
//! failure.

mod caps;
pub(crate) mod detours;
pub(crate) mod scores;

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

/// Why a call has nowhere to go.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RouteError {
    /// Nothing has the name.
    #[error("no such model")]
    ModelNotFound,
    /// The key may not ask for it.
    #[error("the key may not ask for the model")]
    Forbidden,
    /// None of its models is served where the call may go.
    #[error("the model is not served in {0}")]
    OutsideResidency(Residency),
    /// None of its models offers the operation.
    #[error("the model does not offer {}", .0.as_str())]
    Unsupported(Operation),
    /// A strict budget pays and none of its models has a bound.
    #[error("nothing bounds what budget {budget} would pay for {model}")]
    Unbounded {
        /// Which budget.
        budget: Name,
        /// The model that comes first.
        model: ModelName,
        /// What it lacks.
        lacks: MissingBounds,
    },
}

impl RouteError {
    /// The budget that refused.
    pub(crate) const fn budget(&self) -> Option<&Name> {
        match self {
            Self::Unbounded { budget, .. } => Some(budget),
            Self::ModelNotFound | Self::Forbidden | Self::OutsideResidency(_) | Self::Unsupported(_) => None,
        }
    }
}

/// The walk of one call, and what its budgets must hold.
#[derive(Debug)]
pub(crate) struct CallRoute {
    plan: FailoverPlan,
    steering_context: SteeringContext,
    /// Models that may be used, and their bounds.
    bounds: Vec<(usize, CostBound)>,
    /// What pays for it.
    payers: Vec<PayingBudget>,
    offer: Arc<ResolvedRoute>,
    stream: bool,
    is_downgraded: bool,
    region: RegionName,
    /// When the call came: prices in force then count.
    at: WallMs,
}

/// The inputs of a routing decision that do not come from the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutingContext<'a> {
    /// This edge's region.
    home: &'a RegionName,
    scores: &'a ModelScores,
    /// Arrival time of the call, which selects the prices.
    at: WallMs,
    /// Random number for the choice among weighted targets.
    drawn: u64,
}

impl<'a> RoutingContext<'a> {
    /// Draws one random number from the edge's generator.
    pub(crate) fn new(edge: &'a Edge, at: WallMs) -> Self {
        Self { home: &edge.region, scores: edge.dispatcher.scores(), at, drawn: edge.rng.next_u64() }
    }
}

/// Finds where a call that came `at` may go, and which budgets pay. `drawn` is a random number.
///
/// # Errors
/// [`RouteError`] says why it may go nowhere.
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

/// The same over an offer that the caller may have.
///
/// # Errors
/// [`RouteError`] says why it may go nowhere.
pub(crate) fn route_over(
    offer: &Arc<ResolvedRoute>,
    caller: &Caller,
    call: &ParsedCall,
    attribution: &Attribution,
    RoutingContext { home, scores, at, drawn: random }: RoutingContext<'_>,
) -> Result<CallRoute, RouteError> {
    let operation = call.operation();
    let offered = || offer.candidates().filter(|candidate| candidate.model.operations.contains(&operation));
    if offered().next().is_none() {
        return Err(RouteError::Unsupported(operation));
    }
    let residency = caller.residency().clone();
    let offered =
        || offered().filter(|candidate| residency.regions().is_none() || candidate.is_within(&residency));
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
    let bounds = offered.into_iter().filter(payable);
    let bounds: Vec<_> = bounds.map(|(candidate, bound)| (candidate.index, bound)).collect();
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
        payers,
        offer,
        stream: call.stream(),
        is_downgraded: false,
        region: home.clone(),
        at,
    })
}

/// An offer with the models of groups that score them in this call's order.
fn rank_by_score(
    offer: &Arc<ResolvedRoute>,
    bounds: &[(usize, CostBound)],
    caller: &Caller,
    scores: &ModelScores,
    context: ScoreContext,
) -> Arc<ResolvedRoute> {
    let rank_by_score = offer.ranked(|scoring, models| {
        let usable: Vec<_> =
            models.iter().filter_map(|model| Some((model, bound_at(bounds, model)?))).collect();
        *models = scores.rank(&usable, scoring, caller.principal().steering.score_weights.as_ref(), context);
    });
    rank_by_score.map_or_else(|| Arc::clone(offer), Arc::new)
}

fn bound_at<'a>(bounds: &'a [(usize, CostBound)], candidate: &ModelCandidate) -> Option<&'a CostBound> {
    bounds.iter().find(|(index, _)| *index == candidate.index).map(|(_, bound)| bound)
}

/// A budget that has no bound to hold.
fn unpayable<'p>(model: usize, bound: &CostBound, payers: &'p [PayingBudget]) -> Option<&'p Budget> {
    let mut budgets = payers.iter().filter(|payer| payer.pays_for(model)).map(|payer| payer.budget.as_ref());
    budgets.find(|budget| bound.amount(budget.unit).is_none())
}

/// Why no model can be paid for, told by the first.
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
    /// What each budget must hold: the most that it would pay, whichever of its models answers.
    pub(crate) fn hold_amounts(&self) -> Vec<(BudgetId, Amount)> {
        let priced = if base::mutant!(FirstModelHeld) { 1 } else { self.bounds.len() };
        let most = |payer: &PayingBudget| {
            let paid = self.bounds.iter().filter(|(model, _)| payer.pays_for(*model));
            paid.take(priced).filter_map(|(_, bound)| bound.amount(payer.budget.unit)).max()
        };
        self.payers.iter().filter_map(|payer| Some((payer.id(), most(payer)?))).collect()
    }

    /// Tokens that the call likely needs, whichever model answers.
    pub(crate) fn likely_tokens(&self) -> u64 {
        self.bounds.iter().map(|(_model, bound)| bound.likely_tokens()).max().unwrap_or_default()
    }

    /// The model that is tried first, if not one of those `over` their limits; `None` when nothing can be reached.
    pub(crate) fn first(&self, links: &NodeLinks, limited: &[usize]) -> Option<Arc<ModelCandidate>> {
        let usable =
            |candidate: &ModelCandidate| self.may_use(candidate) && !limited.contains(&candidate.index);
        self.plan.next(links, usable).map(|attempt| attempt.candidate)
    }

    /// Leaves out models.
    pub(crate) fn exclude_models(&mut self, models: &[usize]) {
        self.bounds.retain(|(model, _bound)| !models.contains(model));
    }

    /// What pays for it.
    pub(crate) fn payers(&self) -> &[PayingBudget] {
        &self.payers
    }

    /// Leaves out the models that a budget pays for which cannot. Whether others are left.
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

    /// Makes the call cheaper: a smaller cap goes on the wire, and only the cheapest models are left.
    pub(crate) fn apply_downgrade(&mut self, call: &ParsedCall, downgrade: &Downgrade) {
        self.is_downgraded |= *downgrade != Downgrade::default();
        let cap = downgrade.output_cap.filter(|_| call.operation().is_capped());
        if cap.is_some() || !downgrade.disabled_features.is_empty() {
            self.recompute_bounds(call, cap);
        }
        // What is likely compares models that are bounded by other means.
        let least = self.bounds.iter().filter_map(|(_, bound)| bound.likely_cost).min();
        if downgrade.cheapest
            && let Some(least) = least
        {
            self.bounds.retain(|(_, bound)| bound.likely_cost == Some(least));
        }
    }

    /// Whether thresholds have made the call cheaper.
    pub(crate) const fn is_downgraded(&self) -> bool {
        self.is_downgraded
    }

    /// What the call may go on to when every target has failed.
    pub(crate) fn fallback_model(&self) -> Option<&Arc<ResolvedRoute>> {
        self.offer.last_resort()
    }

    /// Bounds the call anew: as what it is by now, and with a smaller cap, if there is one.
    fn recompute_bounds(&mut self, call: &ParsedCall, cap: Option<Tokens>) {
        for (model, bound) in &mut self.bounds {
            let candidate = self.offer.candidates().find(|candidate| candidate.index == *model);
            let Some(candidate) = candidate else { continue };
            let size = call.size(&candidate.model);
            let smaller = cap.filter(|cap| size.cap.is_none_or(|given| given > *cap));
            let is_paid = self.payers.iter().any(|payer| payer.pays_for(*model));
            let size = CallSize { cap: smaller.or(size.cap), ..size };
            *bound = CostBound::of(&size, call.operation(), &candidate.model, is_paid, self.at);
            // The caller gave none, or a larger one.
            bound.wire_cap = bound.wire_cap.or(smaller);
        }
    }

    /// Whether an event stream was asked for.
    pub(crate) const fn stream(&self) -> bool {
        self.stream
    }

    /// The region that took the call.
    pub(crate) const fn region(&self) -> &RegionName {
        &self.region
    }

    /// The next attempt; `None` when nothing is left to try.
    pub(crate) fn next(&mut self, links: &NodeLinks, regions: &RegionSteering) -> Option<PlannedAttempt> {
        let Self { plan, steering_context, bounds, .. } = self;
        let bound = |candidate: &ModelCandidate| bound_at(bounds, candidate);
        plan.choose(
            links,
            |candidate| bound(candidate).is_some(),
            |candidate, paths, last_resort| {
                regions.pick(steering_context, candidate, bound(candidate)?, paths, last_resort)
            },
        )
    }

    /// What steers it among regions.
    pub(crate) const fn steering_context(&self) -> &SteeringContext {
        &self.steering_context
    }

    fn may_use(&self, candidate: &ModelCandidate) -> bool {
        self.bounds.iter().any(|(index, _)| *index == candidate.index)
    }

    /// What the call can be and cost at most at a model of this route.
    pub(crate) fn bound(&self, candidate: &ModelCandidate) -> Option<&CostBound> {
        bound_at(&self.bounds, candidate)
    }

    /// An attempt failed.
    pub(crate) fn failed(&mut self, attempt: &TargetAttempt, culprit: FailureCause) {
        self.plan.record_failure(attempt, culprit);
    }
}
