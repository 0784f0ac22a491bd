//! Assigns a call to an arm of each rollout on its route. In the canary's arm, the canary goes just before the baseline,
//! so the filters and the hold cover both.

mod subject;

use std::sync::Arc;

use base::{Code, ModelName};
use canary::{Assignment, Subject};
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute, RouteTable};
use edge_front::snapshot::rollouts::RolloutTracker;
use wire::catalog::rollout::CanaryRollout;
use wire::rollout::Arm;

use super::{CallRoute, RouteError, RoutingContext};
use crate::destination::Approach;

/// A call's place in one rollout.
#[derive(Clone, Debug)]
pub struct RolloutCall {
    pub tracker: Arc<RolloutTracker>,
    pub rollout: Arc<CanaryRollout>,
    pub assignment: Assignment,
    /// The indices of the two models.
    pub baseline: usize,
    pub canary: usize,
    notes: subject::ArmNotes,
}

impl RolloutCall {
    /// The index of the arm's own model.
    pub const fn model(&self) -> usize {
        match self.assignment.arm {
            Arm::Baseline => self.baseline,
            Arm::Canary => self.canary,
        }
    }

    /// Whether an attempt at this model makes the call a part of the rollout.
    pub const fn involves(&self, model: usize) -> bool {
        model == self.baseline || model == self.model()
    }
}

/// The rollouts whose baseline is in `resolved_route` and within their scope, each with that baseline.
fn applicable(
    resolved_route: &ResolvedRoute,
) -> impl Iterator<Item = (&Arc<ModelCandidate>, &Arc<CanaryRollout>)> {
    let all = resolved_route
        .candidates()
        .flat_map(|model| model.model.policy.rollouts.iter().map(move |rollout| (model, rollout)));
    all.filter(move |(baseline, rollout)| match resolved_route.target_of(baseline) {
        Some(target) => {
            rollout.scope.as_ref().is_none_or(|scope| scope == resolved_route.name() || scope == target)
        }
        // A conditional substitute. If the route has the canary, that has failed or has conditions of its own.
        None => rollout.scope.is_none() && !has_model(resolved_route, &rollout.canary),
    })
}

/// Whether a model of the route or of its fallback is the baseline of a rollout.
fn has_rollouts(resolved_route: &ResolvedRoute) -> bool {
    resolved_route.candidates().any(|candidate| !candidate.model.policy.rollouts.is_empty())
        || resolved_route.last_resort().is_some_and(|fallback| has_rollouts(fallback))
}

fn has_model(resolved_route: &ResolvedRoute, name: &ModelName) -> bool {
    resolved_route.candidates().any(|candidate| candidate.model.name == *name)
}

/// A copy of `resolved_route` and its fallback with every canary that some user may get; `None` if there is none.
pub fn with_canaries(resolved_route: &ResolvedRoute, models: &RouteTable) -> Option<ResolvedRoute> {
    if !has_rollouts(resolved_route) {
        return None;
    }
    let extended =
        applicable(resolved_route).fold(None, |extended: Option<ResolvedRoute>, (baseline, rollout)| {
            let route = extended.as_ref().unwrap_or(resolved_route);
            let canary = models.model(rollout.canary.as_str());
            canary.and_then(|canary| route.with_model_before(canary, &baseline.model.name)).or(extended)
        });
    match resolved_route.last_resort().and_then(|fallback| with_canaries(fallback, models)) {
        Some(fallback) => Some(extended.unwrap_or_else(|| resolved_route.clone()).with_last_resort(fallback)),
        None => extended,
    }
}

/// Routes a call over `resolved_route`, the fallback of the route that has `failed`, with the canaries of the call's user.
///
/// # Errors
/// [`RouteError`] if the call has no target.
pub fn route_fallback(
    resolved_route: &Arc<ResolvedRoute>,
    failed: &CallRoute,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let (with_canaries, rollouts) = assign(resolved_route, Some(&*failed.resolved_route), context);
    let mut route =
        super::route_over(with_canaries.as_ref().unwrap_or(resolved_route), ModelRole::LastResort, context)?;
    route.rollouts = rollouts;
    Ok(route)
}

/// Returns the offer with the call's canaries, if it gets any, and its place in each rollout. A rollout is left out if
/// one of its models is in the `failed` route, because the call would bias the comparison.
pub(super) fn assign(
    resolved_route: &ResolvedRoute,
    failed: Option<&ResolvedRoute>,
    context: &RoutingContext<'_>,
) -> (Option<Arc<ResolvedRoute>>, Vec<RolloutCall>) {
    if !has_rollouts(resolved_route) {
        return (None, Vec::new());
    }
    let snapshot = context.caller.snapshot();
    let trace = context.trace;
    let mut extended = None::<ResolvedRoute>;
    let mut calls = Vec::<RolloutCall>::new();
    for (baseline, rollout) in applicable(resolved_route) {
        let found =
            snapshot.rollouts().of(rollout).zip(context.caller.routes().model(rollout.canary.as_str()));
        let Some((tracker, canary)) =
            found.filter(|_| calls.iter().all(|call| call.baseline != baseline.index))
        else {
            continue;
        };
        if failed.is_some_and(|route| [baseline, canary].iter().any(|one| has_model(route, &one.model.name)))
        {
            continue;
        }
        // A call that the canary may not get takes no part in either arm.
        if let Err(denial) = context.sender().check(canary, Approach::to_canary(resolved_route, baseline)) {
            trace.step("rollout", || format!("The canary of {} is left out: {denial}.", rollout.name));
            continue;
        }
        if tracker.is_stopped() {
            trace.step("rollout", || format!("This edge has aborted rollout {}.", rollout.name));
            continue;
        }
        let (subject, assignment, notes) = subject::assign(rollout, context);
        if assignment.arm == Arm::Canary {
            extended =
                extended.as_ref().unwrap_or(resolved_route).with_model_before(canary, &baseline.model.name);
        }
        trace.step("rollout", || describe(rollout, baseline, assignment, subject));
        trace.record(|decision| {
            decision.rollout.get_or_insert_with(|| rollout.name.to_string());
            decision.arm.get_or_insert_with(|| assignment.arm.as_str().to_owned());
        });
        let tracker = Arc::clone(tracker);
        let rollout = Arc::clone(rollout);
        calls.push(RolloutCall {
            tracker,
            rollout,
            assignment,
            notes,
            baseline: baseline.index,
            canary: canary.index,
        });
    }
    (extended.map(Arc::new), calls)
}

fn describe(
    rollout: &CanaryRollout,
    baseline: &ModelCandidate,
    assignment: Assignment,
    subject: Subject,
) -> String {
    let why = match subject {
        _ if rollout.is_promoted => "since its promotion",
        _ if !assignment.is_random => "for this tenant",
        Subject::EndUser(_) => "for this end user",
        Subject::Conversation(_) => "for this conversation",
        Subject::Request(_) => "for this request",
    };
    let name = &rollout.name;
    let canary = &rollout.canary;
    let baseline = &baseline.model.name;
    match assignment.arm {
        Arm::Canary => format!("Rollout {name} tries {canary} before {baseline} {why}."),
        Arm::Baseline => format!("Rollout {name} keeps {baseline} {why}."),
    }
}

impl CallRoute {
    /// Records what later calls need to find their arms. Only the first attempt has anything to record.
    pub fn record_arms(&mut self, router: &super::Router) {
        for call in &mut self.rollouts {
            std::mem::take(&mut call.notes).record(router, &call.rollout, call.assignment.arm);
        }
    }

    /// The rollout that an attempt at `model` takes part in.
    pub fn rollout_at(&self, model: &ModelCandidate) -> Option<&RolloutCall> {
        self.rollouts.iter().find(|call| call.involves(model.index))
    }

    pub fn has_canary(&self) -> bool {
        self.rollouts.iter().any(|call| call.assignment.arm == Arm::Canary)
    }

    /// Whether the filters, limits and budgets have left the model of this index.
    pub fn has_model(&self, index: usize) -> bool {
        self.bounds.iter().any(|(model, _bound)| *model == index)
    }

    /// The baseline of `model`, if that is an unproven canary of this call and the baseline is left.
    pub(super) fn baseline_behind(&self, model: usize) -> Option<usize> {
        let mut unproven = self.rollouts.iter().filter(|call| !call.rollout.is_promoted);
        let call = unproven.find(|call| call.assignment.arm == Arm::Canary && call.canary == model)?;
        self.has_model(call.baseline).then_some(call.baseline)
    }

    /// If an unproven canary has `failed`, makes its baseline the next model and returns true. That retry is outside the
    /// retry policy and budget, and follows even a 400: without the rollout, it would have been the first attempt.
    pub fn fall_back_to_baseline(&mut self, failed: &ModelCandidate, code: Code) -> bool {
        let Some(baseline) = self.baseline_behind(failed.index) else { return false };
        if base::mutant!(CanaryWithoutFailover) {
            self.bounds.retain(|(model, _bound)| *model != baseline);
            return false;
        }
        let falls_back = !matches!(code, Code::CallerGone | Code::DeadlineExceeded)
            && !self.failed_canaries.contains(&failed.index);
        if falls_back {
            self.failed_canaries.push(failed.index);
            self.demoted.push(failed.index);
            // The canary's failure may differ from the condition under which a substitute was reached.
            self.gate.release(baseline);
        }
        falls_back
    }
}
