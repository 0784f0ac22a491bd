//! The APIs that targets speak: how the answer and the stream of each are read, followed and checked.
//!
//! What a target sends is handed on as it came; only an answer of the other kind than was asked for, a stream for a whole
//! answer or the reverse, is made into that kind, in the target's own API.

mod ending;
mod fast_path;
mod meter;
mod reader;
mod reshape;
mod write;

use std::time::Duration;

use base::Usage;

use crate::canon::{ChatResponse, EmbeddingsResponse};
use crate::openai::{BadResponseError, UpstreamError, check_chat, check_embeddings};
use crate::{anthropic, gemini, openai};
pub use meter::UpstreamStreamMeter;
pub use reader::UpstreamStreamReader;

/// An API that targets speak.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UpstreamApi {
    /// OpenAI's.
    #[default]
    Openai,
    /// Anthropic's.
    Anthropic,
    /// Google's.
    Gemini,
}

impl UpstreamApi {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Openai, Self::Anthropic, Self::Gemini];

    /// Reads a whole answer to a conversation.
    ///
    /// # Errors
    /// [`BadResponseError`] when it is no answer.
    pub fn read_response(self, body: &[u8]) -> Result<ChatResponse, BadResponseError> {
        match self {
            Self::Openai => openai::chat::read_response(body),
            Self::Anthropic => anthropic::read_response(body),
            Self::Gemini => gemini::read_response(body),
        }
    }

    /// Reads vectors. Anthropic's API gives none.
    ///
    /// # Errors
    /// [`BadResponseError`] when it holds none.
    pub fn read_embeddings(self, body: &[u8]) -> Result<EmbeddingsResponse, BadResponseError> {
        match self {
            Self::Openai => openai::read_embeddings(body),
            Self::Anthropic => Err(BadResponseError::Malformed),
            Self::Gemini => gemini::read_embeddings(body),
        }
    }

    /// Checks a whole answer to a conversation and reads its usage.
    ///
    /// # Errors
    /// [`BadResponseError`] when it is no answer.
    pub fn check_response(self, body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
        match self {
            Self::Openai => check_chat(body),
            Self::Anthropic | Self::Gemini => {
                Ok(self.read_response(body)?.usage.map(|usage| usage.to_billable()))
            }
        }
    }

    /// The usage in a body that is no answer, such as an error. It is parsed as the usage of an empty answer.
    #[must_use]
    pub fn usage_of_failure(self, body: &[u8]) -> Option<Usage> {
        let (name, empty) = match self {
            Self::Openai => ("usage", r#""choices":[{"finish_reason":"stop"}]"#),
            Self::Anthropic => ("usage", r#""content":[],"stop_reason":"end_turn""#),
            Self::Gemini => ("usageMetadata", r#""candidates":[{"finishReason":"STOP"}]"#),
        };
        let body: serde_json::Value = serde_json::from_slice(body).ok()?;
        let answer = format!(r#"{{{empty},"{name}":{}}}"#, body.get(name)?);
        self.check_response(answer.as_bytes()).ok()?
    }

    /// Checks vectors and reads their usage.
    ///
    /// # Errors
    /// [`BadResponseError`] when it holds none.
    pub fn check_embeddings(self, body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
        match self {
            Self::Openai => check_embeddings(body),
            Self::Anthropic | Self::Gemini => {
                let used = self.read_embeddings(body)?.input_tokens;
                Ok(used.map(|input| Usage::of_text(base::Tokens(input), base::Tokens(0))))
            }
        }
    }

    /// Reads an error body; `None` when it is none.
    #[must_use]
    pub fn upstream_error(self, body: &[u8]) -> Option<UpstreamError> {
        match self {
            Self::Openai => openai::upstream_error(body),
            Self::Anthropic => anthropic::upstream_error(body),
            Self::Gemini => gemini::upstream_error(body),
        }
    }

    /// When an error body itself says to try again; headers say it elsewhere.
    #[must_use]
    pub fn retry_after(self, body: &[u8]) -> Option<Duration> {
        match self {
            Self::Openai | Self::Anthropic => None,
            Self::Gemini => gemini::retry_after(body),
        }
    }

    /// Hands every text in whole `events` of a stream to `take`, in order: what is said, thought and asked of tools. What
    /// cannot be read says nothing.
    pub fn for_each_output_text(self, events: &[u8], take: impl FnMut(&str)) {
        match self {
            Self::Openai => openai::for_each_output_text(events, take),
            Self::Anthropic => anthropic::for_each_output_text(events, take),
            Self::Gemini => gemini::for_each_output_text(events, take),
        }
    }
}

#[cfg(test)]
mod tests;
