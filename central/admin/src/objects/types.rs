//! Checks the JSON types of an object against its schema in the OpenAPI document.
//!
//! The parser of files checks everything else, but is lenient as YAML needs: it takes `null` for an absent field, and
//! one scalar type for another. A client that sends those has a mistake, and gets an error instead of a default.

use std::sync::LazyLock;

use serde_json::{Map, Value};
use settings::{SettingError, redact};
use wire::catalog::ObjectKind;

use crate::http::openapi::CONFIG_SCHEMA;

static SCHEMA: LazyLock<Value> = LazyLock::new(|| serde_json::from_str(CONFIG_SCHEMA).unwrap_or_default());

/// The first field that the schema of `kind` does not allow.
pub(super) fn first_error(kind: ObjectKind, fields: &Map<String, Value>) -> Option<SettingError> {
    let path = in_fields(SCHEMA.get("$defs")?.get(kind.as_str())?, fields)?;
    let what = "does not match its schema in the OpenAPI document; leave a field out instead of sending null";
    let field = redact(path.trim_start_matches('.'));
    Some(SettingError { field, ..SettingError::unplaced(what.to_owned()) })
}

/// The path from `value` to its first part that `schema` does not allow.
fn mismatch(schema: &Value, value: &Value) -> Option<String> {
    if let Some(target) = schema.get("$ref").and_then(Value::as_str) {
        return mismatch(SCHEMA.pointer(target.trim_start_matches('#'))?, value);
    }
    let list = |keyword: &str| schema.get(keyword).and_then(Value::as_array);
    let is_allowed = *schema != Value::Bool(false)
        && schema.get("type").is_none_or(|types| has_type(value, types))
        && list("enum").is_none_or(|choices| choices.contains(value))
        && list("anyOf").is_none_or(|choices| choices.iter().any(|one| mismatch(one, value).is_none()));
    match value {
        _ if !is_allowed => Some(String::new()),
        Value::Object(fields) => in_fields(schema, fields),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(at, item)| mismatch(schema.get("items")?, item).map(|path| format!("[{at}]{path}"))),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

fn in_fields(schema: &Value, fields: &Map<String, Value>) -> Option<String> {
    fields.iter().find_map(|(name, value)| {
        let named = schema.get("properties").and_then(|properties| properties.get(name));
        let schema = named.or_else(|| schema.get("additionalProperties"))?;
        mismatch(schema, value).map(|path| format!(".{name}{path}"))
    })
}

/// `types` is the name of a type, or a list of them. The parser refuses a fraction where it needs an integer.
fn has_type(value: &Value, types: &Value) -> bool {
    match (types.as_str(), value) {
        (None, _) => types.as_array().is_some_and(|types| types.iter().any(|one| has_type(value, one))),
        (Some(name), Value::Null) => name == "null",
        (Some(name), Value::Bool(_)) => name == "boolean",
        (Some(name), Value::Number(_)) => name == "number" || name == "integer",
        (Some(name), Value::String(_)) => name == "string",
        (Some(name), Value::Array(_)) => name == "array",
        (Some(name), Value::Object(_)) => name == "object",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_of_another_type_is_found_at_any_depth() {
        let field =
            |key: Value| first_error(ObjectKind::Key, key.as_object().unwrap()).map(|error| error.field);
        let valid = json!({"name": 7, "secret": {"vault": "a/b#c"}, "limits": {"streams": "2"}, "labels": {"a": "b"}});
        assert_eq!(field(valid), None);
        for (key, path) in [
            (json!({"limits": null}), "limits"),
            (json!({"limits": {"streams": null}}), "limits.streams"),
            (json!({"models": ["m", true]}), "models[1]"),
            (json!({"secret": {"vault": "a/b#c", "env": "A"}}), "secret"),
            (json!({"priority": "Batch"}), "priority"),
        ] {
            assert_eq!(field(key).as_deref(), Some(path));
        }
    }
}
