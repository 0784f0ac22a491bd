//! The `cost` of crash receipts that are each for one account.
//!
//! One request is held under several budgets, so their crash charges overlap and cannot be summed. Receipts are taken
//! from the narrowest scope to the widest. Each gets as `cost` the part of its budget's charges that exceeds the costs
//! already given within its scope. The sum over a key, an application, a tenant or the mesh is then at least the largest
//! charge to any one of its budgets, and counts no dollar twice.

use std::collections::BTreeMap;

use base::{BudgetId, Name, NanoUsd, TenantName, Unit};
use wire::catalog::{Budget, BudgetScope};
use wire::ledger::Receipt;

/// The smallest part of the hierarchy that contains all requests of a budget, narrowest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EnclosingScope {
    Key(Name),
    App(TenantName, Name),
    Tenant(TenantName),
    Mesh,
}

/// Sets the `cost` of receipts that have one charge each. Receipts of budgets that do not count money are unchanged.
pub(super) fn assign<'a>(receipts: &mut [Receipt], budget: impl Fn(BudgetId) -> Option<&'a Budget>) {
    let placed = receipts.iter_mut().filter_map(|receipt| {
        let charge = *receipt.charges.first()?;
        let budget = budget(charge.budget).filter(|budget| budget.unit == Unit::NanoUsd)?;
        // A budget of the whole scope comes after those of its parts, whose receipts identify the payer more precisely.
        let is_whole = matches!(
            budget.scope,
            BudgetScope::Key(_) | BudgetScope::App(..) | BudgetScope::Tenant(_) | BudgetScope::Tenants(_)
        );
        Some(((enclosing_scope(&budget.scope), is_whole), charge, receipt))
    });
    let mut placed: Vec<_> = placed.collect();
    placed.sort_by(|(one, ..), (other, ..)| one.cmp(other));
    let mut charged: BTreeMap<BudgetId, u64> = BTreeMap::new();
    let mut given: BTreeMap<EnclosingScope, u64> = BTreeMap::new();
    for ((enclosing_scope, _is_whole), charge, receipt) in placed {
        let sum = charged.entry(charge.budget.budget()).or_default();
        *sum = sum.saturating_add(charge.amount.0).saturating_add(charge.overrun.0);
        receipt.cost = NanoUsd(sum.saturating_sub(given.get(&enclosing_scope).copied().unwrap_or(0)));
        let Receipt { tenant, app, key, .. } = receipt.clone();
        for part in [
            EnclosingScope::Key(key),
            EnclosingScope::App(tenant.clone(), app),
            EnclosingScope::Tenant(tenant),
            EnclosingScope::Mesh,
        ] {
            let given = given.entry(part).or_default();
            *given = given.saturating_add(receipt.cost.0);
        }
    }
}

fn enclosing_scope(scope: &BudgetScope) -> EnclosingScope {
    match scope.clone() {
        BudgetScope::Key(key) | BudgetScope::KeyModel((key, _)) => EnclosingScope::Key(key),
        BudgetScope::App(tenant, app) | BudgetScope::EachUser(tenant, Some(app)) => {
            EnclosingScope::App(tenant, app)
        }
        BudgetScope::Tenant(tenant)
        | BudgetScope::Scenario(tenant, _)
        | BudgetScope::Model(Some(tenant), _)
        | BudgetScope::EachUser(tenant, None) => EnclosingScope::Tenant(tenant),
        BudgetScope::Model(None, _)
        | BudgetScope::Provider(_)
        | BudgetScope::Overhead(_)
        | BudgetScope::Shadow(_)
        | BudgetScope::Tenants(_) => EnclosingScope::Mesh,
    }
}
