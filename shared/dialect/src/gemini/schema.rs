//! Converts between JSON Schema and the `OpenAPI` subset that `parameters` and `responseSchema` accept.
//!
//! A constraint that the subset lacks moves to the description and is reported by path, or is rejected if the schema is
//! strict. A recursive schema is rejected, because the subset has no references.

mod read;

use json::shape::MAX_DEPTH;
use serde_json::{Map, Value, json};

use crate::canon::{ConversionError, LossReport};

pub(super) use read::from_subset;

/// Limit on the content inlined from references, counted in values and in 64-byte pieces of text. Nested references can
/// otherwise expand exponentially.
const MAX_INLINED_WEIGHT: usize = 65_536;

/// Length limits for a reported path and for each key in it, since clients can send arbitrarily long keys.
const MAX_PATH_LEN: usize = 512;
const MAX_KEY_CHARS: usize = 64;

/// Keywords common to both forms.
const SHARED_KEYWORDS: [&str; 15] = [
    "title",
    "description",
    "required",
    "default",
    "nullable",
    "propertyOrdering",
    "pattern",
    "minimum",
    "maximum",
    "minItems",
    "maxItems",
    "minLength",
    "maxLength",
    "minProperties",
    "maxProperties",
];

/// Keywords that do not constrain generated values. The model only generates named properties anyway.
const IGNORED_KEYWORDS: [&str; 11] = [
    "$schema",
    "$id",
    "$anchor",
    "$comment",
    "$defs",
    "definitions",
    "additionalProperties",
    "deprecated",
    "readOnly",
    "writeOnly",
    "strict",
];

/// Formats that the subset accepts. Some API versions reject others.
const FORMATS: [&str; 6] = ["date-time", "enum", "int32", "int64", "float", "double"];

/// Converts JSON Schema to the subset. `path` is the schema's location in the client's body.
///
/// # Errors
/// [`ConversionError`] if the schema is recursive, has an external reference, or grows too large.
pub(super) fn to_subset(
    schema: &Value,
    path: &str,
    losses: &mut LossReport,
) -> Result<Value, ConversionError> {
    let mut writer = SubsetWriter {
        root: schema,
        losses,
        reference_stack: Vec::new(),
        depth: 0,
        remaining_weight: MAX_INLINED_WEIGHT,
    };
    writer.node(schema, path).map(Value::Object)
}

/// Rewrites a JSON Schema in Gemini's `OpenAPI` subset, inlining references and recording what is lost.
struct SubsetWriter<'a> {
    root: &'a Value,
    losses: &'a mut LossReport,
    /// References currently being inlined.
    reference_stack: Vec<&'a str>,
    /// Depth of the current node, with references inlined.
    depth: usize,
    remaining_weight: usize,
}

impl<'a> SubsetWriter<'a> {
    fn node(&mut self, schema: &'a Value, path: &str) -> Result<Map<String, Value>, ConversionError> {
        if self.depth >= MAX_DEPTH {
            return Err(too_large(path));
        }
        self.depth += 1;
        let written = self.fields(schema, path);
        self.depth -= 1;
        written
    }

    fn fields(&mut self, schema: &'a Value, path: &str) -> Result<Map<String, Value>, ConversionError> {
        let Value::Object(fields) = schema else {
            if schema != &Value::Bool(true) {
                self.losses.drop(path, "any value is accepted");
            }
            return Ok(Map::new());
        };
        let mut out = Map::new();
        if let Some(Value::String(reference)) = fields.get("$ref") {
            out = self.inline_reference(reference, path)?;
        }
        let mut described = Vec::new();
        for (name, value) in fields {
            if self.keyword(name, value, fields, path, &mut out)? {
                continue;
            }
            let is_described = is_assertion(name, value) || name == "format";
            described.extend(is_described.then_some((name.as_str(), value)));
            self.losses
                .drop(child_path(path, name), if is_described { "moved to the description" } else { "" });
        }
        crate::fit::describe(&mut out, &described);
        let listed = fields.get("enum").and_then(Value::as_array).map(Vec::as_slice);
        if let Some(kind) =
            listed.or_else(|| fields.get("const").map(std::slice::from_ref)).and_then(common_type)
        {
            // A range of numbers would include the fractions between listed integers.
            if kind == "INTEGER" || !out.contains_key("type") {
                out.insert("type".to_owned(), kind.into());
            }
        }
        infer_type(&mut out);
        Ok(out)
    }

    fn inline_reference(
        &mut self,
        reference: &'a str,
        path: &str,
    ) -> Result<Map<String, Value>, ConversionError> {
        if self.reference_stack.contains(&reference) {
            return Err(ConversionError::new(
                path,
                "refers to itself, which this model's API cannot express; unroll it",
            ));
        }
        let target = reference.strip_prefix('#').and_then(|pointer| self.root.pointer(pointer));
        let target = target
            .ok_or_else(|| ConversionError::new(path, "has a reference outside this schema; inline it"))?;
        self.remaining_weight =
            self.remaining_weight.checked_sub(weight(target)).ok_or_else(|| too_large(path))?;
        self.reference_stack.push(reference);
        let written = self.node(target, path);
        self.reference_stack.pop();
        written
    }

    /// Returns whether the subset can express the keyword.
    fn keyword(
        &mut self,
        name: &'a str,
        value: &'a Value,
        fields: &'a Map<String, Value>,
        path: &str,
        out: &mut Map<String, Value>,
    ) -> Result<bool, ConversionError> {
        let inner = child_path(path, name);
        match (name, value) {
            ("$ref", _) => {}
            ("additionalProperties", Value::Object(_)) => return Ok(false),
            (name, _) if IGNORED_KEYWORDS.contains(&name) => {}
            (name, _) if SHARED_KEYWORDS.contains(&name) => {
                out.insert(name.to_owned(), value.clone());
            }
            ("type", _) => self.types(value, inner, out),
            ("enum", Value::Array(values)) => return Ok(self.values(values, inner, out)),
            ("const", value) => return Ok(self.values(std::slice::from_ref(value), inner, out)),
            ("anyOf" | "oneOf", Value::Array(list)) => self.alternatives(list, inner, out)?,
            ("allOf", Value::Array(list)) => self.merge_all_of(list, &inner, out)?,
            ("properties", Value::Object(list)) => {
                out.insert("properties".to_owned(), self.properties(list, &inner)?);
            }
            ("items", Value::Object(_)) => {
                out.insert("items".to_owned(), self.node(value, &inner)?.into());
            }
            ("format", Value::String(format)) if FORMATS.contains(&format.as_str()) => {
                out.insert("format".to_owned(), value.clone());
            }
            ("exclusiveMinimum", bound) => {
                let Some(bound) = inclusive_bound(bound, true, fields) else { return Ok(false) };
                self.put(out, "minimum", bound, inner);
            }
            ("exclusiveMaximum", bound) => {
                let Some(bound) = inclusive_bound(bound, false, fields) else { return Ok(false) };
                self.put(out, "maximum", bound, inner);
            }
            (_other, _) => return Ok(false),
        }
        Ok(true)
    }

    fn properties(&mut self, list: &'a Map<String, Value>, path: &str) -> Result<Value, ConversionError> {
        let written = list.iter().map(|(key, schema)| {
            Ok((key.clone(), Value::Object(self.node(schema, &child_path(path, key))?)))
        });
        Ok(Value::Object(written.collect::<Result<_, ConversionError>>()?))
    }

    /// Sets a field. A conflict with an existing value is reported as a loss.
    fn put(&mut self, out: &mut Map<String, Value>, name: &str, value: Value, path: String) {
        match out.get(name) {
            Some(other) if *other != value => self.losses.drop(path, ""),
            Some(_) | None => {
                out.insert(name.to_owned(), value);
            }
        }
    }

    fn types(&mut self, value: &Value, path: String, out: &mut Map<String, Value>) {
        let named: Vec<&str> = match value {
            Value::String(one) => vec![one],
            Value::Array(several) => several.iter().filter_map(Value::as_str).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => Vec::new(),
        };
        let kinds: Vec<_> =
            named.iter().filter(|kind| **kind != "null").map(|kind| kind.to_uppercase()).collect();
        match (kinds.as_slice(), named.len() > kinds.len()) {
            ([], true) => self.put(out, "type", "NULL".into(), path),
            ([], false) => self.losses.drop(path, ""),
            ([one], null) => {
                self.put(out, "type", one.as_str().into(), path);
                if null {
                    out.insert("nullable".to_owned(), true.into());
                }
            }
            (several, null) => {
                let any: Vec<_> = several.iter().map(|kind| json!({"type": kind})).collect();
                self.put(out, "anyOf", any.into(), path);
                if null {
                    out.insert("nullable".to_owned(), true.into());
                }
            }
        }
    }

    /// Writes `enum`, which the subset supports only for strings. Returns whether exactly these values are allowed.
    fn values(&mut self, values: &[Value], path: String, out: &mut Map<String, Value>) -> bool {
        let given: Vec<_> = values.iter().filter(|value| !value.is_null()).cloned().collect();
        if given.len() < values.len() {
            out.insert("nullable".to_owned(), true.into());
        }
        if !given.is_empty() && given.iter().all(Value::is_string) {
            self.put(out, "enum", given.into(), path);
            return true;
        }
        let Some((min, max)) = exact_range(&given) else {
            return [true, false].into_iter().all(|flag| given.contains(&flag.into()));
        };
        self.put(out, "minimum", min, path.clone());
        self.put(out, "maximum", max, path);
        true
    }

    fn alternatives(
        &mut self,
        list: &'a [Value],
        path: String,
        out: &mut Map<String, Value>,
    ) -> Result<(), ConversionError> {
        let mut written = Vec::new();
        for (index, schema) in list.iter().enumerate() {
            if is_null(schema) {
                out.insert("nullable".to_owned(), true.into());
            } else {
                written.push(self.node(schema, &format!("{path}[{index}]"))?);
            }
        }
        if written.len() == 1 {
            for (name, value) in written.into_iter().flatten() {
                self.put(out, &name, value, format!("{path}[].{name}"));
            }
        } else if !written.is_empty() {
            self.put(out, "anyOf", written.into(), path);
        }
        Ok(())
    }

    /// Merges the schemas of an `allOf` into one.
    fn merge_all_of(
        &mut self,
        list: &'a [Value],
        path: &str,
        out: &mut Map<String, Value>,
    ) -> Result<(), ConversionError> {
        for (index, schema) in list.iter().enumerate() {
            let path = format!("{path}[{index}]");
            for (name, value) in self.node(schema, &path)? {
                match (out.get_mut(&name), value) {
                    (Some(Value::Object(known)), Value::Object(more)) if name == "properties" => {
                        known.extend(more);
                    }
                    (Some(Value::Array(known)), Value::Array(more)) if name == "required" => {
                        known.extend(more);
                    }
                    (_other, value) => self.put(out, &name, value, child_path(&path, &name)),
                }
            }
        }
        Ok(())
    }
}

/// Returns the path of a schema's field, within the length limits.
fn child_path(path: &str, name: &str) -> String {
    if path.len() > MAX_PATH_LEN {
        return path.to_owned();
    }
    let end = name.char_indices().nth(MAX_KEY_CHARS).map_or(name.len(), |(end, _letter)| end);
    format!("{path}.{}", name.get(..end).unwrap_or_default())
}

fn too_large(path: &str) -> ConversionError {
    ConversionError::new(path, "is too large with its references inlined; make it smaller")
}

/// Returns the cost of copying a value, in the units of [`MAX_INLINED_WEIGHT`].
fn weight(value: &Value) -> usize {
    let inside = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len() / 64,
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(fields) => fields.iter().map(|(key, value)| key.len() / 64 + weight(value)).sum(),
    };
    inside.saturating_add(1)
}

fn is_null(schema: &Value) -> bool {
    schema.get("type").is_some_and(|kind| kind == "null") || schema.get("const").is_some_and(Value::is_null)
}

/// Converts an exclusive integer bound to an inclusive one.
fn inclusive_bound(bound: &Value, up: bool, fields: &Map<String, Value>) -> Option<Value> {
    let is_integer = match fields.get("type") {
        Some(Value::Array(kinds)) => kinds.iter().all(|kind| kind == "integer" || kind == "null"),
        Some(kind) => kind == "integer",
        None => false,
    };
    let bound = bound.as_i64().filter(|_bound| is_integer)?;
    if up { bound.checked_add(1) } else { bound.checked_sub(1) }.map(Value::from)
}

/// Infers `type`, which the subset requires and JSON Schema does not.
fn infer_type(out: &mut Map<String, Value>) {
    if out.contains_key("type") || out.contains_key("anyOf") {
        return;
    }
    let known = [("properties", "OBJECT"), ("items", "ARRAY"), ("enum", "STRING")];
    if let Some((_, kind)) = known.into_iter().find(|(name, _kind)| out.contains_key(*name)) {
        out.insert("type".to_owned(), kind.into());
    }
}

/// Keywords that restrict the valid values. Other unknown keywords, such as `format`, only annotate them.
const ASSERTIONS: [&str; 20] = [
    "enum",
    "const",
    "multipleOf",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "uniqueItems",
    "contains",
    "minContains",
    "maxContains",
    "prefixItems",
    "items",
    "additionalProperties",
    "patternProperties",
    "propertyNames",
    "dependentRequired",
    "dependentSchemas",
    "not",
    "if",
    "then",
    "else",
];

/// Whether the keyword with this value restricts anything.
fn is_assertion(name: &str, value: &Value) -> bool {
    ASSERTIONS.contains(&name) && (name, value) != ("uniqueItems", &Value::Bool(false))
}

/// The bounds of a range that holds exactly these values: one number, or consecutive integers.
fn exact_range(values: &[Value]) -> Option<(Value, Value)> {
    if let [number @ Value::Number(_)] = values {
        return Some((number.clone(), number.clone()));
    }
    let mut integers: Vec<i64> = values.iter().map(Value::as_i64).collect::<Option<_>>()?;
    integers.sort_unstable();
    integers.dedup();
    let min = *integers.first()?;
    let max = *integers.last()?;
    (max.abs_diff(min) < integers.len() as u64).then(|| (min.into(), max.into()))
}

/// The subset's type of values that are all booleans, all integers or all numbers.
fn common_type(values: &[Value]) -> Option<&'static str> {
    let all = |is: fn(&Value) -> bool| !values.is_empty() && values.iter().all(is);
    let types = [
        (all(Value::is_boolean), "BOOLEAN"),
        (all(Value::is_i64), "INTEGER"),
        (all(Value::is_number), "NUMBER"),
    ];
    types.into_iter().find_map(|(is_common, name)| is_common.then_some(name))
}

#[cfg(test)]
mod tests;
