//! Parsing and export of `errors`.

use serde_json::Value;
use settings::FieldReader;
use wire::catalog::errors::ErrorPatterns;

#[expect(clippy::unnecessary_wraps, reason = "every reader returns `None` for an invalid value")]
pub(super) fn read(_fields: &mut FieldReader<'_, '_>) -> Option<ErrorPatterns> {
    Some(ErrorPatterns::default())
}

pub(super) const fn to_json(_errors: &ErrorPatterns) -> Value {
    Value::Null
}
