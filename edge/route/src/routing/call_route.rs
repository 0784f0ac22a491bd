//! The result of routing: the targets that a call has left, which shrink with admission and with each failure.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base::{Amount, BudgetId, Name, RegionName, Tokens, WallMs};
use edge_core::bound::{CallSize, CostBound};
use edge_core::plan::{
    FailoverPlan, FailureCause, ModelCandidate, NodeLinks, ResolvedRoute, RouteTable, SubstituteGate,
    TargetAttempt, UpstreamPath,
};
use edge_core::score::learned::LearningContext;
use edge_front::ingress::headers;
use edge_front::snapshot::budgets::PayingBudget;
use edge_link::regions::SteeringContext;
use http::{HeaderMap, HeaderName, HeaderValue};
use wire::call::CallTail;
use wire::catalog::policy::SubstituteWhen;
use wire::catalog::policy::lifecycle::{Lifecycle, ModelStatus};

use super::bound_at;
use super::downgrade::{Downgrade, DowngradeKinds};
use super::filters::ExclusionReason;
use super::scores::ScoreContext;
use crate::convert::ParsedCall;
use crate::destination::PermittedModels;
use crate::route_trace::RouteTrace;

/// RFC 9745.
const DEPRECATION: HeaderName = HeaderName::from_static("deprecation");

/// RFC 8594.
const SUNSET: HeaderName = HeaderName::from_static("sunset");

/// The last second of the year 9999, after which there is no HTTP date.
const MAX_DATE_S: u64 = 253_402_300_799;

/// One call's remaining targets, with its cost bounds and paying budgets.
#[derive(Debug)]
pub struct CallRoute {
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
    pub downgrade: DowngradeKinds,
    pub(super) is_last_resort: bool,
    /// Whether the last resort is tried first, because all targets hang.
    pub skips_hung: bool,
    /// The targets that may be due for a probe.
    pub doubted: Vec<super::DoubtedTarget>,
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
    pub(super) failed_keys: Vec<(Name, Name)>,
    pub(super) issuers: super::issuers::IssuerState,
}

impl CallRoute {
    /// The amount that each budget must hold: its worst case over the models that it pays for.
    pub fn hold_amounts(&self) -> Vec<(BudgetId, Amount)> {
        let priced = if base::mutant!(FirstModelHeld) { 1 } else { self.bounds.len() };
        let most = |payer: &PayingBudget| {
            let paid = self.bounds.iter().filter(|(model, _)| payer.pays_for(*model));
            paid.take(priced).filter_map(|(_, bound)| bound.hold(&payer.budget)).max()
        };
        self.payers.iter().filter_map(|payer| Some((payer.id(), most(payer)?))).collect()
    }

    /// The models that are left.
    pub fn models(&self) -> impl Iterator<Item = &wire::catalog::Model> {
        self.resolved_route
            .candidates()
            .filter(|candidate| self.may_use(candidate))
            .map(|candidate| &candidate.model)
    }

    /// The cost bound at each model that is left.
    pub fn bounds(&self) -> impl Iterator<Item = &CostBound> + Clone {
        self.bounds.iter().map(|(_model, bound)| bound)
    }

    /// The call's likely tokens at the model where they are highest.
    pub fn likely_tokens(&self) -> u64 {
        self.bounds.iter().map(|(_model, bound)| bound.likely_tokens()).max().unwrap_or_default()
    }

    /// The first model to try, skipping the `limited` ones; `None` if none is reachable.
    pub fn first(&self, links: &NodeLinks, limited: &[usize]) -> Option<Arc<ModelCandidate>> {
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
    pub const fn has_choice(&self) -> bool {
        self.has_choice
    }

    pub fn exclude_models(&mut self, models: &[usize], reason: &ExclusionReason) {
        self.release_for(models, reason);
        self.bounds.retain(|(model, _bound)| !models.contains(model));
        self.trace_removed(|| reason.clone());
    }

    pub fn payers(&self) -> &[PayingBudget] {
        &self.payers
    }

    /// Removes the models that a refusing budget pays for, if others remain. Returns whether it did.
    pub fn exclude_budget(&mut self, budget: BudgetId) -> bool {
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
    pub fn apply_downgrade(&mut self, call: &ParsedCall, downgrade: &Downgrade) {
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
    pub const fn is_downgraded(&self) -> bool {
        self.is_downgraded
    }

    /// The fallback for when every target has failed.
    pub fn fallback_model(&self) -> Option<&Arc<ResolvedRoute>> {
        self.resolved_route.last_resort()
    }

    /// Recomputes the cost bounds for the call's current features and an optional smaller cap.
    pub fn recompute_bounds(&mut self, call: &ParsedCall, cap: Option<Tokens>) {
        self.replace_bounds(call, cap, |_model, _old, _new| true);
    }

    /// Computes each model's bound with `cap`, and takes it if `is_wanted` given the model's index and both bounds.
    pub fn replace_bounds(
        &mut self,
        call: &ParsedCall,
        cap: Option<Tokens>,
        mut is_wanted: impl FnMut(usize, &CostBound, &CostBound) -> bool,
    ) {
        for (model, bound) in self.bounds.bounds_mut() {
            let candidate = self.resolved_route.candidates().find(|candidate| candidate.index == *model);
            let Some(candidate) = candidate else { continue };
            let is_paid = call.has_cost_limit() || self.payers.iter().any(|payer| payer.pays_for(*model));
            let size = CallSize { budget_cap: cap, ..call.size(&candidate.model) };
            let new = CostBound::of(&size, call.operation(), &candidate.model, is_paid, self.at);
            if is_wanted(*model, bound, &new) {
                *bound = new;
            }
        }
    }

    /// The remaining models that `payer` pays for.
    pub fn paid_by<'a>(&'a self, payer: &'a PayingBudget) -> impl Iterator<Item = &'a Arc<ModelCandidate>> {
        self.resolved_route.candidates().filter(|model| self.may_use(model) && payer.pays_for(model.index))
    }

    /// Whether an event stream was asked for.
    pub const fn stream(&self) -> bool {
        self.stream
    }

    /// The properties of the call that scores depend on.
    pub const fn score_context(&self) -> ScoreContext {
        ScoreContext { is_measured: self.is_measured, stream: self.stream, learning: self.learning }
    }

    /// The inputs for steering among regions.
    pub const fn steering_context(&self) -> &SteeringContext {
        &self.steering_context
    }

    pub(super) fn may_use(&self, candidate: &ModelCandidate) -> bool {
        self.bounds.iter().any(|(index, _)| *index == candidate.index)
    }

    /// The call's size and cost bound at a model of this route.
    pub fn bound(&self, candidate: &ModelCandidate) -> Option<&CostBound> {
        bound_at(&self.bounds, candidate)
    }

    /// Records a failed attempt, so that the culprit is skipped.
    pub fn failed(&mut self, attempt: &TargetAttempt, culprit: FailureCause) {
        self.plan.record_failure(attempt, culprit);
        // A slow model is better than a second failure.
        self.demoted.clone_from(&self.in_outage);
    }

    /// The attempts that may follow the next one at this model; `None` if the model sets no limit.
    pub fn retries_left(&self, candidate: &ModelCandidate) -> Option<u8> {
        let retries = candidate.model.policy.registry.retries?;
        Some(retries.saturating_sub(u8::try_from(self.attempts_at(candidate)).unwrap_or(u8::MAX)))
    }

    /// Counts the upstream attempts in a failed call's `tail`, and removes the model if it allows no more.
    pub fn count_attempts(&mut self, candidate: &ModelCandidate, tail: &CallTail) {
        let Some(retries) = candidate.model.policy.registry.retries else { return };
        // A node that was lost reports no hops.
        let made = tail.hops.len().max(tail.reached_upstream.into());
        self.attempted.extend(std::iter::repeat_n(candidate.index, made));
        if self.attempts_at(candidate) > usize::from(retries) {
            self.bounds.retain(|(model, _bound)| *model != candidate.index);
        }
    }

    fn attempts_at(&self, candidate: &ModelCandidate) -> usize {
        self.attempted.iter().filter(|model| **model == candidate.index).count()
    }

    /// Leaves the paths to one model, after its attempts in `cut` failed during their responses. Each comes with whether
    /// its node was lost. Paths that failed before the stream began are open again: they may have been merely full.
    pub fn keep_model(&mut self, cut: &[(TargetAttempt, bool)], failed_replicas: &[Name], links: &NodeLinks) {
        let Some((last, _is_lost)) = cut.last() else { return };
        self.bounds.retain(|(model, _bound)| *model == last.candidate.index);
        self.has_choice = false;
        self.demoted.clear();
        // A receipt names one provider, which must have served all of the stream or none.
        self.plan.restart_like(last);
        for (attempt, _is_lost) in cut {
            let region = match &attempt.path {
                UpstreamPath::Local => &self.region,
                UpstreamPath::Peer(link) => &link.region,
                UpstreamPath::Central(_) | UpstreamPath::Direct => continue,
            };
            // An attempt that must fail would use up the retry budget, when a replica with many streams dies.
            let mut replicas =
                attempt.candidate.model.replicas.iter().filter(|replica| replica.region == *region);
            if replicas.all(|replica| failed_replicas.contains(&replica.name)) {
                self.plan.record_failure(attempt, FailureCause::Upstream);
            }
        }
        let with_lost_nodes = self.plan.clone();
        for (attempt, _is_lost) in cut.iter().filter(|(_attempt, is_lost)| *is_lost) {
            self.plan.record_failure(attempt, FailureCause::Node);
        }
        // A lost node may be back already, and is better than none.
        if self.first(links, &[]).is_none() {
            self.plan = with_lost_nodes;
        }
    }

    /// The most output tokens that any of the route's models may write; zero if the call takes no output cap.
    pub fn max_output(&self, call: &ParsedCall) -> Tokens {
        let outputs = self.bounds.iter().filter_map(|(_model, bound)| bound.output);
        outputs.max().filter(|_most| call.accepts_cap()).unwrap_or_default()
    }

    /// Whether a budget pays for only some of the route's models, so that the call can continue without that budget.
    pub fn has_optional_payer(&self) -> bool {
        self.payers.iter().any(|payer| self.bounds.iter().any(|(model, _bound)| !payer.pays_for(*model)))
    }

    /// The largest output cap at which `payer` holds no more than `most`; zero if there is none.
    pub fn largest_cap(&self, call: &ParsedCall, payer: &PayingBudget, most: Amount) -> Tokens {
        let mut fits = 0;
        let mut too_large = self.max_output(call).0.saturating_add(1);
        while too_large - fits > 1 {
            let middle = fits + (too_large - fits) / 2;
            if self.hold_at(call, payer, Tokens(middle)).is_some_and(|hold| hold <= most) {
                fits = middle;
            } else {
                too_large = middle;
            }
        }
        Tokens(fits)
    }

    /// The amount that `payer` holds if the output cap is lowered to `cap`.
    pub fn hold_at(&self, call: &ParsedCall, payer: &PayingBudget, cap: Tokens) -> Option<Amount> {
        let holds = self.paid_by(payer).filter_map(|candidate| {
            let size = CallSize { budget_cap: Some(cap), ..call.size(&candidate.model) };
            CostBound::of(&size, call.operation(), &candidate.model, true, self.at).hold(&payer.budget)
        });
        holds.max()
    }

    /// Removes the models whose hold under `budget` exceeds `most`, if a reachable model is left. Returns whether it
    /// removed any.
    pub fn exclude_holds_above(&mut self, budget: BudgetId, most: Amount, links: &NodeLinks) -> bool {
        let Some(payer) = self.payers.iter().find(|payer| payer.id() == budget) else { return false };
        let reason = ExclusionReason::Budget(payer.budget.name.clone());
        let mut removed: Vec<_> =
            self.holds(budget).filter(|(_model, hold)| *hold > most).map(|(model, _hold)| model).collect();
        // An unproven canary needs its baseline for failover.
        let canaries: Vec<_> = (self.bounds.iter().map(|(model, _bound)| *model))
            .filter(|model| self.baseline_behind(*model).is_some_and(|baseline| removed.contains(&baseline)))
            .collect();
        removed.extend(canaries);
        let is_left = |model: usize| !removed.contains(&model) && self.gate.admits(model, None);
        let is_possible = !removed.is_empty()
            && self.bounds.iter().any(|(model, _bound)| is_left(*model))
            && self.first(links, &removed).is_some();
        if is_possible {
            self.exclude_models(&removed, &reason);
        }
        is_possible
    }

    /// Keeps only the models with the smallest hold under `budget`, whose output cap may then be lowered to fit. Returns
    /// whether it removed any.
    pub fn keep_smallest_holds(&mut self, budget: BudgetId, links: &NodeLinks) -> bool {
        let least = self
            .holds(budget)
            .filter(|(model, _hold)| self.gate.admits(*model, None) && self.baseline_behind(*model).is_none())
            .map(|(_model, hold)| hold)
            .min();
        least.is_some_and(|least| self.exclude_holds_above(budget, least, links))
    }

    /// The index of each model that `budget` pays for, with the hold there.
    fn holds(&self, budget: BudgetId) -> impl Iterator<Item = (usize, Amount)> {
        let payer = self.payers.iter().find(|payer| payer.id() == budget);
        self.bounds.iter().filter_map(move |(model, bound)| {
            let payer = payer.filter(|payer| payer.pays_for(*model))?;
            Some((*model, bound.hold(&payer.budget)?))
        })
    }

    /// Adds the headers that describe `served`: its name, its build and its deprecation. A model without these features adds
    /// none.
    pub fn announce(&self, served: &ModelCandidate, routes: &RouteTable, headers: &mut HeaderMap) {
        let name = self.resolved_route.name();
        let is_substitute = self.is_substitute(served);
        if is_substitute || name.is_pattern() {
            set_header(headers, headers::MODEL, served.served_name().as_str());
        }
        if let Some(version) = &served.model.policy.registry.build_version {
            set_header(headers, headers::MODEL_VERSION, version);
        }
        // The deprecation of one of a route's models is the operator's concern, not the client's.
        let requested = if is_substitute {
            routes.model(name.as_str()).map(AsRef::as_ref)
        } else {
            (served.model.name == *name || name.is_pattern()).then_some(served)
        };
        if let Some(requested) = requested {
            add_deprecation(requested.model.policy.lifecycle, self.at, headers);
        }
    }

    pub fn is_substitute(&self, model: &ModelCandidate) -> bool {
        self.resolved_route.is_substitute(self.resolved_route.original_of(model))
    }
}

fn add_deprecation(lifecycle: Lifecycle, now: WallMs, headers: &mut HeaderMap) {
    if lifecycle.status != ModelStatus::Deprecated {
        return;
    }
    let seconds = |at: WallMs| (at.as_millis() / 1_000).min(MAX_DATE_S);
    // A sunset must not precede the deprecation.
    let since =
        lifecycle.deprecated_at.unwrap_or_else(|| lifecycle.sunset_at.map_or(now, |sunset| sunset.min(now)));
    set_header(headers, DEPRECATION, &format!("@{}", seconds(since)));
    if let Some(sunset) = lifecycle.sunset_at {
        set_header(
            headers,
            SUNSET,
            &httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds(sunset))),
        );
    }
}

fn set_header(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}
