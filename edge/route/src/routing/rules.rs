//! Selects the rule of a call's route, and applies its actions.
//!
//! [`apply`] runs as soon as the body is parsed, so that token counting, the checks of provider ids and the stale cache
//! all see the rule's targets and parameters. A denial waits for [`check`], because the retry of an idempotent call
//! gets its first response whatever the rules say now.

pub mod confinement;
mod facts;
pub mod moderation;
mod overrides;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use base::{Code, Name, NanoUsd};
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute};
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use edge_front::snapshot::rules::{ResolvedRule, ResolvedRules};
use rules::{EvalError, Variable, Verdict};
use wire::catalog::Operation;
use wire::catalog::policy::rule::RuleException;

use super::filters::{Candidates, ExclusionReason};
use super::{RouteError, Router};
use crate::arrival::Arrival;
use crate::convert::rule::RuleOutcome;
use crate::convert::{ParsedCall, large};
use crate::destination::{self, Approach, Denial, Scenario, Sender};
use crate::request::CallRequest;
use crate::route_trace::RouteTrace;
use facts::CallFacts;

/// The reason why a rule rejects a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleRefusal {
    /// With the operator's message, and the reason if the condition has no result.
    Denied(String, Option<String>),
    /// The call may use none of the rule's targets.
    NoTarget,
    /// The rule confines calls, and its condition could not be evaluated.
    Undecided,
    /// A guardrail's moderation model is at a provider.
    Moderation,
    Quality(u8),
    /// The limit, and the lowest bound among the models that have one.
    Cost(NanoUsd, Option<NanoUsd>),
}

impl RuleRefusal {
    pub fn into_rejection(self, rule: &Name) -> Rejection {
        let dollars = settings::decimal::text;
        let message = match self {
            Self::Denied(message, None) => format!("The routing rule {rule} denies this request: {message}"),
            Self::Denied(message, Some(reason)) => {
                format!("The routing rule {rule} denies this request, because {reason}: {message}")
            }
            Self::NoTarget => format!(
                "The routing rule {rule} keeps this request to its own targets, and none of them may serve it. Ask your operator; `portolan routes test` shows why."
            ),
            Self::Undecided => format!(
                "The routing rule {rule} decides where this request may go, and could not be evaluated. Shorten the request, or ask your operator."
            ),
            Self::Moderation => format!(
                "The routing rule {rule} keeps this request from providers, and a guardrail would send it to a provider's moderation model. Ask your operator to use another model, or to give the rule `exceptions: [moderation]`."
            ),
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
pub async fn apply(
    router: &Router,
    request: &CallRequest,
    mut call: Box<ParsedCall>,
) -> Result<Box<ParsedCall>, Rejection> {
    let verdicts = evaluate_large(router, request, &call).await;
    let trace = Some(&request.details.route_trace);
    let outcome = choose(router, &request.arrival, &request.caller, &call, trace, verdicts.as_deref());
    if let Some((rule, resolved_route)) = outcome.as_ref().and_then(|outcome| outcome.applied.as_ref()) {
        call = overrides::apply(router, request, call, rule, resolved_route).await?;
    }
    call.set_rule_outcome(outcome);
    Ok(call)
}

/// Evaluates the rules of the requested route; `None` if it has none, or the caller may not request it.
pub(super) fn select(
    router: &Router,
    arrival: &Arrival,
    caller: &Caller,
    call: &ParsedCall,
    trace: &RouteTrace,
) -> Option<RuleOutcome> {
    choose(router, arrival, caller, call, Some(trace), None)
}

/// The rules of the requested route, if the caller may request it.
fn rules_of<'a>(caller: &'a Caller, call: &ParsedCall) -> Option<&'a Arc<ResolvedRules>> {
    let routes = caller.routes();
    let rules = Some(caller.rules()).filter(|rules| !rules.is_empty())?;
    let name = routes.resolve(call.model());
    let route = rules.find(routes.pattern_of(name).map_or(name, base::ModelName::as_str))?;
    destination::find_name(caller, name).ok()?;
    Some(route)
}

/// Without a `trace`, the choice is a preview, and counts in no metric. `verdicts` are those of [`evaluate_large`].
fn choose(
    router: &Router,
    arrival: &Arrival,
    caller: &Caller,
    call: &ParsedCall,
    trace: Option<&RouteTrace>,
    verdicts: Option<&[Verdict]>,
) -> Option<RuleOutcome> {
    let route = rules_of(caller, call)?;
    let is_counted = trace.is_some() && !arrival.is_dry_run();
    let untraced = RouteTrace::default();
    let trace = trace.unwrap_or(&untraced);
    let choice =
        RuleChoice { router, arrival, caller, call, trace, route, is_counted, undecided: Cell::new(None) };
    let applied = choice.select(verdicts).map(|(chosen, targets)| (Arc::clone(&chosen.rule), targets));
    Some(RuleOutcome {
        applied,
        undecided: choice.undecided.take(),
        all_targets: Arc::clone(&route.all_targets),
    })
}

/// Refuses a call that its rule denies, or leaves without a model.
///
/// # Errors
/// [`RouteError::Rule`] with the reason.
pub fn check(call: &ParsedCall) -> Result<(), RouteError> {
    let Some((rule, resolved_route)) = call.applied_rule().zip(call.rule_route()) else { return Ok(()) };
    let refusal = match &rule.deny {
        Some(message) => RuleRefusal::Denied(message.clone(), call.undecided_condition().map(str::to_owned)),
        None if call.undecided_condition().is_some() => RuleRefusal::Undecided,
        None if resolved_route.candidates().next().is_some() => return Ok(()),
        None => rule.min_quality.map_or(RuleRefusal::NoTarget, RuleRefusal::Quality),
    };
    Err(RouteError::Rule(rule.name.clone(), refusal))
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

/// The choice of a rule for one call.
struct RuleChoice<'a, 'r> {
    router: &'a Router,
    arrival: &'a Arrival,
    caller: &'a Caller,
    call: &'a ParsedCall,
    trace: &'a RouteTrace,
    route: &'r ResolvedRules,
    /// Whether matches and errors count in the metrics.
    is_counted: bool,
    /// Set if the chosen rule won although a condition has no result: the reason.
    undecided: Cell<Option<String>>,
}

impl<'r> RuleChoice<'_, 'r> {
    fn select(&self, verdicts: Option<&[Verdict]>) -> Option<(&'r ResolvedRule, Arc<ResolvedRoute>)> {
        let trace = self.trace;
        let unmatched = Cell::new(0_usize);
        let conditions = &self.route.conditions;
        let failed = Cell::new(None);
        let enclosing = RefCell::new(Vec::new());
        let observe = |index: usize, verdict: Verdict| match verdict {
            Ok(is_match) => unmatched.set(unmatched.get() + usize::from(!is_match)),
            Err(error) => {
                failed.set(Some((index, error)));
                if conditions.rules().get(index).is_some_and(|compiled| compiled.descendants() > 0) {
                    enclosing.borrow_mut().push((index, error));
                }
                self.report_error(index, error);
            }
        };
        let accept = |index: usize| {
            let resolved = self.route.rules.get(index)?;
            let reason = enclosing.borrow().iter().copied().chain(failed.get()).find_map(|(at, error)| {
                let compiled = conditions.rules().get(at)?;
                (index <= at + compiled.descendants()).then(|| compiled.describe(error))
            });
            if reason.is_some() {
                self.undecided.set(reason);
                return Some((resolved, Arc::clone(&resolved.resolved_route)));
            }
            Some((resolved, self.targets_of(resolved)?))
        };
        let chosen = match verdicts {
            Some(verdicts) => conditions.select_again(verdicts, observe, accept),
            None => conditions.select(
                &CallFacts::new(self.router, self.arrival, self.caller, self.call),
                observe,
                accept,
            ),
        };
        // The names of rules that do not match may tell a client about other tenants.
        trace.step("rule", || match &chosen {
            Some((resolved, _resolved_route)) => {
                format!("{} applies; false conditions before it: {}", resolved.rule.name, unmatched.get())
            }
            None => format!("no rule applies; false conditions: {}", unmatched.get()),
        });
        let (resolved, resolved_route) = chosen?;
        let route = resolved_route.name().as_str();
        let rule = resolved.rule.name.as_str();
        trace.record(|decision| {
            (decision.route, decision.rule) = (Some(route.to_owned()), Some(rule.to_owned()));
        });
        if self.is_counted {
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
        let route = resolved.resolved_route.name().as_str();
        let rule = resolved.rule.name.as_str();
        self.trace.step("rule", || format!("{rule} has no result: {}", compiled.describe(error)));
        let counter = resolved.errors.iter().zip(EvalError::REASONS).nth(error.reason());
        if let Some((counter, reason)) = counter.filter(|_counter| self.is_counted) {
            counter.get_or_init(|| self.router.node.metrics.rules.errors(route, rule, reason)).inc();
        }
    }

    /// The rule's targets that this call may use. `None` skips a rule that allows it and whose own targets are all out of
    /// the caller's reach. A rule whose `min_quality` leaves none is not skipped, since the next would ignore that limit.
    fn targets_of(&self, resolved: &ResolvedRule) -> Option<Arc<ResolvedRoute>> {
        let (ResolvedRule { rule, resolved_route, below_quality, .. }, trace) = (resolved, self.trace);
        if rule.deny.is_some() {
            return Some(Arc::clone(resolved_route));
        }
        let barrier = |candidate: &Arc<ModelCandidate>| {
            if rule.targets.is_empty() { None } else { self.barrier(resolved_route, candidate) }
        };
        if rule.allows(RuleException::NextRule)
            && resolved_route.candidates().all(|candidate| barrier(candidate).is_some())
        {
            trace.step("rule", || {
                let reasons = resolved_route.candidates().filter_map(|candidate| {
                    Some(format!("{}: {}", candidate.model.name, barrier(candidate)?))
                });
                format!("{} matches but is skipped ({})", rule.name, reasons.collect::<Vec<_>>().join("; "))
            });
            return None;
        }
        let exclusion = |candidate: &Arc<ModelCandidate>| {
            let least = rule.min_quality.filter(|_least| below_quality.contains(&candidate.model.name));
            barrier(candidate).or_else(|| least.map(|least| ExclusionReason::Denied(Denial::Quality(least))))
        };
        if resolved_route.candidates().all(|candidate| exclusion(candidate).is_none()) {
            return Some(Arc::clone(resolved_route));
        }
        let keeps = |candidate: &Arc<ModelCandidate>| {
            exclusion(candidate).inspect(|reason| trace.exclude(candidate, reason)).is_none()
        };
        Some(Arc::new(resolved_route.retaining(keeps)))
    }

    /// The reason why no rule may send this call to a model.
    fn barrier(&self, targets: &ResolvedRoute, model: &Arc<ModelCandidate>) -> Option<ExclusionReason> {
        let Self { caller, call, .. } = *self;
        let name = caller.routes().resolve(call.model());
        let sender = Sender { caller, name, scenario: Scenario::Exempt, call: Some(call) };
        match sender.check(model, Approach::new(targets, ModelRole::RuleTarget, model)) {
            Err(denial @ (Denial::Unlisted(_) | Denial::Residency | Denial::Operation(_))) => {
                Some(ExclusionReason::Denied(denial))
            }
            // Other denials do not skip a rule. Routing finds them again.
            Ok(_) | Err(_) => self.is_other_space(model).then_some(ExclusionReason::EmbeddingSpace),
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

/// The verdicts up to the first match that cannot be skipped. `None` if they are quick to compute, or a job is lost.
async fn evaluate_large(router: &Router, request: &CallRequest, call: &ParsedCall) -> Option<Vec<Verdict>> {
    let len = Some(call.client_body().len()).filter(|len| *len > runtime::MAX_INLINE_BYTES)?;
    let host = &router.node.host;
    let conditions = &rules_of(&request.caller, call)?.conditions;
    let mut tokens = None;
    if conditions.reads_variable(Variable::PromptTokens) && large::is_large(call.client_json()) {
        let estimating = host.compute_if_large(len, call.text_estimator());
        tokens = Some(estimating.await.ok()?);
    } else if !conditions.reads_body() {
        return None;
    }
    let facts = conditions.copy_facts(
        &CallFacts::new(router, &request.arrival, &request.caller, call).with_tokens(tokens),
        call.client_body().clone(),
    );
    let conditions = Arc::clone(conditions);
    let evaluating = host.compute_if_large(len, move || {
        let mut verdicts = Vec::new();
        let _last = conditions.select(
            &facts,
            |_index, verdict| verdicts.push(verdict),
            |index| conditions.rules().get(index).filter(|one| !one.rule.allows(RuleException::NextRule)),
        );
        verdicts
    });
    evaluating.await.ok()
}
