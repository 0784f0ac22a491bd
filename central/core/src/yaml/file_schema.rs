//! Writes the JSON Schema of the mesh's files from the declarations.

use serde_json::{Map, Value, json};
use settings::shape::{Field, SchemaWriter, Shape};
use wire::catalog::ObjectKind;

/// The keys that objects of every kind have.
const COMMON_FIELDS: &[Field] = fields! {
    /// The owner of the object. `apply --prune` keeps objects of the `api`. Default: unchanged, or `files`.
    "owner": Shape::Defined("owner", &Shape::OneOf(&["files", "api"]));
};

/// The JSON Schema of a configuration file.
pub fn json_schema() -> Value {
    let mut writer = SchemaWriter::default();
    let mut lists = Map::new();
    for kind in ObjectKind::ALL {
        let (fields, _read) = super::declaration(kind);
        let item = writer.define(kind.as_str(), &[Field::Flattened(fields), Field::Flattened(COMMON_FIELDS)]);
        let list = json!({"type": "array", "items": item});
        lists.insert(kind.list_name().to_owned(), json!({"anyOf": [list, {"type": "null"}]}));
    }
    let root = json!({"type": "object", "additionalProperties": false, "properties": lists});
    writer.finish("Portolan configuration", "central/core/src/yaml", &root)
}
