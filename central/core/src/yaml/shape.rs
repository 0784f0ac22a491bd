//! Describes the values of settings as constants, and writes the JSON Schema of the files from them.
//!
//! A description may end with `Range: ….` and then `Default: ….`, which the reference shows in their own columns.

use std::fmt::Display;

use serde_json::{Map, Value, json};
use wire::catalog::ObjectKind;

/// Describes the keys of a mapping that has its own reader and export. `..FIELDS;` adds those of another.
macro_rules! fields {
    ($($(#[doc = $doc:literal])* $($key:literal)|+: $shape:expr; $(..$more:expr;)?)*) => {
        &[$($crate::yaml::shape::Field::Flattened({
            const DOC: &str = concat!($($doc),*);
            &[$($crate::yaml::shape::Field::new($key, DOC, $shape)),+]
        }), $($crate::yaml::shape::Field::Flattened($more),)?)*]
    };
}

/// The shape of an enum that has `ALL` and `as_str`.
macro_rules! names_of {
    ($type:ty) => {
        $crate::yaml::shape::Shape::Names(|| <$type>::ALL.iter().map(|one| one.as_str()).collect())
    };
}

pub(super) const ANY: Shape = Shape::Raw("{}");
pub(super) const ANY_MAP: Shape = Shape::Type("object");
pub(super) const BOOLEAN: Shape = Shape::Type("boolean");
pub(super) const NULL: Shape = Shape::Type("null");
pub(super) const TEXT: Shape = Shape::Defined("text", &Shape::Raw(r#"{"type": ["string", "number"]}"#));
pub(super) const TEXTS: Shape = Shape::List(&TEXT);
pub(super) const INTEGER: Shape = Shape::Defined("integer", &Shape::AnyOf(&[Shape::Type("integer"), DIGITS]));
pub(super) const DECIMAL: Shape = Shape::Defined("decimal", &Shape::AnyOf(&[Shape::Type("number"), DIGITS]));
const DIGITS: Shape = Shape::Raw(r#"{"type": "string", "pattern": "^[-+]?[0-9_.]+([eE][-+]?[0-9]+)?$"}"#);

/// The keys that objects of every kind have.
const COMMON_FIELDS: &[Field] = fields! {
    /// The owner of the object. `apply --prune` keeps objects of the `api`. Default: unchanged, or `files`.
    "owner": Shape::Defined("owner", &Shape::OneOf(&["files", "api"]));
};

/// The values that a setting may have.
#[derive(Clone, Copy)]
pub(super) enum Shape {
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
pub(super) enum Field {
    Key { key: &'static str, doc: &'static str, shape: Shape },
    Flattened(&'static [Self]),
}

impl Field {
    pub(super) const fn new(key: &'static str, doc: &'static str, shape: Shape) -> Self {
        Self::Key { key, doc, shape }
    }
}

/// The JSON Schema of a configuration file.
#[must_use]
pub fn json_schema() -> Value {
    let mut writer = SchemaWriter::default();
    let mut lists = Map::new();
    for kind in ObjectKind::ALL {
        let (fields, _read) = super::declaration(kind);
        let object = writer.object(&[Field::Flattened(fields), Field::Flattened(COMMON_FIELDS)]);
        writer.definitions.insert(kind.as_str().to_owned(), object);
        let list = json!({"type": "array", "items": reference(kind.as_str())});
        lists.insert(kind.list_name().to_owned(), json!({"anyOf": [list, {"type": "null"}]}));
    }
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$comment": "Generated from the declarations in central/core/src/yaml.",
        "title": "Portolan configuration",
        "type": "object",
        "additionalProperties": false,
        "properties": lists,
        "$defs": writer.definitions,
    })
}

#[derive(Default)]
struct SchemaWriter {
    definitions: Map<String, Value>,
}

impl SchemaWriter {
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
        let object = json!({"type": "object", "additionalProperties": false, "properties": properties});
        super::export::with_fields(object, json!({"required": (!required.is_empty()).then_some(required)}))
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
            format!("{} Default: `{}`.", describe(doc, inner), default().to_string().trim_matches('"'))
        }
        Shape::Range(_inner, min, max) => {
            let (text, default) = doc.split_at(doc.find(" Default: ").unwrap_or(doc.len()));
            format!("{text} Range: {min} to {max}.{default}")
        }
        _plain => doc.to_owned(),
    }
}
