//! Checks the targets of a route's rules: each must exist, and be a model that is released to clients, or a group.

use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::{Catalog, ObjectId, Route, RouteStrategy, RouteTarget};

use super::Checker;

impl Checker<'_> {
    pub(super) fn rules(&mut self, route: &Route) {
        let id = ObjectId::Route(route.name.clone());
        for (path, rule) in route.policy.rules.with_paths() {
            for (at, target) in rule.targets.iter().enumerate() {
                if let Some(problem) = problem(self.catalog, target) {
                    self.add(&id, format!("{path}.targets[{at}]"), format!("rule {} {problem}", rule.name));
                }
                if rule.strategy == RouteStrategy::Weighted && target.weight == 0 {
                    let message = "must be at least 1; remove the target to send it nothing";
                    self.add(&id, format!("{path}.targets[{at}].weight"), message);
                }
            }
        }
    }
}

/// A failed verification is no problem here: it must not keep the rest of the configuration from being applied.
fn problem(catalog: &Catalog, RouteTarget { model: name, .. }: &RouteTarget) -> Option<String> {
    let withheld = |name: &base::ModelName| {
        let status = catalog.models.get(name)?.policy.lifecycle.status;
        matches!(status, ModelStatus::Draft | ModelStatus::Disabled).then_some(status.as_str())
    };
    if name.is_pattern() {
        return Some(format!(
            "names the wildcard {name:?}; a rule's targets must be single models or groups"
        ));
    }
    if let Some(group) = catalog.groups.get(name) {
        let has_none = !group.models.is_empty() && group.models.iter().all(|model| withheld(model).is_some());
        return has_none
            .then(|| format!("names the group {name:?}, which has no live model; change the rule first"));
    }
    if !catalog.models.contains_key(name) {
        return Some(format!("names {name:?}, which is no model or group; add it, or change the rule"));
    }
    withheld(name)
        .map(|status| format!("names {name:?}, whose status is {status}; a rule may name only live models"))
}
