//! Checks only the objects that differ from a consistent configuration.

use base::SharedMap;
use wire::catalog::Catalog;

use super::{CatalogProblem, Checker};

/// The problems of the objects that are new or changed in `new`. Providers, models, groups and routes depend on one
/// another, so all of them are checked when one changes. The caller checks for duplicate secrets, and for references to
/// removed objects from unchanged tenants, apps, keys and budgets.
pub(in crate::catalog) fn problems(old: &Catalog, new: &Catalog) -> Vec<CatalogProblem> {
    let mut checker = Checker { catalog: new, problems: Vec::new() };
    changed(&old.tenants, &new.tenants).for_each(|tenant| checker.tenant(tenant));
    changed(&old.apps, &new.apps).for_each(|app| checker.app(app));
    changed(&old.keys, &new.keys).for_each(|key| checker.key(key));
    if !old.has_same_serving(new) {
        checker.serving();
        // A model that a grant names may have moved to another provider.
        new.tenants.values().for_each(|tenant| checker.grants(tenant));
        new.tenants.values().for_each(|tenant| checker.private_substitutes(tenant));
        new.tenants.values().for_each(|tenant| checker.mcp_substitutes(tenant));
        // A wildcard may no longer serve a model that a budget or a tenant names.
        if new.models.keys().any(base::ModelName::is_pattern)
            && !new.wildcard_references().into_iter().all(|name| new.has_target(name))
        {
            return super::check(new);
        }
    } else if old.tenants.diff(&new.tenants).any(|tenant| tenant.new.is_none()) {
        checker.audiences();
    }
    if super::guardrails::affects_references(old, new) {
        checker.content_policies();
    }
    changed(&old.budgets, &new.budgets).for_each(|budget| checker.budget(budget));
    changed(&old.issuers, &new.issuers).for_each(|issuer| checker.issuer(issuer));
    changed(&old.role_bindings, &new.role_bindings).for_each(|binding| checker.role_binding(binding));
    checker.problems.extend(crate::integrations::webhook_problems(new));
    checker.problems
}

fn changed<'a, K: Ord, V: PartialEq>(
    old: &'a SharedMap<K, V>,
    new: &'a SharedMap<K, V>,
) -> impl Iterator<Item = &'a V> {
    old.diff(new).filter_map(|difference| difference.new)
}
