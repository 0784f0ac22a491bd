//! Finds the budgets that a change edits in a way that gives them a new ID.

use std::collections::BTreeMap;

use wire::catalog::{Budget, Catalog};

use crate::access::tenant_of_budget;

/// Pairs each budget of `new` that has a new ID with its version in `old`: the budget of its name, or else a removed
/// one that differs from it in name but not in scope, unit or window.
pub(crate) fn replaced<'a>(old: &'a Catalog, new: &'a Catalog) -> Vec<(&'a Budget, &'a Budget)> {
    let terms = |budget: &'a Budget| (&budget.scope, budget.unit, budget.window);
    let mut removed: BTreeMap<_, Vec<&Budget>> = BTreeMap::new();
    for budget in old.budgets.diff(&new.budgets).filter(|one| one.new.is_none()).filter_map(|one| one.old) {
        removed.entry(terms(budget)).or_default().push(budget);
    }
    let pairs = old.budgets.diff(&new.budgets).filter_map(|one| {
        let after = one.new?;
        Some((one.old.or_else(|| removed.get_mut(&terms(after))?.pop())?, after))
    });
    pairs
        .filter(|(before, after)| before.id != after.id && !changes_tenant((old, before), (new, after)))
        .collect()
}

/// The effect of an edit on a budget's spending, for a plan; `None` if the budget keeps its ID.
pub(crate) fn warning(old: &Catalog, (new, after): (&Catalog, &Budget)) -> Option<String> {
    let before = old.budgets.get(&after.name)?;
    if (&before.scope, before.unit, before.window, &before.zone.name)
        == (&after.scope, after.unit, after.window, &after.zone.name)
    {
        return None;
    }
    let why = if before.unit != after.unit {
        "its spending is in another unit"
    } else if after.is_per_user() && !before.is_per_user() {
        "its spending is not known by user"
    } else if changes_tenant((old, before), (new, after)) {
        "its spending is another tenant's"
    } else {
        return Some("all that its current window has spent still counts against the limit".to_owned());
    };
    Some(format!("{}: {why}", crate::plan::BUDGET_RESTART_WARNING))
}

fn changes_tenant((old, before): (&Catalog, &Budget), (new, after): (&Catalog, &Budget)) -> bool {
    tenant_of_budget(old, before).zip(tenant_of_budget(new, after)).is_some_and(|(one, other)| one != other)
}
