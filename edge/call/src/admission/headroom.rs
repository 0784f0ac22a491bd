//! Keeps a part of every limit and budget free of batches, because an interactive request at a limit is refused.

use base::{Mono, batch_reserve};
use edge_core::limits::{Cost, LimitExceeded, Limiter};
use edge_front::identity::Caller;
use edge_front::limits::{LimitRefusal, RateLimitStatus, shared};
use edge_link::budget::BudgetError;
use edge_route::arrival::origin::BatchCall;
use edge_route::routing::CallRoute;
use wire::catalog::BudgetMode;
use wire::limits::LimitKind;

use super::{Admission, AdmissionError, caller_limit_requests, model_limit_request};

impl Admission {
    /// Refuses a line that would take from the [`batch_reserve`] of a limit, or a surplus line while half of a budget's
    /// remainder is held.
    #[cold]
    pub(super) fn check_headroom(
        &self,
        line: &BatchCall,
        caller: &Caller,
        route: &CallRoute,
    ) -> Result<(), AdmissionError> {
        let now = self.node.host.now();
        let Some(model) = route.first(&self.view.load(), &[]) else { return Ok(()) };
        for request in caller_limit_requests(self, caller, route)
            .into_iter()
            .chain(model_limit_request(caller, route, &model))
        {
            let exceeded = self.reserved_limit(line, &request.limiter.lock(), request.cost, now);
            let refused = exceeded.map(|exceeded| (request.level, exceeded));
            if let Some(refusal) = LimitRefusal::of(None, refused, RateLimitStatus::default()) {
                return Err(AdmissionError::Limit(refusal));
            }
        }
        for payer in route.payers().iter().filter(|payer| payer.pays_for(model.index)) {
            let budget = payer.id();
            let is_busy = if let Some(rate) = self.budgets.rate_limiter(budget) {
                self.reserved_limit(line, &rate.lock(), Cost::default(), now).is_some()
            } else {
                let capacity = self.budgets.capacity(budget, now);
                line.is_surplus
                    && payer.budget.mode == BudgetMode::Strict
                    && capacity.free.0 < capacity.left.0 / 2
            };
            if is_busy {
                return Err(AdmissionError::of_budget(BudgetError::Busy { budget }, route));
            }
        }
        Ok(())
    }

    /// The limit whose reserve `cost` would reach.
    fn reserved_limit(
        &self,
        line: &BatchCall,
        limiter: &Limiter,
        cost: Cost,
        now: Mono,
    ) -> Option<LimitExceeded> {
        let sharing = self.limit_queue.shared_limits();
        let calls = u64::from(cost.is_new_call);
        for (kind, rate) in shared::rate_statuses(sharing, limiter, now) {
            let amount = if kind.counts_tokens() { cost.tokens } else { calls };
            if rate.remaining < amount.saturating_add(batch_reserve(rate.limit)).min(rate.limit) {
                return Some(LimitExceeded::Rate(kind, now));
            }
        }
        let slots = u64::from(limiter.limits().concurrency?);
        let free_here = slots.saturating_sub(limiter.in_progress().0.into());
        // Only admitted calls refresh the other edges' count, so it must not stop all lines.
        let free =
            shared::free_slots(sharing, limiter, LimitKind::Concurrency, now).filter(|_free| line.is_surplus);
        (free.unwrap_or(slots).min(free_here) < calls + batch_reserve(slots))
            .then_some(LimitExceeded::Concurrency)
    }
}
