//! The Responses API as callers speak it, to and from the canonical call, answer and stream. No target is spoken to in it.
//!
//! Nothing is stored: every call brings its whole conversation, and what refers to stored state is refused by name. Shapes are
//! those of `openai.types.responses` in OpenAI's Python SDK 3.75.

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
