//! Warnings about settings that keep requests from a destination to which other settings lead.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use base::ModelName;
use rules::{RuleSet, effective_rules, rated_models, wrapped_model};
use wire::catalog::policy::ProviderTool;
use wire::catalog::policy::rule::{Rule, RuleException};
use wire::catalog::{Catalog, CatalogObject, Model, ObjectId, Operation, Route, RouteTarget, Tenant};

use super::rules::{RuleWarnings, effect, is_listed};
use super::warnings::list_names;

const MAX_NOTES: usize = 100;

/// The parts of a configuration that the warnings of many objects depend on.
pub(super) struct DestinationWarnings<'a> {
    catalog: &'a Catalog,
    /// The targets that only wildcards define.
    of_wildcards: BTreeMap<ModelName, Model>,
    /// The routes that have rules. Their conditions are compiled at the first use.
    ruled: Vec<(&'a Route, Vec<Rule>, OnceCell<RuleSet>)>,
    /// Each canary and shadow model, after the model or route whose requests it gets.
    trials: Vec<(&'a ModelName, &'a ModelName, RuleException)>,
    has_realtime: bool,
}

/// The warnings of the `named` routes and tenants, so that unchanged files show them too.
pub(super) fn notes(catalog: &Catalog, named: &[ObjectId]) -> Vec<String> {
    let all = DestinationWarnings::new(catalog);
    let mut of_keys = RuleWarnings::default();
    let routes = named
        .iter()
        .filter_map(|id| if let ObjectId::Route(name) = id { catalog.routes.get(name) } else { None });
    let routes = routes.flat_map(|route| {
        let mut found = all.of_route(route);
        if !route.policy.rules.rules.is_empty() {
            found.extend(of_keys.of_route(route, catalog));
        }
        found.into_iter().map(move |warning| format!("route {}: {warning}", route.name))
    });
    let tenants = named
        .iter()
        .filter_map(|id| if let ObjectId::Tenant(name) = id { catalog.tenants.get(name) } else { None });
    let tenants = tenants.flat_map(|tenant| {
        all.of_tenant(tenant).into_iter().map(move |warning| format!("tenant {}: {warning}", tenant.name))
    });
    let mut notes: Vec<_> = routes.chain(tenants).take(MAX_NOTES + 1).collect();
    if let Some(last) = notes.get_mut(MAX_NOTES) {
        *last = format!("only the first {MAX_NOTES} notes about destinations are shown");
    }
    notes
}

/// The tools that providers may not run for some of the tenant's requests.
pub(crate) fn forbidden_tools(tenant: &Tenant) -> impl Iterator<Item = ProviderTool> {
    let steering = &tenant.steering;
    let has_residency =
        steering.countries.values().chain([&steering.residency]).any(|one| one.regions().is_some());
    ProviderTool::ALL.into_iter().filter(move |tool| match &tenant.policy.provider_tools {
        Some(allowed) => !allowed.contains(tool),
        None => !tool.is_allowed_by_default(has_residency, tenant.policy.caller.mcp.is_some()),
    })
}

impl<'a> DestinationWarnings<'a> {
    pub(super) fn new(catalog: &'a Catalog) -> Self {
        let found = |name: &ModelName| Some((name.clone(), catalog.find_model(name.as_str())?.into_owned()));
        let of_wildcards = catalog.wildcard_targets().into_iter().filter_map(found).collect();
        let mut all =
            Self { catalog, of_wildcards, ruled: Vec::new(), trials: Vec::new(), has_realtime: false };
        for route @ Route { name, policy, .. } in catalog.routes.values() {
            all.trials
                .extend(policy.shadow.iter().map(|shadow| (name, &shadow.model, RuleException::Shadow)));
            if !policy.rules.rules.is_empty() {
                all.ruled.push((route, effective_rules(&policy.rules), OnceCell::new()));
            }
        }
        for Model { name, policy, operations, .. } in catalog.models.values() {
            all.trials
                .extend(policy.shadow.iter().map(|shadow| (name, &shadow.model, RuleException::Shadow)));
            all.trials.extend(policy.rollouts.iter().map(|one| (name, &one.canary, RuleException::Canaries)));
            all.has_realtime |= operations.contains(&Operation::Realtime);
        }
        all
    }

    /// The warnings for a new or changed object.
    pub(super) fn of(&self, object: &CatalogObject) -> Vec<String> {
        if let CatalogObject::Route(route) = object {
            return self.of_route(route);
        }
        let CatalogObject::Tenant(tenant) = object else { return Vec::new() };
        let mut warnings = self.of_tenant(tenant);
        for ruled in &self.ruled {
            for (rule, effect) in self.blocked_rules(ruled, tenant) {
                warnings.push(format!(
                    "route {}: {}",
                    ruled.0.name,
                    describe_blocked(rule, effect, "this tenant")
                ));
            }
        }
        warnings
    }

    fn of_route(&self, route: &Route) -> Vec<String> {
        let mut warnings = self.inherited_guardrails(route);
        let is_realtime = |model: &Model| model.operations.contains(&Operation::Realtime);
        if !route.policy.prompts.is_empty() && self.models(&route.targets).any(is_realtime) {
            warnings.push(NO_SESSIONS.to_owned());
        }
        let Some(ruled) = self.ruled.iter().find(|(ruled, ..)| ruled.name == route.name) else {
            return warnings;
        };
        for rule in ruled.1.iter().filter(|rule| !rule.targets.is_empty() && rule.deny.is_none()) {
            let closed = RuleException::ALL
                .into_iter()
                .filter(|way| !rule.allows(*way) && self.leads_out(*way, route, rule));
            let closed = closed.map(RuleException::as_str).collect::<Vec<_>>().join(", ");
            if !closed.is_empty() {
                warnings.push(format!(
                    "rule {} keeps its requests to its own targets; if they may go to others, give it `exceptions: [{closed}]`",
                    rule.name
                ));
            }
        }
        let mut tenants: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for tenant in self.catalog.tenants.values() {
            for blocked in self.blocked_rules(ruled, tenant) {
                tenants.entry(blocked).or_default().push(tenant.name.as_str());
            }
        }
        for ((rule, effect), names) in tenants {
            warnings.push(describe_blocked(rule, effect, &list_names("tenant", names.into_iter())));
        }
        warnings
    }

    fn of_tenant(&self, tenant: &Tenant) -> Vec<String> {
        let policy = &tenant.policy;
        let mut warnings = Vec::new();
        let tools = forbidden_tools(tenant).map(ProviderTool::as_str).collect::<Vec<_>>().join(", ");
        if policy.provider_tools.is_none() && !tools.is_empty() && !self.catalog.providers.is_empty() {
            warnings.push(format!(
                "its residency or `mcp` list forbids these tools of providers: {tools}; set `provider_tools` to choose"
            ));
        }
        if self.has_realtime && !policy.prompts.is_empty() {
            warnings.push(NO_SESSIONS.to_owned());
        }
        for (source, trial, kind) in &self.trials {
            let applies = *kind == RuleException::Canaries || policy.allows_shadow;
            if applies && self.lists(tenant, source) && !self.lists(tenant, trial) {
                warnings.push(format!(
                    "its `models` do not lead to {trial}, which gets none of its requests for {source}"
                ));
            }
        }
        warnings
    }

    /// Warns of each target whose wrapping route has guardrails that `route` lacks.
    fn inherited_guardrails(&self, route: &Route) -> Vec<String> {
        let names = self.models(&route.targets).map(|model| &model.name).chain(&route.last_resort);
        let wrappers = names.filter_map(|name| self.catalog.routes.get(name));
        wrappers
            .filter(|other| {
                other.policy.guardrails.iter().any(|name| !route.policy.guardrails.contains(name))
            })
            .filter(|other| wrapped_model(self.catalog, other).is_some())
            .map(|other| {
                format!(
                    "the guardrails of route {} apply too, because that wraps one of its models",
                    other.name
                )
            })
            .collect()
    }

    /// Whether the rule's requests would reach other models than its targets with this exception.
    fn leads_out(&self, exception: RuleException, route: &Route, rule: &Rule) -> bool {
        let is_target = |name: &ModelName| {
            rule.targets.iter().any(|target| target.model == *name)
                || self.models(&rule.targets).any(|model| model.name == *name)
        };
        let is_source = |name: &ModelName| *name == route.name || is_target(name);
        match exception {
            RuleException::NextRule => {
                let is_offered =
                    |operation| self.models(&rule.targets).any(|model| model.operations.contains(operation));
                !self.models(&route.targets).flat_map(|model| &model.operations).all(is_offered)
            }
            RuleException::LastResort => route.last_resort.as_ref().is_some_and(|name| !is_target(name)),
            RuleException::Substitutes => {
                self.catalog.tenants.values().any(|tenant| tenant.policy.substitutes.keys().any(is_source))
            }
            RuleException::Moderation => {
                let is_hosted =
                    |targets: &[RouteTarget]| self.models(targets).any(|model| model.provider.is_some());
                let mut guards = self.catalog.guardrails.values().filter_map(|one| one.moderation_model());
                !is_hosted(&rule.targets)
                    && guards.any(|name| {
                        let own = [RouteTarget { model: name.clone(), weight: 1 }];
                        is_hosted(
                            self.catalog.routes.get(name).map_or(own.as_slice(), |route| &route.targets),
                        )
                    })
            }
            RuleException::Canaries | RuleException::Shadow => self
                .trials
                .iter()
                .any(|(source, trial, kind)| *kind == exception && is_source(source) && !is_target(trial)),
        }
    }

    /// The rules that may apply to the tenant and leave it no target, each with the effect of that.
    fn blocked_rules<'r>(
        &self,
        (route, rules, compiled): &'r (&Route, Vec<Rule>, OnceCell<RuleSet>),
        tenant: &Tenant,
    ) -> Vec<(&'r str, &'static str)> {
        let is_blocked = |rule: &Rule| {
            !rule.targets.is_empty()
                && rule.deny.is_none()
                && !self.models(&rule.targets).any(|model| self.may_use(tenant, model))
        };
        let listed = &tenant.policy.models;
        let may_request = listed.is_empty()
            || route.aliases.iter().chain([&route.name]).any(|name| is_listed(listed, name));
        if !may_request
            || !rules.iter().any(is_blocked)
            || !self.catalog.offers_route(route, Some(&tenant.name))
        {
            return Vec::new();
        }
        let possible = compiled
            .get_or_init(|| RuleSet::compile(&route.policy.rules))
            .possible_for_tenant(tenant.name.as_str());
        possible
            .into_iter()
            .filter(|rule| is_blocked(rule))
            .map(|rule| (rule.name.as_str(), effect(rule, true)))
            .collect()
    }

    /// A model without a provider or a replica may get one in any region.
    fn may_use(&self, tenant: &Tenant, model: &Model) -> bool {
        let residency = &tenant.steering.residency;
        let provider = model.provider.as_ref().and_then(|name| self.catalog.providers.get(name));
        let is_resident = model.replicas.iter().any(|replica| residency.allows(&replica.region))
            || model.serving.placement.as_ref().is_some_and(|profile| profile.may_run_within(residency))
            || provider.map_or(model.replicas.is_empty(), |provider| residency.allows(&provider.region));
        is_resident && self.catalog.offers_model(model, Some(&tenant.name)) && self.lists(tenant, &model.name)
    }

    /// Whether the tenant's `models` have the name, or lead to the model of that name.
    fn lists(&self, tenant: &Tenant, name: &ModelName) -> bool {
        let listed = &tenant.policy.models;
        let routes = &self.catalog.routes;
        let leads_to_it = |listed: &ModelName| {
            let own = [RouteTarget { model: listed.clone(), weight: 1 }];
            let route =
                routes.get(listed).or_else(|| routes.values().find(|route| route.aliases.contains(listed)));
            self.models(route.map_or(own.as_slice(), |route| &route.targets)).any(|model| model.name == *name)
        };
        listed.is_empty() || is_listed(listed, name) || listed.iter().any(leads_to_it)
    }

    fn models<'t>(&'t self, targets: &'t [RouteTarget]) -> impl Iterator<Item = &'t Model> {
        rated_models(self.catalog, targets).filter_map(|(name, _quality)| {
            self.catalog.models.get(name).or_else(|| self.of_wildcards.get(name))
        })
    }
}

const NO_SESSIONS: &str = "its realtime sessions are refused, because its `prompts` cannot be added to them";

fn describe_blocked(rule: &str, effect: &str, tenants: &str) -> String {
    format!(
        "rule {rule} {effect} for {tenants}: its targets are private, or outside the `models` or the residency"
    )
}
