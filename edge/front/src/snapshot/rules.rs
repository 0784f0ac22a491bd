//! The routing rules of a configuration: compiled conditions, and the targets of each rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use base::ModelName;
use edge_core::plan::{ResolvedRoute, RouteTable};
use prometheus_client::metrics::counter::Counter;
use rules::{EvalError, MapVariable, RuleSet};
use wire::catalog::policy::RoutePolicy;
use wire::catalog::policy::rule::Rule;
use wire::catalog::{Catalog, Route, RouteStrategy};

/// The routes that have rules, under their names and aliases.
#[derive(Debug, Default)]
pub struct RuleTable {
    by_name: BTreeMap<ModelName, Arc<ResolvedRules>>,
    /// Of a tenant's view: the rules of the routes that it shares with the public view.
    public: Option<Arc<Self>>,
}

/// The rules of one route.
#[derive(Debug)]
pub struct ResolvedRules {
    source: Arc<RoutePolicy>,
    pub conditions: Arc<RuleSet>,
    /// In the order of [`RuleSet::rules`].
    pub rules: Vec<ResolvedRule>,
    /// The route with its own targets and those of all its rules.
    pub all_targets: Arc<ResolvedRoute>,
}

/// One rule, with the actions that it inherits.
#[derive(Debug)]
pub struct ResolvedRule {
    pub rule: Arc<Rule>,
    /// The route with this rule's targets.
    pub resolved_route: Arc<ResolvedRoute>,
    /// The models of `resolved_route` that do not reach the rule's `min_quality`.
    pub below_quality: Vec<ModelName>,
    /// Metric handles, resolved at their first use.
    pub matches: OnceLock<Counter>,
    pub errors: [OnceLock<Counter>; EvalError::REASONS.len()],
}

impl RuleTable {
    /// The table for `catalog`, whose routes are `routes`. Unchanged conditions are not compiled again.
    pub(super) fn successor(
        &self,
        catalog: &Catalog,
        routes: &RouteTable,
        public: Option<Arc<Self>>,
    ) -> Self {
        let mut by_name = BTreeMap::new();
        for route in catalog.routes.values().filter(|route| !route.policy.rules.rules.is_empty()) {
            let Some(resolved_route) = routes.own_route(&route.name) else { continue };
            let known =
                self.find(route.name.as_str()).filter(|known| known.source.rules == route.policy.rules);
            let conditions = known.map_or_else(|| compile(route), |known| Arc::clone(&known.conditions));
            let rules = conditions.rules().iter().map(|compiled| &compiled.rule);
            let targets = route.targets.iter().chain(rules.clone().flat_map(|rule| &rule.targets));
            let mut targets: Vec<_> = targets.cloned().collect();
            targets.sort_unstable_by(|one, other| one.model.cmp(&other.model));
            targets.dedup_by(|one, other| one.model == other.model);
            let resolved = Arc::new(ResolvedRules {
                source: Arc::clone(&route.policy),
                rules: rules
                    .map(|rule| ResolvedRule::new(rule, (route, resolved_route), catalog, routes))
                    .collect(),
                all_targets: Arc::new(routes.retargeted(resolved_route, RouteStrategy::Ordered, &targets)),
                conditions,
            });
            for name in std::iter::once(&route.name).chain(&route.aliases) {
                by_name.insert(name.clone(), Arc::clone(&resolved));
            }
        }
        Self { by_name, public }
    }

    /// The rules of the route of this name or alias, if it has any.
    pub fn find(&self, name: &str) -> Option<&Arc<ResolvedRules>> {
        self.by_name.get(name).or_else(|| self.public.as_ref()?.by_name.get(name))
    }

    /// Whether a condition of any route reads the entry `key` of `map`.
    pub fn reads_entry(&self, map: MapVariable, key: &str) -> bool {
        self.by_name.values().any(|route| route.conditions.reads_entry(map, key))
            || self.public.as_ref().is_some_and(|public| public.reads_entry(map, key))
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty() && self.public.as_ref().is_none_or(|public| public.is_empty())
    }
}

/// The models behind a route of their own name that has guardrails, prompts or rules.
pub(super) fn wrapped_models(catalog: &Catalog) -> BTreeSet<ModelName> {
    let binding = catalog.routes.values().filter(|Route { policy, .. }| {
        !(policy.guardrails.is_empty() && policy.prompts.is_empty() && policy.rules.rules.is_empty())
    });
    binding.filter_map(|route| Some(rules::wrapped_model(catalog, route)?.name.clone())).collect()
}

/// Central has checked every condition, but it may run a release that supports more than this one.
fn compile(route: &Route) -> Arc<RuleSet> {
    let conditions = RuleSet::compile(&route.policy.rules);
    for compiled in conditions.rules() {
        if let Some(error) = compiled.error() {
            tracing::warn!(route = %route.name, rule = %compiled.rule.name, %error, "this edge cannot compile a rule's condition, so it refuses the requests that the rule might restrict; upgrade the edge");
        }
    }
    Arc::new(conditions)
}

impl ResolvedRule {
    fn new(
        rule: &Rule,
        (route, own): (&Route, &Arc<ResolvedRoute>),
        catalog: &Catalog,
        routes: &RouteTable,
    ) -> Self {
        let (targets, mut resolved_route) = if rule.targets.is_empty() {
            (&route.targets, ResolvedRoute::clone(own))
        } else {
            (&rule.targets, routes.retargeted(own, rule.strategy, &rule.targets))
        };
        let rated: Vec<_> = rules::rated_models(catalog, targets).collect();
        let is_good = |name: &ModelName| {
            rated.iter().any(|(rated, quality)| *rated == name && *quality >= rule.min_quality)
        };
        let below_quality = rated.iter().map(|(name, _quality)| *name).filter(|name| !is_good(name));
        // A last resort is tried after the targets, so it must not be one of them.
        let keeps_last_resort = route.last_resort.as_ref().is_none_or(|name| {
            let quality = catalog.find_model(name.as_str()).and_then(|model| model.policy.registry.quality);
            quality >= rule.min_quality && rated.iter().all(|(rated, _quality)| *rated != name)
        });
        if !keeps_last_resort {
            resolved_route = resolved_route.without_last_resort();
        }
        Self {
            rule: Arc::new(rule.clone()),
            resolved_route: Arc::new(resolved_route),
            below_quality: below_quality.cloned().collect(),
            matches: OnceLock::new(),
            errors: Default::default(),
        }
    }
}
