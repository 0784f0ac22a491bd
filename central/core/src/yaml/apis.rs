//! Parsing and export of `apis`.

use serde_json::{Value, json};
use settings::{FieldReader, flag};
use wire::catalog::Dialect;
use wire::catalog::apis::{ApiSettings, OtherApis};

use super::overrides;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<OtherApis> {
    fields.mapping("apis", apis).map(Option::unwrap_or_default)
}

fn apis(fields: &mut FieldReader<'_, '_>) -> Option<OtherApis> {
    let given = OtherApis::DIALECTS.map(|dialect| (dialect, fields.mapping(dialect.as_str(), api)));
    let mut apis = OtherApis::default();
    for (dialect, settings) in given {
        apis.0.extend(settings?.map(|settings| (dialect, settings)));
    }
    Some(apis)
}

fn api(fields: &mut FieldReader<'_, '_>) -> Option<ApiSettings> {
    let (enabled, request) = (fields.or("enabled", flag, true), overrides::read(fields));
    Some(ApiSettings { enabled: enabled?, request: request? })
}

pub(super) fn to_json(apis: &OtherApis) -> Value {
    let entry = |(dialect, api): (&Dialect, &ApiSettings)| {
        (dialect.as_str(), json!({"enabled": api.enabled, "request": overrides::to_json(&api.request)}))
    };
    if apis.0.is_empty() { Value::Null } else { apis.0.iter().map(entry).collect() }
}
