//! Parsing and export of a model's status and registry data.

use base::{ModelName, WallMs};
use serde_json::{Value as Json, json};
use settings::{FieldReader, SettingValue, ValueKind, flag, text, whole};
use wire::catalog::policy::ModelPolicy;
use wire::catalog::policy::lifecycle::{Lifecycle, ModelStatus};
use wire::catalog::policy::registry::{MAX_RETRIES, RegistryEntry};

use super::prices::{instant, instant_json};
use super::values::variant;

/// Maximum length of `build_version`, which is sent in a header.
const MAX_VERSION_BYTES: usize = 128;

pub(super) fn lifecycle(fields: &mut FieldReader<'_, '_>) -> Option<Lifecycle> {
    fields.reject_blank(&["status"]);
    let status = fields.or("status", variant, ModelStatus::Active);
    let (deprecated_at, sunset_at) =
        (fields.optional("deprecated_at", date), fields.optional("sunset_at", date));
    let (status, deprecated_at, sunset_at) = (status?, deprecated_at?, sunset_at?);
    if deprecated_at.zip(sunset_at).is_some_and(|(deprecated, sunset)| sunset < deprecated) {
        fields.invalid("sunset_at", "must not be before `deprecated_at`");
        return None;
    }
    // A disabled model may keep the dates of its deprecation.
    if matches!(status, ModelStatus::Active | ModelStatus::Draft) && deprecated_at.or(sunset_at).is_some() {
        let field = if deprecated_at.is_some() { "deprecated_at" } else { "sunset_at" };
        fields.invalid(field, "is announced only with `status: deprecated`; add that, or remove the date");
        return None;
    }
    Some(Lifecycle { status, deprecated_at, sunset_at })
}

pub(super) fn entry(fields: &mut FieldReader<'_, '_>) -> Option<RegistryEntry> {
    let priority = fields.or("priority", priority, 0);
    let retries = fields.optional("retries", retries);
    let quality = fields.optional("quality", super::groups::quality);
    let build_version = fields.optional("build_version", build_version);
    let billing_unit = fields.optional("billing_unit", variant);
    let flat_price = fields.or("flat_price", flag, false);
    Some(RegistryEntry {
        priority: priority?,
        retries: retries?,
        quality: quality?,
        build_version: build_version?,
        billing_unit: billing_unit?,
        flat_price: flat_price?,
    })
}

/// The default `upstream_model` of a wildcard model: its pattern after the last slash.
pub(crate) fn default_upstream(name: &ModelName) -> Option<String> {
    name.as_str().rsplit('/').next().filter(|_last| name.is_pattern()).map(str::to_owned)
}

/// Parses a timestamp, or a date as its start in UTC.
fn date(value: &SettingValue) -> Result<WallMs, String> {
    let given = text(value)?;
    let midnight = SettingValue { at: value.at, kind: ValueKind::Text(format!("{given}T00:00:00Z")) };
    instant(value)
        .or_else(|_no_timestamp| instant(&midnight))
        .map_err(|_no_date| format!("{given:?} is not a date such as 2027-01-31 or 2027-01-31T09:00:00Z"))
}

fn priority(value: &SettingValue) -> Result<i32, String> {
    let priority = text(value).ok().and_then(|given| given.parse().ok());
    let priority = priority.filter(|priority: &i32| (-1_000..=1_000).contains(priority));
    priority.ok_or_else(|| "must be a whole number from -1000 to 1000; higher is tried first".to_owned())
}

fn retries(value: &SettingValue) -> Result<u8, String> {
    let retries = whole(value).ok().filter(|retries| *retries <= MAX_RETRIES);
    retries.ok_or_else(|| format!("must be a whole number from 0 to {MAX_RETRIES}"))
}

fn build_version(value: &SettingValue) -> Result<String, String> {
    let version = text(value)?;
    let fits = (1..=MAX_VERSION_BYTES).contains(&version.len())
        && version.bytes().all(|byte| byte.is_ascii_graphic());
    fits.then_some(version)
        .ok_or_else(|| format!("must be 1 to {MAX_VERSION_BYTES} ASCII characters without spaces"))
}

pub(super) fn to_json(ModelPolicy { lifecycle, registry, .. }: &ModelPolicy) -> Json {
    json!({
        "status": (lifecycle.status != ModelStatus::Active).then(|| lifecycle.status.as_str()),
        "deprecated_at": lifecycle.deprecated_at.map(instant_json),
        "sunset_at": lifecycle.sunset_at.map(instant_json),
        "priority": (registry.priority != 0).then_some(registry.priority),
        "retries": registry.retries,
        "quality": registry.quality,
        "build_version": registry.build_version,
        "billing_unit": registry.billing_unit,
        "flat_price": registry.flat_price.then_some(true),
    })
}
