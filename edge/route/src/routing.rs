//! Routing: resolves a call's model name to candidate models, bounds its cost at each, and yields the attempts in
//! order.
//!
//! No I/O. The only changing input is a view of the links and their round-trip times, which a task refreshes. The route
//! is consulted again after each failure.

mod affinity;
mod call_route;
pub mod capacity;
mod choices;
pub mod detours;
pub mod downgrade;
pub mod filters;
mod issuers;
pub mod last_resort;
mod learning;
mod mcp;
mod next_attempt;
mod outages;
pub mod placed;
mod rejections;
pub mod rollouts;
mod router;
pub mod rules;
pub mod scores;
pub mod session;
pub mod standing;
pub mod strategy;
pub mod substitutes;
mod trace;

use std::borrow::Cow;
use std::sync::Arc;

use base::{Code, ModelName, Name, RegionName, Tokens};
use edge_core::bound::{CostBound, MissingBounds};
use edge_core::plan::{FailoverPlan, InvalidName, ModelCandidate, ModelRole, ResolvedRoute, UpstreamPath};
use edge_core::score::learned::LearningContext;
use edge_front::identity::Caller;
use edge_link::regions::SteeringContext;
use wire::catalog::policy::ProviderTool;
use wire::catalog::{Operation, Residency};
use wire::prompt::PromptChain;

use crate::arrival::Arrival;
use crate::convert::ParsedCall;
use crate::destination::{self, Approach, Destination, Scenario, Sender};
use crate::route_trace::RouteTrace;
use downgrade::DowngradeKinds;
use filters::{Candidates, ExclusionReason};
use scores::ScoreContext;

pub use call_route::CallRoute;
pub use next_attempt::DoubtedTarget;
pub use router::Router;

/// The reason why a call has no target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    #[error("no such model")]
    ModelNotFound,
    /// The key is not allowed to use the model.
    #[error("the key may not use the model")]
    Forbidden,
    /// No candidate is served within the call's data residency.
    #[error("the model is not served in {0}")]
    OutsideResidency(Residency),
    /// The rule of this name rejects the call.
    #[error("the rule {0} rejects the call")]
    Rule(Name, rules::RuleRefusal),
    #[error("the pinned region {0} is outside {1}")]
    PinOutsideResidency(RegionName, Residency),
    #[error("the model is not served in the pinned region {0}")]
    NotInPinnedRegion(RegionName),
    #[error("no replica has the tags that a routing rule requires")]
    NoTaggedReplica,
    #[error("providers may not run `{}` tools for the caller", .0.as_str())]
    ProviderTool(ProviderTool),
    #[error("the model needs the client's own credential")]
    NoClientCredential,
    /// The name is invalid, or no candidate is live or allowed. Holds the code and the message for the client.
    #[error("{1}")]
    Refused(Code, String),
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

impl From<InvalidName> for RouteError {
    fn from(_invalid: InvalidName) -> Self {
        let message = "There is no model of that name. GET /v1/models lists the available names. A name has up to 127 letters, digits and -_.:/@+, and each part between slashes begins with a letter, a digit or @.";
        Self::Refused(Code::ModelNotFound, message.to_owned())
    }
}

impl RouteError {
    /// The budget that refused.
    pub const fn budget(&self) -> Option<&Name> {
        match self {
            Self::Unbounded { budget, .. } => Some(budget),
            Self::ModelNotFound
            | Self::Forbidden
            | Self::Refused(..)
            | Self::NoTaggedReplica
            | Self::NoClientCredential
            | Self::ProviderTool(_)
            | Self::Rule(..)
            | Self::ContextTooLong { .. }
            | Self::OutsideResidency(_)
            | Self::PinOutsideResidency(..)
            | Self::NotInPinnedRegion(_)
            | Self::Unsupported(_) => None,
        }
    }
}

/// The inputs of a routing decision.
#[derive(Clone, Copy)]
pub struct RoutingContext<'a> {
    pub router: &'a Router,
    /// The request's head. Its arrival time selects the prices.
    pub arrival: &'a Arrival,
    pub caller: &'a Caller,
    pub call: &'a ParsedCall,
    pub trace: &'a RouteTrace,
    /// Random number for the choice among weighted targets.
    pub(crate) drawn: u64,
}

impl<'a> RoutingContext<'a> {
    /// Draws one random number from the edge's generator.
    pub fn new(
        router: &'a Router,
        arrival: &'a Arrival,
        caller: &'a Caller,
        call: &'a ParsedCall,
        trace: &'a RouteTrace,
    ) -> Self {
        Self { router, arrival, caller, call, trace, drawn: router.node.rng.next_u64() }
    }

    pub fn sender(&self) -> Sender<'a> {
        let Self { caller, call, arrival, .. } = *self;
        Sender {
            caller,
            name: call.model(),
            scenario: Scenario::Named(arrival.attribution.scenario.as_ref()),
            call: Some(call),
        }
    }

    /// The role of the targets that the requested name resolves to.
    fn target_role(&self) -> ModelRole {
        let is_retargeted = self.call.applied_rule().is_some_and(|rule| !rule.targets.is_empty());
        if is_retargeted { ModelRole::RuleTarget } else { ModelRole::Target }
    }
}

/// Resolves a call's targets and paying budgets.
///
/// # Errors
/// [`RouteError`] if it has no target.
fn route(context: &RoutingContext<'_>) -> Result<Box<CallRoute>, RouteError> {
    let resolved_route = &*resolve(context)?;
    if let Some(resumption) = context.arrival.resumption() {
        return route_back(&resumption.model, resolved_route, context);
    }
    let (with_canaries, rollouts) = rollouts::assign(resolved_route, None, context);
    match substitutes::route_over(with_canaries.as_ref().unwrap_or(resolved_route), context) {
        Ok(mut route) => {
            route.rollouts = rollouts;
            last_resort::skip_hung_targets(&mut route, context);
            Ok(route)
        }
        Err(error) => last_resort::route_after(error, resolved_route, context),
    }
}

/// Routes a call to the `model` that already runs it, which may be a canary or the last resort.
#[cold]
fn route_back(
    model: &ModelName,
    resolved_route: &Arc<ResolvedRoute>,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let all = rollouts::with_canaries(resolved_route, context.caller.routes());
    let all = all.map_or_else(|| Arc::clone(resolved_route), Arc::new);
    let last_resort = all.last_resort().map(|route| (route, ModelRole::LastResort));
    for (route, role) in std::iter::once((&all, context.target_role())).chain(last_resort) {
        let route = context.call.with_chosen_apis(route);
        if let Some(found) = route.candidates().find(|one| one.model.name == *model)
            && let Ok(destination) = context.sender().check(found, Approach::new(&route, role, found))
        {
            return route_to(destination, context);
        }
    }
    Err(RouteError::ModelNotFound)
}

/// The models that may serve a call before its cost is considered; `None` if there is none. Unlike [`route`], this needs
/// no token count and advances no strategy.
pub fn eligible_models(
    router: &Router,
    arrival: &Arrival,
    caller: &Caller,
    call: &ParsedCall,
) -> Option<Vec<Arc<ModelCandidate>>> {
    let context = &RoutingContext { router, arrival, caller, call, trace: &RouteTrace::default(), drawn: 0 };
    let resolved_route = &*resolve(context).ok()?;
    let (with_canaries, _rollouts) = rollouts::assign(resolved_route, None, context);
    Some(
        filters::eligible(with_canaries.as_ref().unwrap_or(resolved_route), context.target_role(), context)
            .ok()?
            .models()
            .cloned()
            .collect(),
    )
}

/// The first model that a call would be offered to, whose tokenizer counts its input.
///
/// # Errors
/// [`RouteError`] if there is none.
pub fn first_model(context: &RoutingContext<'_>) -> Result<Arc<ModelCandidate>, RouteError> {
    let own = resolve(context)?;
    let (route, role) = last_resort::or_own(&own, context.target_role(), context.caller);
    filters::eligible(route, role, context)?.models().next().cloned().ok_or(RouteError::ModelNotFound)
}

/// The targets and substitutes of the requested name, if the key and the route's rules allow the call.
fn resolve<'a>(context: &RoutingContext<'a>) -> Result<Cow<'a, Arc<ResolvedRoute>>, RouteError> {
    let RoutingContext { caller, call, .. } = *context;
    let resolved_route = destination::find_name(caller, call.model())?;

    if context.arrival.background.is_some()
        && caller.credential.is_some()
        && context.sender().client_provider().is_some()
    {
        let message = "A background response cannot use your own credential, which the gateway never stores. Send the request without `background`.";
        return Err(RouteError::Refused(Code::Unsupported, message.to_owned()));
    }

    // The route's rule, which was selected when the body was read.
    rules::check(call)?;
    let resolved_route = call.rule_route().unwrap_or(resolved_route);

    let extended =
        substitutes::extend(caller, call)?.inspect(|route| substitutes::record(route, context.trace));
    Ok(extended.map_or(Cow::Borrowed(resolved_route), Cow::Owned))
}

/// Checks, filters and orders the models of `resolved_route`, whose own targets have `role`.
///
/// # Errors
/// [`RouteError`] if the call has no target.
pub fn route_over(
    resolved_route: &Arc<ResolvedRoute>,
    role: ModelRole,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let resolved_route = context.call.with_chosen_apis(resolved_route);
    route_among(filters::eligible(&resolved_route, role, context)?, Arc::clone(&resolved_route), context)
}

/// Routes a call to one model that has passed the check.
///
/// # Errors
/// [`RouteError`] if the model cannot take the call.
fn route_to(
    destination: Destination<'_>,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let resolved_route = Arc::new(ResolvedRoute::of_model(Arc::clone(destination.model())));
    route_among(
        filters::capable(Candidates::only(destination, context.trace), context)?,
        resolved_route,
        context,
    )
}

/// Bounds the cost at the `eligible` models of `resolved_route`, and orders them.
fn route_among(
    eligible: Candidates<'_>,
    resolved_route: Arc<ResolvedRoute>,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let RoutingContext { router, arrival, caller, call, trace, drawn } = *context;
    let attribution = &arrival.attribution;
    let prompt = call.prompt_chain_among(eligible.models().map(|candidate| &**candidate), arrival, caller);
    let (left, payers) = filters::affordable(eligible, context)?;

    // The order: health, then strategy or score.
    let has_choice = left.models().nth(1).is_some();
    let standings = &router.standings;
    let in_outage = outages::demoted(left.models(), context);
    let others = || left.models().filter(|candidate| !in_outage.contains(&candidate.index));
    let (mut demoted, doubted) = if has_choice {
        standings.demoted(others(), &caller.principal().tenant, call)
    } else {
        Default::default()
    };
    demoted.extend(&in_outage);
    let bounds = left.into_permitted();
    let issuers = issuers::IssuerState::of(&resolved_route, context);
    let (ranked, learning) = if resolved_route.is_single_model() && !trace.is_recording() {
        (Arc::clone(&resolved_route), None)
    } else {
        order(&resolved_route, &bounds, &prompt, &issuers, &mut demoted, context)
    };
    let mut steering_context = SteeringContext::new(caller, attribution.priority, prompt);
    (steering_context.is_dry_run, steering_context.skipped) =
        (arrival.is_dry_run(), trace.is_recording().then(Vec::new));

    // The region and the replica are chosen for each attempt.
    let plan = FailoverPlan::new(ranked, call.operation(), drawn)
        .within(caller.residency().clone())
        .with_tags(call.replica_tags().clone());
    Ok(Box::new(CallRoute {
        gate: substitutes::gate(&resolved_route, &bounds),
        attempted: Vec::new(),
        is_measured: resolved_route.needs_measurements(strategy::replacement(context)),
        plan,
        steering_context,
        bounds,
        has_choice,
        demoted,
        in_outage,
        payers,
        resolved_route,
        stream: call.stream(),
        is_downgraded: false,
        downgrade: DowngradeKinds::default(),
        is_last_resort: false,
        skips_hung: false,
        doubted,
        learning,
        region: router.node.region.clone(),
        at: arrival.at,
        pin: arrival.overrides.region().cloned(),
        trace: trace.clone(),
        rollouts: Vec::new(),
        failed_canaries: Vec::new(),
        failed_keys: Vec::new(),
        issuers,
    }))
}

/// Orders the models that have `bounds` by affinity, and by strategy or score. Also returns the call's context if a
/// group learns.
#[inline(never)]
fn order(
    resolved_route: &Arc<ResolvedRoute>,
    bounds: &[(usize, CostBound)],
    prompt: &PromptChain,
    issuers: &issuers::IssuerState,
    demoted: &mut Vec<usize>,
    context: &RoutingContext<'_>,
) -> (Arc<ResolvedRoute>, Option<LearningContext>) {
    let matches = affinity::among_models(resolved_route, bounds, prompt, context);
    let replacement = strategy::replacement(context);
    let (ranked, learning) = match replacement {
        Some(_strategy) => (Arc::clone(resolved_route), None),
        None => rank_by_score(resolved_route, bounds, context, &matches),
    };
    let arrange = |takes_turn| {
        strategy::arrange(Arc::clone(&ranked), bounds, replacement, &matches, takes_turn, context)
    };
    // A call that returns to its issuer leaves the turn of round robin to the next call.
    let ranked = match issuers.has_issuer().then(|| arrange(false)) {
        Some(order) if issuers.demote_others(&order, bounds, demoted, context) => order,
        Some(_) | None => arrange(true),
    };
    context.trace.ordered((resolved_route, &ranked, context.drawn), bounds, demoted);
    (ranked, learning)
}

/// Reorders the models of scored groups for this call. Also returns its context if a group learns.
fn rank_by_score(
    resolved_route: &Arc<ResolvedRoute>,
    bounds: &[(usize, CostBound)],
    routing @ RoutingContext { router, call, .. }: &RoutingContext<'_>,
    matches: &upstream::PrefixMatches,
) -> (Arc<ResolvedRoute>, Option<LearningContext>) {
    let mut first_learning = None;
    let ranked = resolved_route.ranked(|scoring, models| {
        let usable: Vec<_> =
            models.iter().filter_map(|model| Some((model, bound_at(bounds, model)?))).collect();
        let bound = bounds.first().map(|(_, bound)| bound);
        let learning = scoring.learning.map(|settings| learning::context(routing, bound, settings));
        first_learning = first_learning.or(learning);
        let context = ScoreContext { stream: call.stream(), learning, is_measured: false };
        *models = router.scores.rank(&usable, scoring, context, matches, routing);
    });
    (ranked.map_or_else(|| Arc::clone(resolved_route), Arc::new), first_learning)
}

fn bound_at<'a>(bounds: &'a [(usize, CostBound)], candidate: &ModelCandidate) -> Option<&'a CostBound> {
    bounds.iter().find(|(index, _)| *index == candidate.index).map(|(_, bound)| bound)
}

/// The `served_by` value of receipts and records.
pub fn served_by(path: &UpstreamPath) -> String {
    match path {
        UpstreamPath::Local => "local".to_owned(),
        UpstreamPath::Direct => "direct".to_owned(),
        UpstreamPath::Peer(link) => ["peer:", link.region.as_str()].concat(),
        UpstreamPath::Central(link) => ["relay:", link.node.as_str()].concat(),
    }
}

/// Removes the models that the pinned region does not serve.
///
/// # Errors
/// [`RouteError`] if the region is outside the call's residency or serves none of them.
fn retain_pinned(left: &mut Candidates<'_>, context: &RoutingContext<'_>) -> Result<(), RouteError> {
    let Some(pin) = context.arrival.overrides.region() else { return Ok(()) };
    let residency = context.caller.residency();
    if !residency.allows(pin) {
        return Err(RouteError::PinOutsideResidency(pin.clone(), residency.clone()));
    }
    let is_any = left.require(|candidate, ()| {
        let is_served = (candidate.local && *pin == context.router.node.region)
            || candidate.regions.contains(pin)
            || (candidate.relayed && candidate.provider_region.as_ref() == Some(pin));
        (!is_served).then(|| ExclusionReason::RegionPin(pin.clone()))
    });
    if is_any { Ok(()) } else { Err(RouteError::NotInPinnedRegion(pin.clone())) }
}

/// The region in which a path's upstream runs; `None` for a provider that declares none.
fn serving_region<'a>(
    candidate: &'a ModelCandidate,
    path: &'a UpstreamPath,
    home: &'a RegionName,
) -> Option<&'a RegionName> {
    match path {
        UpstreamPath::Local => Some(home),
        UpstreamPath::Peer(link) => Some(&link.region),
        UpstreamPath::Central(_) | UpstreamPath::Direct => candidate.provider_region.as_ref(),
    }
}

impl CallRoute {
    /// Whether the client chose the region. The call's latency and errors then say nothing about the model as other
    /// calls reach it, and stay out of its score and standing.
    pub const fn is_pinned(&self) -> bool {
        self.pin.is_some()
    }
}
