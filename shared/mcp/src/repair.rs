//! Repairs the entries of lists that the official clients would reject. They reject a whole list for one such entry,
//! which at the joined endpoint would hide the items of all servers. A repair adds no text of the server's, so the digest
//! of the original still covers all that a model reads.

use serde_json::{Map, Value, json};

use super::listing::ListKind;

type Members = Map<String, Value>;

const SCHEMA_TYPES: [&str; 7] = ["object", "array", "string", "number", "integer", "boolean", "null"];

/// The entry in a valid form; `None` if it has none.
pub(super) fn repair(kind: ListKind, original: &Members) -> Option<Members> {
    let mut entry = original.clone();
    if kind == ListKind::Tasks {
        return Some(entry);
    }
    keep_valid(&mut entry);
    match kind {
        ListKind::Tools => {
            let input = entry.get_mut("inputSchema")?.as_object_mut()?;
            let allows_object = |kind: &Value| {
                kind == "object"
                    || kind.is_null()
                    || kind.as_array().is_some_and(|all| all.iter().any(|one| one == "object"))
            };
            input
                .insert("type".to_owned(), "object".into())
                .as_ref()
                .is_none_or(allows_object)
                .then_some(())?;
            repair_schema(input);
            if let Some(Value::Object(output)) = entry.get_mut("outputSchema") {
                repair_schema(output);
            }
            entry.retain(|name, value| name != "outputSchema" || compiles(value, value));
        }
        ListKind::Resources | ListKind::ResourceTemplates => {
            let uri = entry.get(kind.key())?.clone();
            entry.entry("name").or_insert(uri);
        }
        ListKind::Prompts | ListKind::Tasks => {}
    }
    Some(entry)
}

/// Removes the optional members of the protocol that have a wrong type, such as `null`.
fn keep_valid(members: &mut Members) {
    members.retain(|name, value| match name.as_str() {
        "name" | "title" | "description" | "mimeType" | "src" => value.is_string(),
        "readOnlyHint" | "destructiveHint" | "idempotentHint" | "openWorldHint" | "required" => {
            value.is_boolean()
        }
        "_meta" | "outputSchema" => value.is_object(),
        "size" => value.is_u64(),
        "priority" => value.as_f64().is_some_and(|priority| (0.0..=1.0).contains(&priority)),
        "lastModified" => value.as_str().is_some_and(has_time_zone),
        "taskSupport" => is_one_of(value, &["required", "optional", "forbidden"]),
        "theme" => is_one_of(value, &["light", "dark"]),
        "audience" => is_list_of(value, &|role| is_one_of(role, &["user", "assistant"])),
        "sizes" => is_list_of(value, &Value::is_string),
        "annotations" | "execution" => value.as_object_mut().map(keep_valid).is_some(),
        "icons" => keep_elements_with(value, "src"),
        "arguments" => keep_elements_with(value, "name"),
        _unknown => true,
    });
}

/// Repairs a list of objects that need the member `key`. Returns whether it is a list.
fn keep_elements_with(list: &mut Value, key: &str) -> bool {
    let Value::Array(elements) = list else { return false };
    elements.iter_mut().filter_map(Value::as_object_mut).for_each(keep_valid);
    elements.retain(|element| element.get(key).is_some());
    true
}

/// Clients check the top level of a schema.
fn repair_schema(schema: &mut Members) {
    schema.retain(|name, value| match name.as_str() {
        "properties" => value.is_object(),
        "required" => is_list_of(value, &Value::is_string),
        "$schema" => value.is_string(),
        _other => true,
    });
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        for property in properties.values_mut().filter(|property| !property.is_object()) {
            *property = if property.as_bool() == Some(false) { json!({"not": {}}) } else { json!({}) };
        }
    }
}

/// Whether a validator accepts `schema`, a part of `root`. The TypeScript client compiles each listed output schema.
fn compiles(root: &Value, schema: &Value) -> bool {
    let Value::Object(keywords) = schema else { return schema.is_boolean() };
    let nested = |part: &Value| compiles(root, part);
    let is_type = |kind: &Value| is_one_of(kind, &SCHEMA_TYPES);
    keywords.iter().all(|(keyword, value)| match keyword.as_str() {
        "$ref" => value.as_str().and_then(|target| target.strip_prefix('#')).is_some_and(|pointer| {
            root.pointer(&percent_encoding::percent_decode_str(pointer).decode_utf8_lossy()).is_some()
        }),
        "type" => is_type(value) || is_list_of(value, &is_type),
        "required" => value.is_array(),
        "enum" => value.as_array().is_some_and(|all| !all.is_empty()),
        "nullable" => keywords.contains_key("type"),
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => value.is_number(),
        // Python's forms that JavaScript lacks.
        "pattern" => value.as_str().is_some_and(|text| {
            !["(?P", "(?i)", r"\A", r"\Z", r"\_"].into_iter().any(|form| text.contains(form))
        }),
        "properties" | "$defs" | "definitions" => {
            value.as_object().is_some_and(|all| all.values().all(nested))
        }
        "items" | "additionalProperties" | "not" | "anyOf" | "oneOf" | "allOf" => {
            nested(value) || is_list_of(value, &nested)
        }
        _other => true,
    })
}

/// Whether a time has the outline of RFC 3339.
fn has_time_zone(text: &str) -> bool {
    let offset = text.as_bytes().last_chunk::<6>();
    text.as_bytes().get(10) == Some(&b'T')
        && (text.ends_with('Z') || matches!(offset, Some([b'+' | b'-', _, _, b':', _, _])))
}

fn is_one_of(value: &Value, words: &[&str]) -> bool {
    value.as_str().is_some_and(|word| words.contains(&word))
}

fn is_list_of(value: &Value, is_valid: &dyn Fn(&Value) -> bool) -> bool {
    value.as_array().is_some_and(|all| all.iter().all(is_valid))
}
