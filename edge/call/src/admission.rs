//! Admission control: the stage where rate limits, concurrency limits and budgets are checked.
//!
//! [`Admission::admit`] runs two steps. The first checks the limiters of the node, tenant, app, key and model atomically
//! (`LimitPermits::acquire`); a streaming request that lacks only a concurrency slot queues for one. `hold_budgets`
//! then holds the request's worst-case cost under every budget that pays for it.
//!
//! Everything acquired is a guard that is released on drop. Edges share limits among themselves, without central.
//! Budgets come last, because credit that is held cannot be spent by other requests.

pub(crate) mod counting;
mod fitting;
pub mod headers;
mod headroom;
mod leases;
mod preview;
mod rates;
pub mod rejections;
pub mod scenarios;
mod service;
pub mod shadow;
pub mod shares;
mod shortfall;
pub mod thresholds;

use std::sync::Arc;

use base::{Amount, BudgetId, Mono, Name, Tokens};
use edge_core::limits::{Cost, LimitExceeded};
use edge_core::plan::{ModelCandidate, NodeLinks};
use edge_front::identity::Caller;
pub use edge_front::limits::LimitLevel;
use edge_front::limits::queue::{LimitGrant, ModelLimitRequest};
use edge_front::limits::{LimitPermits, LimitRefusal, LimitRequest, RateLimitStatus};
use edge_front::snapshot::SharedLimiter;
use edge_front::snapshot::budgets::PayingBudget;
use edge_link::budget::{BillingIdentity, BudgetError, Hold};
use edge_route::convert::ParsedCall;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use edge_route::routing::downgrade::DowngradeKinds;
use edge_route::routing::filters::ExclusionReason;
use egress::{QueueRequest, ResourceId};
use fitting::Fitting;
use http::HeaderValue;
use leases::LeaseTrace;
pub use service::Admission;
use shortfall::{LoweredCap, Shortfall};
use wire::catalog::Budget;

/// The reason why a call was not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionError {
    /// A rate or concurrency limit was reached.
    Limit(Box<LimitRefusal>),
    /// A budget refused. Carries that budget, where known, and the call's worst-case amount under it.
    Budget(BudgetError, Option<(Arc<Budget>, Amount)>),
}

impl AdmissionError {
    fn of_budget(refusal: BudgetError, route: &CallRoute) -> Self {
        let short =
            budget(&refusal).and_then(|id| budget_and_amount(id, route.payers(), &route.hold_amounts()));
        Self::Budget(refusal, short)
    }

    /// Name of the budget that refused.
    pub fn budget(&self) -> Option<Name> {
        match self {
            Self::Budget(_why, Some((budget, _most))) => Some(budget.name.clone()),
            Self::Budget(_, None) | Self::Limit(_) => None,
        }
    }

    /// The limit that refused, in the `level.resource` form of call records.
    pub fn limit(&self) -> Option<String> {
        let Self::Limit(_) = self else { return None };
        let (level, what) = self.level_and_resource();
        Some(format!("{level}.{what}"))
    }

    /// The level that refused and the resource that ran out, as metric labels.
    pub(crate) fn level_and_resource(&self) -> (&'static str, &'static str) {
        match self {
            Self::Limit(limited) if limited.queue_full.is_some() => (limited.level.as_str(), "queue"),
            Self::Limit(limited) => (limited.level.as_str(), resource_name(limited.refused)),
            Self::Budget(BudgetError::StorageFull, _) | Self::Budget(_, None) => {
                (LimitLevel::Node.as_str(), CREDIT)
            }
            Self::Budget(why, Some((budget, _most))) => {
                let what = match why {
                    BudgetError::Exceeded { .. }
                    | BudgetError::RateExceeded { .. }
                    | BudgetError::ThresholdReached { .. } => "budget",
                    BudgetError::Busy { .. } | BudgetError::QueueFull { .. } => "queue",
                    BudgetError::Unavailable { .. }
                    | BudgetError::Recovering { .. }
                    | BudgetError::DiskSlow { .. }
                    | BudgetError::StorageFull => CREDIT,
                };
                (budget.scope.level(), what)
            }
        }
    }
}

/// Resource label for credit that is, or may be, leased elsewhere.
const CREDIT: &str = "credit";

const fn resource_name(refused: LimitExceeded) -> &'static str {
    match refused {
        LimitExceeded::Rate(per, _when) => per.as_str(),
        LimitExceeded::Concurrency => "concurrency",
        LimitExceeded::Streams => "streams",
    }
}

/// The limiter slots and budget holds of an admitted call.
#[derive(Debug)]
pub struct AdmissionPermit {
    /// `None` once the call is settled.
    pub hold: Option<Hold>,
    pub(crate) hold_amounts: Vec<(BudgetId, Amount)>,
    pub payers: Vec<PayingBudget>,
    /// Budget notices for the response headers.
    pub notices: Vec<HeaderValue>,
    /// The output cap, if it was lowered to fit a budget.
    pub(crate) lowered_cap: Option<LoweredCap>,
    /// Set if the model's count of the input is kept for the next turn.
    pub(crate) conversation: Option<Arc<edge_route::convert::refine::Conversation>>,
    pub downgrade: DowngradeKinds,
    /// The client's tightest rate limits at the time of admission.
    pub rate_limits: RateLimitStatus,
    /// Slots in the node, tenant, app and key limiters.
    caller_limits: LimitPermits,
    /// Slot in the limiter of the model that was tried last, or will be tried first.
    model_limits: Option<LimitPermits>,
}

impl AdmissionPermit {
    /// Whether the call had to wait for credit.
    pub fn waited(&self) -> bool {
        self.hold.as_ref().is_some_and(Hold::waited)
    }

    /// Whether the call has a slot in this model's limiter.
    pub(crate) fn holds_model(&self, limiter: &SharedLimiter) -> bool {
        self.model_limits.as_ref().is_some_and(|model| model.holds_slot_in(limiter))
    }

    /// Acquires the limiter of another model to try. The previous model's limiter counts one request of zero tokens.
    ///
    /// # Errors
    /// [`LimitRefusal`] if that model is at its limit.
    pub(crate) async fn switch_model(
        &mut self,
        limit_request: LimitRequest,
        now: Mono,
    ) -> Result<(), Box<LimitRefusal>> {
        let (mut next, mut allowance) = self.caller_limits.acquire_more(&[limit_request], now)?;
        next.confirm(&mut allowance).await?;
        if let Some(mut before) = self.model_limits.replace(next) {
            before.settle(0);
        }
        Ok(())
    }

    /// Replaces the failed route's holds with holds for `route`.
    ///
    /// # Errors
    /// [`AdmissionError`] if its budgets refuse them.
    pub(crate) async fn exchange_hold(
        &mut self,
        admission: &Admission,
        caller: &Caller,
        call: &mut ParsedCall,
        route: &mut CallRoute,
    ) -> Result<(), AdmissionError> {
        let mut reached = thresholds::evaluate(call, route.payers(), caller.principal(), &admission.budgets);
        if let Some(lowered) = &self.lowered_cap {
            lowered.apply(&mut reached);
        }
        if let Some(thresholds::ThresholdRefusal { budget, limit, spent, feature }) = reached.refused {
            let refusal = BudgetError::ThresholdReached { budget, limit, spent, feature };
            return Err(AdmissionError::of_budget(refusal, route));
        }
        call.disable_features(&reached.downgrade.disabled_features);
        route.apply_downgrade(call, &reached.downgrade);
        let capacity = |account| admission.budgets.capacity(account, admission.node.host.now());
        let fitting = Fitting { admission, caller, arrival: None, capacity };
        let fitted = Box::pin(fitting.fit(call, route, &mut reached)).await;
        self.lowered_cap = fitted.or_else(|| self.lowered_cap.take().filter(|lowered| lowered.is_downgrade));
        let amounts = route.hold_amounts();
        self.release_credit();
        let held = match &mut self.hold {
            Some(hold) => hold.try_renew(&amounts).await,
            None => Err(BudgetError::Unavailable { budget: BudgetId::default() }),
        };
        held.map_err(|refusal| AdmissionError::of_budget(refusal, route))?;
        (self.hold_amounts, self.payers, self.notices) = (amounts, route.payers().to_vec(), reached.notices);
        // A call counts once, and its record has the downgrades of both routes.
        let is_counted = self.downgrade.any();
        self.downgrade = self.downgrade.union(route.downgrade);
        if !is_counted {
            admission.count_downgrade(caller, self);
        }
        Ok(())
    }

    /// Releases the holds under all budgets, without charge.
    pub(crate) fn release_credit(&mut self) {
        self.hold.iter_mut().for_each(Hold::release_all);
        (self.hold_amounts, self.payers) = Default::default();
    }

    /// Frees the concurrency and stream slots of a call that has ended but is not settled yet.
    pub(crate) fn release_slots(&mut self) {
        self.caller_limits.release_slots();
        self.model_limits.iter_mut().for_each(LimitPermits::release_slots);
    }

    /// Reports the call's actual token count to its limiters.
    pub fn settle(&mut self, tokens: Tokens) {
        self.caller_limits.settle(tokens.0);
        if let Some(model) = &mut self.model_limits {
            model.settle(tokens.0);
        }
    }
}

/// Checks a call against its limits, then its budgets. A model whose own limit or budget refuses is removed from the
/// route, as long as another model remains.
///
/// # Errors
/// [`AdmissionError`]; everything acquired so far is released.
async fn acquire(
    admission: &Admission,
    request: &CallRequest,
    call: &mut ParsedCall,
    route: &mut CallRoute,
    mut now: Mono,
) -> Result<AdmissionPermit, AdmissionError> {
    if let Some(line) = request.arrival.origin.batch() {
        admission.check_headroom(line, &request.caller, route)?;
    }
    let passed = match try_first_model(admission, request, route, now) {
        Some(grant) if grant.permits.is_confirmed() => grant,
        unconfirmed => {
            let passed = Box::pin(acquire_limits(admission, request, route, unconfirmed)).await;
            now = admission.node.host.now();
            passed.map_err(AdmissionError::Limit)?
        }
    };
    let LimitGrant { permits: mut caller_limits, rate_limits, limited_models } = passed;
    if !limited_models.is_empty() {
        route.exclude_models(&limited_models, &ExclusionReason::ModelLimit);
    }
    let model_limits = Some(caller_limits.split(LimitLevel::Model));
    let (hold, amounts, notices, lowered_cap) = hold_budgets(admission, request, call, route, now).await?;
    let payers = route.payers().to_vec();
    Ok(AdmissionPermit {
        hold,
        hold_amounts: amounts,
        payers,
        notices,
        lowered_cap,
        conversation: call.refinement().and_then(|refinement| refinement.conversation.clone()),
        downgrade: route.downgrade,
        rate_limits,
        caller_limits,
        model_limits,
    })
}

/// Acquires the limits for the route's first model, if all have room.
fn try_first_model(
    admission: &Admission,
    CallRequest { arrival, caller, .. }: &CallRequest,
    route: &CallRoute,
    now: Mono,
) -> Option<LimitGrant> {
    let model = route.first(&admission.view.load(), &[]).filter(|_model| !arrival.is_dry_run())?;
    let [node, tenant, app, key] = caller_limit_requests(admission, caller, route);
    let requests = [node, tenant, app, key, model_limit_request(caller, route, &model)?];
    let (permits, rate_limits) = LimitPermits::acquire(&admission.limit_queue, &requests, now).ok()?;
    Some(LimitGrant { permits, rate_limits, limited_models: Vec::new() })
}

/// Checks the limits at each model, beginning with a grant that other edges have left `unconfirmed`. A stream that lacks
/// only a concurrency slot queues for one.
async fn acquire_limits(
    admission: &Admission,
    request: &CallRequest,
    route: &CallRoute,
    mut unconfirmed: Option<LimitGrant>,
) -> Result<LimitGrant, Box<LimitRefusal>> {
    let CallRequest { arrival, caller, details } = request;
    let links = admission.view.load();
    let now = admission.node.host.now();
    if arrival.is_dry_run() {
        return preview::check_limits(
            admission,
            &details.route_trace,
            route,
            model_limit_requests(admission, caller, route, &links, Vec::new()),
        );
    }
    // Models that other edges have filled.
    let mut full = Vec::new();
    let deadline = || {
        now + admission
            .node
            .limits
            .queue_timeout_of(route.first(&links, &[]).as_ref().map(|first| &first.model))
    };
    loop {
        let ways = || model_limit_requests(admission, caller, route, &links, full.clone());
        let passed = unconfirmed
            .take()
            .map_or_else(|| admission.limit_queue.try_acquire(ways(), admission.node.host.now()), Ok);
        let mut grant = match passed {
            Err(limited) if route.stream() && limited.can_wait_for_slot() => {
                let principal = caller.principal();
                let first = route.first(&links, &[]);
                let waiter = QueueRequest {
                    tenant: principal.tenant.clone(),
                    weight: principal.weight,
                    priority: principal.priority.max(arrival.attribution.priority),
                    until: deadline(),
                    resource: ResourceId::default(),
                };
                let model = first.as_ref().map(|first| &first.model);
                let ways = ways().collect();
                admission.limit_queue.wait(waiter, model, ways, limited).await?
            }
            Ok(_) | Err(_) => passed?,
        };
        grant.limited_models.extend(&full);
        let Err(limited) = grant.permits.confirm(&mut grant.rate_limits).await else { return Ok(grant) };
        // The refusal of a stream is remembered, so it queues in the next round.
        if route.stream() && limited.can_wait_for_slot() && admission.node.host.now() < deadline() {
            continue;
        }
        let refused =
            route.first(&links, &grant.limited_models).filter(|_model| limited.level == LimitLevel::Model);
        let Some(refused) = refused else { return Err(limited) };
        full.push(refused.index);
        if route.first(&links, &full).is_none() {
            return Err(limited);
        }
    }
}

/// The limit requests for each reachable model of the route, in order, except those in `before`. If no model is
/// reachable, yields one entry for the other levels.
fn model_limit_requests<'a>(
    admission: &'a Admission,
    caller: &'a Caller,
    route: &'a CallRoute,
    links: &'a NodeLinks,
    mut before: Vec<usize>,
) -> impl Iterator<Item = ModelLimitRequest> + 'a {
    let mut ended = false;
    std::iter::from_fn(move || {
        let model = if ended { None } else { route.first(links, &before) };
        if ended || (model.is_none() && !before.is_empty()) {
            return None;
        }
        ended = model.is_none();
        before.extend(model.as_ref().map(|model| model.index));
        let of_model = model.as_ref().and_then(|model| model_limit_request(caller, route, model));
        let requests = caller_limit_requests(admission, caller, route).into_iter().chain(of_model);
        let requests = requests.map(|request| request.cloned()).collect();
        Some(ModelLimitRequest { model: model.map(|model| model.index), limit_requests: requests })
    })
}

/// The call's request to each limiter but its model's, in level order. The node's limiter counted the request on
/// arrival; only its stream and tokens are added here.
fn caller_limit_requests<'a>(
    admission: &'a Admission,
    caller: &'a Caller,
    route: &CallRoute,
) -> [LimitRequest<&'a SharedLimiter>; 4] {
    let principal = caller.principal();
    let cost = Cost { is_new_call: true, stream: route.stream(), tokens: route.likely_tokens() };
    let limit_request = |level, limiter, cost| LimitRequest { level, limiter, cost };
    [
        limit_request(LimitLevel::Node, &admission.limiter, Cost { is_new_call: false, ..cost }),
        limit_request(LimitLevel::Tenant, &principal.tenant_limiter, cost),
        limit_request(LimitLevel::App, &principal.app_limiter, cost),
        limit_request(LimitLevel::Key, &principal.key_limiter, cost),
    ]
}

/// The call's request to the limiter of one model of its route.
pub(crate) fn model_limit_request<'a>(
    caller: &'a Caller,
    route: &CallRoute,
    model: &ModelCandidate,
) -> Option<LimitRequest<&'a SharedLimiter>> {
    let limiter = caller.snapshot().model_limiter(&model.bindings.limiter)?;
    let tokens = route.bound(model)?.likely_tokens();
    let cost = Cost { is_new_call: true, stream: route.stream(), tokens };
    Some(LimitRequest { level: LimitLevel::Model, limiter, cost })
}

/// A call's budget holds with their amounts, the notices for its client, and a lowered output cap. A call that is only
/// explained has no hold.
type BudgetHolds = (Option<Hold>, Vec<(BudgetId, Amount)>, Vec<HeaderValue>, Option<LoweredCap>);

/// Holds the call's worst-case cost under every budget that pays for it.
async fn hold_budgets(
    admission: &Admission,
    request: &CallRequest,
    call: &mut ParsedCall,
    route: &mut CallRoute,
    mut now: Mono,
) -> Result<BudgetHolds, AdmissionError> {
    let arrival = &request.arrival;
    let budgets = &admission.budgets;
    let principal = request.caller.principal();
    let mut shortfall = Shortfall::new(now);
    let capacity = |account| preview::capacity(admission, arrival, account);
    let fitting = Fitting { admission, caller: &request.caller, arrival: Some(arrival), capacity };
    let mut was_refused = false;
    loop {
        let mut reached = thresholds::evaluate(call, route.payers(), principal, budgets);
        if let Some(refused) = reached.refused {
            let thresholds::ThresholdRefusal { budget: id, limit, spent, feature } = refused;
            let refusal = BudgetError::ThresholdReached { budget: id, limit, spent, feature };
            LeaseTrace::begin(admission, request, route).end(Err(refusal));
            if route.exclude_budget(refused.budget) {
                continue;
            }
            return Err(AdmissionError::of_budget(refusal, route));
        }
        if let Some(lowered) = &shortfall.lowered {
            lowered.apply(&mut reached);
        }
        call.disable_features(&reached.downgrade.disabled_features);
        route.apply_downgrade(call, &reached.downgrade);
        let mut amounts = route.hold_amounts();
        let mut fitted = None;
        if was_refused || arrival.is_dry_run() || fitting::may_be_short(admission, route, &amounts) {
            fitted = Box::pin(fitting.fit(call, route, &mut reached)).await;
            amounts = route.hold_amounts();
        }
        let queue = shortfall.queue_timeout(call, route, now);
        let leases = LeaseTrace::begin(admission, request, route);
        let held = if arrival.is_dry_run() {
            preview::check_budgets(admission, arrival, route, &amounts).map(|()| None)
        } else {
            let identity = billing_identity(admission, request);
            budgets.hold_queued(arrival.request, identity, &amounts, queue).await.map(Some)
        };
        leases.end(held.as_ref().map(|_| reached.notices.as_slice()).map_err(|refusal| *refusal));
        // The first refusal may bring the budget's balance.
        let is_first_refusal = !std::mem::replace(&mut was_refused, true);
        if is_first_refusal
            && matches!(held, Err(BudgetError::Exceeded { .. } | BudgetError::Unavailable { .. }))
        {
            Box::pin(fitting.fit(call, route, &mut reached)).await;
            if route.hold_amounts() != amounts {
                continue;
            }
        }
        match held {
            Ok(hold) => return Ok((hold, amounts, reached.notices, fitted.or(shortfall.lowered))),
            Err(refusal) if budget(&refusal).is_some_and(|id| route.exclude_budget(id)) => {}
            Err(BudgetError::Exceeded { budget, .. }) if route.economize(budget) => {}
            Err(BudgetError::Exceeded { budget, limit, spent, .. })
                if route.exclude_holds_above(
                    budget,
                    capacity(budget).payable.min(limit.saturating_sub(spent)),
                    &admission.view.load(),
                ) => {}
            Err(BudgetError::Exceeded { budget, .. } | BudgetError::Unavailable { budget })
                if fitting.give_up_tools(budget, call, route, &reached) => {}
            Err(refusal) if shortfall.should_retry(refusal, call, route, capacity) => {}
            Err(BudgetError::Exceeded { budget, .. })
                if route.keep_smallest_holds(budget, &admission.view.load()) => {}
            Err(refusal) => {
                let short = budget(&refusal).and_then(|id| budget_and_amount(id, route.payers(), &amounts));
                return Err(AdmissionError::Budget(refusal, short));
            }
        }
        now = admission.node.host.now();
    }
}

fn billing_identity(
    admission: &Admission,
    CallRequest { arrival, caller, .. }: &CallRequest,
) -> BillingIdentity {
    let principal = caller.principal();
    BillingIdentity {
        tenant: principal.tenant.clone(),
        app: principal.app.clone(),
        key: principal.key.clone(),
        scenario: admission.scenarios.receipt_name(
            &principal.tenant,
            arrival.attribution.scenario.as_ref(),
            arrival.started,
        ),
        user: arrival.attribution.named_user(),
        region: admission.node.region.clone(),
    }
}

/// The budget `id` and the call's worst-case amount under it.
fn budget_and_amount(
    id: BudgetId,
    payers: &[PayingBudget],
    amounts: &[(BudgetId, Amount)],
) -> Option<(Arc<Budget>, Amount)> {
    let payer = payers.iter().find(|payer| payer.id() == id)?;
    let (_budget, most) = amounts.iter().find(|(asked, _most)| *asked == id)?;
    Some((Arc::clone(&payer.budget), *most))
}

/// The budget that refused.
const fn budget(refusal: &BudgetError) -> Option<BudgetId> {
    match refusal {
        BudgetError::Exceeded { budget, .. }
        | BudgetError::ThresholdReached { budget, .. }
        | BudgetError::RateExceeded { budget, .. }
        | BudgetError::Unavailable { budget }
        | BudgetError::Busy { budget }
        | BudgetError::QueueFull { budget }
        | BudgetError::Recovering { budget }
        | BudgetError::DiskSlow { budget } => Some(*budget),
        BudgetError::StorageFull => None,
    }
}
