//! Resolves a model name to a provider and an upstream model. Plans and edges both decide by this.

mod identity;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use base::{ModelName, Name, SharedMap, wildcard};

use super::guardrail::GuardApi;
use super::policy::listing::{entry_name, family};
use super::{Catalog, Model, Route};
pub use identity::ModelBindings;

/// The patterns and models of one configuration.
#[derive(Debug, Default)]
pub struct ModelNames {
    models: SharedMap<ModelName, Model>,
    routes: SharedMap<ModelName, Route>,
    /// The patterns of models, groups, routes and aliases, longest first.
    patterns: Vec<ModelName>,
    /// The wildcard models, makers before resellers.
    wildcards: Vec<ModelName>,
    /// The other models by provider and upstream name in lower case.
    by_upstream: OnceLock<BTreeMap<(Name, String), Vec<ModelName>>>,
}

impl ModelNames {
    pub fn of(catalog: &Catalog) -> Self {
        let aliases = catalog.routes.values().flat_map(|route| &route.aliases);
        let names = catalog.models.keys().chain(catalog.groups.keys()).chain(catalog.routes.keys());
        let mut patterns: Vec<_> = names.chain(aliases).filter(|name| name.is_pattern()).cloned().collect();
        patterns.sort_by_key(|pattern| Reverse(pattern.as_str().len()));
        let mut wildcards: Vec<_> = catalog.models.keys().filter(|name| name.is_pattern()).cloned().collect();
        wildcards
            .sort_by_key(|name| catalog.models.get(name).and_then(Model::stored_facts).map(|of| of.rank));
        Self {
            models: catalog.models.clone(),
            routes: catalog.routes.clone(),
            patterns,
            wildcards,
            by_upstream: OnceLock::new(),
        }
    }

    /// The model that the configuration defines under this name.
    pub fn configured(&self, name: &str) -> Option<&Model> {
        self.models.get(name)
    }

    pub fn patterns(&self) -> &[ModelName] {
        &self.patterns
    }

    pub fn wildcards(&self) -> impl Iterator<Item = &Model> {
        self.wildcards.iter().filter_map(|name| self.models.get(name))
    }

    /// The full and short names of the models that wildcards know, some more than once.
    pub fn known_names(&self) -> impl Iterator<Item = ModelName> {
        self.wildcards()
            .flat_map(|of| of.known_models().flat_map(|(upstream, _facts)| of.spellings(upstream)))
    }

    /// The pattern that serves `name`, among those that are visible: the longest. But wildcards with short names compete, and
    /// the first wins that has kept the name, or else knows it, or else has kept its family.
    pub fn pattern_for(&self, name: &str, is_visible: impl Fn(&ModelName) -> bool) -> Option<&ModelName> {
        let longest = self.patterns.iter().find(|pattern| pattern.covers(name) && is_visible(pattern));
        let by_prefix =
            longest.and_then(|pattern| self.models.get(pattern)).filter(|of| of.has_short_names());
        if longest.is_some() && by_prefix.is_none() {
            return longest;
        }
        let by_short_name = self.wildcards().filter(|of| of.takes_short_name(name) && is_visible(&of.name));
        let order = |of: &&Model| {
            let has_kept = of.has_kept(name) || of.has_kept(entry_name(name));
            (!has_kept, !of.knows(name), family(name).is_none_or(|family| !of.has_kept(family)))
        };
        by_prefix.into_iter().chain(by_short_name).min_by_key(order).map(|of| &of.name)
    }

    /// The wildcard model that serves `name` if no other object does, and its upstream name there.
    pub fn locate(&self, name: &str) -> Option<(&Model, String)> {
        let of = self.models.get(self.pattern_for(name, |pattern| self.models.contains_key(pattern))?)?;
        Some((of, of.upstream_for(name)?))
    }

    /// Whether `dated` stays with its wildcard, although `undated` is configured.
    pub fn is_pinned(&self, dated: &str, undated: &str) -> bool {
        self.locate(dated).is_some_and(|(of, _upstream)| {
            let is_same = self.models.get(undated).is_some_and(|model| of.is_refined_by(model));
            of.has_kept(dated) || (is_same && !self.routes.contains_key(undated))
        })
    }

    /// As [`Self::locate`], for a name in the configuration. A mistake there must be an error, so an unknown name needs a prefix.
    pub fn locate_reference(&self, name: &str) -> Option<(&Model, String)> {
        let has_prefix = |of: &Model| of.name.covers(name) && of.name.wildcard_prefix() != Some("");
        self.locate(name).filter(|(of, _upstream)| of.knows(name) || has_prefix(of))
    }

    /// The model that `name` stands for in a route, a group or a budget.
    pub fn referenced(&self, name: &str) -> Option<Model> {
        let (of, upstream) = self.locate_reference(name)?;
        let own = self.refinements(of, &upstream).next().cloned();
        let model = own.unwrap_or_else(|| self.instance(of, &upstream));
        Some(Model { name: name.parse().ok()?, upstream_model: Some(upstream), ..model })
    }

    /// The other names whose entry in a list of allowed models also allows `name`: the same model with or without its prefix,
    /// and without its date.
    pub fn other_spellings(&self, name: &str) -> Vec<ModelName> {
        let is_model = |name: &str| !self.routes.contains_key(name);
        let Some((of, upstream)) = self.locate(name) else { return Vec::new() };
        if !is_model(name) || !self.leads_to(name, of, &upstream) {
            return Vec::new();
        }
        let versions = [upstream.as_str()].into_iter().chain(wildcard::undated(&upstream));
        let all = versions.flat_map(|version| self.names_at(of, version));
        all.filter(|other| {
            is_model(other.as_str()) && !self.routes.values().any(|route| route.aliases.contains(other))
        })
        .collect()
    }
}

impl Catalog {
    /// The model of this name, configured or served by a wildcard.
    pub fn find_model(&self, name: &str) -> Option<Cow<'_, Model>> {
        match self.models.get(name) {
            Some(model) => Some(Cow::Borrowed(model)),
            None if self.groups.contains_key(name) => None,
            None => ModelNames::of(self).referenced(name).map(Cow::Owned),
        }
    }

    /// Whether the name is that of a group, or of a model that [`Self::find_model`] finds.
    pub fn has_target(&self, name: &ModelName) -> bool {
        self.is_configured_target(name) || ModelNames::of(self).locate_reference(name.as_str()).is_some()
    }

    /// The models to which objects send calls, and which are not configured by name.
    pub fn wildcard_targets(&self) -> BTreeSet<&ModelName> {
        let mut names: BTreeSet<_> = self.groups.values().flat_map(|group| &group.models).collect();
        for route in self.routes.values() {
            let of_rules =
                route.policy.rules.with_paths().into_iter().flat_map(|(_path, rule)| &rule.targets);
            names.extend(route.targets.iter().chain(of_rules).map(|target| &target.model));
            names.extend(
                route.last_resort.iter().chain(route.policy.shadow.iter().map(|shadow| &shadow.model)),
            );
        }
        names.extend(self.models.values().flat_map(|model| &model.policy.shadow).map(|shadow| &shadow.model));
        let substitutes = self.tenants.values().flat_map(|tenant| tenant.policy.substitutes.values());
        names.extend(substitutes.flat_map(|substitutes| &substitutes.models));
        names.retain(|name| !self.is_configured_target(name));
        names
    }

    /// The same with the models of budgets and guardrails.
    pub fn wildcard_references(&self) -> BTreeSet<&ModelName> {
        let is_route = |name: &ModelName| {
            self.routes.values().any(|route| route.name == *name || route.aliases.contains(name))
        };
        let of_guards = self.guardrails.values().filter_map(|guardrail| match &guardrail.external()?.api {
            GuardApi::Moderation { model, .. } if !is_route(model) => Some(model),
            _other => None,
        });
        let others = self.budgets.values().filter_map(|budget| budget.scope.model()).chain(of_guards);
        let mut names = self.wildcard_targets();
        names.extend(others.filter(|name| !self.is_configured_target(name)));
        names
    }

    fn is_configured_target(&self, name: &ModelName) -> bool {
        self.models.contains_key(name) || self.groups.contains_key(name)
    }
}
