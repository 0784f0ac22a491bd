//! Resolves names by patterns such as `openai/*`.
//!
//! A wildcard model is instantiated for each call and keeps its name and index, so no table grows with the names that
//! callers send. A name that a configured model already has at the same provider goes to that model instead, with its
//! price, status, limits and budgets.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{ModelName, Name, RegionName, wildcard};
use wire::catalog::{Catalog, Model, Provider};

use super::{ModelCandidate, ModelUse, ResolvedRoute, RouteTable};

/// A pattern matches the requested name, but the name cannot be sent upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the name is not valid")]
pub struct InvalidName;

/// The patterns of one configuration.
#[derive(Debug, Default)]
pub(super) struct Wildcards {
    /// Longest first.
    patterns: Vec<ModelName>,
    /// Wildcard models by index.
    templates: BTreeMap<usize, Template>,
    /// The other models of the wildcard models' providers, by upstream name.
    configured: BTreeMap<Name, BTreeMap<String, Arc<ModelCandidate>>>,
}

/// A wildcard model as configured. Its traits depend on the name that fills it.
#[derive(Debug)]
struct Template {
    model: Model,
    provider: Option<Provider>,
    home: RegionName,
}

impl Wildcards {
    pub(super) fn compile(table: &RouteTable, catalog: &Catalog, home: &RegionName) -> Self {
        let mut patterns: Vec<_> = table.by_name.keys().filter(|name| name.is_pattern()).cloned().collect();
        patterns.sort_by_key(|pattern| Reverse(pattern.as_str().len()));
        let mut wildcards = Self { patterns, ..Self::default() };
        for (index, model) in catalog.models.values().enumerate().filter(|(_, model)| model.name.is_pattern())
        {
            let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name)).cloned();
            wildcards.configured.extend(model.provider.clone().map(|name| (name, BTreeMap::new())));
            wildcards
                .templates
                .insert(index, Template { model: model.clone(), provider, home: home.clone() });
        }
        // Among models of one upstream name: a live one, and then the one that has this name.
        let rank = |one: &ModelCandidate| {
            (one.not_live.is_none(), one.model.upstream_name() == one.model.name.as_str())
        };
        for candidate in table.models.values().filter(|candidate| !candidate.model.name.is_pattern()) {
            let provider = candidate.model.provider.as_ref();
            let Some(of_provider) = provider.and_then(|name| wildcards.configured.get_mut(name)) else {
                continue;
            };
            let upstream = candidate.model.upstream_name();
            if of_provider.get(upstream).is_none_or(|other| rank(candidate) > rank(other)) {
                of_provider.insert(upstream.to_owned(), Arc::clone(candidate));
            }
        }
        wildcards
    }

    pub(super) fn longest_match(&self, name: &str) -> Option<&ModelName> {
        self.patterns.iter().find(|pattern| pattern.covers(name))
    }

    /// The wildcard model `pattern` with `part` in place of its `*`; `None` if that is no valid name.
    fn instantiate(&self, pattern: &ModelCandidate, part: &str) -> Option<Arc<ModelCandidate>> {
        let Template { model, provider, home } = self.templates.get(&pattern.index)?;
        let upstream = wildcard::fill(model.upstream_name(), part)?;
        let matched: ModelName = [model.name.wildcard_prefix()?, part].concat().parse().ok()?;
        let configured = model.provider.as_ref().and_then(|name| self.configured.get(name)?.get(&upstream));
        if let Some(configured) = configured.filter(|_| pattern.not_live.is_none()) {
            return Some(Arc::clone(configured));
        }
        let model = Model { upstream_model: Some(upstream), ..model.clone() };
        let usage = ModelUse { is_scored: pattern.is_scored, is_measured: pattern.is_measured };
        let mut filled = ModelCandidate::new(pattern.index, model, provider.as_ref(), home, usage);
        for other in &mut filled.other_apis {
            Arc::make_mut(other).matched = Some(matched.clone());
        }
        Some(Arc::new(ModelCandidate { matched: Some(matched), ..filled }))
    }
}

impl RouteTable {
    /// The pattern that resolves `name`; `None` if the name is configured itself, or unknown.
    #[must_use]
    pub fn pattern_of(&self, name: &str) -> Option<&ModelName> {
        let is_exact = || !name.ends_with(wildcard::WILDCARD) && self.by_name.contains_key(name);
        self.wildcards.longest_match(name).filter(|_pattern| !is_exact())
    }

    /// `route` for one call that requests `name`, with the matched part in its wildcard models.
    ///
    /// # Errors
    /// [`InvalidName`] if a pattern resolves `name`, and the name is malformed.
    pub fn filled<'a>(
        &self,
        name: &str,
        route: &'a Arc<ResolvedRoute>,
    ) -> Result<Cow<'a, Arc<ResolvedRoute>>, InvalidName> {
        let Some(pattern) = self.pattern_of(name) else { return Ok(Cow::Borrowed(route)) };
        let part = pattern.wildcard_prefix().and_then(|prefix| name.strip_prefix(prefix));
        let is_valid = name.parse::<ModelName>().is_ok_and(|name| !name.is_pattern());
        let (part, mut route) = (part.filter(|_| is_valid).ok_or(InvalidName)?, ResolvedRoute::clone(route));
        for candidate in route.candidates_mut().filter(|candidate| candidate.model.name.is_pattern()) {
            *candidate = self.wildcards.instantiate(candidate, part).ok_or(InvalidName)?;
        }
        Ok(Cow::Owned(Arc::new(route)))
    }
}
