//! The limits on inspected content. Content that exceeds one is refused as uninspectable.

/// The levels of nested arrays and objects, as in `serde_json`.
pub const MAX_DEPTH: usize = 128;

/// The keys and values of one body or event. Each takes 16 bytes while the body is inspected. A response of 16,000
/// tokens with 20 alternatives for each has about 3.7 million.
pub const MAX_VALUES: usize = 4 << 20;

/// The texts of one stream that have begun and not ended: eight for each of 128 choices.
pub const MAX_OPEN_TEXTS: usize = 1_024;

/// The keys in the arguments of one streamed tool call, counted over all its objects.
pub const MAX_STREAMED_KEYS: usize = 65_536;

/// The bytes of an id, a model name or an event type that an added event repeats.
pub const MAX_HEADER_VALUE_BYTES: usize = 4_096;
