//! Reads an upstream's stream as canonical events, for any upstream API.

use super::UpstreamApi;
use crate::canon::ChatEvent;
use crate::openai::StreamReadError;
use crate::openai::responses::target::events::ResponsesEventReader;
use crate::{anthropic, gemini, openai};

/// Reads the events of one upstream stream.
#[derive(Debug)]
pub enum UpstreamStreamReader {
    /// Reads OpenAI's chat chunks.
    Openai(openai::chat::OpenaiStreamReader),
    /// Reads Anthropic's events.
    Anthropic(anthropic::AnthropicStreamReader),
    /// Reads Gemini's responses.
    Gemini(gemini::GeminiStreamReader),
    /// Reads the events of the Responses API.
    Responses(ResponsesEventReader),
}

impl UpstreamStreamReader {
    /// Creates a reader for a stream of `target`.
    pub fn new(target: UpstreamApi) -> Self {
        match target {
            UpstreamApi::Openai => Self::Openai(openai::chat::OpenaiStreamReader::default()),
            UpstreamApi::Anthropic => Self::Anthropic(anthropic::AnthropicStreamReader::default()),
            UpstreamApi::Gemini => Self::Gemini(gemini::GeminiStreamReader::default()),
            UpstreamApi::Responses => Self::Responses(ResponsesEventReader::default()),
        }
    }

    /// Reads one event's payload; `kind` is the SSE event type.
    ///
    /// # Errors
    /// [`StreamReadError`] if the event is an error or is malformed. Do not read further after an error.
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
            Self::Responses(reader) => reader.read(kind, data, events),
        }
    }

    /// Handles the end of the stream's body.
    ///
    /// # Errors
    /// [`StreamReadError::Truncated`] if the response is incomplete.
    pub fn close(&mut self, events: &mut Vec<ChatEvent>) -> Result<(), StreamReadError> {
        match self {
            Self::Openai(reader) => reader.close(events),
            Self::Anthropic(reader) => reader.close(events),
            Self::Gemini(reader) => reader.close(events),
            Self::Responses(reader) => reader.is_complete().ok_or(StreamReadError::Truncated),
        }
    }

    /// Whether a stop reason or the end marker was received.
    pub fn is_complete(&self) -> bool {
        match self {
            Self::Openai(reader) => reader.is_complete(),
            Self::Anthropic(reader) => reader.is_complete(),
            Self::Gemini(reader) => reader.is_complete(),
            Self::Responses(reader) => reader.is_complete(),
        }
    }
}
