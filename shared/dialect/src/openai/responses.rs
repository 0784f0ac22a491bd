//! Converts the client-facing Responses API to and from the canonical call, response and stream. The upstream side is
//! in `target`.
//!
//! A converted call carries its whole conversation, so fields that refer to a provider's stored state are rejected by
//! name. The shapes follow `openai.types.responses` in OpenAI's Python SDK 3.75.

pub mod background;
mod echo;
mod field;
mod item;
pub(crate) mod passthrough;
mod position;
mod read;
mod response;
pub(crate) mod target;
mod tools;
mod writer;

pub use echo::EchoedSettings;
pub use field::field_path;
pub use item::RESPONSE_ID_PREFIX;
pub use position::StreamPosition;
pub use read::read_call;
pub use response::write_response;
pub use tools::ClientTools;
pub use writer::{ResponsesStreamWriter, error_event};

#[cfg(test)]
mod tests;
