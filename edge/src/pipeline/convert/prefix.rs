//! Hashes the start of a conversation, which all its calls share.

use dialect::openai;
use wire::catalog::Operation;

use super::ParsedCall;

/// Below this body size, prefill is too fast for a prompt cache to matter.
const MIN_CACHEABLE_BYTES: usize = 2_048;

impl ParsedCall {
    /// A hash of the conversation's start, if the body is long enough for prompt caching.
    pub(crate) fn prefix_hash(&self) -> Option<u64> {
        (self.operation == Operation::Chat && self.json.body().len() >= MIN_CACHEABLE_BYTES)
            .then(|| self.conversation_hash().unwrap_or_default())
    }

    /// A hash of a chat call's contents up to its first user message, if it has any.
    pub(crate) fn conversation_hash(&self) -> Option<u64> {
        let texts =
            (self.operation == Operation::Chat).then(|| openai::conversation_prefix(self.json.outline()))?;
        let whole = texts.iter().map(|text| self.json.original(text.as_bytes()));
        (!texts.is_empty()).then(|| whole.fold(0, crc32c::crc32c_append).into())
    }
}
