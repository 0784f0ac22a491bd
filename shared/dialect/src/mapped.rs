//! Adapts a private JSON API through its operator's [`Mapping`](wire::catalog::Mapping): text conversations, streaming
//! or not.

mod read;
mod write;

pub(crate) use read::{MappedStreamReader, error, read_response};
pub(crate) use write::{feature_support, write_call};
pub use write::{template_overhead_bytes, write_fields};
