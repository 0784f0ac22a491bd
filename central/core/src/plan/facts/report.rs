//! The errors, notes and differences that a plan shows about facts from the catalogue.

use serde_json::{Value, json};
use settings::decimal;
use wire::catalog::policy::listing::{ANY_NAME, ModelFacts};
use wire::catalog::{Catalog, Model, ObjectId};

use super::{FactSource, updated};
use crate::catalog::CatalogProblem;
use crate::model_facts;
use crate::yaml::{UNSTATED_REGION, prices};

/// Maximum number of models that the note on newer prices names.
const MAX_NOTED: usize = 10;

/// The fields of new and changed models that could not be filled in.
pub(in crate::plan) fn problems(current: &Catalog, next: &Catalog) -> Vec<CatalogProblem> {
    let mut problems = Vec::new();
    for model in current.models.diff(&next.models).filter_map(|model| model.new) {
        let mut add = |field: String, message: &str| {
            let object = ObjectId::Model(model.name.clone());
            problems.push(CatalogProblem { object, field, message: message.to_owned() });
        };
        for (at, replica) in model.replicas.iter().enumerate() {
            if replica.region.as_str() == UNSTATED_REGION {
                add(
                    format!("replicas[{at}].region"),
                    "is required unless the mesh has exactly one region; add it",
                );
            }
        }
        let usage = &model.policy.registry.catalogue;
        if usage.short_names && !model.name.is_pattern() {
            add("short_names".to_owned(), "applies only to a wildcard, whose name ends with `*`; remove it");
        }
        let names_entry = usage.entry.as_ref().is_some_and(|entry| entry.contains('/'));
        if names_entry && model.name.is_pattern() {
            add("catalogue".to_owned(), "names one model, which a wildcard is not; give only the service");
        } else if names_entry && !model.has_prices() {
            add(
                "catalogue".to_owned(),
                "is not in the model catalogue; correct the name, or give `price` instead",
            );
        }
    }
    problems
}

/// The note on the models for which this release's catalogue has other prices than the stored ones.
pub(in crate::plan) fn newer_note(next: &Catalog) -> Option<String> {
    let models = next.models.values();
    let mut newer: Vec<_> =
        models.filter_map(|model| newer_prices(model, next)).take(MAX_NOTED + 1).collect();
    if let Some(last) = newer.get_mut(MAX_NOTED) {
        "others".clone_into(last);
    }
    let date = model_facts::date();
    let listed = newer.join(", ");
    (!newer.is_empty()).then(|| {
        format!(
            "the catalogue of {date} has newer prices for {listed}; `portolan models prices update` applies them"
        )
    })
}

fn newer_prices(model: &Model, next: &Catalog) -> Option<String> {
    let stored = model.stored_facts();
    let is_typed = model.price.is_some() && stored.is_none_or(|of| !of.fills("price"));
    if is_typed || stored.is_some_and(|stored| stored.date.as_str() >= model_facts::date()) {
        return None;
    }
    let source = Some(FactSource::of(model, next)).filter(FactSource::is_hosted)?;
    let newer = stored.map(|stored| updated(stored, &source)).or_else(|| source.look_up())?;
    let before = |name: &str| stored.and_then(|stored| stored.models.get(name));
    let changed =
        newer.models.iter().filter(|(name, now)| before(name).is_none_or(|old| old.price != now.price));
    let detail = match (changed.count(), newer.models.get(ANY_NAME)) {
        (0, _) => return None,
        (count, None) => format!("{count} of its models"),
        (_one, now) => format!("{} -> {}", summary(before(ANY_NAME)), summary(now)),
    };
    Some(format!("{} ({detail})", model.name))
}

fn summary(facts: Option<&ModelFacts>) -> String {
    let Some(version) = facts.and_then(|facts| facts.price.versions.iter().rfind(|one| one.hours.is_empty()))
    else {
        return "none".to_owned();
    };
    format!("${} in and ${} out", decimal::text(version.rates.input), decimal::text(version.rates.output))
}

/// Adds a wildcard's known models to its exports before and after a change: their number, or each one if both have some.
pub(in crate::plan) fn add_known_models(forms: &mut [Value; 2], models: [Option<&Model>; 2]) {
    let count = |model: Option<&Model>| model.map_or(0, |model| model.known_models().count());
    let is_compared = models.into_iter().all(|model| count(model) > 0);
    for (form, model) in forms.iter_mut().zip(models).filter(|(_form, model)| count(*model) > 0) {
        let each = model.into_iter().flat_map(|model| model.known_models()).map(|(name, facts)| {
            let price = prices::to_json(&facts.price);
            (name.clone(), json!({"price": price, "context": facts.context, "output_cap": facts.output_cap}))
        });
        let known: Value = if is_compared { each.collect() } else { count(model).into() };
        if let Some(fields) = form.as_object_mut() {
            fields.insert("known_models".to_owned(), known);
            let kept = model
                .and_then(Model::stored_facts)
                .map(|stored| stored.kept.len())
                .filter(|count| *count > 0);
            fields.extend(kept.map(|count| ("kept_names".to_owned(), count.into())));
        }
    }
}

/// The warning that an edit of a price from the catalogue leaves some of its rates as they were.
pub(in crate::plan) fn kept_rates_warning(old: &Model, new: &Model) -> Option<String> {
    let is_filled = |model: &Model| model.stored_facts().is_some_and(|of| of.fills("price"));
    if !is_filled(old) || is_filled(new) || old.price == new.price {
        return None;
    }
    let before = prices::to_json(old.price.as_ref()?);
    let after = prices::to_json(new.price.as_ref()?);
    let kept: Vec<_> = after
        .as_object()?
        .iter()
        .filter(|(name, rate)| !rate.is_null() && before.get(name.as_str()) == Some(*rate))
        .map(|(name, rate)| format!("price.{name} {}", rate.to_string().replace('"', "")))
        .collect();
    (!kept.is_empty()).then(|| {
        format!(
            "these rates stay as in the catalogue: {}; change them too, or replace the whole `price`",
            kept.join(", ")
        )
    })
}
