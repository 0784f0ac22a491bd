//! Parsing and export of `network`.

use serde_json::Value;
use settings::FieldReader;
use wire::catalog::network::ProviderNetwork;

#[expect(clippy::unnecessary_wraps, reason = "every reader returns `None` for an invalid value")]
pub(super) fn read(_fields: &mut FieldReader<'_, '_>) -> Option<ProviderNetwork> {
    Some(ProviderNetwork::default())
}

pub(super) const fn to_json(_network: &ProviderNetwork) -> Value {
    Value::Null
}
