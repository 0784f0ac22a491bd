//! The filters that run before any ordering. Each removes models with an [`ExclusionReason`].

use std::sync::Arc;

use base::{Code, Name, RegionName, Tokens};
use edge_core::bound::{CostBound, MissingBounds};
use edge_core::decision::Reason;
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute};
use edge_front::snapshot::budgets::PayingBudget;
use smallvec::SmallVec;
use wire::catalog::{Budget, Operation};

use super::{RouteError, RoutingContext, capacity, retain_pinned};
use crate::destination::{self, Approach, Denial, Destination, PermittedModels};
use crate::route_trace::RouteTrace;

/// The reason why a model cannot serve a call. Clients read the text, so it names no other tenant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExclusionReason {
    #[error(transparent)]
    Denied(Denial),
    #[error("cannot stream")]
    Streaming,
    #[error("its vectors are not comparable with those of the first model")]
    EmbeddingSpace,
    #[error("is not served in {0}, the region that the request pins")]
    RegionPin(RegionName),
    #[error("is at its own rate or concurrency limit")]
    ModelLimit,
    #[error("the budget {0}, which pays for it, refused")]
    Budget(Name),
    #[error("its provider's budgets cannot pay for another attempt")]
    HoldNotRenewed,
    #[error("a budget's threshold allows only the cheapest models")]
    Downgrade,
    #[error("its server found the input too long")]
    TooLong,
    #[error("its API cannot express the request")]
    Conversion,
    #[error("no region or provider that serves it is available")]
    Unavailable,
    #[error("its cost has no upper bound under the budget {budget}: {}", missing_settings(*.lacks))]
    Unbounded { budget: Name, lacks: MissingBounds },
    #[error("{}", super::rules::describe_cost(*.limit, *.cost))]
    RuleCost { limit: base::NanoUsd, cost: Option<base::NanoUsd> },
    #[error("does not accept the request's images or tools")]
    Capability,
    #[error("the input does not fit its context of {} tokens", .context.0)]
    Context { context: Tokens },
}

impl ExclusionReason {
    /// The stable name in the debug header; docs/reference/routing.md lists them.
    const fn code(&self) -> &'static str {
        match self {
            Self::Denied(denial) => denial.code(),
            Self::EmbeddingSpace => "embedding_space",
            Self::RegionPin(_) => "region_pin",
            Self::ModelLimit => "model_limit",
            Self::Budget(_) | Self::HoldNotRenewed => "budget",
            Self::Downgrade => "downgrade",
            Self::Conversion => "conversion",
            Self::Unavailable => "unavailable",
            Self::Unbounded { .. } => "unbounded_cost",
            Self::RuleCost { .. } => "max_cost",
            Self::Capability | Self::Streaming => "capability",
            Self::Context { .. } | Self::TooLong => "context",
        }
    }

    pub(super) fn report(&self) -> Reason {
        Reason { code: self.code().to_owned(), detail: self.to_string() }
    }
}

fn missing_settings(lacks: MissingBounds) -> String {
    let missing = [
        lacks.price.then(|| "it has no `price`".to_owned()),
        lacks.input.map(|part| format!("nothing bounds the input's `{part}`")),
        lacks.output.then(|| "it has no `output_cap` and the request has no `max_tokens`".to_owned()),
    ];
    missing.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// The models that are left, each with a `T`: nothing at first, and later the call's [`CostBound`] there.
#[derive(Debug)]
pub struct Candidates<'a, T = ()> {
    left: SmallVec<(Destination<'a>, T), 1>,
    trace: &'a RouteTrace,
}

impl<'a, T> Candidates<'a, T> {
    /// Removes each model for which `exclusion` gives a reason. Returns whether any is left.
    pub fn require(
        &mut self,
        mut exclusion: impl FnMut(&ModelCandidate, &T) -> Option<ExclusionReason>,
    ) -> bool {
        let trace = self.trace;
        self.left.retain(|(destination, value)| {
            let candidate = destination.model();
            exclusion(candidate, value).inspect(|reason| trace.exclude(candidate, reason)).is_none()
        });
        !self.left.is_empty()
    }

    /// Like [`Self::require`], but removes nothing if no model would be left. Returns whether any model passed.
    pub(crate) fn prefer(
        &mut self,
        exclusion: impl Fn(&ModelCandidate, &T) -> Option<ExclusionReason>,
    ) -> bool {
        let is_any =
            self.left.iter().any(|(destination, value)| exclusion(destination.model(), value).is_none());
        if is_any && self.left.len() > 1 {
            self.require(exclusion);
        }
        is_any
    }

    pub fn models(&self) -> impl Iterator<Item = &'a Arc<ModelCandidate>> + Clone {
        self.left.iter().map(|(destination, _)| destination.model())
    }
}

impl<'a> Candidates<'a> {
    pub(super) fn only(destination: Destination<'a>, trace: &'a RouteTrace) -> Self {
        Self { left: SmallVec::from([(destination, ())]), trace }
    }
}

impl Candidates<'_, CostBound> {
    pub(super) fn into_permitted(self) -> PermittedModels {
        PermittedModels::new(&self.left)
    }
}

/// The models that the call's data may go to. The route's own targets have `role`.
fn permitted<'a>(
    resolved_route: &'a ResolvedRoute,
    role: ModelRole,
    context: &RoutingContext<'a>,
) -> Result<Candidates<'a>, RouteError> {
    let sender = context.sender();
    let trace = context.trace;
    let gate = resolved_route.substitute_gate();
    let mut left = SmallVec::<_, 1>::new();
    let mut furthest = None::<Denial>;
    let mut is_in_scenario = false;
    for model in resolved_route.candidates() {
        let checked = sender.check(model, Approach::new(resolved_route, role, model));
        is_in_scenario |= checked.err() != Some(Denial::Scenario) && !gate.is_conditional(model.index);
        match checked {
            Ok(destination) => left.push((destination, ())),
            Err(denial) => {
                trace.exclude(model, &ExclusionReason::Denied(denial));
                furthest = furthest.filter(|known| known.step() >= denial.step()).or(Some(denial));
            }
        }
    }
    let denial = match furthest {
        // A scenario's refusal is no reason to use a substitute.
        Some(_any) if !is_in_scenario => Denial::Scenario,
        _any if !left.is_empty() => return Ok(Candidates { left, trace }),
        Some(denial) => denial,
        None => Denial::Operation(context.call.operation()),
    };
    Err(RouteError::of_denial(denial, resolved_route, context))
}

/// Checks each model as a destination, and runs the filters that need no cost.
///
/// # Errors
/// [`RouteError`] of the filter that removed the last model.
pub(super) fn eligible<'a>(
    resolved_route: &'a ResolvedRoute,
    role: ModelRole,
    context: &RoutingContext<'a>,
) -> Result<Candidates<'a>, RouteError> {
    context.trace.offered(resolved_route);
    capable(permitted(resolved_route, role, context)?, context)
}

/// Removes the models that cannot give the response that the client asks for.
pub(super) fn capable<'a>(
    mut left: Candidates<'a>,
    context: &RoutingContext<'_>,
) -> Result<Candidates<'a>, RouteError> {
    let cannot_stream = |candidate: &ModelCandidate| {
        candidate.model.profile.traits.streaming == Some(false)
            && context.arrival.background_at(&candidate.model) != Some(wire::call::BackgroundMode::Polled)
    };
    if context.call.stream()
        && !left.require(|one, ()| cannot_stream(one).then_some(ExclusionReason::Streaming))
    {
        let message = "The model cannot stream. Send the request without `stream`, or choose another model.";
        return Err(RouteError::Refused(Code::Unsupported, message.to_owned()));
    }
    if let Some(first) = first_embedding_model(context) {
        let space = first.model.embedding_space();
        let residency = context.caller.residency();
        if !left.require(|one, ()| {
            (one.model.embedding_space() != space).then_some(ExclusionReason::EmbeddingSpace)
        }) {
            return Err(if residency.regions().is_some() && !first.is_within(residency) {
                RouteError::OutsideResidency(residency.clone())
            } else {
                RouteError::Unsupported(context.call.operation())
            });
        }
    }
    retain_pinned(&mut left, context)?;
    Ok(left)
}

/// Bounds the call's cost at each model, and runs the filters that need the bound. Also returns the paying budgets.
///
/// # Errors
/// [`RouteError`] of the filter that removed the last model.
pub(super) fn affordable<'a>(
    eligible: Candidates<'a>,
    context: &RoutingContext<'_>,
) -> Result<(Candidates<'a, CostBound>, Vec<PayingBudget>), RouteError> {
    let RoutingContext { caller, call, arrival, .. } = *context;
    let destinations = eligible.left.iter().map(|(destination, ())| *destination);
    let payers = destination::payers(caller, &arrival.attribution, destinations.clone());
    let bounded = destinations.map(|destination| {
        let candidate = destination.model();
        let model = &candidate.model;
        let is_paid = payers.iter().any(|payer| payer.pays_for(candidate.index));
        (
            destination,
            CostBound::of(
                &call.size(model),
                call.operation(),
                model,
                is_paid || call.has_cost_limit(),
                arrival.at,
            ),
        )
    });
    let mut left = Candidates { left: bounded.collect(), trace: eligible.trace };

    retain_bounded(&mut left, &payers)?;

    super::rules::retain_cheap(&mut left, call)?;

    capacity::retain_suitable(&mut left, call)?;

    Ok((left, payers))
}

/// For embeddings and an engine's further paths, the first model under the requested name. Vectors or token ids of another
/// model would be useless to the client, who could not tell.
fn first_embedding_model(
    RoutingContext { caller, call, .. }: &RoutingContext<'_>,
) -> Option<Arc<ModelCandidate>> {
    let operation = Some(call.operation())
        .filter(|operation| matches!(operation, Operation::Embeddings | Operation::Extension))?;
    let routes = caller.routes();
    let resolved_route = routes.filled(call.model(), routes.find(call.model())?).ok()?;
    resolved_route.candidates().find(|candidate| candidate.model.operations.contains(&operation)).cloned()
}

/// Removes the models whose cost a budget cannot bound. If that is all of them, the error describes the first.
fn retain_bounded(left: &mut Candidates<'_, CostBound>, payers: &[PayingBudget]) -> Result<(), RouteError> {
    let mut first = None;
    let is_any = left.require(|candidate, bound| {
        let budget = unpayable(candidate.index, bound, payers)?;
        let (budget, lacks) = (budget.name.clone(), bound.missing_bounds(budget.unit));
        first.get_or_insert_with(|| {
            let budget = budget.clone();
            let model = candidate.model.name.clone();
            RouteError::Unbounded { budget, model, lacks }
        });
        Some(ExclusionReason::Unbounded { budget, lacks })
    });
    first.filter(|_| !is_any).map_or(Ok(()), Err)
}

/// A budget under which the model's cost has no bound.
fn unpayable<'p>(model: usize, bound: &CostBound, payers: &'p [PayingBudget]) -> Option<&'p Budget> {
    let mut budgets = payers.iter().filter(|payer| payer.pays_for(model)).map(|payer| payer.budget.as_ref());
    budgets.find(|budget| bound.hold(budget).is_none())
}
