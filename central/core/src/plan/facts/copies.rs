//! Copies of a wildcard's models, which a grant of provider ids needs, and which meshes below level 4 stored for routes,
//! groups and budgets.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ModelName;
use wire::catalog::names::ModelNames;
use wire::catalog::policy::listing::{ANY_NAME, INHERITED, StoredFacts};
use wire::catalog::{Catalog, Change, Model, ObjectId, Owner};

use super::{FactSource, store};

/// Restores the copies in use that pruning has removed.
pub(super) fn keep(next: &mut Catalog, current: &Catalog) {
    let removed = current.models.diff(&next.models).filter(|one| one.new.is_none()).filter_map(|one| one.old);
    let mut copies: Vec<_> = removed.filter(|model| is_copy(model)).cloned().collect();
    if !copies.is_empty() {
        let used = next.wildcard_references();
        copies.retain(|copy| used.contains(&copy.name) && next.has_target(&copy.name));
    }
    copies.into_iter().for_each(|copy| next.apply(Change::Put(copy.into())));
}

pub(super) fn is_copy(model: &Model) -> bool {
    model
        .stored_facts()
        .is_some_and(|stored| stored.fills(INHERITED) && !stored.fills(super::overlay::DEFINED))
}

/// Adds the copies that grants of provider ids need. The API owns those that its changes add.
pub(super) fn add(next: &mut Catalog, is_by_api: bool) {
    let grants = next.tenants.values().flat_map(|tenant| &tenant.storage.grants);
    let mut wanted: BTreeSet<_> = grants.filter_map(|grant| grant.model.as_ref()).collect();
    wanted.retain(|name| !next.models.contains_key(*name) && !next.groups.contains_key(*name));
    let names = ModelNames::of(next);
    let added: Vec<_> = wanted.into_iter().filter_map(|name| copy(&names, name, next)).collect();
    for model in added {
        let id = ObjectId::Model(model.name.clone());
        next.apply(Change::Put(model.into()));
        if is_by_api {
            next.apply(Change::set_owner(id, Owner::Api));
        }
    }
}

fn copy(names: &ModelNames, name: &ModelName, next: &Catalog) -> Option<Model> {
    // The credentials of replicas belong to one model.
    let mut model = names.referenced(name.as_str()).filter(|model| model.replicas.is_empty())?;
    if !model.has_typed_price() {
        model.price = None;
    }
    let all = store(&mut model, None)?;
    let policy = Arc::make_mut(&mut model.policy);
    policy.registry.flat_price = false;
    policy.registry.catalogue.short_names = false;
    policy.verification.sample_model = None;
    let mut facts = StoredFacts {
        selector: FactSource::of(&model, next).selector,
        date: all.date.clone(),
        models: BTreeMap::from([(ANY_NAME.to_owned(), all.entry(model.upstream_name())?.clone())]),
        ..StoredFacts::default()
    };
    facts.filled = super::fill_fields(&mut model, &facts, true);
    facts.filled.push(INHERITED.to_owned());
    store(&mut model, Some(facts));
    Some(model)
}

/// The changes that store those of `wanted` that only a wildcard serves. A rollout keeps its state in stored models.
pub fn stored_copies(catalog: &Catalog, wanted: &[&ModelName]) -> Vec<Change> {
    let names = ModelNames::of(catalog);
    let is_stored = |name: &ModelName| catalog.models.contains_key(name) || catalog.groups.contains_key(name);
    let copies = wanted.iter().filter(|name| !is_stored(name)).filter_map(|name| copy(&names, name, catalog));
    copies.map(|model| Change::Put(model.into())).collect()
}

/// The copy of a model that objects name and only a wildcard serves.
pub(super) fn of_reference(catalog: &Catalog, name: &ModelName) -> Option<Model> {
    let is_reference = !catalog.models.contains_key(name) && catalog.wildcard_references().contains(name);
    is_reference.then(|| copy(&ModelNames::of(catalog), name, catalog))?
}

/// The catalog in which `id` can be read and edited, also if it is such a model.
pub(crate) fn with_copy<'a>(catalog: &'a Catalog, id: &ObjectId) -> Cow<'a, Catalog> {
    let mut completed = Cow::Borrowed(catalog);
    if let ObjectId::Model(name) = id
        && let Some(model) = of_reference(catalog, name)
    {
        completed.to_mut().apply(Change::Put(model.into()));
        completed.to_mut().apply(Change::set_owner(id.clone(), Owner::Api));
    }
    completed
}
