//! Removes repeated function calls from Gemini's stream. Gemini sometimes repeats a call in its last event, and a client
//! would run the tool twice.

use std::collections::BTreeSet;

use bytes::Bytes;
use memchr::memmem;
use serde_json::{Value, json};

/// Maximum calls that are remembered for one stream.
const MAX_CALLS: usize = 256;
/// Maximum bytes of the id and name of a call that is remembered.
const MAX_CALL_BYTES: usize = 512;

/// The calls of one stream, by candidate, id and name.
#[derive(Debug, Default)]
pub(super) struct SeenCalls(BTreeSet<(u64, String, String)>);

impl SeenCalls {
    /// Records the calls in `payload`. If one is a repeat, returns the event with an empty text in its place.
    pub(super) fn without_repeats(&mut self, payload: &[u8]) -> Option<Bytes> {
        memmem::find(payload, b"\"functionCall\"")?;
        let mut response: Value = serde_json::from_slice(payload).ok()?;
        let mut is_changed = false;
        for (position, candidate) in (0_u64..).zip(response.get_mut("candidates")?.as_array_mut()?) {
            let index = candidate.get("index").and_then(Value::as_u64).unwrap_or(position);
            let parts = candidate.pointer_mut("/content/parts").and_then(Value::as_array_mut);
            for part in parts.into_iter().flatten() {
                if self.is_repeat(index, part) {
                    *part = json!({"text": ""});
                    is_changed = true;
                }
            }
        }
        is_changed.then(|| Bytes::from(format!("data: {response}\n\n")))
    }

    fn is_repeat(&mut self, candidate: u64, part: &Value) -> bool {
        let Some(call) = part.get("functionCall") else { return false };
        // A call whose arguments are streamed spans several parts.
        if call.get("willContinue").is_some() || call.get("partialArgs").is_some() {
            return false;
        }
        let text = |name: &str| call.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let id = text("id");
        let name = text("name");
        if id.is_empty() || name.is_empty() || id.len() + name.len() > MAX_CALL_BYTES {
            return false;
        }
        let key = (candidate, id, name);
        if self.0.len() < MAX_CALLS { !self.0.insert(key) } else { self.0.contains(&key) }
    }
}
