//! Checks only the objects that differ from a consistent configuration.

use base::SharedMap;
use wire::catalog::Catalog;

use super::Report;

/// Whether the objects that are new or changed in `new` have no fault. Providers, models, groups and routes depend on one
/// another, so all of them are checked when one changes. The caller checks for duplicate secrets, and for references to
/// removed objects from unchanged apps, keys and budgets.
pub(in crate::catalog) fn are_valid(old: &Catalog, new: &Catalog) -> bool {
    let mut report = Report { catalog: new, problems: Vec::new() };
    changed(&old.tenants, &new.tenants).for_each(|tenant| report.tenant(tenant));
    changed(&old.apps, &new.apps).for_each(|app| report.app(app));
    changed(&old.keys, &new.keys).for_each(|key| report.key(key));
    if !old.has_same_serving(new) {
        report.serving();
    }
    changed(&old.budgets, &new.budgets).for_each(|budget| report.budget(budget));
    report.problems.is_empty()
}

fn changed<'a, K: Ord, V: PartialEq>(
    old: &'a SharedMap<K, V>,
    new: &'a SharedMap<K, V>,
) -> impl Iterator<Item = &'a V> {
    old.diff(new).filter_map(|difference| difference.new)
}
