//! Enforces the rates of provider accounts as limits that the edges of the mesh share.
//!
//! The configuration has each rate as a rolling budget, and receipts report its use to that.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use base::{Amount, BudgetId, Mono, WindowId};
use edge_core::limits::{Cost, Limiter};
use edge_front::limits::queue::LimitQueue;
use edge_front::limits::{LimitLevel, LimitPermits, LimitRefusal, LimitRequest};
use edge_front::snapshot::SharedLimiter;
use runtime::Lock;
use wire::catalog::{Budget, Limits};
use wire::ledger::Charge;
use wire::limits::LimitScope;

use super::{BudgetError, Budgets};

/// The limiters of the rates.
#[derive(Debug, Default)]
pub(super) struct ProviderRates {
    queue: OnceLock<LimitQueue>,
    limiters: ArcSwap<BTreeMap<BudgetId, SharedLimiter>>,
}

/// A call's part of one rate. Dropped unsettled, it counts nothing.
#[derive(Debug)]
pub(super) struct RatePermit {
    pub(super) budget: BudgetId,
    pub(super) amount: Amount,
    permits: LimitPermits,
}

impl ProviderRates {
    /// Follows a change of the budgets. A rate of requests is also counted as tokens, since a hold gives only an amount.
    pub(super) fn update(&self, changed: &[&Budget], is_removed: impl Fn(BudgetId) -> bool, now: Mono) {
        let old = self.limiters.load();
        let mut limiters = BTreeMap::clone(&old);
        limiters.retain(|budget, _limiter| !is_removed(*budget));
        for budget in changed.iter().filter(|budget| budget.is_provider_rate()) {
            let scope = Some(LimitScope::Mesh);
            let limits = Limits { tokens_per_min: Some(budget.limit.0), scope, ..Limits::default() };
            let limiter = old.get(&budget.id).cloned().unwrap_or_else(|| {
                let mut limiter = Limiter::new(limits);
                limiter.subject = Some(format!("account/{}", budget.id).into());
                Arc::new(Lock::new(limiter))
            });
            limiter.lock().set_limits(limits, now);
            limiters.insert(budget.id, limiter);
        }
        self.limiters.store(Arc::new(limiters));
    }

    /// Whether one of the budgets is a rate of a provider's account.
    pub(super) fn has_any(&self, mut budgets: impl Iterator<Item = BudgetId>) -> bool {
        let limiters = self.limiters.load();
        budgets.any(|budget| limiters.contains_key(&budget))
    }
}

impl Budgets {
    /// Connects the rates to the limits that edges share.
    pub fn share_rates(&self, queue: &LimitQueue) {
        self.shared.rates.queue.get_or_init(|| queue.clone());
    }

    /// The limiter of a budget that is a rate of a provider's account.
    pub fn rate_limiter(&self, budget: BudgetId) -> Option<SharedLimiter> {
        self.shared.rates.limiters.load().get(&budget).cloned()
    }

    /// Takes the amounts of providers' rates from their limiters.
    pub(super) async fn take_rates(
        &self,
        amounts: &[(BudgetId, Amount)],
    ) -> Result<Vec<RatePermit>, BudgetError> {
        let mut taken = Vec::new();
        for &(budget, amount) in amounts {
            let Some(limiter) = self.rate_limiter(budget) else { continue };
            let queue = self.shared.rates.queue.get().ok_or(BudgetError::Unavailable { budget })?;
            let request = LimitRequest {
                level: LimitLevel::Model,
                limiter,
                cost: Cost { is_new_call: true, stream: false, tokens: amount.0 },
            };
            let exceeded = |refusal: Box<LimitRefusal>| {
                let until = refusal.refused.until().unwrap_or(Mono::ZERO);
                BudgetError::RateExceeded {
                    budget,
                    retry_after: (until != Mono::FAR).then(|| until.since(self.shared.host.now())),
                }
            };
            let (mut permits, mut status) =
                LimitPermits::acquire(queue, &[request], self.shared.host.now()).map_err(exceeded)?;
            permits.confirm(&mut status).await.map_err(exceeded)?;
            taken.push(RatePermit { budget, amount, permits });
        }
        Ok(taken)
    }
}

/// Settles and removes the permits whose budgets have an `actual` cost. Returns the charges that report it.
pub(super) fn settle(rates: &mut Vec<RatePermit>, actual: &[(BudgetId, Amount)]) -> Vec<Charge> {
    let mut charges = Vec::new();
    rates.retain_mut(|rate| {
        let Some(&(budget, cost)) = actual.iter().find(|(budget, _cost)| *budget == rate.budget) else {
            return true;
        };
        rate.permits.settle(cost.0);
        if cost > Amount::ZERO {
            charges.push(Charge { budget, window: WindowId::OPEN, amount: Amount::ZERO, overrun: cost });
        }
        false
    });
    charges
}
