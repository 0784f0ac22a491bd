//! Converts the `OpenAPI` schema subset to JSON Schema.

use serde_json::{Map, Number, Value, json};

use super::child_path;
use crate::canon::{ConversionError, LossReport};
use crate::gemini::names;

/// Converts the subset to JSON Schema. `path` is the schema's location in the client's body.
///
/// # Errors
/// [`ConversionError`] if the value is not a schema.
pub(in crate::gemini) fn from_subset(
    subset: Value,
    path: &str,
    losses: &mut LossReport,
) -> Result<Value, ConversionError> {
    let mut fields = names::open(path, subset)?;
    let nullable = fields.take("nullable") == Some(Value::Bool(true));
    let kind = fields.string("type")?.map(|kind| kind.to_ascii_lowercase());
    let kind = kind.filter(|kind| kind != "type_unspecified");
    let mut out = Map::new();
    for (name, value) in fields.into_remaining() {
        if !value.is_null() {
            read_keyword(&name, value, kind.as_deref(), path, &mut out, losses)?;
        }
    }
    out.extend(kind.map(|kind| ("type".to_owned(), kind.into())));
    if nullable {
        make_nullable(&mut out);
    }
    Ok(Value::Object(out))
}

fn read_keyword(
    name: &str,
    value: Value,
    kind: Option<&str>,
    path: &str,
    out: &mut Map<String, Value>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let path = child_path(path, name);
    let read = match (name, value) {
        ("format", Value::String(format)) if format == "enum" => return Ok(()),
        ("propertyOrdering", _) => {
            losses.drop(path, "");
            return Ok(());
        }
        ("properties", Value::Object(list)) => {
            let read = list.into_iter().map(|(key, schema)| {
                let schema = from_subset(schema, &child_path(&path, &key), losses)?;
                Ok((key, schema))
            });
            Value::Object(read.collect::<Result<_, ConversionError>>()?)
        }
        ("items", items @ Value::Object(_)) => from_subset(items, &path, losses)?,
        ("anyOf", Value::Array(list)) => {
            let read = list.into_iter().map(|schema| from_subset(schema, &path, losses));
            Value::Array(read.collect::<Result<_, ConversionError>>()?)
        }
        ("enum", Value::Array(list)) if matches!(kind, Some("integer" | "number")) => {
            list.into_iter().map(number).collect()
        }
        ("example", example) => {
            out.insert("examples".to_owned(), Value::Array(vec![example]));
            return Ok(());
        }
        (name, value) if name.starts_with("min") || name.starts_with("max") => number(value),
        (_same, value) => value,
    };
    out.insert(name.to_owned(), read);
    Ok(())
}

/// Parses a number that may be a string, as 64-bit integers are in Google's JSON.
fn number(value: Value) -> Value {
    let read = value.as_str().and_then(|text| serde_json::from_str::<Number>(text).ok());
    read.map_or(value, Value::Number)
}

fn make_nullable(out: &mut Map<String, Value>) {
    if let Some(kind) = out.get_mut("type") {
        *kind = json!([kind.clone(), "null"]);
    } else if let Some(Value::Array(list)) = out.get_mut("anyOf") {
        list.push(json!({"type": "null"}));
    }
    if let Some(Value::Array(values)) = out.get_mut("enum") {
        values.push(Value::Null);
    }
}
