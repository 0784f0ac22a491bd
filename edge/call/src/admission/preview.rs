//! The checks of limits and budgets for a call that is only explained. They read, and take nothing.

use base::{Amount, BudgetId};
use edge_core::wallet::BudgetCapacity;
use edge_front::limits::queue::{LimitGrant, ModelLimitRequest};
use edge_front::limits::{LimitLevel, LimitPermits, LimitRefusal, RateLimitStatus};
use edge_link::budget::BudgetError;
use edge_route::arrival::Arrival;
use edge_route::route_trace::RouteTrace;
use edge_route::routing::CallRoute;
use wire::catalog::BudgetMode;

use crate::admission::Admission;

/// Finds the first of `candidates` that its limiters would admit.
///
/// # Errors
/// The [`LimitRefusal`] that the call would get.
pub(super) fn check_limits(
    admission: &Admission,
    trace: &RouteTrace,
    route: &CallRoute,
    candidates: impl Iterator<Item = ModelLimitRequest>,
) -> Result<LimitGrant, Box<LimitRefusal>> {
    let now = admission.node.host.now();
    let mut limited_models = Vec::new();
    let mut refusal = None;
    let sharing = admission.limit_queue.shared_limits();
    for candidate in candidates {
        let mut model = None;
        let mut others = None;
        for request in &candidate.limit_requests {
            match (
                edge_front::limits::shared::check(sharing, &request.limiter.lock(), request.cost, now),
                request.level,
            ) {
                (Ok(()), _) => {}
                (Err(refused), LimitLevel::Model) => model = Some(refused),
                (Err(refused), level) => others = others.or(Some((level, refused))),
            }
        }
        refusal = LimitRefusal::of(model, others, RateLimitStatus::default());
        match candidate.model.filter(|_| model.is_some()) {
            Some(index) => limited_models.push(index),
            None => break,
        }
    }
    if let Some(refusal) = refusal {
        if !(route.stream() && refusal.can_wait_for_slot()) {
            return Err(refusal);
        }
        let level = refusal.level.as_str();
        trace.step("limit", || format!("the stream would queue for a slot of its {level}"));
        limited_models.clear();
    }
    let permits = LimitPermits::empty(&admission.limit_queue);
    Ok(LimitGrant { permits, rate_limits: RateLimitStatus::default(), limited_models })
}

/// Checks that each strict budget could pay its amount, at once or after a wait.
///
/// # Errors
/// The [`BudgetError`] that the call would get.
pub(super) fn check_budgets(
    admission: &Admission,
    arrival: &Arrival,
    route: &CallRoute,
    amounts: &[(BudgetId, Amount)],
) -> Result<(), BudgetError> {
    for (budget, amount) in amounts.iter().copied() {
        let payer = route.payers().iter().find(|payer| payer.id() == budget);
        let is_strict = payer
            .is_some_and(|payer| payer.budget.mode == BudgetMode::Strict && !payer.budget.is_provider_rate());
        // The first answer, which only names the accounts, has no balances.
        let balance = arrival.origin.central_balance(budget);
        let Some(balance) = balance.filter(|_| is_strict) else { continue };
        if amount > capacity(admission, arrival, budget).payable {
            let limit = balance.limit;
            let spent = balance.spent;
            return Err(if amount <= limit.saturating_sub(spent) && !admission.budgets.is_attached() {
                BudgetError::Unavailable { budget }
            } else {
                BudgetError::Exceeded { budget, limit, spent, waited: false }
            });
        }
    }
    Ok(())
}

/// An account's capacity at this edge. For a call that is only explained, central's figures bound it too.
pub(super) fn capacity(admission: &Admission, arrival: &Arrival, account: BudgetId) -> BudgetCapacity {
    let known = admission.budgets.capacity(account, admission.node.host.now());
    let Some(balance) = arrival.origin.central_balance(account) else {
        return known;
    };
    let unspent = balance.limit.saturating_sub(balance.spent);
    // The wallet has no state for an account that no call has used here.
    let is_unused = admission.budgets.used(account).is_none() && admission.budgets.is_attached();
    let payable = if is_unused { unspent } else { known.payable.min(unspent) };
    let left = known.left.min(unspent);
    BudgetCapacity { payable, unheld: known.unheld.min(payable), left, free: known.free.min(left), ..known }
}
