//! Adds a tenant's substitutes to a call's route, and releases them when their condition is met.
//!
//! Substitutes pass the same filters as the route's own models, and the call's hold covers them.

use std::sync::Arc;

use base::{BudgetId, Code};
use edge_core::bound::CostBound;
use edge_core::plan::{ResolvedRoute, SubstituteGate};
use edge_core::retry::FailedAttempt;
use edge_front::identity::Caller;
use edge_front::snapshot::resolutions::{ExtendedRoute, extend_route};
use wire::catalog::policy::SubstituteWhen;

use super::filters::ExclusionReason;
use super::{CallRoute, RouteError, RoutingContext};
use crate::convert::ParsedCall;
use crate::route_trace::RouteTrace;

/// The call's route with every model that its wildcard match and its tenant's substitutes add, for the stages before
/// routing. `None` if they add nothing.
pub fn extended_route(caller: &Caller, call: &ParsedCall) -> Option<Arc<ResolvedRoute>> {
    extend(caller, call).ok().flatten()
}

/// Extends the targets that the call's rule leaves, or else those of its name.
pub(super) fn extend(caller: &Caller, call: &ParsedCall) -> ExtendedRoute {
    match call.rule_route() {
        Some(targets) => extend_route(caller.routes(), caller.principal(), call.model(), targets),
        None => caller.resolve(call.model()).map_or(Ok(None), |resolution| resolution.extended.clone()),
    }
}

/// Records the substitutes of a route.
pub(super) fn record(route: &ResolvedRoute, trace: &RouteTrace) {
    if !trace.is_recording() {
        return;
    }
    let gate = route.substitute_gate();
    for model in route.candidates().filter(|model| route.is_substitute(model)) {
        let when = if gate.is_conditional(model.index) {
            "if the route's own models cannot serve"
        } else {
            "always"
        };
        trace.step("substitute", || format!("{} is a substitute, used {when}", model.model.name));
    }
}

/// Like [`super::route_over`], but if no model can serve, the error is about the route's own models.
///
/// # Errors
/// [`RouteError`] if the call has no target.
pub(super) fn route_over(
    resolved_route: &Arc<ResolvedRoute>,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let routed = super::route_over(resolved_route, context.target_role(), context);
    let can_serve = |route: &CallRoute| route.bounds.iter().any(|(model, _)| route.gate.admits(*model, None));
    if routed.as_deref().is_ok_and(can_serve) {
        return routed;
    }
    resolved_route
        .without_conditional_substitutes()
        .map_or(routed, |own| super::route_over(&Arc::new(own), context.target_role(), context))
}

/// The gate of a call whose filters have left the models in `bounds`.
pub(super) fn gate(resolved_route: &ResolvedRoute, bounds: &[(usize, CostBound)]) -> SubstituteGate {
    let mut gate = resolved_route.substitute_gate();
    if bounds.iter().all(|(model, _bound)| gate.is_conditional(*model)) {
        gate.meet(SubstituteWhen::Failing);
    }
    gate
}

impl CallRoute {
    /// Releases the substitutes for the `reason` for which `models` are being removed.
    pub(super) fn release_for(&mut self, models: &[usize], reason: &ExclusionReason) {
        let condition = match reason {
            ExclusionReason::ModelLimit => SubstituteWhen::Limited,
            ExclusionReason::Budget(_) | ExclusionReason::HoldNotRenewed => SubstituteWhen::OutOfBudget,
            _other => SubstituteWhen::Failing,
        };
        if models.iter().any(|model| self.gate.admits(*model, None)) {
            self.gate.meet(condition);
        }
    }

    /// Releases the substitutes for the kind of a failure.
    pub const fn release_substitutes(&mut self, failed: &FailedAttempt) {
        self.gate.meet(match failed.code {
            Code::ClientCredentialLimited
            | Code::UpstreamRateLimited
            | Code::RateLimited
            | Code::QueueFull => SubstituteWhen::Limited,
            Code::ModelOverloaded if !failed.reached_upstream => SubstituteWhen::Limited,
            _other => SubstituteWhen::Failing,
        });
    }

    /// Lowers the hold under a budget that cannot pay it, by removing the most expensive models: substitutes that are
    /// not needed yet, an unproven canary, or models that have a cheaper substitute for this case. Returns whether it did.
    pub fn economize(&mut self, budget: BudgetId) -> bool {
        let Some(payer) = self.payers.iter().find(|payer| payer.id() == budget) else { return false };
        let amounts = self.bounds.iter().map(|(model, bound)| {
            (*model, bound.hold(&payer.budget).filter(|_amount| payer.pays_for(*model)))
        });
        let most = amounts.clone().filter_map(|(_model, amount)| amount).max();
        let (dearest, cheaper): (Vec<_>, Vec<_>) = amounts.partition(|(_model, amount)| *amount == most);
        let dearest: Vec<_> = dearest.into_iter().map(|(model, _amount)| model).collect();
        let has_cheaper_baseline =
            |model| self.baseline_behind(model).is_some_and(|baseline| !dearest.contains(&baseline));
        let is_unused =
            dearest.iter().all(|model| !self.gate.admits(*model, None) || has_cheaper_baseline(*model));
        let replaces = |(model, _amount): &(usize, _)| {
            self.gate.is_conditional(*model) && self.gate.admits(*model, Some(SubstituteWhen::OutOfBudget))
        };
        let is_possible = !cheaper.is_empty() && (is_unused || cheaper.iter().any(replaces));
        if is_possible {
            let reason = ExclusionReason::Budget(payer.budget.name.clone());
            self.exclude_models(&dearest, &reason);
            self.downgrade.substitute |= !is_unused;
        }
        is_possible
    }
}
