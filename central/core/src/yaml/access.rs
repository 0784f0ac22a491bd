//! Parsing and export of the lists that restrict access: `tenants`, a tenant's `models`, and `allowed_ips`.

use base::{AddressRange, ModelName, TenantName};
use serde_json::{Value as Json, json};
use settings::{FieldReader, SettingValue, text, word};
use wire::catalog::policy::audience::Audience;

/// Edges search these lists for each request.
const MAX_MODELS: usize = 1_024;
const MAX_RANGES: usize = 256;

const MAX_TENANTS: usize = 10_000;

pub(super) fn audience(fields: &mut FieldReader<'_, '_>) -> Option<Audience> {
    let tenants: Vec<TenantName> = restriction(fields, "tenants", word, MAX_TENANTS)?;
    Some(Audience(tenants.into_iter().collect()))
}

pub(super) fn models(fields: &mut FieldReader<'_, '_>) -> Option<Vec<ModelName>> {
    restriction(fields, "models", word, MAX_MODELS)
}

pub(super) fn allowed_ips(fields: &mut FieldReader<'_, '_>) -> Option<Vec<AddressRange>> {
    restriction(fields, "allowed_ips", |value| text(value)?.parse::<AddressRange>(), MAX_RANGES)
}

/// Reads a list whose absence allows everything, and returns it empty in that case.
fn restriction<T>(
    fields: &mut FieldReader<'_, '_>,
    name: &'static str,
    read: fn(&SettingValue) -> Result<T, String>,
    limit: usize,
) -> Option<Vec<T>> {
    let Some(items) = fields.list(name, read)? else { return Some(Vec::new()) };
    if items.is_empty() {
        fields.invalid(name, "an empty list allows nothing; leave it out to allow all");
        return None;
    }
    if items.len() > limit {
        fields.invalid(name, format!("has {} items; the limit is {limit}", items.len()));
        return None;
    }
    Some(items)
}

/// The field `tenants` of an exported object.
pub(super) fn audience_json(audience: &Audience) -> Json {
    json!({ "tenants": audience.is_private().then_some(&audience.0) })
}

/// A list as its texts; null if it is empty.
pub(super) fn list_json<T: ToString>(items: &[T]) -> Json {
    if items.is_empty() { Json::Null } else { items.iter().map(ToString::to_string).collect() }
}
