//! Metrics of routing rules. Labels come from the configuration and from a closed list.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// The metric families of an edge's routing rules. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct RuleMetrics {
    matches: Family<Labels<2>, Counter>,
    errors: Family<Labels<3>, Counter>,
}

impl RuleMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::RULE_MATCHES, &self.matches);
        register(registry, names::RULE_ERRORS, &self.errors);
    }

    /// The counter of the calls that a rule applied to.
    #[must_use]
    pub fn matches(&self, route: &str, rule: &str) -> Counter {
        self.matches.get_or_create(&[("route", route.to_owned()), ("rule", rule.to_owned())]).clone()
    }

    /// The counter of the calls for which a rule's condition had no result, for one reason.
    #[must_use]
    pub fn errors(&self, route: &str, rule: &str, reason: &str) -> Counter {
        let labels = [("route", route.to_owned()), ("rule", rule.to_owned()), ("reason", reason.to_owned())];
        self.errors.get_or_create(&labels).clone()
    }
}
