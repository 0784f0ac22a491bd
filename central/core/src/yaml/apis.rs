//! Parsing and export of `apis`.

use serde_json::Value;
use settings::FieldReader;
use wire::catalog::apis::OtherApis;

#[expect(clippy::unnecessary_wraps, reason = "every reader returns `None` for an invalid value")]
pub(super) fn read(_fields: &mut FieldReader<'_, '_>) -> Option<OtherApis> {
    Some(OtherApis::default())
}

pub(super) const fn to_json(_apis: &OtherApis) -> Value {
    Value::Null
}
