//! Parsing and export of model groups and their scoring.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use serde_json::json;
use settings::{FieldReader, SettingValue, positive, whole, word};
use wire::catalog::policy::GroupPolicy;
use wire::catalog::policy::strategy::Strategy;
use wire::catalog::{CatalogObject, GroupScoring, ModelGroup, ModelRating, ScoreTerm, ScoreWeights};

use super::{ReadContext, models};

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let (name, emphasis) = (fields.required("name", word), score_weights(fields));
    let audience = super::access::audience(fields);
    let members = models::named_items(fields, "models", ModelRating::default(), rating);
    let ratings: BTreeMap<_, _> =
        members.iter().flatten().filter(|(_, rating)| *rating != ModelRating::default()).cloned().collect();
    let selection = super::strategies::of_group(fields, emphasis != Some(None));
    let is_weighted = selection.is_some_and(|selection| selection.strategy == Some(Strategy::Weighted));
    let is_unused = |rating: &ModelRating| !is_weighted || rating.quality != ModelRating::default().quality;
    if emphasis == Some(None) && ratings.values().any(is_unused) {
        fields.missing(
            "score",
            "is required with `quality` and `weight`: without it models are tried in their order, or by `weight` with `strategy: weighted`",
        );
    }
    let learning =
        super::learning::read(fields, emphasis != Some(None), members.as_ref().map_or(0, Vec::len))?.into();
    let weights =
        ratings.iter().filter(|_| is_weighted).map(|(model, rating)| (model.clone(), rating.weight));
    let policy = GroupPolicy { selection: selection?, weights: weights.collect(), audience: audience? };
    Some(CatalogObject::Group(ModelGroup {
        name: name?,
        models: members?.into_iter().map(|(model, _)| model).collect(),
        scoring: emphasis?.map(|score_weights| Arc::new(GroupScoring { score_weights, ratings, learning })),
        policy: Arc::new(policy).into(),
    }))
}

/// Parses the `score` field of a group or a tenant.
pub(super) fn score_weights(fields: &mut FieldReader<'_, '_>) -> Option<Option<ScoreWeights>> {
    let score_weights = fields.mapping("score", |terms| {
        let given = ScoreTerm::ALL.map(|term| Some((term, terms.or(term.as_str(), whole, 0)?)));
        given.into_iter().filter(|term| !matches!(term, Some((_, 0)))).collect::<Option<ScoreWeights>>()
    })?;
    if score_weights.as_ref().is_some_and(ScoreWeights::is_empty) {
        let terms = ScoreTerm::ALL.map(ScoreTerm::as_str).join(", ");
        fields.invalid("score", format!("all weights are 0; give a weight above 0 to one of {terms}"));
    }
    Some(score_weights)
}

fn rating(fields: &mut FieldReader<'_, '_>) -> Option<ModelRating> {
    let default = ModelRating::default();
    let (quality, weight) =
        (fields.or("quality", quality, default.quality), fields.or("weight", positive, default.weight));
    Some(ModelRating { quality: quality?, weight: weight? })
}

pub(super) fn quality(value: &SettingValue) -> Result<u8, String> {
    whole(value)
        .ok()
        .filter(|quality| *quality <= 100)
        .ok_or_else(|| "must be a whole number from 0 to 100".to_owned())
}

pub(super) fn to_json(ModelGroup { name, models, scoring, policy }: &ModelGroup) -> serde_json::Value {
    let member = |model: &ModelName| match scoring.as_ref().and_then(|scoring| scoring.ratings.get(model)) {
        Some(ModelRating { quality, weight }) => {
            json!({ "model": model, "quality": quality, "weight": weight })
        }
        None => policy
            .weights
            .get(model)
            .map_or_else(|| json!(model), |weight| json!({ "model": model, "weight": weight })),
    };
    json!({
        "name": name,
        "models": models.iter().map(member).collect::<Vec<_>>(),
        "learn": scoring.as_ref().and_then(|scoring| *scoring.learning).map(super::learning::to_json),
        "score": scoring.as_ref().map(|scoring| score_weights_json(&scoring.score_weights)),
    })
}

pub(super) fn score_weights_json(score_weights: &ScoreWeights) -> serde_json::Value {
    score_weights.iter().map(|(term, weight)| (term.as_str(), *weight)).collect()
}
