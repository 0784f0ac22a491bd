//! Lenient JSON access by pointer (RFC 6901): a missing value reads as empty.

use serde_json::Value;

use crate::openai::StreamReadError;

pub(crate) fn parse(bytes: &[u8]) -> Result<Value, StreamReadError> {
    serde_json::from_slice(bytes).map_err(|_no_json| StreamReadError::Malformed)
}

/// Returns the string at `pointer`, or an empty one.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the array at `pointer`, or an empty one.
pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns the integer at `pointer`. Strings are accepted because protobuf JSON encodes 64-bit integers that way.
pub(crate) fn count(value: &Value, pointer: &str) -> Option<u64> {
    let found = value.pointer(pointer)?;
    // Some APIs report counts as floats.
    let written = || {
        found
            .as_str()
            .map_or_else(|| found.to_string().strip_suffix(".0")?.parse().ok(), |text| text.parse().ok())
    };
    found.as_u64().or_else(written)
}

/// Builds an object from the non-null fields; null if there are none.
pub(crate) fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    let mut given = members.into_iter().filter(|(_name, value)| !value.is_null()).peekable();
    if given.peek().is_some() { given.collect() } else { Value::Null }
}

/// Builds an array; null if it is empty.
pub(crate) fn list<T: Into<Value>>(items: Vec<T>) -> Value {
    if items.is_empty() { Value::Null } else { items.into() }
}

/// Whether the value is anything but null, false, zero or empty, which APIs use to mean "no error".
pub(crate) fn is_truthy(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => !members.is_empty(),
    }
}
