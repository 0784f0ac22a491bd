//! Parsing and export of model groups and their scoring.

use std::sync::Arc;

use base::ModelName;
use serde_json::json;
use settings::scalar::{Scalar, whole_from_to};
use settings::shape::Shape::{AnyOf, Defined, List, Object, Required};
use settings::shape::{Field, INTEGER, Shape, TEXT};
use settings::{FieldReader, positive, whole, word};
use wire::catalog::policy::audience::Audience;
use wire::catalog::policy::{GroupPolicy, Strategy};
use wire::catalog::{
    CatalogObject, GroupScoring, Learning, ModelGroup, ModelRating, ScoreTerm, ScoreWeights,
};

use super::section::Section as _;
use super::{ReadContext, routes};
use crate::collect::CollectOrdered as _;

pub(super) const QUALITY: Scalar<u8> = range!(u8, 0, 100, whole_from_to);

pub(super) const FIELDS: &[Field] = fields! {
    /// The name that clients request.
    "name": Required(&TEXT);
    /// The order of the models. Default: `score` with that field, else `ordered`.
    "strategy": names_of!(Strategy);
    /// The latency that `cheapest` accepts. Default: any.
    "latency_budget_ms": INTEGER;
    /// Model names, or maps. Without `score` or `strategy`, models are tried by `priority` and then in this order.
    "models": Required(&List(&MEMBER));
    /// Learns the terms of `score` from ratings and observations. For at most 32 models.
    "learn": Learning::SHAPE;
    /// Ranks the models for each request.
    "score": SCORE;
    ..Audience::FIELDS;
};

const MEMBER: Shape = AnyOf(&[
    TEXT,
    Object(fields! {
        /// A model; groups cannot be nested.
        "model": Required(&TEXT);
        /// Your rating of the model; at 50 the model's own `quality` applies. Requires `score`. Range: 0 to 100.
        /// Default: `50`.
        "quality": INTEGER;
        /// Share of conversations among models with the same score. Requires `score` or `strategy: weighted`. Range: from 1.
        /// Default: `1`.
        "weight": INTEGER;
    }),
]);

pub(super) const SCORE: Shape = Defined(
    "score",
    &Object(fields! {
        /// The model's `quality` divided by 100. Default: `0`.
        "quality": INTEGER;
        /// The fastest model's TTFT divided by this model's, with 50 ms added to both. A stalled stream lowers the term
        /// while it waits. Default: `0`.
        "latency": INTEGER;
        /// The cheapest model's price for this input and 200 output tokens, divided by this model's; 0 without a price.
        /// Default: `0`.
        "cost": INTEGER;
        /// The share of recent attempts that succeeded. Failures decay with a half-life of 10 s. Default: `0`.
        "health": INTEGER;
        /// 1 for the model that last served this conversation. Default: `0`.
        "affinity": INTEGER;
        /// The fewest requests waiting for a first byte at any model, divided by those at this model, with 1 added to both.
        /// Default: `0`.
        "queue": INTEGER;
    }),
);

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", word);
    let emphasis = score_weights(fields);
    let audience = super::access::audience(fields);
    let members = routes::named_items(fields, "models", ModelRating::default(), rating);
    let ratings = members
        .iter()
        .flatten()
        .filter(|(_, rating)| *rating != ModelRating::default())
        .cloned()
        .collect_map();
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
        super::learning::read(fields, emphasis != Some(None), members.as_ref().map_or(0, Vec::len))?;
    let weights =
        ratings.iter().filter(|_| is_weighted).map(|(model, rating)| (model.clone(), rating.weight));
    let policy = GroupPolicy { selection: selection?, weights: weights.collect_map(), audience: audience? };
    Some(CatalogObject::Group(ModelGroup {
        name: name?,
        models: members?.into_iter().map(|(model, _)| model).collect(),
        scoring: emphasis?.map(|score_weights| Arc::new(GroupScoring { score_weights, ratings, learning })),
        policy: Arc::new(policy),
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
    let quality = fields.or("quality", QUALITY.parse, default.quality);
    let weight = fields.or("weight", positive, default.weight);
    Some(ModelRating { quality: quality?, weight: weight? })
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
        "learn": scoring.as_ref().and_then(|scoring| scoring.learning).as_ref().map(Learning::export),
        "score": scoring.as_ref().map(|scoring| score_weights_json(&scoring.score_weights)),
        "tenants": policy.audience.is_private().then_some(&policy.audience.0),
        "strategy": policy.selection.strategy,
        "latency_budget_ms": policy.selection.latency_budget_ms,
    })
}

pub(super) fn score_weights_json(score_weights: &ScoreWeights) -> serde_json::Value {
    score_weights.iter().map(|(term, weight)| (term.as_str(), *weight)).collect()
}
