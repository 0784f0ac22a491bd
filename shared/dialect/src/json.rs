//! Builds JSON values without the deep copies that `json!` makes of its arguments.

use serde_json::Value;

/// A message of a conversation, with its `content` under the name `field`.
pub(crate) fn message(role: &str, field: &str, content: impl Into<Value>) -> Value {
    Value::from_iter([("role", role.into()), (field, content.into())])
}
