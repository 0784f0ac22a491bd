//! Chat completions, to and from the canonical call, answer and stream.
//!
//! Only calls whose target speaks another API come here, and those of other APIs whose target speaks this one. The written
//! form is what compatible servers take: no field that only some of them know, but the ones the caller asked for.

mod finish;
pub(super) mod read;
mod reader;
mod reasoning;
mod response;
mod support;
mod write;
mod writer;

pub use read::read_call;
pub use reader::OpenaiStreamReader;
pub use response::{OpenaiResponseDefaults, read_response, write_response};
pub use support::{feature_support, field_path};
pub(crate) use write::nearest_effort;
pub use write::{CapField, write_call};
pub use writer::OpenaiStreamWriter;

#[cfg(test)]
mod tests;
