//! Resolves names by patterns such as `openai/*`.
//!
//! A wildcard model is instantiated on demand and keeps its name and index, so no table grows with the names that
//! callers send. A model that is configured under its own name at the same provider serves instead. No pattern leads to an
//! upstream model that the table lacks under another name.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{LookupMap, ModelName, RegionName, wildcard};
use wire::catalog::names::ModelNames;
use wire::catalog::{Catalog, Model, Provider};

use super::private::{has_more_callers, withhold_model_fields};
use super::{ModelCandidate, ModelUse, ResolvedRoute, ResolvedTarget, RouteTable};

/// A pattern matches the requested name, but the name cannot be sent upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the name is not valid")]
pub struct InvalidName;

/// The patterns of one configuration.
#[derive(Debug, Default)]
pub(super) struct Wildcards {
    pub(super) names: ModelNames,
    /// The pattern of each known name, for a table that has all patterns.
    known: LookupMap<ModelName, ModelName>,
    /// Wildcard models by index.
    templates: BTreeMap<usize, Template>,
}

/// A wildcard model as configured. Its traits depend on the name that fills it.
#[derive(Debug)]
struct Template {
    model: Model,
    provider: Option<Provider>,
    home: RegionName,
    /// The private models at its provider or its servers.
    private: Vec<Arc<ModelCandidate>>,
    /// Whether one of its callers may not use one of `private`.
    exposes_private: bool,
}

impl Template {
    /// Whether `upstream` is the name of `other`, or matches a narrower pattern than this one's. Servers also take a
    /// name before a tag (`NAME:latest`) and an adapter's after its base (`BASE:NAME`).
    fn yields_to(&self, other: &Model, upstream: &str) -> bool {
        let own = self.model.upstream_name();
        let theirs = other.upstream_name();
        match theirs.split_once(wildcard::WILDCARD).filter(|_parts| other.name.is_pattern()) {
            Some((before, after)) => {
                theirs.len() > own.len() && upstream.starts_with(before) && upstream.ends_with(after)
            }
            None => {
                let tagged = upstream.rsplit_once(':');
                let adapter = upstream.split_once(':');
                let names = [
                    Some(upstream),
                    wildcard::unversioned(upstream),
                    tagged.map(|parts| parts.0),
                    adapter.map(|parts| parts.1),
                ];
                names.into_iter().flatten().any(|name| theirs.eq_ignore_ascii_case(name))
            }
        }
    }
}

impl Wildcards {
    pub(super) fn compile(
        table: &RouteTable,
        catalog: &Catalog,
        names: ModelNames,
        home: &RegionName,
    ) -> Self {
        let with_pattern =
            |name: ModelName| Some((name.clone(), names.pattern_for(name.as_str(), |_any| true)?.clone()));
        let known = names.known_names().filter_map(with_pattern).collect();
        let mut templates = BTreeMap::new();
        for (index, model) in catalog.models.values().enumerate().filter(|(_, model)| model.name.is_pattern())
        {
            let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name)).cloned();
            let is_private = |other: &&Arc<ModelCandidate>| {
                !catalog.offers_model(&other.model, None) && other.model.shares_upstream(model)
            };
            let private: Vec<_> = table.models.values().filter(is_private).cloned().collect();
            let exposes_private = private.iter().any(|other| has_more_callers(catalog, model, &other.model));
            templates.insert(
                index,
                Template { model: model.clone(), provider, home: home.clone(), private, exposes_private },
            );
        }
        Self { names, known, templates }
    }

    /// The wildcard model `pattern` with `part` in place of its `*`; `None` if that is no valid name in `table`.
    fn instantiate(
        &self,
        table: &RouteTable,
        pattern: &ModelCandidate,
        part: &str,
    ) -> Option<Arc<ModelCandidate>> {
        let template = self.templates.get(&pattern.index)?;
        let Template { model, provider, home, private, exposes_private } = template;
        let upstream = wildcard::fill(model.upstream_name(), part)?;
        let matched = model.full_name(&upstream)?;
        let offered = |other: &Model| table.model(other.name.as_str());
        let configured = self
            .names
            .refinements(model, &upstream)
            .filter_map(offered)
            .min_by_key(|other| other.not_live.is_some());
        if let Some(configured) = configured.filter(|_| pattern.not_live.is_none()) {
            return Some(Arc::clone(configured));
        }
        let model = self.names.instance(model, &upstream);
        let related = self.names.related(&model);
        let is_withheld = |other: &Arc<ModelCandidate>| {
            template.yields_to(&other.model, &upstream) && offered(&other.model).is_none()
        };
        let is_allowed = related.iter().any(|other| offered(other).is_some());
        let has_own_name = is_allowed && related.iter().all(|other| other.upstream_name() == upstream);
        if !has_own_name && (private.iter().any(is_withheld) || !(is_allowed || related.is_empty())) {
            return None;
        }
        let usage = ModelUse { is_scored: pattern.is_scored, is_measured: pattern.is_measured };
        let mut filled =
            ModelCandidate::new(pattern.index, model, provider.as_ref(), home, usage, &self.names);
        if *exposes_private {
            withhold_model_fields(&mut filled);
        }
        Some(changed(filled, |one| one.matched = Some(matched.clone())))
    }
}

/// The candidate with a change in each of its APIs.
fn changed(mut candidate: ModelCandidate, change: impl Fn(&mut ModelCandidate)) -> Arc<ModelCandidate> {
    change(&mut candidate);
    candidate.other_apis.iter_mut().for_each(|other| change(Arc::make_mut(other)));
    Arc::new(candidate)
}

impl RouteTable {
    /// Adds the models of wildcards that other objects send calls to. Each has the name that those give it.
    pub(super) fn add_wildcard_targets(&mut self, catalog: &Catalog, uses: &BTreeMap<&ModelName, ModelUse>) {
        for (name, index) in catalog.wildcard_targets().into_iter().zip(catalog.models.len()..) {
            let Some(found) = self.wildcard_target(name) else { continue };
            let usage = uses.get(name).copied().unwrap_or_default();
            let candidate = changed(ModelCandidate::clone(&found), |one| {
                one.index = index;
                one.model.name = name.clone();
                one.model.upstream_model = Some(found.model.upstream_name().to_owned());
                one.matched = Some(found.served_name().clone());
                one.origin = Some(found.model.name.clone());
                one.is_scored = usage.is_scored;
                one.is_measured = usage.is_measured;
            });
            self.targets.insert(name.clone(), ResolvedTarget::of_model(Arc::clone(&candidate)));
            self.models.insert(name.clone(), candidate);
        }
    }

    fn wildcard_target(&self, name: &ModelName) -> Option<Arc<ModelCandidate>> {
        let (of, upstream) = self.wildcards.names.locate_reference(name.as_str())?;
        self.wildcards.instantiate(self, self.models.get(&of.name)?, of.matched_part(&upstream)?)
    }

    /// The pattern of this table that serves `name`.
    pub(super) fn matching_pattern(&self, name: &str) -> Option<&ModelName> {
        let is_visible = |pattern: &ModelName| self.exact(pattern.as_str()).is_some();
        let known = self.wildcards.known.get(name).filter(|pattern| is_visible(pattern));
        known.or_else(|| self.wildcards.names.pattern_for(name, is_visible))
    }

    /// Whether a wildcard has an entry for `name`, so that no client can have made it up.
    pub fn is_known_name(&self, name: &str) -> bool {
        self.wildcards.known.get(name).is_some()
    }

    /// Whether a wildcard of this table keeps `dated`, although `undated` is configured.
    pub(super) fn is_pinned(&self, dated: &str, undated: &str) -> bool {
        self.wildcards.names.is_pinned(dated, undated) && self.is_served_as_for_all(dated)
    }

    /// The other names whose entry in a list of allowed models also allows `name`.
    pub fn other_spellings(&self, name: &str) -> Vec<ModelName> {
        let names = &self.wildcards.names;
        let is_model = |name: &str| {
            (self.exact(name).is_none() || names.configured(name).is_some())
                && self.is_served_as_for_all(name)
        };
        let mut others = if is_model(name) { names.other_spellings(name) } else { Vec::new() };
        others.retain(|other| is_model(other.as_str()));
        others
    }

    /// Whether the table has the wildcard model of `name`, and no other pattern comes before it.
    fn is_served_as_for_all(&self, name: &str) -> bool {
        self.wildcards
            .names
            .locate(name)
            .is_some_and(|(of, _upstream)| self.matching_pattern(name) == Some(&of.name))
    }

    /// The current models that wildcards know and that are not configured by name: each one's full name, with its short
    /// name if it has one.
    pub fn known_names(&self) -> BTreeMap<String, Option<&str>> {
        let mut names: BTreeMap<String, Option<&str>> = BTreeMap::new();
        for pattern in self.wildcards.names.patterns() {
            let models = self.exact(pattern.as_str()).into_iter().flat_map(|route| route.candidates());
            for model in models.map(|candidate| &candidate.model) {
                for (name, _facts) in model.known_models().filter(|(_name, facts)| facts.is_current) {
                    let full = pattern.wildcard_prefix().zip(model.matched_part(name));
                    let is_short = model.has_short_name(name) && self.pattern_of(name) == Some(pattern);
                    names.extend(
                        full.map(|(prefix, part)| {
                            ([prefix, part].concat(), is_short.then_some(name.as_str()))
                        }),
                    );
                }
            }
        }
        names.retain(|name, _short| self.exact(name).is_none());
        names
    }

    /// The pattern that resolves `name`; `None` if the name is configured itself, or unknown.
    pub fn pattern_of(&self, name: &str) -> Option<&ModelName> {
        self.wildcards.names.patterns().first()?;
        let is_exact = !name.ends_with(wildcard::WILDCARD) && self.exact(name).is_some();
        if is_exact { None } else { self.matching_pattern(name) }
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
        let part = part.or_else(|| self.wildcards.names.configured(pattern.as_str())?.matched_part(name));
        let is_valid = name.parse::<ModelName>().is_ok_and(|name| !name.is_pattern());
        let part = part.filter(|_| is_valid).ok_or(InvalidName)?;
        let mut route = ResolvedRoute::clone(route);
        for candidate in route.candidates_mut().filter(|candidate| candidate.model.name.is_pattern()) {
            *candidate = self.wildcards.instantiate(self, candidate, part).ok_or(InvalidName)?;
        }
        Ok(Cow::Owned(Arc::new(route)))
    }
}
