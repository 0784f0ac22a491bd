//! Warnings about models whose worst-case hold is large relative to a budget, so that calls without `max_tokens` queue
//! or get a lower cap. Under `when_short: auto`, edges fit holds to the budget, so there is no warning.

use std::collections::BTreeMap;

use base::{ModelName, Unit, Usage};
use wire::catalog::{Budget, BudgetMode, BudgetScope, Catalog, Model, WhenShort, Window};

use super::warnings::may_pay;

/// A budget that can hold fewer concurrent calls than this gets a warning.
const MIN_CONCURRENT_CALLS: u64 = 10;

/// Budgets of one unit that pay for the same models; `None` stands for all models.
type BudgetClass = (Unit, Option<BudgetScope>);

/// The extremes of each class of budgets, so that a plan visits models and budgets once, not in pairs.
#[derive(Debug, Default)]
pub(super) struct HoldWarnings {
    largest: BTreeMap<BudgetClass, Option<(u64, ModelName)>>,
    smallest: Option<Vec<Budget>>,
}

impl HoldWarnings {
    /// Warns about the model with the largest hold, if the budget fits too few of its calls at once.
    pub(super) fn of_budget(&mut self, budget: &Budget, next: &Catalog) -> Option<String> {
        let capacity = capacity(budget)?;
        let largest = self.largest.entry(class(budget)).or_insert_with(|| {
            let models = next.models.values().filter(|model| may_pay(budget, model, next));
            models.filter_map(|model| Some((hold(model, budget.unit)?, model.name.clone()))).max()
        });
        let (hold, model) = largest.as_ref()?;
        Some(format!("model {model}: {}", warning(capacity.checked_div(*hold)?, budget)?))
    }

    /// Warns about the budget that fits the fewest calls of a model at once, if they are too few.
    pub(super) fn of_model(&mut self, model: &Model, next: &Catalog) -> Option<String> {
        let smallest = self.smallest.get_or_insert_with(|| smallest(next));
        let budgets = smallest.iter().filter(|budget| may_pay(budget, model, next));
        let calls = |budget: &Budget| capacity(budget)?.checked_div(hold(model, budget.unit)?);
        let counted = budgets.filter_map(|budget| Some((calls(budget)?, budget)));
        let (calls, budget) = counted.min_by_key(|(calls, _budget)| *calls)?;
        Some(format!("under budget {}, {}", budget.name, warning(calls, budget)?))
    }
}

/// The budget of each class that has the least capacity.
fn smallest(next: &Catalog) -> Vec<Budget> {
    let mut found: BTreeMap<BudgetClass, &Budget> = BTreeMap::new();
    for budget in next.budgets.values().filter(|budget| capacity(budget).is_some()) {
        let known = found.entry(class(budget)).or_insert(budget);
        if capacity(budget) < capacity(known) {
            *known = budget;
        }
    }
    found.into_values().cloned().collect()
}

fn class(budget: &Budget) -> BudgetClass {
    let models = match &budget.scope {
        BudgetScope::Model(_, name) | BudgetScope::KeyModel((_, name)) => {
            Some(BudgetScope::Model(None, name.clone()))
        }
        BudgetScope::Provider(_) | BudgetScope::Overhead(_) | BudgetScope::Shadow(_) => {
            Some(budget.scope.clone())
        }
        BudgetScope::Tenant(_)
        | BudgetScope::App(..)
        | BudgetScope::Key(_)
        | BudgetScope::Scenario(..)
        | BudgetScope::EachUser(..)
        | BudgetScope::Tenants(_) => None,
    };
    (budget.unit, models)
}

/// The maximum total of holds on a strict budget: its limit, or the bucket (a fifth) of a rolling one.
fn capacity(budget: &Budget) -> Option<u64> {
    let parts = if matches!(budget.window, Window::Rolling { .. }) { 5 } else { 1 };
    (budget.mode == BudgetMode::Strict && budget.limit.0 > 0 && budget.credit.when_short != WhenShort::Auto)
        .then_some(budget.limit.0 / parts)
}

/// The hold for the output of a call without `max_tokens`, at the model's newest price.
fn hold(model: &Model, unit: Unit) -> Option<u64> {
    let takes_cap = model.operations.iter().any(|operation| operation.is_capped());
    let output = model.output_cap.or(model.context).filter(|_output| takes_cap)?;
    match unit {
        Unit::Tokens | Unit::OutputTokens => Some(output.0),
        Unit::NanoUsd => {
            let price = model.price.as_ref()?.versions.iter().rfind(|one| one.hours.is_empty())?;
            let fixed = price.upper_bound(&Usage::default());
            Some(price.upper_bound(&Usage { output, ..Usage::default() }).0.saturating_sub(fixed.0))
        }
        Unit::Requests | Unit::InputTokens => None,
    }
}

/// Describes the consequence of fitting only `calls` holds at once, with a hint; `None` if they are enough.
fn warning(calls: u64, budget: &Budget) -> Option<String> {
    let what = match (calls, budget.credit.when_short == WhenShort::Queue) {
        (MIN_CONCURRENT_CALLS.., _) => return None,
        (0, true) => "cannot be held and are refused".to_owned(),
        (0, false) => "get a lower output cap".to_owned(),
        (_, true) => format!("are held {calls} at once, and more queue"),
        (_, false) => format!("are held {calls} at once, and more queue or get a lower output cap"),
    };
    Some(format!("calls without max_tokens {what}; raise the limit, or lower the model's `output_cap`"))
}
