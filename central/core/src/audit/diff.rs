//! The redacted difference between two configurations, divided into records of bounded size.

use std::collections::BTreeMap;

use base::TenantName;
use serde_json::Value;
use wire::catalog::{Catalog, CatalogObject, Change, ObjectId};

use super::record::{clip, redacted};
use super::{DiffOperation, FieldDiff, ObjectDiff, form};
use crate::access::tenant_of;
use crate::collect::CollectOrdered as _;

/// Only this many objects of one change get their fields listed. All objects are named.
const MAX_DETAILED_OBJECTS: usize = 1_000;
/// An object's fields are left out from this size on, in bytes.
const MAX_OBJECT_BYTES: usize = 4 * 1024;
/// A record takes no further object from this size on, in bytes.
const MAX_RECORD_BYTES: usize = 8 * 1024;
/// A longer list is replaced by the beginning of its JSON, in bytes.
const MAX_LIST_BYTES: usize = 512;
/// Approximate size of the JSON around an object or field, in bytes.
const OVERHEAD_BYTES: usize = 64;

const REDACTED: &str = "***";

/// Changed objects by their tenant. `None` holds those of the whole mesh.
pub(crate) type TenantDiffs = BTreeMap<Option<TenantName>, Vec<ObjectDiff>>;

/// The objects that differ. The cost is proportional to their number, because catalogs share unchanged parts.
pub(crate) fn between(old: &Catalog, new: &Catalog) -> TenantDiffs {
    let ids = old.changes_to(new).iter().map(Change::id).collect_set();
    let mut diffs = TenantDiffs::new();
    for (index, id) in ids.iter().enumerate() {
        let before = old.object(id);
        let after = new.object(id);
        let mut add = |tenant: Option<TenantName>, versions: [Option<&CatalogObject>; 2]| {
            let mut diff = object_diff(id, versions, index < MAX_DETAILED_OBJECTS);
            if diff.operation == DiffOperation::Update {
                diff.fields.extend(owner_diff(id, old, new));
            }
            diffs.entry(tenant).or_default().push(diff);
        };
        let from = before.as_ref().map(|object| tenant_of(old, object).cloned());
        let to = after.as_ref().map(|object| tenant_of(new, object).cloned());
        match (from, to) {
            // Neither tenant learns of the other.
            (Some(from), Some(to)) if from != to => {
                add(from, [before.as_ref(), None]);
                add(to, [None, after.as_ref()]);
            }
            (from, to) => add(to.or(from).flatten(), [before.as_ref(), after.as_ref()]),
        }
    }
    diffs
}

/// Divides objects among as few records as their size allows; there is at least one.
pub(crate) fn split(diffs: Vec<ObjectDiff>) -> Vec<Vec<ObjectDiff>> {
    let mut records = Vec::new();
    let mut current = Vec::new();
    let mut bytes = 0_usize;
    for diff in diffs {
        if bytes >= MAX_RECORD_BYTES {
            records.push(std::mem::take(&mut current));
            bytes = 0;
        }
        let own = diff.object.len().saturating_add(OVERHEAD_BYTES);
        bytes = diff.fields.iter().map(field_bytes).fold(bytes.saturating_add(own), usize::saturating_add);
        current.push(diff);
    }
    records.push(current);
    records
}

fn object_diff(id: &ObjectId, [before, after]: [Option<&CatalogObject>; 2], is_detailed: bool) -> ObjectDiff {
    let operation = DiffOperation::between(before.is_some(), after.is_some());
    let mut diff =
        ObjectDiff { object: id.to_string(), operation, fields: Vec::new(), truncated: !is_detailed };
    if is_detailed {
        let export = |object: Option<&CatalogObject>| object.map_or(Value::Null, form::of);
        compare("", &export(before), &export(after), &mut diff.fields);
        let mut bytes = 0_usize;
        let fitting = diff.fields.iter().take_while(|field| {
            bytes = bytes.saturating_add(field_bytes(field));
            bytes <= MAX_OBJECT_BYTES
        });
        let fitting = fitting.count();
        diff.truncated = fitting < diff.fields.len();
        diff.fields.truncate(fitting);
    }
    diff
}

/// The owner is no field of the object, but decides who may replace a key's secret.
fn owner_diff(id: &ObjectId, old: &Catalog, new: &Catalog) -> Option<FieldDiff> {
    let [old, new] = [old, new].map(|catalog| catalog.owner(id).as_str());
    (old != new).then(|| FieldDiff { field: "owner".to_owned(), old: old.into(), new: new.into() })
}

/// Lists the differing fields in the order of their names. Lists are compared whole.
pub(super) fn compare(path: &str, old: &Value, new: &Value, fields: &mut Vec<FieldDiff>) {
    if old == new {
        return;
    }
    if ![old, new].iter().all(|value| value.is_object() || value.is_null()) {
        fields.push(FieldDiff { field: clip(path), old: shown(old), new: shown(new) });
        return;
    }
    let names =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys).collect_set();
    let absent = Value::Null;
    for name in names {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let [old, new] = [old, new].map(|value| value.get(name.as_str()).unwrap_or(&absent));
        compare(&path, old, new, fields);
    }
}

/// A value without secrets, of bounded size.
fn shown(value: &Value) -> Value {
    let value = without_secrets(value);
    match (value.is_array() || value.is_object()).then(|| value.to_string()) {
        Some(long) if long.len() > MAX_LIST_BYTES => Value::String(clip(&long)),
        Some(_) | None => value,
    }
}

/// Hashes count as secrets, because a weak secret can be found from its hash.
///
/// The result's JSON is the same in every build: members are sorted, and fractions become strings, because versions of
/// the JSON library write exponents differently.
fn without_secrets(value: &Value) -> Value {
    match value {
        Value::String(text) if text.starts_with("sha256:") => Value::from(REDACTED),
        Value::String(text) => Value::String(redacted(text)),
        Value::Array(items) => items.iter().map(without_secrets).collect(),
        Value::Object(fields) => {
            let sorted = fields.iter().collect_map();
            Value::Object(
                sorted.into_iter().map(|(name, value)| (name.clone(), without_secrets(value))).collect(),
            )
        }
        Value::Number(number) if number.is_f64() => {
            Value::String(number.as_f64().unwrap_or_default().to_string())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

fn field_bytes(field: &FieldDiff) -> usize {
    let values = [&field.old, &field.new].map(|value| value.to_string().len());
    values.into_iter().fold(field.field.len().saturating_add(OVERHEAD_BYTES), usize::saturating_add)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_written_in_one_way() {
        let value = json!([{ "b": 1e21, "a": 0.25, "c": 7 }]);
        assert_eq!(shown(&value).to_string(), r#"[{"a":"0.25","b":"1000000000000000000000","c":7}]"#);
    }
}
