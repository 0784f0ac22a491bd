//! Groups of models, and what they are scored by.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use serde_json::json;
use settings::{Fields, Value, positive, whole, word};
use wire::catalog::{Emphasis, Group, Object, Rating, Scoring, Term};

use super::{Extra, models};

pub(super) fn read(fields: &mut Fields<'_, '_>, _extra: &mut Extra<'_>) -> Option<Object> {
    let (name, emphasis) = (fields.required("name", word), emphasis(fields));
    let members = models::named(fields, "models", Rating::default(), rating)?;
    let ratings: BTreeMap<_, _> =
        members.iter().filter(|(_, rating)| *rating != Rating::default()).cloned().collect();
    if emphasis == Some(None) && !ratings.is_empty() {
        fields.missing(
            "score",
            "is required with `quality` and `weight`: without it models are tried in their order",
        );
    }
    Some(Object::Group(Group {
        name: name?,
        models: members.into_iter().map(|(model, _)| model).collect(),
        scoring: emphasis?.map(|emphasis| Arc::new(Scoring { emphasis, ratings })),
    }))
}

/// The field `score` of a group or a tenant.
pub(super) fn emphasis(fields: &mut Fields<'_, '_>) -> Option<Option<Emphasis>> {
    let emphasis = fields.mapping("score", |terms| {
        let given = Term::ALL.map(|term| Some((term, terms.or(term.as_str(), whole, 0)?)));
        given.into_iter().filter(|term| !matches!(term, Some((_, 0)))).collect::<Option<Emphasis>>()
    })?;
    if emphasis.as_ref().is_some_and(Emphasis::is_empty) {
        let terms = Term::ALL.map(Term::as_str).join(", ");
        fields.at_fault("score", format!("nothing counts; give a weight above 0 to one of {terms}"));
    }
    Some(emphasis)
}

fn rating(fields: &mut Fields<'_, '_>) -> Option<Rating> {
    let usual = Rating::default();
    let (quality, weight) =
        (fields.or("quality", quality, usual.quality), fields.or("weight", positive, usual.weight));
    Some(Rating { quality: quality?, weight: weight? })
}

fn quality(value: &Value) -> Result<u8, String> {
    whole(value)
        .ok()
        .filter(|quality| *quality <= 100)
        .ok_or_else(|| "must be a whole number from 0 to 100".to_owned())
}

pub(super) fn form(Group { name, models, scoring }: &Group) -> serde_json::Value {
    let member = |model: &ModelName| match scoring.as_ref().and_then(|scoring| scoring.ratings.get(model)) {
        Some(Rating { quality, weight }) => json!({ "model": model, "quality": quality, "weight": weight }),
        None => json!(model),
    };
    json!({
        "name": name,
        "models": models.iter().map(member).collect::<Vec<_>>(),
        "score": scoring.as_ref().map(|scoring| emphasis_form(&scoring.emphasis)),
    })
}

pub(super) fn emphasis_form(emphasis: &Emphasis) -> serde_json::Value {
    emphasis.iter().map(|(term, weight)| (term.as_str(), *weight)).collect()
}
