//! Each API's bodies and streams: what a call asks, what an answer says, and how an event stream is cut.
//!
//! Same-dialect calls are scanned, not rebuilt: an [`openai::Ask`] remembers where the few fields stand that we read or
//! replace, and every other byte passes untouched. [`sse`] and [`mod@array`] know bytes and nothing of models; [`openai`] and
//! [`gemini`] know JSON and nothing of bytes in flight. Nothing here does I/O, reads a clock or keeps state between calls.

mod adapter;
pub mod anthropic;
mod api;
pub mod array;
mod bedrock;
pub mod canon;
mod cohere;
pub mod estimated;
pub mod eventstream;
mod extras;
pub mod gemini;
pub mod kserve;
pub mod lines;
mod mapped;
pub mod msgpack;
pub mod multipart;
mod native;
mod ollama;
pub mod openai;
mod overrides;
pub mod prefixed;
pub mod shape;
pub mod sse;
mod table;
mod target;
pub mod wav;

pub use adapter::{Adapter, Transcoder};
pub use api::{Api, Form, Place, Stamp, Translator, Untold};
pub use extras::{Destination, PricedFields};
pub use mapped::{added_bytes, write_fields};
pub use native::{Native, Unread};

pub use overrides::overridden;
pub use table::fidelity_table;
pub use target::{Meter, Reader, Target};

/// Longest event or message of a stream, in bytes. Whole images travel in one.
pub const MAX_EVENT: usize = 8 << 20;
