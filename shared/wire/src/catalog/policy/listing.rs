//! The facts that a model has taken from the model catalogue. They are stored with the model, so the catalogue in a node's
//! own executable never affects a request or the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::wildcard::{self, WILDCARD};
use base::{ModelName, Price, Since, Tokens};
use serde::{Deserialize, Serialize};

use crate::catalog::{AudioBounds, Model, Operation};

/// The key of the facts that hold for every name, as at one's own servers.
pub const ANY_NAME: &str = "*";

/// The entry of [`StoredFacts::filled`] that stands for the settings which a model has taken from a wildcard.
pub const INHERITED: &str = "inherited";

/// The starts of names that only hosted services have. Such a name needs no prefix even if it is newer than the catalogue.
pub const FAMILIES: [&str; 4] = ["gpt-", "claude-", "gemini-", "grok-"];

/// The name's entry in [`FAMILIES`].
pub fn family(name: &str) -> Option<&'static str> {
    FAMILIES.into_iter().find(|start| name.starts_with(start) && !name.starts_with("gpt-oss"))
}

/// The catalogue's name for a fine-tune (`ft:BASE:OWNER:…`) or for a reseller's variant (`MAKER/MODEL:nitro`).
pub fn entry_name(name: &str) -> &str {
    let variant = || name.rsplit_once(':').map(|(model, _tag)| model).filter(|model| model.contains('/'));
    fine_tune_base(name).or_else(variant).unwrap_or(name)
}

/// The part `ft:BASE` of a fine-tune's name.
pub fn fine_tune_base(name: &str) -> Option<&str> {
    name.get(..name.strip_prefix("ft:")?.find(':')? + "ft:".len())
}

/// Whether a local Ollama forwards this name to its hosted service.
pub fn has_cloud_tag(name: &str) -> bool {
    name.rsplit_once(':').is_some_and(|(_name, tag)| tag == "cloud" || tag.ends_with("-cloud"))
}

/// A model's use of the catalogue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogueUse {
    /// The service or entry that the operator has named.
    pub entry: Option<String>,
    /// Whether the known models of a wildcard also answer to their upstream names.
    pub short_names: bool,
    pub stored: Option<Arc<StoredFacts>>,
}

/// A copy of catalogue entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFacts {
    /// The settings that selected the entries. The copy is kept while they stay the same.
    pub selector: String,
    /// The catalogue's date, such as `2026-12-31`.
    pub date: String,
    /// A short name that several wildcards have goes to the one of the lowest rank.
    pub rank: u16,
    /// The model's fields whose values come from this copy.
    pub filled: Vec<String>,
    /// A wildcard's entries by upstream name. Another model has one entry, under [`ANY_NAME`].
    pub models: BTreeMap<String, ModelFacts>,
    /// The names and families that a wildcard served before another object could. They stay with it.
    #[serde(default, with = "Since::<4>")]
    pub kept: BTreeSet<String>,
}

impl StoredFacts {
    /// The entry that prices an upstream model.
    pub fn entry(&self, upstream: &str) -> Option<&ModelFacts> {
        let any = (!has_cloud_tag(upstream)).then_some(ANY_NAME);
        [Some(upstream), fine_tune_base(upstream), any].into_iter().find_map(|name| self.models.get(name?))
    }

    /// Whether a model's field comes from this copy.
    pub fn fills(&self, field: &str) -> bool {
        self.filled.iter().any(|one| one == field)
    }
}

/// One entry of the catalogue. Its fields mean the same as a [`Model`]'s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelFacts {
    pub price: Price,
    pub context: Option<Tokens>,
    pub output_cap: Option<Tokens>,
    pub audio: Option<AudioBounds>,
    /// Empty if they are unknown.
    pub operations: Vec<Operation>,
    /// Whether lists of models show it.
    pub is_current: bool,
}

impl Model {
    /// Whether the model's settings are laid over those of its wildcard.
    pub fn inherits_settings(&self) -> bool {
        self.stored_facts().is_some_and(|stored| stored.fills(INHERITED))
    }

    /// The model's copy of catalogue entries.
    pub fn stored_facts(&self) -> Option<&StoredFacts> {
        self.policy.registry.catalogue.stored.as_deref()
    }

    /// Whether the model has a price, or is a wildcard that has one for some names.
    pub fn has_prices(&self) -> bool {
        self.price.is_some() || self.stored_facts().is_some_and(|stored| !stored.models.is_empty())
    }

    /// Whether the model has a price other than the catalogue's.
    pub fn has_typed_price(&self) -> bool {
        let listed = self
            .stored_facts()
            .and_then(|stored| stored.entry(self.upstream_name()).or_else(|| stored.models.get(ANY_NAME)));
        self.price.is_some() && self.price.as_ref() != listed.map(|facts| &facts.price)
    }

    /// The part of an upstream name that a wildcard's `*` stands for.
    pub fn matched_part<'a>(&self, upstream: &'a str) -> Option<&'a str> {
        let (before, after) = self.upstream_name().split_once(WILDCARD)?;
        upstream.strip_circumfix(before, after).filter(|part| !part.is_empty())
    }

    /// The known models of a wildcard, by upstream name.
    pub fn known_models(&self) -> impl Iterator<Item = (&String, &ModelFacts)> {
        let all = self.stored_facts().into_iter().flat_map(|stored| &stored.models);
        all.filter(|(name, _facts)| name.as_str() != ANY_NAME)
    }

    /// Whether the model is a wildcard that answers to `name` without its prefix.
    pub fn has_short_name(&self, name: &str) -> bool {
        self.has_short_names()
            && name != ANY_NAME
            && self.stored_facts().is_some_and(|stored| stored.models.contains_key(name))
    }

    pub fn has_short_names(&self) -> bool {
        self.policy.registry.catalogue.short_names
    }

    /// As [`Self::has_short_name`], also for the fine-tunes, variants and new family members of known models.
    pub fn takes_short_name(&self, name: &str) -> bool {
        let has_family = |(stored, start): (&StoredFacts, &str)| {
            let later = stored.models.range::<str, _>((Bound::Included(start), Bound::Unbounded));
            later.take(1).any(|(known, _facts)| family(known) == Some(start))
        };
        self.has_short_name(name)
            || self.has_short_name(entry_name(name))
            || (self.has_short_names()
                && self.matched_part(name).is_some()
                && self.stored_facts().zip(family(name)).is_some_and(has_family))
    }

    /// Whether a wildcard has an entry for a name that it serves.
    pub fn knows(&self, name: &str) -> bool {
        self.stored_facts().zip(self.upstream_for(name)).is_some_and(|(stored, upstream)| {
            stored.models.contains_key(&upstream) || stored.models.contains_key(entry_name(&upstream))
        })
    }

    /// Whether the name is in [`StoredFacts::kept`].
    pub fn has_kept(&self, name: &str) -> bool {
        self.stored_facts().is_some_and(|stored| stored.kept.contains(name))
    }

    /// A wildcard's upstream name for a full or short name; `None` if it is not valid.
    pub fn upstream_for(&self, name: &str) -> Option<String> {
        let part = name.strip_prefix(self.name.wildcard_prefix()?).or_else(|| self.matched_part(name))?;
        wildcard::fill(self.upstream_name(), part)
    }

    /// The name of a wildcard's upstream model with its prefix.
    pub fn full_name(&self, upstream: &str) -> Option<ModelName> {
        [self.name.wildcard_prefix()?, self.matched_part(upstream)?].concat().parse().ok()
    }

    /// That name, and the short one if the wildcard has short names.
    pub fn spellings(&self, upstream: &str) -> impl Iterator<Item = ModelName> + use<> {
        self.full_name(upstream)
            .into_iter()
            .chain(upstream.parse().ok().filter(|_short| self.has_short_names()))
    }

    /// Whether `model` defines a model of this wildcard under that model's own name, and not under a second one.
    pub fn is_refined_by(&self, model: &Self) -> bool {
        let upstream = model.upstream_name();
        self.provider.is_some()
            && self.provider == model.provider
            && !model.name.is_pattern()
            && self
                .full_name(upstream)
                .is_some_and(|full| model.name == full || model.name.as_str() == upstream)
    }

    /// A wildcard as the model of one upstream name. Its own price wins, and its limits and operations narrow the entry's.
    pub fn instance(&self, upstream: String) -> Self {
        let facts = self.stored_facts().and_then(|stored| stored.entry(&upstream));
        let mut model = Self { upstream_model: Some(upstream), ..self.clone() };
        if let Some(facts) = facts {
            model.price.get_or_insert_with(|| facts.price.clone());
            model.context = model.context.into_iter().chain(facts.context).min();
            let cap = model.output_cap.into_iter().chain(facts.output_cap).min();
            model.output_cap = cap.map(|cap| cap.min(model.context.unwrap_or(cap)));
            model.audio = model.audio.or(facts.audio);
            model.operations.retain(|one| facts.operations.is_empty() || facts.operations.contains(one));
        } else if self.stored_facts().is_some_and(|stored| stored.fills("operations")) {
            let is_offered = |one: &Operation| {
                !matches!(one, Operation::Passthrough | Operation::Extension) && self.dialect.supports(*one)
            };
            model.operations = Operation::ALL.into_iter().filter(is_offered).collect();
        }
        model
    }
}
