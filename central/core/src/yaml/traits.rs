//! Parsing and export of `traits`.

use serde_json::Value;
use settings::FieldReader;
use wire::catalog::traits::ModelTraits;

#[expect(clippy::unnecessary_wraps, reason = "every reader returns `None` for an invalid value")]
pub(super) fn read(_fields: &mut FieldReader<'_, '_>) -> Option<ModelTraits> {
    Some(ModelTraits::default())
}

pub(super) const fn to_json(_traits: &ModelTraits) -> Value {
    Value::Null
}
