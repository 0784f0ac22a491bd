//! Each API's bodies and streams: what a call asks, what an answer says, and how an event stream is cut.
//!
//! Same-dialect calls are scanned, not rebuilt: an [`openai::Ask`] remembers where the few fields stand that we read or
//! replace, and every other byte passes untouched. [`framing::sse`] and [`framing::array`] know bytes and nothing of models; [`openai`] and
//! [`gemini`] know JSON and nothing of bytes in flight. Nothing here does I/O, reads a clock or keeps state between calls.

mod adapter;
pub mod anthropic;
mod api;
mod bedrock;
pub mod canon;
mod cohere;
pub mod estimated;
mod extras;
pub mod framing;
pub mod gemini;
pub mod kserve;
mod mapped;
mod native;
mod ollama;
pub mod openai;
mod overrides;
pub mod shape;
mod table;
mod target;
pub mod wav;

pub use adapter::{ApiAdapter, StreamTranscoder};
pub use api::{ClientApi, ClientFormat, ResponseDefaults, StreamTranslator, TranslationError, UrlParams};
pub use extras::{DestinationModel, PricedFields};
pub use mapped::{template_overhead_bytes, write_fields};
pub use native::{PassthroughRequest, UnconvertedPart};

pub use overrides::apply_overrides;
pub use table::support_table;
pub use target::{UpstreamApi, UpstreamStreamMeter, UpstreamStreamReader};

/// Longest event or message of a stream, in bytes. Whole images travel in one.
pub const MAX_EVENT: usize = 8 << 20;
