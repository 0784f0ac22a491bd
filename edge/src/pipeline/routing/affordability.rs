//! Removes the models that are too expensive for the rest of a budget, so that the route's cheaper ones can serve.

use base::{Amount, BudgetId};
use edge_core::plan::NodeLinks;

use super::CallRoute;
use super::filters::ExclusionReason;

impl CallRoute {
    /// Removes the models whose hold under `budget` exceeds `most`, if a reachable model is left. Returns whether it
    /// removed any.
    pub(crate) fn exclude_holds_above(&mut self, budget: BudgetId, most: Amount, links: &NodeLinks) -> bool {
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
    pub(crate) fn keep_smallest_holds(&mut self, budget: BudgetId, links: &NodeLinks) -> bool {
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
}
