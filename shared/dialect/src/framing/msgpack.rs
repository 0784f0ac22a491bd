//! MessagePack as JSON and back. What JSON has no form for (binaries, extensions, keys that are no texts) is not read.

use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::Value;

use crate::shape::MAX_DEPTH;

/// Its media type.
pub const MEDIA_TYPE: &str = "application/msgpack";

/// `None` when `json` is none.
#[must_use]
pub fn from_json(json: &[u8]) -> Option<Bytes> {
    rmp_serde::to_vec(&serde_json::from_slice::<Value>(json).ok()?).ok().map(Bytes::from)
}

/// JSON of one line; `None` unless `packed` is exactly one value.
#[must_use]
pub fn to_json(packed: &[u8]) -> Option<Bytes> {
    let mut reader = rmp_serde::Deserializer::new(packed);
    reader.set_max_depth(MAX_DEPTH);
    let value = Value::deserialize(&mut reader).ok()?;
    reader.get_ref().is_empty().then(|| value.to_string().into())
}
