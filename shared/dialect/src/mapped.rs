//! A private JSON API by its operator's [`Mapping`](wire::catalog::Mapping): conversations of text, whole and streamed.

mod read;
mod write;

pub(crate) use read::{Reader, error, read_answer};
pub use write::{added_bytes, write_fields};
pub(crate) use write::{fidelity, write_call};
