//! Metrics of routing rules. Labels come from the configuration and from a closed list.

use super::{Counter, metrics};

metrics! {
    /// The metric families of an edge's routing rules. Cheap to clone.
    pub struct RuleMetrics {
        matches: Counter[route, rule] = "portolan_rule_matches",
            "Calls that a routing rule applied to, by route and rule";
        errors: Counter[route, rule, reason] = "portolan_rule_errors",
            "Conditions of routing rules that had no result, by route, rule and reason (`missing_field`, \
             `wrong_type`, `arithmetic`, `work_limit`, `invalid`)";
    }
}

impl RuleMetrics {
    /// The counter of the calls that a rule applied to.
    pub fn matches(&self, route: &str, rule: &str) -> Counter {
        self.matches.with([route, rule])
    }

    /// The counter of the calls for which a rule's condition had no result, for one reason.
    pub fn errors(&self, route: &str, rule: &str, reason: &str) -> Counter {
        self.errors.with([route, rule, reason])
    }
}
