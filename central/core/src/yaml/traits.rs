//! Parsing and export of `traits`.

pub(super) mod capabilities;

use serde_json::Value;
use settings::{FieldReader, flag, number, text};
use wire::catalog::traits::{ModelTraits, TraitKind, family_names, service_names};

/// A replacement for a name or an id is a hash, which needs this many characters to be unique in practice.
const MIN_HASH_LENGTH: u32 = 8;
/// The longest tool call id that a model may require.
const MAX_REQUIRED_ID_LENGTH: u32 = 64;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ModelTraits> {
    fields.mapping("traits", traits).map(Option::unwrap_or_default)
}

fn traits(fields: &mut FieldReader<'_, '_>) -> Option<ModelTraits> {
    let (mut traits, mut is_valid) = (ModelTraits::default(), true);
    for &(name, kind) in ModelTraits::FIELDS {
        let given = match kind {
            TraitKind::Flag => fields.optional(name, |value| flag(value).map(|flag| flag.to_string())),
            TraitKind::Number => fields.optional(name, number),
            TraitKind::Word => fields.optional(name, text),
            TraitKind::List => fields.list(name, text).map(|items| items.map(|items| items.join(","))),
        };
        is_valid &= given.is_some();
        if let Some(Err(message)) = given.flatten().map(|given| traits.set(name, &given)) {
            fields.invalid(name, message);
            is_valid = false;
        }
    }
    for (name, message) in problems(&traits) {
        fields.invalid(name, message);
        is_valid = false;
    }
    is_valid.then_some(traits)
}

/// The fields whose values have the right type but cannot be used.
fn problems(traits: &ModelTraits) -> Vec<(&'static str, String)> {
    let mut problems = Vec::new();
    for (name, given, known) in [
        ("family", &traits.family, family_names().collect::<Vec<_>>()),
        ("service", &traits.service, service_names().collect()),
    ] {
        if given.as_deref().is_some_and(|given| !known.contains(&given)) {
            problems.push((name, format!("no such {name}; expected one of {}", known.join(", "))));
        }
    }
    for (name, length) in [
        ("max_tool_name_length", traits.max_tool_name_length),
        ("max_tool_id_length", traits.max_tool_id_length),
        ("max_user_id_length", traits.max_user_id_length.filter(|length| *length > 0)),
    ] {
        if length.is_some_and(|length| length < MIN_HASH_LENGTH) {
            problems.push((name, format!("must be at least {MIN_HASH_LENGTH}")));
        }
    }
    let longest_id = traits.max_tool_id_length.unwrap_or(u32::MAX).min(MAX_REQUIRED_ID_LENGTH);
    if traits.min_tool_id_length.is_some_and(|length| length > longest_id) {
        problems.push(("min_tool_id_length", format!("must be at most {longest_id}")));
    }
    for (name, highest, is_above) in [
        ("min_top_p", "max_top_p", traits.max_top_p.is_some() && traits.min_top_p > traits.max_top_p),
        (
            "min_reasoning_budget",
            "max_reasoning_budget",
            traits.max_reasoning_budget.is_some()
                && traits.min_reasoning_budget > traits.max_reasoning_budget,
        ),
    ] {
        if is_above {
            problems.push((name, format!("must be at most `{highest}`")));
        }
    }
    problems
}

/// The traits that are set, as a mapping; null if there are none.
pub(super) fn to_json(traits: &ModelTraits) -> Value {
    if *traits == ModelTraits::default() {
        return Value::Null;
    }
    let entry = |(name, kind, text): (&str, TraitKind, String)| {
        let value = match kind {
            TraitKind::Flag | TraitKind::Number => text.parse().unwrap_or_default(),
            TraitKind::Word => text.into(),
            TraitKind::List => text.split(", ").filter(|item| !item.is_empty()).collect(),
        };
        (name.to_owned(), value)
    };
    Value::Object(traits.entries().map(entry).collect())
}
