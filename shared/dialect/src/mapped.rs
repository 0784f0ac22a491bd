//! A private JSON API by its operator's [`Mapping`](wire::catalog::Mapping): conversations of text, whole and streamed.

mod read;
mod write;

pub(crate) use read::{MappedStreamReader, error, read_response};
pub(crate) use write::{feature_support, write_call};
pub use write::{template_overhead_bytes, write_fields};
