//! Fills in the fields that a model leaves out: its price, limits and operations from the model catalogue, and the region of
//! its replicas.
//!
//! A model keeps its stored facts until it selects other entries or asks for the latest, so applying the same files with
//! another release changes nothing.

mod audiences;
mod copies;
mod overlay;
mod report;
mod source;
#[cfg(test)]
mod tests;
mod typed_price;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Price;
use wire::catalog::names::ModelNames;
use wire::catalog::policy::listing::{ANY_NAME, INHERITED, ModelFacts, StoredFacts};
use wire::catalog::{Catalog, CatalogObject, Change, Dialect, Model, ObjectId, Operation, Owner};

use super::PlanContext;
use crate::model_facts::{self, LATEST};
use crate::yaml::{ParsedConfig, UNSTATED_REGION};
pub(crate) use audiences::inherit_audiences;
pub use copies::stored_copies;
pub(crate) use copies::with_copy;
pub(super) use report::{add_known_models, kept_rates_warning, newer_note, problems};
use source::FactSource;
pub use source::newest_stored_facts;
pub(crate) use typed_price::omit_listed_rates;

/// Completes the models that the files define, and those whose provider they change.
pub(super) fn fill(next: &mut Catalog, current: &Catalog, parsed: &ParsedConfig, context: &PlanContext) {
    fill_unlisted_prices(next, current);
    // Single models take entries and settings from completed wildcards.
    for are_patterns in [true, false] {
        for model in completed(next, current, parsed, context, are_patterns) {
            next.apply(Change::Put(CatalogObject::from(model)));
        }
    }
    copies::keep(next, current);
    overlay::follow_wildcards(next, current, parsed);
    inherit_audiences(next, current, |id| parsed.owners.contains_key(id), context.level);
    copies::add(next, parsed.owners.values().any(|owner| *owner == Some(Owner::Api)));
}

/// A provider keeps its price for unlisted models, and a new one gets the catalogue's.
fn fill_unlisted_prices(next: &mut Catalog, current: &Catalog) {
    let mut prices = source::UnlistedPrices::default();
    for changed in current.providers.diff(&next.providers.clone()) {
        if let Some(provider) = next.providers.get_mut(changed.key)
            && provider.default_prices.unlisted.is_none()
        {
            provider.default_prices.unlisted = match changed.old {
                Some(old) => old.default_prices.unlisted.clone(),
                None => prices.of(provider),
            };
        }
    }
}

fn completed(
    next: &Catalog,
    current: &Catalog,
    parsed: &ParsedConfig,
    context: &PlanContext,
    are_patterns: bool,
) -> Vec<Model> {
    // The single models that this change defines take nothing from each other.
    let mut others = next.clone();
    for name in next.models.keys().filter(|name| !name.is_pattern()) {
        if parsed.owners.contains_key(&ObjectId::Model(name.clone())) {
            others.models.remove(name);
        }
    }
    let names = ModelNames::of(&others);
    let mut completed = Vec::new();
    for model in next.models.values().filter(|model| model.name.is_pattern() == are_patterns) {
        let id = ObjectId::Model(model.name.clone());
        let is_moved = model.stored_facts().is_some()
            && model
                .provider
                .as_ref()
                .is_some_and(|name| current.providers.get(name) != next.providers.get(name));
        if !parsed.owners.contains_key(&id) && !is_moved {
            continue;
        }
        let copy = model.stored_facts().and_then(|_exported| copies::of_reference(current, &model.name));
        let old = current.models.get(&model.name).or(copy.as_ref());
        let mut model = model.clone();
        fill_upstream_name(&mut model, old, &names);
        fill_regions(&mut model, old, context);
        let stated = store(&mut model, None);
        let is_first = stated.is_none() && old.and_then(Model::stored_facts).is_none();
        let lacks_price = is_first && !parsed.names_preset(&id) && is_described_by_hand(&model);
        if !lacks_price {
            // The facts of a model that only its provider's change concerns are the stored ones.
            let entries = stated
                .as_ref()
                .filter(|stated| stated.selector.is_empty())
                .map(|stated| stated.models.clone());
            let has_own_operations =
                !parsed.without_operations.contains(&id) || model.operations != [Operation::Chat];
            let request = FactRequest {
                date: stated.as_ref().map(|stated| stated.date.as_str()),
                entries: entries.unwrap_or_default(),
                has_own_operations,
                wildcard: names.wildcard_for(&model),
            };
            model = with_facts(model, old, next, request);
            if stated.is_none() {
                overlay::complete(&mut model, old, next, &names, (parsed, context.level));
            }
            typed_price::complete(&mut model, old, next, &names);
        }
        completed.push(model);
    }
    completed
}

/// A model such as `openai/o3` is the one that its provider's wildcard knows by that name.
fn fill_upstream_name(model: &mut Model, old: Option<&Model>, names: &ModelNames) {
    let name = model.name.as_str();
    let is_its_wildcard = |of: &&Model| {
        of.provider == model.provider
            && of.name.covers(name)
            && of.knows(name)
            && of.known_models().all(|(upstream, _facts)| upstream != name)
    };
    if model.upstream_model.is_none() && old.is_none_or(|old| old.upstream_model.is_some()) {
        model.upstream_model = names.wildcards().find(is_its_wildcard).and_then(|of| of.upstream_for(name));
    }
}

fn fill_regions(model: &mut Model, old: Option<&Model>, context: &PlanContext) {
    for replica in model.replicas.iter_mut().filter(|one| one.region.as_str() == UNSTATED_REGION) {
        let before = old.and_then(|old| old.replicas.iter().find(|one| one.name == replica.name));
        if let Some(region) = context.only_region.as_ref().or_else(|| before.map(|one| &one.region)) {
            replica.region = region.clone();
        }
    }
}

/// Replaces a model's stored facts, and returns the former ones.
fn store(model: &mut Model, facts: Option<StoredFacts>) -> Option<Arc<StoredFacts>> {
    let stored = &mut Arc::make_mut(&mut model.policy).registry.catalogue.stored;
    std::mem::replace(stored, facts.map(Arc::new))
}

/// The inputs of a model's facts, besides its settings.
struct FactRequest<'a> {
    /// The model's `catalogue_date`, which marks an export.
    date: Option<&'a str>,
    /// The model's `catalogue_entries`.
    entries: BTreeMap<String, ModelFacts>,
    has_own_operations: bool,
    wildcard: Option<&'a Model>,
}

fn with_facts(mut model: Model, old: Option<&Model>, next: &Catalog, request: FactRequest<'_>) -> Model {
    let FactRequest { date, entries, mut has_own_operations, wildcard } = request;
    if let Some(old) = old.filter(|_old| date.is_some()) {
        has_own_operations &= !clear_filled(&mut model, old);
    }
    let source = FactSource::of(&model, next);
    let kept = old.and_then(Model::stored_facts);
    let kept = kept.filter(|stored| {
        stored.selector == source.selector
            && (!stored.models.is_empty() || model.price.is_some() || date.is_some())
    });
    let mut facts = match kept {
        Some(kept) if date == Some(LATEST) || !entries.is_empty() => Some(updated(kept, &source)),
        Some(kept) => Some(kept.clone()),
        None if date.is_none()
            && (is_complete(&model) || old.is_some_and(|old| stays_without(&model, old))) =>
        {
            None
        }
        None => wildcard.and_then(|of| source.entry_at(of)).or_else(|| source.look_up()),
    };
    for (name, entry) in entries {
        let facts = facts.get_or_insert_with(|| source.without_entries());
        date.unwrap_or_default().clone_into(&mut facts.date);
        let (audio, is_current) =
            facts.models.get(&name).map_or((None, true), |old| (old.audio, old.is_current));
        let is_own =
            if model.name.is_pattern() { model.matched_part(&name).is_some() } else { name == ANY_NAME };
        let entry = source.fitted(ModelFacts { audio, is_current, ..entry }).filter(|_entry| is_own);
        facts.models.extend(entry.map(|entry| (name, entry)));
    }
    if let Some(mut facts) = facts {
        facts.filled = fill_fields(&mut model, &facts, has_own_operations);
        let is_kept = |mark: &&str| {
            date.is_some()
                && old.and_then(Model::stored_facts).is_some_and(|of| of.fills(mark))
                && (*mark != audiences::TENANTS
                    || old.is_some_and(|old| old.policy.audience == model.policy.audience))
        };
        facts.filled.extend(
            [INHERITED, overlay::DEFINED, audiences::TENANTS].into_iter().filter(is_kept).map(str::to_owned),
        );
        if !model.has_short_names() {
            facts.kept.clear();
        }
        if !facts.filled.is_empty() || model.name.is_pattern() || kept.is_some() || date.is_some() {
            store(&mut model, Some(facts));
        }
    }
    model
}

/// Whether a model of replicas has both limits typed. Without a preset, nothing says that its servers are free, and a
/// missing price stays unknown.
fn is_described_by_hand(model: &Model) -> bool {
    let is_unlisted = model.provider.is_none() && model.policy.registry.catalogue.entry.is_none();
    is_unlisted && model.context.is_some() && model.output_cap.is_some()
}

/// Whether the operator has typed all that a budget needs.
fn is_complete(model: &Model) -> bool {
    let is_bounded = model.context.or(model.output_cap).is_some() || model.provider.is_none();
    model.price.is_some() && is_bounded && !model.policy.registry.catalogue.short_names
}

/// Whether the model was applied like this before, without facts.
fn stays_without(model: &Model, old: &Model) -> bool {
    (&model.provider, model.upstream_name(), &model.price, model.context, model.output_cap)
        == (&old.provider, old.upstream_name(), &old.price, old.context, old.output_cap)
        && model.policy.registry.catalogue == old.policy.registry.catalogue
}

/// The stored facts with this release's, if those are newer. An entry that the catalogue has dropped stays.
fn updated(kept: &StoredFacts, source: &FactSource) -> StoredFacts {
    let mut facts = kept.clone();
    if kept.date.as_str() < model_facts::date()
        && let Some(newer) = source.look_up()
    {
        facts.date = newer.date;
        facts.models.extend(newer.models);
    }
    facts
}

/// Removes the values that an export only repeats from the catalogue. Returns whether `operations` is one of them.
fn clear_filled(model: &mut Model, old: &Model) -> bool {
    let was_filled = |name: &str| old.stored_facts().is_some_and(|of| of.fills(name));
    let repeats = |(own, listed): (&Price, &Price)| own.completed(listed, Some(listed)) == *listed;
    if was_filled("price") && model.price.as_ref().zip(old.price.as_ref()).is_some_and(repeats) {
        model.price = None;
    }
    if was_filled("context") && model.context == old.context {
        model.context = None;
    }
    if was_filled("output_cap") && model.output_cap == old.output_cap {
        model.output_cap = None;
    }
    if was_filled("audio") && model.audio == old.audio {
        model.audio = None;
    }
    was_filled("operations") && model.operations == old.operations
}

/// Sets the fields that the model lacks, and returns their names. A wildcard gets the others with each request.
fn fill_fields(model: &mut Model, stored: &StoredFacts, has_own_operations: bool) -> Vec<String> {
    let typed = model.clone();
    let is_offered = |one: &Operation| stored.models.values().any(|facts| facts.operations.contains(one));
    // A typed price says nothing about the units of other operations.
    let offered: Vec<_> = Operation::ALL.into_iter().filter(is_offered).collect();
    let takes_operations =
        !has_own_operations && !offered.is_empty() && (typed.price.is_none() || !typed.name.is_pattern());
    if takes_operations {
        model.operations = offered;
    }
    let mut cap = None;
    if let Some(facts) = stored.models.get(ANY_NAME).filter(|_facts| !typed.name.is_pattern()) {
        model.price.get_or_insert_with(|| facts.price.clone());
        model.context = typed.context.or_else(|| facts.context.filter(|_| facts.context >= typed.output_cap));
        model.audio = typed.audio.or(facts.audio);
        cap = facts.output_cap;
    } else if typed.dialect == Dialect::Anthropic {
        // This API needs a cap also for the names that the catalogue lacks.
        cap = stored.models.values().filter_map(|facts| facts.output_cap).max();
    }
    let cap = cap.map(|cap| cap.min(model.context.unwrap_or(cap)));
    model.output_cap = typed.output_cap.or(cap);
    let fields = [
        ("price", model.price != typed.price),
        ("context", model.context != typed.context),
        ("output_cap", model.output_cap != typed.output_cap),
        ("audio", model.audio != typed.audio),
        ("operations", takes_operations),
    ];
    fields.into_iter().filter(|(_name, is_filled)| *is_filled).map(|(name, _)| name.to_owned()).collect()
}
