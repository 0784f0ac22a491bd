//! Parsing and export of the lists that restrict access: `tenants`, a tenant's `models`, and `allowed_ips`.

use base::{AddressRange, TenantName};
use serde_json::Value as Json;
use settings::scalar::{Scalar, TENANT_NAME};
use settings::shape::Shape::{NonEmptyList, Range};
use settings::shape::{Field, TEXT};
use settings::{FieldReader, SettingValue, text, word};
use wire::catalog::policy::audience::Audience;

use super::section::{ExportedFields, Section};
use crate::collect::CollectOrdered as _;

/// Edges search these lists for each request.
pub(super) const MAX_MODELS: usize = 1_024;
pub(super) const MAX_RANGES: usize = 256;

const MAX_TENANTS: usize = 10_000;

pub(super) const ADDRESS_RANGE: Scalar<AddressRange> =
    Scalar { shape: TEXT, parse: |value| text(value)?.parse(), export: |range| range.to_string().into() };

impl Section for Audience {
    const FIELDS: &[Field] = fields! {
        /// The only tenants that see and may use it. Default: all, or for a model those of its wildcard.
        "tenants": Range(&NonEmptyList(&TEXT), &1, &MAX_TENANTS);
    };

    fn write(&self, out: &mut ExportedFields) {
        out.put_list("tenants", &mut self.0.iter().map(TENANT_NAME.export));
    }
}

pub(super) fn audience(fields: &mut FieldReader<'_, '_>) -> Option<Audience> {
    let tenants: Vec<TenantName> = allow_list(fields, "tenants", word, MAX_TENANTS)?;
    Some(Audience(tenants.into_iter().collect_set()))
}

/// Reads a list whose absence allows everything, and returns it empty in that case.
pub(super) fn allow_list<T>(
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

/// A list as its texts; null if it is empty.
pub(super) fn list_json<T: ToString>(items: &[T]) -> Json {
    if items.is_empty() { Json::Null } else { items.iter().map(ToString::to_string).collect() }
}
