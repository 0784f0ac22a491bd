//! A target's stream as canonical events, whichever API it speaks.

use super::UpstreamApi;
use crate::canon::ChatEvent;
use crate::openai::StreamReadError;
use crate::{anthropic, gemini, openai};

/// Reads one stream.
#[derive(Debug)]
pub enum UpstreamStreamReader {
    /// Of OpenAI's chat chunks.
    Openai(openai::chat::OpenaiStreamReader),
    /// Of Anthropic's events.
    Anthropic(anthropic::AnthropicStreamReader),
    /// Of Gemini's responses.
    Gemini(gemini::GeminiStreamReader),
}

impl UpstreamStreamReader {
    /// Of a stream of `target`.
    #[must_use]
    pub fn new(target: UpstreamApi) -> Self {
        match target {
            UpstreamApi::Openai => Self::Openai(openai::chat::OpenaiStreamReader::default()),
            UpstreamApi::Anthropic => Self::Anthropic(anthropic::AnthropicStreamReader::default()),
            UpstreamApi::Gemini => Self::Gemini(gemini::GeminiStreamReader::default()),
        }
    }

    /// Reads the payload of one event; `kind` is its type outside of the payload.
    ///
    /// # Errors
    /// [`StreamReadError`] when it is an error, or none of the API's. Nothing more is to be read then.
    pub fn read(
        &mut self,
        kind: Option<&[u8]>,
        data: &[u8],
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), StreamReadError> {
        match self {
            Self::Openai(reader) => reader.read(kind, data, events),
            Self::Anthropic(reader) => reader.read(kind, data, events),
            Self::Gemini(reader) => reader.read(kind, data, events),
        }
    }

    /// The stream's body ended.
    ///
    /// # Errors
    /// [`StreamReadError::Truncated`] when the answer is not whole.
    pub fn close(&mut self, events: &mut Vec<ChatEvent>) -> Result<(), StreamReadError> {
        match self {
            Self::Openai(reader) => reader.close(events),
            Self::Anthropic(reader) => reader.close(events),
            Self::Gemini(reader) => reader.close(events),
        }
    }

    /// Whether the answer is whole so far: it said why it ended, or its end mark came.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        match self {
            Self::Openai(reader) => reader.is_complete(),
            Self::Anthropic(reader) => reader.is_complete(),
            Self::Gemini(reader) => reader.is_complete(),
        }
    }
}
