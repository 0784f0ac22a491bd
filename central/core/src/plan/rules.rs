//! Warnings about routing rules: those that a removal breaks, that never apply, or that a key cannot follow or pass.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name};
use rules::{ExampleFacts, RuleSet, effective_rules, rated_models};
use wire::catalog::policy::rule::{Rule, RuleException};
use wire::catalog::{Catalog, CatalogObject, Key, ObjectId, Route, RouteTarget};

use super::warnings::list_names;
use crate::collect::CollectOrdered as _;

/// Compiles each route's rules at most once per plan.
#[derive(Debug, Default)]
pub(super) struct RuleWarnings {
    compiled: BTreeMap<ModelName, RuleSet>,
    /// The route of each alias; filled at its first use.
    aliases: Option<BTreeMap<ModelName, ModelName>>,
}

/// A rule that may apply to a key, with the targets that the key cannot reach, and the effect of that.
type BlockedRule = (Name, Vec<ModelName>, &'static str);

/// The rules of `next` that name a removed model or group.
pub(super) fn broken_by(removed: &ObjectId, next: &Catalog) -> Vec<String> {
    let (ObjectId::Model(name) | ObjectId::Group(name)) = removed else { return Vec::new() };
    if next.has_target(name) {
        return Vec::new();
    }
    let rules = next.routes.values().flat_map(|route| {
        route.policy.rules.with_paths().into_iter().map(move |(_path, rule)| (&route.name, rule))
    });
    let broken = rules.filter(|(_route, rule)| rule.targets.iter().any(|target| target.model == *name));
    broken.map(|(route, rule)| format!("breaks rule {} of route {route}", rule.name)).collect()
}

impl RuleWarnings {
    /// The warnings for a new or changed object.
    pub(super) fn of(&mut self, object: &CatalogObject, next: &Catalog) -> Vec<String> {
        if let CatalogObject::Route(route) = object
            && !route.policy.rules.rules.is_empty()
        {
            let mut warnings = unreached(&route.policy.rules.rules);
            let rules = effective_rules(&route.policy.rules);
            warnings.extend(rules.iter().filter_map(|rule| unsatisfiable(rule, route, next)));
            warnings.extend(self.of_route(route, next));
            if rules.iter().any(|rule| rule.deny.is_some()) {
                warnings.extend(self.denied_keys(route, next));
            }
            return warnings;
        }
        let CatalogObject::Key(key) = object else { return Vec::new() };
        let routes = (key.models.iter().flatten())
            .filter_map(|name| self.route(name, next))
            .map(|route| (&route.name, route))
            .collect_map();
        let mut warnings = Vec::new();
        for route in routes.into_values() {
            for blocked in self.blocked(route, key, next) {
                warnings.push(format!("route {}: {}", route.name, describe(&blocked, "this key")));
            }
        }
        warnings
    }

    pub(super) fn of_route(&mut self, route: &Route, next: &Catalog) -> Vec<String> {
        let lists_route = |key: &&Key| {
            let mut names = std::iter::once(&route.name).chain(&route.aliases);
            key.models.as_ref().is_some_and(|listed| names.any(|name| is_listed(listed, name)))
        };
        let mut keys: BTreeMap<BlockedRule, Vec<&str>> = BTreeMap::new();
        for key in next.keys.values().filter(lists_route).filter(|key| !key.revoked) {
            for blocked in self.blocked(route, key, next) {
                keys.entry(blocked).or_default().push(key.name.as_str());
            }
        }
        keys.into_iter()
            .map(|(blocked, keys)| describe(&blocked, &list_names("key", keys.into_iter())))
            .collect()
    }

    /// Warns of the keys that a rule denies because they lack a label or the environment.
    fn denied_keys(&mut self, route: &Route, next: &Catalog) -> Vec<String> {
        let compiled =
            self.compiled.entry(route.name.clone()).or_insert_with(|| RuleSet::compile(&route.policy.rules));
        let audience = &route.policy.audience;
        let may_call =
            |key: &&Key| !key.revoked && (!audience.is_private() || audience.0.contains(&key.tenant));
        let mut keys: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for key in next.keys.values().filter(may_call) {
            if let Some((rule, reason)) = compiled.denial_for(&ExampleFacts::of_key(next, key)) {
                keys.entry((&rule.name, reason)).or_default().push(key.name.as_str());
            }
        }
        let warning = |((rule, reason), keys): (_, Vec<&str>)| {
            let keys = list_names("key", keys.into_iter());
            format!(
                "rule {rule} also denies requests of {keys}, because {reason}; to admit them, test for it with `has`"
            )
        };
        keys.into_iter().map(warning).collect()
    }

    fn route<'a>(&mut self, name: &ModelName, next: &'a Catalog) -> Option<&'a Route> {
        let aliases = self.aliases.get_or_insert_with(|| {
            let of =
                |route: &'a Route| route.aliases.iter().map(move |alias| (alias.clone(), route.name.clone()));
            next.routes.values().flat_map(of).collect()
        });
        next.routes.get(aliases.get(name).unwrap_or(name))
    }

    fn blocked(&mut self, route: &Route, key: &Key, next: &Catalog) -> Vec<BlockedRule> {
        let Some(listed) = key.models.as_ref().filter(|_listed| !route.policy.rules.rules.is_empty()) else {
            return Vec::new();
        };
        let mut reached = BTreeSet::new();
        for name in listed {
            let own = [RouteTarget { model: name.clone(), weight: 1 }];
            let targets = self.route(name, next).map_or(own.as_slice(), |route| &route.targets);
            reached.extend(rated_models(next, targets).map(|(model, _quality)| model.clone()));
        }
        let compiled =
            self.compiled.entry(route.name.clone()).or_insert_with(|| RuleSet::compile(&route.policy.rules));
        let blocked = |rule: &Rule| {
            let models = rated_models(next, &rule.targets).map(|(model, _quality)| model.clone());
            let (open, closed): (Vec<_>, Vec<_>) =
                models.partition(|model| reached.contains(model) || is_listed(listed, model));
            (!closed.is_empty() && rule.deny.is_none())
                .then(|| (rule.name.clone(), closed, effect(rule, open.is_empty())))
        };
        compiled.possible_for(&ExampleFacts::of_key(next, key)).into_iter().filter_map(blocked).collect()
    }
}

/// What happens to a rule for a caller that may not use some of its targets.
pub(super) fn effect(rule: &Rule, has_none_left: bool) -> &'static str {
    match (has_none_left, rule.allows(RuleException::NextRule)) {
        (false, _) => "has fewer targets",
        (true, true) => "is skipped",
        (true, false) => "refuses its requests",
    }
}

pub(super) fn is_listed(listed: &[ModelName], name: &ModelName) -> bool {
    listed.iter().any(|one| one == name || one.covers(name.as_str()))
}

fn describe((rule, models, effect): &BlockedRule, keys: &str) -> String {
    let models = list_names("model", models.iter().map(ModelName::as_str));
    format!("rule {rule} {effect} for {keys}, whose `models` do not lead to {models}")
}

/// Warns of the first rule after one that applies to every call, at each level.
fn unreached(rules: &[Rule]) -> Vec<String> {
    // A rule with nested rules may only group them.
    let is_final = |rule: &Rule| {
        let is_bare = rule.targets.is_empty() && rule.rules.is_empty();
        rule.when.is_none() && (is_bare || !rule.allows(RuleException::NextRule))
    };
    let is_usually_final = |rule: &Rule| rule.when.is_none() && !rule.targets.is_empty();
    let pair =
        rules.iter().zip(rules.iter().skip(1)).find(|(rule, _next)| is_final(rule) || is_usually_final(rule));
    let own = pair.map(|(rule, next)| {
        let unless = if is_final(rule) { "" } else { ", unless it is skipped" };
        format!("rule {} is never reached: {} before it has no `when`{unless}", next.name, rule.name)
    });
    own.into_iter().chain(rules.iter().flat_map(|rule| unreached(&rule.rules))).collect()
}

/// Warns if no target can meet the rule's quality or tags, so that all its calls fail.
fn unsatisfiable(rule: &Rule, route: &Route, next: &Catalog) -> Option<String> {
    let targets = if rule.targets.is_empty() { &route.targets } else { &rule.targets };
    let good = || rated_models(next, targets).filter(|(_model, quality)| *quality >= rule.min_quality);
    let may_have_tags = |name: &ModelName| {
        next.models.get(name).is_some_and(|model| {
            model.policy.registration.is_some()
                || model
                    .replica_template()
                    .is_some_and(|template| template.policy.has_tags(&rule.replica_tags))
                || model.replicas.iter().any(|replica| replica.policy.has_tags(&rule.replica_tags))
        })
    };
    let lacks = if rule.min_quality.is_some() && good().next().is_none() {
        "no target is rated at its `min_quality`"
    } else if !rule.replica_tags.is_empty() && !good().any(|(model, _quality)| may_have_tags(model)) {
        "no replica of its targets has its `replica_tags`"
    } else {
        return None;
    };
    rule.deny.is_none().then(|| format!("rule {}: {lacks}, so its calls fail", rule.name))
}
