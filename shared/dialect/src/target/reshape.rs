//! Converts between streaming and non-streaming responses of one API, through the canonical types.

use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, SseSplitter, read_event};

use super::{UpstreamApi, UpstreamStreamReader};
use crate::canon::{ChatEvent, ChatResponse, ResponseAssembler, response_to_events};
use crate::openai::responses::target::events as responses;
use crate::openai::{BadResponseError, StreamReadError};
use crate::{anthropic, gemini, openai};

impl UpstreamApi {
    /// Whether a body is a stream, regardless of its label.
    pub fn is_stream(self, body: &[u8]) -> bool {
        // A server that does not support `alt=sse` streams its responses as a JSON array.
        openai::is_stream(body) || (self == Self::Gemini && body.trim_ascii_start().starts_with(b"["))
    }

    /// Merges a stream into one response of the same API.
    ///
    /// # Errors
    /// [`BadResponseError`] if the stream is empty, incomplete or holds an error.
    pub fn stream_to_response(self, stream: &[u8]) -> Result<Bytes, BadResponseError> {
        match self {
            Self::Openai => openai::stream_to_response(stream).ok_or(BadResponseError::Malformed),
            Self::Responses => responses::stream_to_response(stream),
            Self::Anthropic => {
                let stamp = anthropic::AnthropicResponseDefaults { id: "", model: "" };
                Ok(anthropic::write_response(&self.assemble(stream)?, &stamp).into())
            }
            Self::Gemini => {
                let stamp = gemini::GeminiResponseDefaults { id: "", model: "" };
                Ok(gemini::write_response(&self.assemble(stream)?, &stamp).into())
            }
        }
    }

    /// Converts a response to a stream of the same API; `None` if the body is invalid. Where usage is optional, it is
    /// included only if `with_usage`.
    pub fn response_to_stream(self, body: &[u8], with_usage: bool) -> Option<Bytes> {
        let mut out = Vec::new();
        match self {
            Self::Openai => return openai::response_to_stream(body, with_usage),
            Self::Responses => return responses::response_to_stream(body),
            Self::Anthropic => {
                let mut writer =
                    anthropic::AnthropicStreamWriter::new(&anthropic::AnthropicResponseDefaults {
                        id: "",
                        model: "",
                    });
                self.events(body)?.iter().for_each(|event| writer.write(event, &mut out));
            }
            Self::Gemini => {
                let stamp = gemini::GeminiResponseDefaults { id: "", model: "" };
                let mut writer = gemini::GeminiStreamWriter::new(&stamp, gemini::ResponseFraming::Sse);
                self.events(body)?.iter().for_each(|event| writer.write(event, &mut out));
            }
        }
        Some(out.into())
    }

    fn events(self, body: &[u8]) -> Option<Vec<ChatEvent>> {
        self.read_response(body).ok().map(|answer| response_to_events(&answer))
    }

    fn assemble(self, stream: &[u8]) -> Result<ChatResponse, BadResponseError> {
        let mut reader = UpstreamStreamReader::new(self);
        let mut events = Vec::new();
        let mut read = |kind: Option<&[u8]>, data: &[u8]| reader.read(kind, data, &mut events);
        let mut fault = Ok(());
        if openai::is_stream(stream) {
            let each = |event: &[u8]| {
                let event = read_event(event);
                let result = match event.data {
                    SseData::Absent => Ok(()),
                    SseData::One(data) => read(event.kind, data),
                    SseData::Many(lines) => read(event.kind, &lines.join(&b'\n')),
                };
                match result {
                    Ok(()) => EventAction::Drop,
                    Err(found) => {
                        fault = Err(found);
                        EventAction::Stop
                    }
                }
            };
            let terminated = [stream, b"\n\n"].concat().into();
            let split = SseSplitter::new(stream.len().saturating_add(2)).push(&terminated, each, drop);
            split.map_err(|_too_long| BadResponseError::Malformed)?;
        } else {
            let items = json::elements(stream).ok_or(BadResponseError::Malformed)?;
            fault = items.iter().try_for_each(|item| read(None, item.as_bytes()));
        }
        fault.and_then(|()| reader.close(&mut events))?;
        let mut assembler = ResponseAssembler::default();
        for event in events {
            assembler.add(event).map_err(|_out_of_order| BadResponseError::Malformed)?;
        }
        Ok(assembler.response())
    }
}

impl From<StreamReadError> for BadResponseError {
    fn from(fault: StreamReadError) -> Self {
        match fault {
            StreamReadError::Error(error) => Self::Error(error),
            StreamReadError::Malformed | StreamReadError::Truncated => Self::Malformed,
        }
    }
}
