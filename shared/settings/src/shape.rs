//! Describes the values of settings as constants, and writes the JSON Schema of the files from them.
//!
//! A description may end with `Range: ….` and then `Default: ….`, which the reference shows in their own columns.

use std::fmt::Display;

use serde_json::{Map, Value, json};

/// Describes the keys of a mapping that has its own reader and export. `..FIELDS;` adds those of another.
#[macro_export]
macro_rules! fields {
    ($($(#[doc = $doc:literal])* $($key:literal)|+: $shape:expr; $(..$more:expr;)?)*) => {
        &[$($crate::shape::Field::Flattened({
            const DOC: &str = concat!($($doc),*);
            &[$($crate::shape::Field::new($key, DOC, $shape)),+]
        }), $($crate::shape::Field::Flattened($more),)?)*]
    };
}

/// The shape of an enum that has `ALL` and `as_str`.
#[macro_export]
macro_rules! names_of {
    ($type:ty) => {
        $crate::shape::Shape::Names(|| <$type>::ALL.iter().map(|one| one.as_str()).collect())
    };
}

pub const ANY: Shape = Shape::Raw("{}");
pub const ANY_MAP: Shape = Shape::Type("object");
pub const BOOLEAN: Shape = Shape::Type("boolean");
pub const NULL: Shape = Shape::Type("null");
pub const TEXT: Shape = Shape::Defined("text", &Shape::Raw(r#"{"type": ["string", "number"]}"#));
pub const TEXTS: Shape = Shape::List(&TEXT);
pub const INTEGER: Shape = Shape::Defined("integer", &Shape::AnyOf(&[Shape::Type("integer"), DIGITS]));
pub const DECIMAL: Shape = Shape::Defined("decimal", &Shape::AnyOf(&[Shape::Type("number"), DIGITS]));
const DIGITS: Shape = Shape::Raw(r#"{"type": "string", "pattern": "^[-+]?[0-9_.]+([eE][-+]?[0-9]+)?$"}"#);

/// The values that a setting may have.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "the schema is its readable form")]
pub enum Shape {
    /// One of JSON's types.
    Type(&'static str),
    /// A schema as JSON text.
    Raw(&'static str),
    OneOf(&'static [&'static str]),
    Names(fn() -> Vec<&'static str>),
    List(&'static Self),
    NonEmptyList(&'static Self),
    /// A mapping with user-defined keys.
    MapOf(&'static Self),
    Object(&'static [Field]),
    AnyOf(&'static [Self]),
    /// An entry of `$defs`. Its name is also that of a type in the OpenAPI document, so it never changes.
    Defined(&'static str, &'static Self),
    /// The enclosing entry of `$defs` with this name.
    Recursive(&'static str),
    Required(&'static Self),
    Defaulted(&'static Self, fn() -> Value),
    /// The bounds of a number, or of a list's length.
    Range(&'static Self, &'static dyn Display, &'static dyn Display),
}

/// A part of a mapping's description.
#[expect(missing_debug_implementations, reason = "the schema is its readable form")]
pub enum Field {
    Key { key: &'static str, doc: &'static str, shape: Shape },
    Flattened(&'static [Self]),
}

impl Field {
    pub const fn new(key: &'static str, doc: &'static str, shape: Shape) -> Self {
        Self::Key { key, doc, shape }
    }
}

/// The JSON Schema of a file whose top-level keys are `fields`.
pub fn file_schema(title: &str, source: &str, fields: &[Field]) -> Value {
    let mut writer = SchemaWriter::default();
    let root = writer.object(fields);
    writer.finish(title, source, &root)
}

/// Collects the definitions of one schema.
#[derive(Debug, Default)]
pub struct SchemaWriter {
    definitions: Map<String, Value>,
}

impl SchemaWriter {
    /// Adds a mapping to `$defs`, and returns the reference to it.
    pub fn define(&mut self, name: &str, fields: &[Field]) -> Value {
        let object = self.object(fields);
        self.definitions.insert(name.to_owned(), object);
        reference(name)
    }

    /// The whole document, with the keywords of `root`. `source` is the path of the declarations.
    pub fn finish(self, title: &str, source: &str, root: &Value) -> Value {
        let mut document = Map::new();
        document.insert("$schema".to_owned(), "https://json-schema.org/draft/2020-12/schema".into());
        document
            .insert("$comment".to_owned(), format!("Generated from the declarations in {source}.").into());
        document.insert("title".to_owned(), title.into());
        document.extend(root.as_object().cloned().unwrap_or_default());
        document.insert("$defs".to_owned(), self.definitions.into());
        document.into()
    }

    fn schema(&mut self, shape: &Shape) -> Value {
        match *shape {
            Shape::Type(name) => json!({"type": name}),
            // Malformed text gives null, with which the schema does not compile.
            Shape::Raw(text) => text.parse().unwrap_or_default(),
            Shape::OneOf(names) => json!({"enum": names}),
            Shape::Names(names) => json!({"enum": names()}),
            Shape::List(item) => json!({"type": "array", "items": self.schema(item)}),
            Shape::NonEmptyList(item) => json!({"type": "array", "minItems": 1, "items": self.schema(item)}),
            Shape::MapOf(value) => json!({"type": "object", "additionalProperties": self.schema(value)}),
            Shape::Object(fields) => self.object(fields),
            Shape::AnyOf(all) => json!({"anyOf": all.iter().map(|one| self.schema(one)).collect::<Value>()}),
            Shape::Defined(name, inner) => {
                let schema = self.schema(inner);
                self.definitions.insert(name.to_owned(), schema);
                reference(name)
            }
            Shape::Recursive(name) => reference(name),
            Shape::Required(inner) | Shape::Defaulted(inner, _) | Shape::Range(inner, ..) => {
                self.schema(inner)
            }
        }
    }

    fn object(&mut self, fields: &[Field]) -> Value {
        let mut properties = Map::new();
        let mut required = Vec::new();
        let mut pending: Vec<&Field> = fields.iter().rev().collect();
        while let Some(field) = pending.pop() {
            match field {
                Field::Flattened(inner) => pending.extend(inner.iter().rev()),
                Field::Key { key, doc, shape } => {
                    let mut schema = self.schema(shape);
                    if let Some(keywords) = schema.as_object_mut() {
                        keywords.shift_insert(
                            0,
                            "description".to_owned(),
                            describe(doc.trim(), shape).into(),
                        );
                    }
                    properties.insert((*key).to_owned(), schema);
                    required.extend(matches!(shape, Shape::Required(_)).then_some(*key));
                }
            }
        }
        let mut object = json!({"type": "object", "additionalProperties": false, "properties": properties});
        if let Some(keywords) = object.as_object_mut().filter(|_keywords| !required.is_empty()) {
            keywords.insert("required".to_owned(), json!(required));
        }
        object
    }
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/$defs/{name}")})
}

/// Adds the range and the default that `shape` declares to `doc`.
fn describe(doc: &str, shape: &Shape) -> String {
    match shape {
        Shape::Required(inner) => describe(doc, inner),
        Shape::Defaulted(inner, default) => {
            let shown = default().to_string();
            let shown = shown.trim_matches('"');
            // A remark such as a size in MiB is not part of the value.
            let (value, remark) = shown.split_at(shown.find(" (").unwrap_or(shown.len()));
            format!("{} Default: `{value}`{remark}.", describe(doc, inner))
        }
        Shape::Range(_inner, min, max) => {
            let (text, default) = doc.split_at(doc.find(" Default: ").unwrap_or(doc.len()));
            format!("{text} Range: {min} to {max}.{default}")
        }
        _plain => doc.to_owned(),
    }
}

/// The text of a schema's file.
pub fn schema_text(schema: &Value) -> String {
    format_schema("", schema, "") + "\n"
}

/// Formats the `value` of `key` with one line for each plain setting.
fn format_schema(key: &str, value: &Value, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let member =
        |(key, value): (&String, &Value)| format!("{}: {}", json!(key), format_schema(key, value, &inner));
    let (open, close, parts): (_, _, Vec<_>) = match value {
        Value::Object(members) => ('{', '}', members.iter().map(member).collect()),
        Value::Array(items) => ('[', ']', items.iter().map(|item| format_schema("", item, &inner)).collect()),
        scalar => return scalar.to_string(),
    };
    if key == "properties" || parts.iter().any(|part| part.contains('\n')) {
        format!("{open}\n{inner}{}\n{indent}{close}", parts.join(&format!(",\n{inner}")))
    } else {
        format!("{open}{}{close}", parts.join(", "))
    }
}
