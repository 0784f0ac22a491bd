//! Parsing and export of a tenant's `substitutes`, `scenarios` and `other_scenarios`.

use std::collections::BTreeMap;
use std::fmt::Display;

use base::{ModelName, Name};
use serde_json::{Value as Json, json};
use settings::scalar::MODEL_NAME;
use settings::shape::Shape::{List, Object, OneOf, Required};
use settings::shape::{Field, Shape, TEXT, TEXTS};
use settings::{FieldReader, word};
use wire::catalog::policy::{ScenarioModels, SubstituteWhen, Substitutes};

use super::section::{ExportedFields, Section};
use super::values::variant;
use crate::collect::CollectOrdered as _;

/// Maximum entries of `substitutes`, and of `scenarios`.
const MAX_ENTRIES: usize = 1_024;
/// Maximum substitutes of one name. The hold of each call covers all of them.
const MAX_SUBSTITUTES: usize = 16;
/// Maximum names in one scenario's list.
const MAX_SCENARIO_MODELS: usize = 256;

pub(super) const SHAPE: Shape = Object(fields! {
    /// The name to replace.
    "model": Required(&TEXT);
    /// Models and groups, in the order to try them. Range: 1 to 16.
    "with": Required(&TEXTS);
    /// The conditions under which the model is replaced. `always` stands alone. Default: all but `always`.
    "when": List(&OneOf(&["failing", "limited", "out_of_budget", "always"]));
});

const SCENARIO: Shape = Object(fields! {
    /// A value of `x-portolan-scenario`.
    "name": Required(&TEXT);
    /// Model names and patterns. Range: 1 to 256.
    "models": Required(&TEXTS);
});

pub(super) fn substitutes(fields: &mut FieldReader<'_, '_>) -> Option<BTreeMap<ModelName, Substitutes>> {
    let entries = fields.mappings("substitutes", substitute)?;
    by_name(fields, "substitutes", entries)
}

fn substitute(fields: &mut FieldReader<'_, '_>) -> Option<(ModelName, Substitutes)> {
    let model = fields.required("model", word);
    let models = names(fields, "with", MAX_SUBSTITUTES);
    let default = [SubstituteWhen::Failing, SubstituteWhen::Limited, SubstituteWhen::OutOfBudget];
    let when = fields.list("when", variant)?.unwrap_or_else(|| default.to_vec()).into_iter().collect_set();
    if when.is_empty() || (when.contains(&SubstituteWhen::Always) && when.len() > 1) {
        fields.invalid(
            "when",
            "must be `[always]`, or one or more of `failing`, `limited` and `out_of_budget`",
        );
        return None;
    }
    Some((model?, Substitutes { models: models?, when }))
}

pub(super) fn scenarios(fields: &mut FieldReader<'_, '_>) -> Option<ScenarioModels> {
    fields.reject_blank(&["scenarios"]);
    let scenario = |fields: &mut FieldReader<'_, '_>| {
        let name: Option<Name> = fields.required("name", word);
        name.zip(names(fields, "models", MAX_SCENARIO_MODELS))
    };
    let listed = fields.mappings("scenarios", scenario);
    let others = fields.list("other_scenarios", word);
    let listed = by_name(fields, "scenarios", listed?)?;
    let others = others?;
    if listed.is_empty() && others.is_some() {
        fields.invalid("other_scenarios", "applies only beside `scenarios`; add them, or remove this");
        return None;
    }
    let others = others.unwrap_or_default();
    if others.len() > MAX_SCENARIO_MODELS {
        fields.invalid(
            "other_scenarios",
            format!("allows at most {MAX_SCENARIO_MODELS} names; use a group or a pattern"),
        );
        return None;
    }
    Some(ScenarioModels { listed, others })
}

/// Parses a required list of up to `most` names.
fn names(fields: &mut FieldReader<'_, '_>, field: &'static str, most: usize) -> Option<Vec<ModelName>> {
    let message = format!("must list 1 to {most} names");
    match fields.list(field, word)? {
        Some(names) if (1..=most).contains(&names.len()) => return Some(names),
        Some(_names) => fields.invalid(field, message),
        None => fields.missing(field, message),
    }
    None
}

fn by_name<K: Ord + Display, V>(
    fields: &mut FieldReader<'_, '_>,
    field: &str,
    entries: Vec<(K, V)>,
) -> Option<BTreeMap<K, V>> {
    if entries.len() > MAX_ENTRIES {
        fields.invalid(field, format!("allows at most {MAX_ENTRIES} entries"));
        return None;
    }
    let mut all = BTreeMap::new();
    for (name, value) in entries {
        if all.contains_key(&name) {
            fields.invalid(field, format!("has two entries for {name}; merge them"));
            return None;
        }
        all.insert(name, value);
    }
    Some(all)
}

pub(super) fn to_json(substitutes: &BTreeMap<ModelName, Substitutes>) -> Json {
    let all =
        substitutes.iter().map(|(model, of)| json!({ "model": model, "with": of.models, "when": of.when }));
    if substitutes.is_empty() { Json::Null } else { all.collect() }
}

impl Section for ScenarioModels {
    const FIELDS: &[Field] = fields! {
        /// The models that each scenario may use. Range: 0 to 1024.
        "scenarios": List(&SCENARIO);
        /// The models of requests without a listed scenario. Range: 0 to 256. Default: none.
        "other_scenarios": TEXTS;
    };

    fn write(&self, out: &mut ExportedFields) {
        let mut listed = self.listed.iter().map(|(name, models)| json!({ "name": name, "models": models }));
        out.put_list("scenarios", &mut listed);
        out.put_list("other_scenarios", &mut self.others.iter().map(MODEL_NAME.export));
    }
}
