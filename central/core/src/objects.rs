//! Single objects in the file format: their names, pages of them, and the file that writes one.

mod page;
#[cfg(test)]
mod tests;
mod uses;

use base::IdError;
use serde_json::{Map, Value};
use settings::escape_controls;
use wire::catalog::{Catalog, ObjectId, ObjectKind};

use crate::access::{self, Reach};
use crate::yaml::{self, SourceFile, accounts};
pub use page::{ObjectPage, PageQuery, page};
pub use uses::UsesFilter;

/// The object that `fields` define.
///
/// # Errors
/// A message that names the missing or invalid field.
pub fn id_in(kind: ObjectKind, fields: &Map<String, Value>) -> Result<ObjectId, String> {
    let text = |field: &str| match fields.get(field) {
        Some(Value::String(text)) => Ok(text.clone()),
        Some(Value::Number(number)) => Ok(number.to_string()),
        _other => Err(format!("{field}: is required, as a string")),
    };
    let name = text("name")?;
    if kind != ObjectKind::App {
        return kind.id(&name).map_err(|why| format!("name: {why}"));
    }
    let tenant = text("tenant")?.parse().map_err(|why: IdError| format!("tenant: {why}"))?;
    Ok(ObjectId::App(tenant, name.parse().map_err(|why: IdError| format!("name: {why}"))?))
}

/// The file that defines only object `id`. JSON is valid YAML, once its control characters are escaped.
pub fn file(kind: ObjectKind, id: &ObjectId, fields: Map<String, Value>) -> SourceFile {
    let object = Value::Object(fields).to_string();
    SourceFile {
        name: id.to_string(),
        text: format!("{}: [{}]\n", kind.list_name(), escape_controls(&object)),
    }
}

/// An object's name, which [`ObjectKind::id`] parses.
pub fn name_of(id: &ObjectId) -> String {
    id.to_string().split_once(' ').map(|(_kind, name)| name.to_owned()).unwrap_or_default()
}

/// An object in the file format, as far as a caller with `reach` may see it.
pub fn export(catalog: &Catalog, reach: &Reach, id: &ObjectId) -> Option<Value> {
    let catalog = &crate::plan::with_copy(catalog, id);
    let object = catalog.object(id).filter(|object| !accounts::is_limit(object))?;
    Some(yaml::export_item(catalog, &access::shown(reach, catalog, object)?))
}

/// The fields of an object after a JSON Merge Patch (RFC 7396). Secrets that the patch does not name are left out, which
/// keeps them.
pub fn patched(
    catalog: &Catalog,
    reach: &Reach,
    id: &ObjectId,
    patch: &Map<String, Value>,
) -> Map<String, Value> {
    let mut object = export(catalog, reach, id).unwrap_or_default();
    if let Some(Value::Object(rates)) = patch.get("price") {
        let edited: Vec<_> = rates.keys().map(String::as_str).collect();
        crate::plan::omit_listed_rates(&mut object, catalog, id, &edited);
    }
    let mut fields = if let Value::Object(fields) = object { fields } else { Map::new() };
    if matches!(id, ObjectId::Key(_)) {
        fields.shift_remove("hash");
    }
    merge(&mut fields, patch);
    fields
}

fn merge(fields: &mut Map<String, Value>, patch: &Map<String, Value>) {
    for (name, value) in patch {
        match value {
            Value::Null => drop(fields.shift_remove(name)),
            Value::Object(inner) => {
                let field = fields.entry(name.as_str()).or_insert(Value::Null);
                let mut merged = match field.take() {
                    Value::Object(known) => known,
                    _replaced => Map::new(),
                };
                merge(&mut merged, inner);
                *field = Value::Object(merged);
            }
            other => drop(fields.insert(name.clone(), other.clone())),
        }
    }
}
