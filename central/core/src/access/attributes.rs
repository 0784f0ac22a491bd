//! The labels and the environment that routing rules read. They decide what a caller may do, as a restriction does.

use std::cell::OnceCell;

use rules::Condition;
use wire::catalog::Catalog;

/// The conditions of a configuration that may read labels or the environment, compiled at their first use.
#[derive(Debug)]
pub(super) struct RuleAttributes<'a> {
    catalog: &'a Catalog,
    conditions: OnceCell<Vec<Condition>>,
}

impl<'a> RuleAttributes<'a> {
    pub(super) const fn of(catalog: &'a Catalog) -> Self {
        Self { catalog, conditions: OnceCell::new() }
    }

    pub(super) fn has_label(&self, name: &str) -> bool {
        self.conditions().iter().any(|when| when.reads_label(name))
    }

    pub(super) fn has_environment(&self) -> bool {
        self.conditions().iter().any(Condition::reads_environment)
    }

    fn conditions(&self) -> &[Condition] {
        self.conditions.get_or_init(|| {
            let all = self.catalog.routes.values().flat_map(|route| route.policy.rules.with_paths());
            all.filter_map(|(_path, rule)| rule.when.as_deref())
                .filter(|when| when.contains("labels") || when.contains("environment"))
                .filter_map(|when| Condition::compile(when).ok())
                .collect()
        })
    }
}
