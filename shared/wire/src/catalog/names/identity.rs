//! The settings that belong to an upstream model under all its names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::{ModelName, wildcard};

use super::ModelNames;
use crate::catalog::policy::lifecycle::ModelStatus;
use crate::catalog::{Limits, Model, TIER_FIELDS};

/// The names under which the configuration restricts a model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelBindings {
    /// The names whose budgets, guardrails and substitutes apply, each once and the model's own first.
    pub names: Vec<ModelName>,
    /// The configured model whose `limits` count the calls.
    pub limiter: ModelName,
}

impl ModelNames {
    /// The wildcard of the same provider that a configured model belongs to.
    pub fn wildcard_of(&self, model: &Model) -> Option<&Model> {
        self.wildcard_for(model).filter(|of| of.is_refined_by(model) || model.inherits_settings())
    }

    /// The wildcard of the same provider that serves the upstream model of `model`. One with its prefix is first, and then the
    /// narrowest.
    pub fn wildcard_for(&self, model: &Model) -> Option<&Model> {
        self.serving(model).min_by_key(|of| {
            (
                !of.name.covers(model.name.as_str()),
                std::cmp::Reverse(of.upstream_name().len()),
                !of.has_short_names(),
            )
        })
    }

    /// The configured models that stand in for the model `upstream` of a wildcard.
    pub fn refinements<'a>(
        &'a self,
        of: &'a Model,
        upstream: &str,
    ) -> impl Iterator<Item = &'a Model> + use<'a> {
        let same = self.with_upstream(of, upstream).filter(|model| model.upstream_name() == upstream);
        same.filter(|model| of.is_refined_by(model)).collect::<Vec<_>>().into_iter()
    }

    /// The model `upstream` of a wildcard, with the audience, status and typed price that it has under other names.
    pub fn instance(&self, of: &Model, upstream: &str) -> Model {
        let mut model = of.instance(upstream.to_owned());
        let mut related = self.related(&model);
        let has_standard_price = |other: &&&Model| {
            other.upstream_name() == upstream
                && other.has_typed_price()
                && !TIER_FIELDS.iter().any(|field| other.request.set.contains_key(*field))
        };
        if let Some(priced) = related.iter().find(has_standard_price) {
            model.price.clone_from(&priced.price);
            model.context = model.context.or(priced.context);
            model.output_cap = model.output_cap.or(priced.output_cap);
        }
        // A second name that is public or live lifts nothing from the model's own definition.
        if let Some(own) = related.iter().find(|other| of.is_refined_by(other)).copied() {
            related.retain(|other| of.is_refined_by(other));
            take_version_settings(&mut model, own, of);
        }
        let is_withdrawn = |other: &&Model| {
            of.is_refined_by(other) || other.policy.lifecycle.status == ModelStatus::Disabled
        };
        let mut is_usable =
            related.iter().any(|other| other.not_live().is_none()) || !related.iter().any(is_withdrawn);
        if !related.is_empty() && related.iter().all(|other| other.policy.audience.is_private()) {
            let own = &of.policy.audience;
            let admitted = related.iter().flat_map(|other| &other.policy.audience.0);
            let admitted: BTreeSet<_> =
                admitted.filter(|one| !own.is_private() || own.0.contains(*one)).cloned().collect();
            if admitted.is_empty() {
                is_usable = false;
            } else {
                Arc::make_mut(&mut model.policy).audience.0 = admitted;
            }
        }
        if !is_usable {
            Arc::make_mut(&mut model.policy).lifecycle.status = ModelStatus::Disabled;
        }
        model
    }

    /// The configured models that restrict `model`, which is configured or an instance: those of its upstream model, or else
    /// those of another version, or else a narrower wildcard.
    pub fn related(&self, model: &Model) -> Vec<&Model> {
        let of_version = |version: &String| self.with_upstream(model, version).collect::<Vec<_>>();
        let found = self.versions(model).iter().map(of_version).find(|same| !same.is_empty());
        found.unwrap_or_else(|| self.narrower(model).collect())
    }

    /// The bindings of a model that is configured or an instance.
    pub fn bindings(&self, model: &Model) -> ModelBindings {
        let is_instance = model.name.is_pattern();
        let of = if is_instance { self.models.get(&model.name) } else { self.wildcard_of(model) };
        let mut names: Vec<_> = (!is_instance).then(|| model.name.clone()).into_iter().collect();
        for version in self.versions(model) {
            let wildcards = of.into_iter().chain(self.serving(model));
            names.extend(wildcards.flat_map(|of| self.names_at(of, &version)));
            names.extend(self.with_upstream(model, &version).map(|other| other.name.clone()));
        }
        names.extend(self.narrower(model).chain(of).map(|of| of.name.clone()));
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        let limiter = self.limiter(model, of, &names).unwrap_or(&model.name).clone();
        ModelBindings { names, limiter }
    }

    /// The most specific limits apply. Names that have the same ones count together.
    fn limiter<'a>(
        &'a self,
        model: &Model,
        of: Option<&Model>,
        names: &[ModelName],
    ) -> Option<&'a ModelName> {
        let is_limited = |other: &&Model| other.limits != Limits::default();
        let limited = || names.iter().filter_map(|name| self.models.get(name)).filter(is_limited);
        let is_second_name = |other: &&Model| {
            other.name != model.name
                && !other.name.is_pattern()
                && of.is_none_or(|of| !of.is_refined_by(other))
        };
        let limits = limited().min_by_key(is_second_name)?.limits;
        limited()
            .filter(|other| other.limits == limits)
            .map(|other| &other.name)
            .min_by_key(|name| (!name.is_pattern(), *name))
    }

    /// The upstream names whose restrictions apply to `model`: its own, also without a tag and a version, and the dated
    /// versions that it may stand for because they have its price.
    fn versions(&self, model: &Model) -> Vec<String> {
        if !model.policy.is_inference() {
            return Vec::new();
        }
        let own = model.upstream_name();
        let lower = own.to_ascii_lowercase();
        let shorter = [own, lower.as_str()].into_iter().flat_map(wildcard::with_base_names);
        let mut versions = Vec::new();
        for name in shorter.map(str::to_owned) {
            if !versions.contains(&name) {
                versions.push(name);
            }
        }
        for known in self.serving(model).filter_map(Model::stored_facts).map(|stored| &stored.models) {
            let price = known.get(own).map(|facts| &facts.price);
            let longer = known.range::<str, _>((Bound::Excluded(own), Bound::Unbounded));
            for (name, facts) in longer.take_while(|(name, _facts)| name.starts_with(own)) {
                if wildcard::undated(name) == Some(own) && Some(&facts.price) == price {
                    versions.push(name.clone());
                }
            }
        }
        versions
    }

    /// The wildcards of the model's provider that match its upstream name.
    fn serving<'a>(&'a self, model: &Model) -> impl Iterator<Item = &'a Model> {
        self.wildcards().filter(|of| {
            of.provider.is_some()
                && of.provider == model.provider
                && model.policy.is_inference()
                && of.matched_part(model.upstream_name()).is_some()
        })
    }

    /// Those of them that match fewer names than the wildcard of an instance.
    fn narrower<'a>(&'a self, instance: &Model) -> impl Iterator<Item = &'a Model> {
        let own = self.models.get(&instance.name).filter(|of| of.name.is_pattern());
        self.serving(instance)
            .filter(move |of| own.is_some_and(|own| of.upstream_name().len() > own.upstream_name().len()))
    }

    /// The names by which clients reach the model `upstream` of a wildcard.
    pub(super) fn names_at(&self, of: &Model, upstream: &str) -> impl Iterator<Item = ModelName> {
        of.spellings(upstream).filter(move |name| self.leads_to(name.as_str(), of, upstream))
    }

    pub(super) fn leads_to(&self, name: &str, of: &Model, upstream: &str) -> bool {
        match self.models.get(name) {
            Some(model) => model.shares_upstream(of) && model.upstream_name() == upstream,
            None => {
                self.locate(name).is_some_and(|(other, found)| other.shares_upstream(of) && found == upstream)
            }
        }
    }

    /// The configured models that have this upstream name at the provider of `model`.
    fn with_upstream<'a>(
        &'a self,
        model: &Model,
        upstream: &str,
    ) -> impl Iterator<Item = &'a Model> + use<'a> {
        let index = self.by_upstream.get_or_init(|| {
            let mut index: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for model in
                self.models.values().filter(|model| !model.name.is_pattern() && model.policy.is_inference())
            {
                if let Some(provider) = model.provider.clone() {
                    index
                        .entry((provider, model.upstream_name().to_ascii_lowercase()))
                        .or_default()
                        .push(model.name.clone());
                }
            }
            index
        });
        let names =
            model.provider.clone().and_then(|provider| index.get(&(provider, upstream.to_ascii_lowercase())));
        names.into_iter().flatten().filter_map(|name| self.models.get(name))
    }
}

/// Gives a dated or tagged `model` the request settings and caps of `own`, its configured version. A typed price applies if the
/// catalogue has no other for this version.
fn take_version_settings(model: &mut Model, own: &Model, of: &Model) {
    if model.dialect == own.dialect && own.request != Box::default() {
        model.request.clone_from(&own.request);
    }
    model.context = model.context.into_iter().chain(own.context).min();
    model.output_cap = model.output_cap.into_iter().chain(own.output_cap).min();
    let listed = |one: &Model| Some(&of.stored_facts()?.entry(one.upstream_name())?.price);
    if own.has_typed_price() && listed(model).is_none_or(|price| Some(price) == listed(own)) {
        model.price.clone_from(&own.price);
    }
}
