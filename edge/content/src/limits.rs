//! The limits on inspected content. Content that exceeds one is refused as uninspectable.
//! [`json::index`] also limits the depth and the number of values.

/// The texts of one stream that have begun and not ended: eight for each of 128 choices.
pub const MAX_OPEN_TEXTS: usize = 1_024;

/// The keys in the arguments of one streamed tool call, counted over all its objects.
pub const MAX_STREAMED_KEYS: usize = 65_536;

/// The bytes of an id, a model name or an event type that an added event repeats.
pub const MAX_HEADER_VALUE_BYTES: usize = 4_096;

/// The bytes of the values that are restored in one response.
pub const MAX_RESTORED_BYTES: usize = 64 << 20;

/// The bytes to which a PDF's page, form or table of characters may expand.
pub const MAX_PDF_STREAM_BYTES: usize = 4 << 20;

/// The bytes to which a PDF's streams may expand together, apart from its images and fonts.
pub const MAX_PDF_EXPANDED_BYTES: usize = 64 << 20;

/// The bytes of the texts of all PDFs in one body.
pub const MAX_DOCUMENTS_TEXT_BYTES: usize = 32 << 20;
