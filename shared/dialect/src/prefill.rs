//! Mid-stream continuation: writes the text of an interrupted stream into its request as an assistant prefill, and
//! joins the next upstream's events to the stream.
//!
//! Everything here is in the upstream's API. The joined events look like one upstream's stream, so the translation to
//! the client's API is unaware of the seam. Each upstream's part of the stream is a segment.

mod chunks;
mod messages;
mod request;
mod splice;

use base::{Tokens, Usage};
use bytes::Bytes;
use wire::catalog::{Dialect, Operation};

pub use request::Prefill;
pub use splice::StreamSplicer;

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

/// The usage of a stream's interrupted segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CarriedUsage {
    /// The prompt, and the output so far.
    pub usage: Usage,
    /// Whether the first upstream reported the prompt's tokens before it failed.
    pub is_prompt_reported: bool,
    /// The length of the resent text, which its tokens cannot exceed.
    pub text_bytes: u64,
    /// The bound on the input that the call's hold was computed with.
    pub max_input: Option<Tokens>,
    /// The bound on the output that the call's hold was computed with.
    pub max_output: Option<Tokens>,
}

impl CarriedUsage {
    /// The whole stream's usage, given the final report of its `last` upstream.
    ///
    /// That report's input is the prompt plus the resent text. Whichever of the two is better known is subtracted to get
    /// the other, so an error moves tokens between input and output and never adds any.
    pub fn with_report(&self, last: Usage) -> Usage {
        let difference = |known: Tokens| Some(last.input.0.saturating_sub(known.0)).filter(|rest| *rest > 0);
        if self.is_prompt_reported {
            let resent = difference(self.usage.input).filter(|resent| *resent <= self.text_bytes);
            return self.joined(self.usage, resent.map_or(self.usage.output, Tokens), last);
        }
        let input = difference(self.usage.output).map_or(self.usage.input, Tokens);
        let input = self.max_input.map_or(input, |most| most.min(input));
        let cached_input = last.cached_input.min(input);
        let cache_write = last.cache_write.min(Tokens(input.0.saturating_sub(cached_input.0)));
        let prompt = Usage {
            input,
            cached_input,
            cache_write,
            cache_write_1h: last.cache_write_1h.min(cache_write),
            audio_input: last.audio_input.min(input),
            ..last
        };
        self.joined(prompt, self.usage.output, last)
    }

    /// The whole stream's usage, given only the output of its `last` segment.
    pub fn with_output(&self, last: Usage) -> Usage {
        self.joined(self.usage, self.usage.output, last)
    }

    /// The input of `prompt`, and the `earlier` output followed by that of `last`. The earlier output yields to the cap,
    /// because the last upstream's own cap came from an estimate of it.
    fn joined(&self, prompt: Usage, earlier: Tokens, last: Usage) -> Usage {
        let room = self.max_output.map(|cap| Tokens(cap.0.saturating_sub(last.output.0)));
        Usage {
            output: room.map_or(earlier, |room| room.min(earlier)).saturating_add(last.output),
            reasoning: last.reasoning,
            audio_output: last.audio_output,
            image_output: last.image_output,
            busy_ms: self.usage.busy_ms.saturating_add(last.busy_ms),
            service_tier: last.service_tier.or(prompt.service_tier),
            // An upstream's cost covers one segment, with the resent text as input.
            reported_cost: None,
            ..prompt
        }
    }
}

#[cfg(test)]
mod tests;
