//! Selects the rule of a call's route, and applies its actions.
//!
//! [`apply`] runs as soon as the body is parsed, so that token counting, the checks of provider ids and the stale cache
//! all see the rule's targets and parameters. A denial waits for [`check`], because the retry of an idempotent call
//! gets its first response whatever the rules say now.

mod facts;
mod overrides;
mod parameters;

use std::cell::Cell;
use std::sync::Arc;

use base::{Code, Name, NanoUsd};
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use rules::{EvalError, Verdict};
use wire::catalog::Operation;

use super::filters::{Candidates, ExclusionReason};
use super::{RouteError, Router};
use crate::identity::Caller;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::convert::rule::RuleOutcome;
use crate::pipeline::request::CallRequest;
use crate::pipeline::route_trace::RouteTrace;
use crate::rejection::Rejection;
use crate::snapshot::rules::{ResolvedRule, ResolvedRules};
use facts::CallFacts;

/// The reason why a rule rejects a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RuleRefusal {
    /// With the operator's message.
    Denied(String),
    Quality(u8),
    /// The limit, and the lowest bound among the models that have one.
    Cost(NanoUsd, Option<NanoUsd>),
}

impl RuleRefusal {
    pub(crate) fn into_rejection(self, rule: &Name) -> Rejection {
        let dollars = settings::decimal::text;
        let message = match self {
            Self::Denied(message) => format!("The routing rule {rule} denies this request: {message}"),
            Self::Quality(least) => format!(
                "The routing rule {rule} requires a quality of {least}, which no model available to this request has. Ask your operator."
            ),
            Self::Cost(limit, Some(least)) => format!(
                "The routing rule {rule} allows ${} per request, and this one could cost ${} at the cheapest model. Lower max_tokens or shorten the input.",
                dollars(limit),
                dollars(least)
            ),
            Self::Cost(limit, None) => format!(
                "The routing rule {rule} allows ${} per request, and the cost of this one has no upper bound. Set max_tokens, or ask your operator to give the model a `price`.",
                dollars(limit)
            ),
        };
        Rejection::new(Code::RuleDenied, message)
    }
}

/// Evaluates the rules of the requested route, if it has any, and overrides the call's parameters.
///
/// # Errors
/// [`Rejection`] if the body cannot take the overrides, or its copy exceeds the memory budget.
pub(crate) fn apply(
    router: &Router,
    request @ CallRequest { arrival, caller, details }: &CallRequest,
    mut call: ParsedCall,
) -> Result<ParsedCall, Rejection> {
    let (routes, rules) = (caller.routes(), caller.rules());
    if rules.is_empty() {
        return Ok(call);
    }
    let name = routes.resolve(call.model());
    let configured = routes.pattern_of(name).map_or(name, base::ModelName::as_str);
    let is_allowed = || routes.find(name).is_some() && caller.principal().may_use_model(name);
    let Some(route) = rules.find(configured).filter(|_rules| is_allowed()) else {
        return Ok(call);
    };
    let chosen =
        RuleChoice { router, arrival, caller, call: &call, trace: &details.route_trace, route }.select();
    if let Some((chosen, resolved_route)) = &chosen {
        call = overrides::apply(router, request, call, &chosen.rule, resolved_route)?;
    }
    let applied = chosen.map(|(chosen, resolved_route)| (Arc::clone(&chosen.rule), resolved_route));
    call.set_rule_outcome(RuleOutcome { applied, all_targets: Arc::clone(&route.all_targets) });
    Ok(call)
}

/// Refuses a call that its rule denies, or leaves without a model.
///
/// # Errors
/// [`RouteError::Rule`] with the reason.
pub(crate) fn check(call: &ParsedCall) -> Result<(), RouteError> {
    let Some((rule, resolved_route)) = call.applied_rule().zip(call.rule_route()) else { return Ok(()) };
    let quality = rule.min_quality.filter(|_least| resolved_route.candidates().next().is_none());
    let refusal = rule.deny.clone().map(RuleRefusal::Denied).or_else(|| quality.map(RuleRefusal::Quality));
    refusal.map_or(Ok(()), |refusal| Err(RouteError::Rule(rule.name.clone(), refusal)))
}

/// Applies `min_quality` to the models that joined the route after its rule was chosen: substitutes and canaries.
///
/// # Errors
/// [`RouteError::Rule`] if none is left.
pub(super) fn retain_rated(left: &mut Candidates<'_>, call: &ParsedCall) -> Result<(), RouteError> {
    let Some((rule, targets)) = call.applied_rule().zip(call.rule_route()) else { return Ok(()) };
    let Some(least) = rule.min_quality else { return Ok(()) };
    let is_any = left.require(|candidate, ()| {
        let is_rated = candidate.model.policy.registry.quality >= Some(least)
            || targets.candidates().any(|target| target.index == candidate.index);
        (!is_rated).then_some(ExclusionReason::RuleQuality { least })
    });
    if is_any { Ok(()) } else { Err(RouteError::Rule(rule.name.clone(), RuleRefusal::Quality(least))) }
}

/// Removes the models at which the call could cost more than its rule allows.
///
/// # Errors
/// [`RouteError::Rule`] if none is left.
pub(super) fn retain_cheap(
    left: &mut Candidates<'_, CostBound>,
    call: &ParsedCall,
) -> Result<(), RouteError> {
    let Some((rule, limit)) = call.applied_rule().and_then(|rule| Some((rule, rule.max_cost?))) else {
        return Ok(());
    };
    let mut least = None;
    let is_any = left.require(|_candidate, bound| {
        least = least.into_iter().chain(bound.cost).min();
        let cost = bound.cost;
        cost.is_none_or(|cost| cost > limit).then_some(ExclusionReason::RuleCost { limit, cost })
    });
    if is_any { Ok(()) } else { Err(RouteError::Rule(rule.name.clone(), RuleRefusal::Cost(limit, least))) }
}

/// Describes [`ExclusionReason::RuleCost`].
pub(super) fn describe_cost(limit: NanoUsd, cost: Option<NanoUsd>) -> String {
    let dollars = settings::decimal::text;
    let cost = cost.map_or_else(|| "any amount".to_owned(), |cost| format!("${}", dollars(cost)));
    format!("the request could cost {cost}, above the rule's `max_cost` of ${}", dollars(limit))
}

/// The models to which the rules of the route `name` may send this caller's calls.
pub(crate) fn reachable_targets<'a>(
    caller: &'a Caller,
    name: &str,
) -> impl Iterator<Item = &'a Arc<ModelCandidate>> + use<'a> {
    let targets = caller.rules().find(name).into_iter().flat_map(|rules| rules.all_targets.candidates());
    targets.filter(move |candidate| is_reachable(caller, candidate))
}

/// Whether the caller's key and its tenant each reach a model without rules, through any name on their lists.
pub(super) fn is_reachable(caller: &Caller, candidate: &ModelCandidate) -> bool {
    let (snapshot, principal) = (caller.snapshot(), caller.principal());
    let leads_to_it = |name: &base::ModelName| {
        let resolved_route = caller.routes().find_unlisted(name.as_str());
        resolved_route.is_some_and(|resolved_route| {
            resolved_route.candidates().any(|other| other.index == candidate.index)
        })
    };
    let listed = || principal.definition(snapshot.catalog()).and_then(|key| key.models.as_ref());
    caller.routes().is_within_list(candidate)
        && (principal.may_use_model(candidate.model.name.as_str())
            || listed().is_some_and(|names| names.iter().any(leads_to_it)))
}

/// The choice of a rule for one call.
struct RuleChoice<'a, 'r> {
    router: &'a Router,
    arrival: &'a Arrival,
    caller: &'a Caller,
    call: &'a ParsedCall,
    trace: &'a RouteTrace,
    route: &'r ResolvedRules,
}

impl<'r> RuleChoice<'_, 'r> {
    fn select(&self) -> Option<(&'r ResolvedRule, Arc<ResolvedRoute>)> {
        let (trace, unmatched) = (self.trace, Cell::new(0_usize));
        let chosen = self.route.conditions.select(
            &CallFacts::new(self.router, self.arrival, self.caller, self.call),
            |index, verdict: Verdict| match verdict {
                Ok(is_match) => unmatched.set(unmatched.get() + usize::from(!is_match)),
                Err(error) => self.report_error(index, error),
            },
            |index| {
                let resolved = self.route.rules.get(index)?;
                Some((resolved, self.targets_of(resolved)?))
            },
        );
        // The names of rules that do not match may tell a client about other tenants.
        trace.step("rule", || match &chosen {
            Some((resolved, _resolved_route)) => {
                format!("{} applies; false conditions before it: {}", resolved.rule.name, unmatched.get())
            }
            None => format!("no rule applies; false conditions: {}", unmatched.get()),
        });
        let (resolved, resolved_route) = chosen?;
        let (route, rule) = (resolved_route.name().as_str(), resolved.rule.name.as_str());
        trace.record(|decision| {
            (decision.route, decision.rule) = (Some(route.to_owned()), Some(rule.to_owned()));
        });
        if !self.arrival.is_dry_run() {
            resolved.matches.get_or_init(|| self.router.node.metrics.rules.matches(route, rule)).inc();
        }
        Some((resolved, resolved_route))
    }

    fn report_error(&self, index: usize, error: EvalError) {
        let Some((resolved, compiled)) =
            self.route.rules.get(index).zip(self.route.conditions.rules().get(index))
        else {
            return;
        };
        let (route, rule) = (resolved.resolved_route.name().as_str(), resolved.rule.name.as_str());
        self.trace.step("rule", || format!("{rule} has no result: {}", compiled.describe(error)));
        let counter = resolved.errors.iter().zip(EvalError::REASONS).nth(error.reason());
        if let Some((counter, reason)) = counter.filter(|_counter| !self.arrival.is_dry_run()) {
            counter.get_or_init(|| self.router.node.metrics.rules.errors(route, rule, reason)).inc();
        }
    }

    /// The rule's targets that this call may use. `None` skips a rule whose own targets are all out of the caller's
    /// reach. A rule whose `min_quality` leaves none is not skipped, since the next rule would ignore that limit.
    fn targets_of(&self, resolved: &ResolvedRule) -> Option<Arc<ResolvedRoute>> {
        let (ResolvedRule { rule, resolved_route, below_quality, .. }, trace) = (resolved, self.trace);
        if rule.deny.is_some() {
            return Some(Arc::clone(resolved_route));
        }
        let barrier = |candidate: &ModelCandidate| {
            if rule.targets.is_empty() { None } else { self.barrier(candidate) }
        };
        if resolved_route.candidates().all(|candidate| barrier(candidate).is_some()) {
            trace.step("rule", || {
                let reasons = resolved_route.candidates().filter_map(|candidate| {
                    Some(format!("{}: {}", candidate.model.name, barrier(candidate)?))
                });
                format!("{} matches but is skipped ({})", rule.name, reasons.collect::<Vec<_>>().join("; "))
            });
            return None;
        }
        let exclusion = |candidate: &ModelCandidate| {
            let least = rule.min_quality.filter(|_least| below_quality.contains(&candidate.model.name));
            barrier(candidate).or_else(|| least.map(|least| ExclusionReason::RuleQuality { least }))
        };
        if resolved_route.candidates().all(|candidate| exclusion(candidate).is_none()) {
            return Some(Arc::clone(resolved_route));
        }
        let keeps = |candidate: &ModelCandidate| {
            exclusion(candidate).inspect(|reason| trace.exclude(candidate, reason)).is_none()
        };
        Some(Arc::new(resolved_route.retaining(keeps)))
    }

    /// The reason why no rule may send this call to a model.
    fn barrier(&self, candidate: &ModelCandidate) -> Option<ExclusionReason> {
        let (operation, residency) = (self.call.operation(), self.caller.residency());
        if !is_reachable(self.caller, candidate) {
            Some(ExclusionReason::KeyModels)
        } else if residency.regions().is_some() && !candidate.is_within(residency) {
            Some(ExclusionReason::Residency)
        } else if !candidate.model.operations.contains(&operation) {
            Some(ExclusionReason::Operation(operation))
        } else {
            self.is_other_space(candidate).then_some(ExclusionReason::EmbeddingSpace)
        }
    }

    /// Whether a call for embeddings would get vectors that are not comparable with those of the route's own targets.
    fn is_other_space(&self, candidate: &ModelCandidate) -> bool {
        let own = || {
            let resolved_route =
                self.caller.routes().find_unlisted(self.route.all_targets.name().as_str())?;
            resolved_route.candidates().find(|own| own.model.operations.contains(&Operation::Embeddings))
        };
        self.call.operation() == Operation::Embeddings
            && own().is_some_and(|own| own.model.embedding_space() != candidate.model.embedding_space())
    }
}
