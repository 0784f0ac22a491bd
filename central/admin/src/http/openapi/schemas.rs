//! Takes the schemas of configuration objects from the JSON Schema of the files, and restates derived schemas in JSON's
//! terms.

use serde_json::{Map, Value, json};

use crate::http::signature::Components;

pub(crate) const CONFIG_SCHEMA: &str = include_str!("../../../../../deploy/schemas/config.schema.json");

/// The name in the document of the definition `name` of the configuration's schema: `role_binding` is `ConfigRoleBinding`.
pub(crate) fn config_name(name: &str) -> String {
    let mut joined = "Config".to_owned();
    for word in name.split('_') {
        let mut letters = word.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

/// Adds every definition of the configuration's schema.
pub(super) fn add_configuration(components: &mut Components) {
    let file: Value = serde_json::from_str(CONFIG_SCHEMA).unwrap_or_default();
    for (name, schema) in file.get("$defs").and_then(Value::as_object).into_iter().flatten() {
        components.add(&config_name(name), schema.clone());
    }
}

/// Redirects references to the configuration's definitions, and replaces Rust's terms in the whole document.
pub(super) fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            normalize_keywords(fields);
            fields.values_mut().for_each(normalize);
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// A property that has a keyword's name is left alone, because its value is a schema.
fn normalize_keywords(fields: &mut Map<String, Value>) {
    if let Some(Value::String(target)) = fields.get_mut("$ref")
        && let Some(name) = target.strip_prefix("#/$defs/").map(config_name)
    {
        *target = format!("#/components/schemas/{name}");
    }
    if let Some(Value::String(text)) = fields.get_mut("description") {
        *text = text.replace("`None`", "`null`").replace("[`", "`").replace("`]", "`").replace('\n', " ");
    }
    // Some generators cannot read `"items": false`, which also allows a tuple that is too short.
    if let Some(length) = fields.get("prefixItems").and_then(Value::as_array).map(Vec::len) {
        fields.shift_remove("items");
        fields.extend(["minItems", "maxItems"].map(|bound| (bound.to_owned(), json!(length))));
    }
    // Generators know few formats of integers, so a range takes the place of the others. utoipa spells them `u-int8`.
    let derived = fields.get("format").and_then(Value::as_str).map(|format| format.replace('-', ""));
    let (format, maximum) = match derived.as_deref() {
        Some("uint8") => ("int32", u64::from(u8::MAX)),
        Some("uint16") => ("int32", u64::from(u16::MAX)),
        Some("uint32") => ("int64", u64::from(u32::MAX)),
        Some("uint64") => ("uint64", u64::MAX),
        _other => return,
    };
    fields.insert("format".to_owned(), json!(format));
    fields.entry("maximum").or_insert_with(|| json!(maximum));
}
