//! Parsing and export of `response`.

use serde_json::Value;
use settings::FieldReader;
use wire::catalog::response::ResponseRules;

#[expect(clippy::unnecessary_wraps, reason = "every reader returns `None` for an invalid value")]
pub(super) fn read(_fields: &mut FieldReader<'_, '_>) -> Option<ResponseRules> {
    Some(ResponseRules::default())
}

pub(super) const fn to_json(_response: &ResponseRules) -> Value {
    Value::Null
}
