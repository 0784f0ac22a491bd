//! Records the real cost of calls per budget and window, as the provider would see it.

use std::collections::{BTreeMap, BTreeSet};

use base::{Amount, BudgetId, RequestId, WindowId};
use central_core::ledger::LedgerRow;

/// The per-user budget.
pub(super) const PER_USER: BudgetId = BudgetId(3);

/// The real spend, as seen by the provider.
#[derive(Debug, Default)]
pub(super) struct Auditor {
    spent: BTreeMap<(BudgetId, WindowId), u64>,
    /// The highest limit that was ever in effect.
    limits: BTreeMap<BudgetId, u64>,
    billed: BTreeSet<RequestId>,
}

impl Auditor {
    pub(super) fn limit(&mut self, budget: BudgetId, limit: Amount) {
        let highest = self.limits.entry(budget).or_default();
        *highest = (*highest).max(limit.0);
    }

    /// Records a started call. It costs this much whatever happens to its edge.
    pub(super) fn spend(&mut self, budget: BudgetId, window: WindowId, cost: Amount) {
        *self.spent.entry((budget, window)).or_default() += cost.0;
    }

    /// Records that a receipt was applied.
    pub(super) fn bill(&mut self, request: RequestId) -> Result<(), String> {
        if self.billed.insert(request) { Ok(()) } else { Err(format!("{request} was billed twice")) }
    }

    pub(super) fn is_billed(&self, request: RequestId) -> bool {
        self.billed.contains(&request)
    }

    /// Checks that no window was spent beyond its limit.
    pub(super) fn check(&self) -> Result<(), String> {
        for ((budget, window), spent) in &self.spent {
            let limit = self.limits.get(&budget.budget()).copied().unwrap_or_default();
            if *spent > limit {
                return Err(format!("overspent: {spent} of {limit} in budget {budget}, window {window}"));
            }
        }
        Ok(())
    }

    /// Checks that central's charges cover the real spend and that each row balances.
    pub(super) fn check_rows(&self, rows: &[LedgerRow]) -> Result<(), String> {
        for row in rows {
            let charged = row.granted - row.returned;
            let limit = u128::from(self.limits.get(&row.budget).copied().unwrap_or_default());
            // End-user accounts are dropped once their window has ended and is settled.
            let is_each = row.budget == PER_USER;
            let spent = self.spent.get(&(row.budget, row.window)).copied().unwrap_or_default();
            if u128::from(spent) > charged {
                return Err(format!("overspent: {spent}, but only {charged} is charged: {row:?}"));
            }
            if charged > limit * u128::from(if is_each { row.accounts } else { 1 }) {
                return Err(format!("granted beyond the limit: {row:?}"));
            }
            if !row.balanced {
                return Err(format!("does not balance: {row:?}"));
            }
        }
        Ok(())
    }
}
