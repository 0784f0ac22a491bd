//! The one meaning of a typed price: the rates that it states are the operator's, and the others follow the catalogue.
//!
//! A plan stores the complete price, so an edit first removes the rates that nobody has stated.

use base::Price;
use serde_json::{Map, Value};
use wire::catalog::names::ModelNames;
use wire::catalog::policy::listing::ANY_NAME;
use wire::catalog::{Catalog, Model, ObjectId, TIER_FIELDS};

use crate::yaml::prices;

/// Gives a typed price the rates that it leaves out. A version that is stored already stays as it is.
pub(super) fn complete(model: &mut Model, old: Option<&Model>, next: &Catalog, names: &ModelNames) {
    let Some(mut listed) = list_price(model, names).filter(|_listed| model.has_typed_price()) else { return };
    let provider = model.provider.as_ref().and_then(|name| next.providers.get(name));
    let sets = |field: &&str| {
        model.request.set.contains_key(*field)
            || provider.is_some_and(|of| of.request.set.contains_key(*field))
    };
    // The price of a model whose tier the operator sets is already that of this tier.
    if TIER_FIELDS.iter().any(sets) {
        listed.versions.iter_mut().for_each(|version| version.service_tiers.clear());
    }
    model.price =
        model.price.as_ref().map(|own| own.completed(&listed, old.and_then(|old| old.price.as_ref())));
}

/// Removes the rates that only follow the catalogue from the exported `fields` of object `id`, apart from the `edited` ones.
pub(crate) fn omit_listed_rates(fields: &mut Value, catalog: &Catalog, id: &ObjectId, edited: &[&str]) {
    let ObjectId::Model(name) = id else { return };
    let catalog = super::with_copy(catalog, id);
    let Some((model, Value::Object(rates))) = catalog.models.get(name).zip(fields.get_mut("price")) else {
        return;
    };
    let Some(listed) = list_price(model, &ModelNames::of(&catalog)) else { return };
    let is_same = |rates: &Map<String, Value>| {
        let price = prices::parse(&Value::Object(rates.clone()).to_string());
        price.map(|price| price.completed(&listed, None)) == model.price
    };
    let is_optional = |name: &&String| !["input", "output"].iter().chain(edited).any(|kept| kept == name);
    for name in rates.clone().keys().filter(is_optional) {
        let mut fewer = rates.clone();
        fewer.shift_remove(name);
        if is_same(&fewer) {
            *rates = fewer;
        }
    }
}

/// The price of a single model in its own copy of the catalogue, or else in its wildcard's.
fn list_price(model: &Model, names: &ModelNames) -> Option<Price> {
    let own = model.stored_facts().and_then(|stored| stored.models.get(ANY_NAME));
    let is_implied = model.provider.is_some() && model.policy.registry.catalogue.entry.is_none();
    let of_wildcard =
        || names.wildcard_for(model).filter(|_of| is_implied)?.stored_facts()?.entry(model.upstream_name());
    own.or_else(of_wildcard).filter(|_facts| !model.name.is_pattern()).map(|facts| facts.price.clone())
}
