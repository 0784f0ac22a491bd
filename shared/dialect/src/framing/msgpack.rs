//! Converts between MessagePack and JSON. Values with no JSON form (binary, extensions, non-string keys) are rejected.

use bytes::Bytes;
use json::shape::MAX_DEPTH;
use serde::Deserialize as _;
use serde_json::Value;

/// The media type of MessagePack.
pub const MEDIA_TYPE: &str = "application/msgpack";

/// Encodes JSON as MessagePack; `None` if `json` is invalid.
pub fn from_json(json: &[u8]) -> Option<Bytes> {
    rmp_serde::to_vec(&serde_json::from_slice::<Value>(json).ok()?).ok().map(Bytes::from)
}

/// Decodes to single-line JSON; `None` unless `packed` is exactly one value.
pub fn to_json(packed: &[u8]) -> Option<Bytes> {
    let mut reader = rmp_serde::Deserializer::new(packed);
    reader.set_max_depth(MAX_DEPTH);
    let value = Value::deserialize(&mut reader).ok()?;
    reader.get_ref().is_empty().then(|| value.to_string().into())
}
