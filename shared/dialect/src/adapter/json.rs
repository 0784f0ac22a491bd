//! Looks into JSON by pointers (RFC 6901), where what is absent says nothing.

use serde_json::Value;

use crate::openai::StreamReadError;

pub(crate) fn parse(bytes: &[u8]) -> Result<Value, StreamReadError> {
    serde_json::from_slice(bytes).map_err(|_no_json| StreamReadError::Malformed)
}

/// Empty where no string is.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Empty where no list is.
pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// A whole number, also in a string, as protobuf's JSON has those of 64 bits.
pub(crate) fn count(value: &Value, pointer: &str) -> Option<u64> {
    let found = value.pointer(pointer)?;
    // Some APIs count in floating point.
    let written = || {
        found
            .as_str()
            .map_or_else(|| found.to_string().strip_suffix(".0")?.parse().ok(), |text| text.parse().ok())
    };
    found.as_u64().or_else(written)
}

/// An object of the members that are not null; null when none is left.
pub(crate) fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    let mut given = members.into_iter().filter(|(_name, value)| !value.is_null()).peekable();
    if given.peek().is_some() { given.collect() } else { Value::Null }
}

/// A list; null when it is empty.
pub(crate) fn list<T: Into<Value>>(items: Vec<T>) -> Value {
    if items.is_empty() { Value::Null } else { items.into() }
}

/// Whether it is none of the ways in which APIs say "no error".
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
