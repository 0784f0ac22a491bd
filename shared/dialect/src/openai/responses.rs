//! Converts the client-facing Responses API to and from the canonical call, response and stream. The upstream side is
//! in `target`.
//!
//! Nothing is stored: every call carries its whole conversation, and fields that refer to stored state are rejected by
//! name. The shapes follow `openai.types.responses` in OpenAI's Python SDK 3.75.

mod echo;
mod field;
mod item;
mod read;
mod response;
pub(crate) mod target;
mod writer;

pub use echo::EchoedSettings;
pub use field::field_path;
pub use read::read_call;
pub use response::write_response;
pub use writer::{ResponsesStreamWriter, error_event};

#[cfg(test)]
mod tests;
