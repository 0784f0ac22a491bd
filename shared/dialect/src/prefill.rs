//! Mid-stream continuation: writes the text of an interrupted stream into its request as an assistant prefill, and
//! joins the next upstream's events to the stream.
//!
//! Everything here is in the upstream's API. The joined events look like one upstream's stream, so the translation to
//! the client's API is unaware of the seam. Each upstream's part of the stream is a segment.

mod chunks;
mod messages;
mod request;
mod splice;
mod usage;

use bytes::Bytes;
use wire::catalog::{Dialect, Operation};

pub use request::Prefill;
pub use splice::StreamSplicer;
pub use usage::CarriedUsage;

/// The kind of events that an upstream streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamShape {
    /// OpenAI's chat completion chunks.
    Chat,
    /// OpenAI's text completion chunks.
    Completions,
    /// Events of Anthropic's Messages API.
    Messages,
}

impl StreamShape {
    /// The shape of an operation's stream in a dialect; `None` if it cannot be continued.
    pub const fn of(dialect: Dialect, operation: Operation) -> Option<Self> {
        match (dialect, operation) {
            (Dialect::Openai, Operation::Chat) => Some(Self::Chat),
            (Dialect::Openai, Operation::Completions) => Some(Self::Completions),
            (Dialect::Anthropic, Operation::Chat) => Some(Self::Messages),
            _other => None,
        }
    }
}

/// The reason why a prefill would not continue a stream correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Obstacle {
    /// The answer has a tool call.
    ToolCall,
    /// The answer has reasoning, or the request asks for it.
    Reasoning,
    /// The answer has something else than text, such as audio, a refusal or a citation, or it has ended.
    NotText,
    /// There are several choices.
    Choices,
    /// The output follows a grammar, which the next upstream would apply from its start.
    Constrained,
    /// The request has no place for a prefill, or a setting that a prefill would change the meaning of.
    Request,
    /// The text is longer than the edge keeps.
    TextTooLong,
    /// The text has used up the output cap.
    OutputCap,
}

impl Obstacle {
    /// The name in metrics and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// Adds the field `portolan_continuation` to the first event of `events`, which are in any client's API. `None` if they
/// have no JSON object. A field reaches SDK users in every API, whereas Gemini's clients fail on a comment.
pub fn mark(events: &[u8], number: u8) -> Option<Bytes> {
    let (before, members) = events.split_at_checked(memchr::memchr(b'{', events)? + 1)?;
    let comma = if members.trim_ascii_start().starts_with(b"}") { "" } else { "," };
    let field = format!("\"portolan_continuation\":{number}{comma}");
    Some([before, field.as_bytes(), members].concat().into())
}

#[cfg(test)]
mod tests;
