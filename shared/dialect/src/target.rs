//! Upstream APIs: dispatches reading, metering and validation of each API's responses and streams.
//!
//! Upstream output is passed through unchanged. The exception is a stream in reply to a non-streaming request, or the
//! reverse, which is converted to the requested kind within the upstream's own API.

mod fast_path;
mod meter;
mod repeats;
mod tracker;

use std::time::Duration;

use base::Usage;
use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, SseSplitter, read_event};
use serde::Deserialize;

use crate::canon::{
    ChatCall, ChatEvent, ChatResponse, ConversionError, EmbeddingsCall, EmbeddingsResponse, LossReport,
    ResponseAssembler, response_to_events,
};
use crate::openai::chat::CapField;
use crate::openai::responses::target::events as responses;
use crate::openai::responses::target::events::ResponsesEventReader;
use crate::openai::{self, BadResponseError, StreamReadError, UpstreamError, check_embeddings};
use crate::{anthropic, gemini};
use meter::DONE;
use tracker::ResponseTracker;

pub use meter::UpstreamStreamMeter;

/// An API that upstreams serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, strum::VariantArray)]
pub enum UpstreamApi {
    /// OpenAI's API.
    #[default]
    Openai,
    /// Anthropic's Messages API.
    Anthropic,
    /// Google's Gemini API.
    Gemini,
    /// OpenAI's Responses API.
    Responses,
}

/// The facts that the check of a response has established, each of which spares another pass. False means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseFindings {
    /// The response has text.
    pub has_text: bool,
    /// The response reports usage, and every counter in it is known or zero.
    pub knows_counters: bool,
}

impl UpstreamApi {
    /// Every upstream API.
    pub const ALL: [Self; 4] = base::variants();

    /// Parses a non-streaming chat response.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn read_response(self, body: &[u8]) -> Result<ChatResponse, BadResponseError> {
        match self {
            Self::Openai => openai::chat::read_response(body),
            Self::Anthropic => anthropic::read_response(body),
            Self::Gemini => gemini::read_response(body),
            Self::Responses => responses::read_body(body),
        }
    }

    /// Parses an embeddings response. Anthropic's API has none.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body holds no valid vectors.
    pub fn read_embeddings(self, body: &[u8]) -> Result<EmbeddingsResponse, BadResponseError> {
        match self {
            Self::Openai => openai::read_embeddings(body),
            Self::Anthropic | Self::Responses => Err(BadResponseError::Malformed),
            Self::Gemini => gemini::read_embeddings(body),
        }
    }

    /// Checks that a non-streaming chat response has a result, of whatever type, and reads its usage.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn check_response(self, body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
        self.examine_response(body, &mut ResponseFindings::default())
    }

    /// As [`Self::check_response`], and sets `findings`.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn examine_response(
        self,
        body: &[u8],
        findings: &mut ResponseFindings,
    ) -> Result<Option<Usage>, BadResponseError> {
        match self {
            Self::Openai => openai::response::examine_chat(body, findings),
            Self::Anthropic | Self::Gemini | Self::Responses => {
                let mut tracker = ResponseTracker::new(self);
                tracker.read_body(body)?;
                Ok(tracker.usage())
            }
        }
    }

    /// Returns the usage in a response whatever its outcome, such as in an error.
    pub fn usage_of_failure(self, body: &[u8]) -> Option<Usage> {
        let mut tracker = ResponseTracker::new(self);
        let _outcome = tracker.read_body(body);
        tracker.usage()
    }

    /// Validates an embeddings response and reads its usage.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body holds no valid vectors.
    pub fn check_embeddings(self, body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
        match self {
            Self::Openai => check_embeddings(body),
            Self::Anthropic | Self::Gemini | Self::Responses => {
                let used = self.read_embeddings(body)?.input_tokens;
                Ok(used.map(|input| Usage::of_text(base::Tokens(input), base::Tokens(0))))
            }
        }
    }

    /// Parses an error body; `None` if it is not one.
    pub fn upstream_error(self, body: &[u8]) -> Option<UpstreamError> {
        match self {
            Self::Openai | Self::Responses => openai::upstream_error(body),
            Self::Anthropic => anthropic::upstream_error(body),
            Self::Gemini => gemini::upstream_error(body),
        }
    }

    /// Returns the retry delay in an error body. Headers are handled elsewhere.
    pub fn retry_after(self, body: &[u8]) -> Option<Duration> {
        match self {
            Self::Openai | Self::Anthropic | Self::Responses => None,
            Self::Gemini => gemini::retry_after(body),
        }
    }

    /// Passes each generated text in complete `events` to `take`, in order: content, reasoning and tool calls.
    /// Unparsable events are skipped.
    pub fn for_each_output_text(self, events: &[u8], take: impl FnMut(&str)) {
        match self {
            Self::Openai => openai::for_each_output_text(events, take),
            Self::Anthropic => anthropic::for_each_output_text(events, take),
            Self::Gemini => gemini::for_each_output_text(events, take),
            Self::Responses => responses::for_each_output_text(events, take),
        }
    }

    /// Writes a chat request. `max_output` is the model's output token limit, used if the call has none.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express.
    pub fn write_call(
        self,
        call: &ChatCall,
        max_output: Option<u64>,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        match self {
            Self::Openai => openai::chat::write_call(call, CapField::default(), losses),
            Self::Responses => {
                let mut body = openai::responses::target::write_call(call, losses)?;
                body.as_object_mut().into_iter().for_each(crate::canon::put_conversation_last);
                Ok(body.to_bytes())
            }
            Self::Anthropic => {
                let thinking_mode = anthropic::ThinkingMode::of(call);
                anthropic::write_call(
                    call,
                    anthropic::AnthropicModelProfile { max_tokens: max_output, thinking_mode },
                    losses,
                )
            }
            Self::Gemini => gemini::write_call(call, gemini::GeminiModelProfile::of(&call.traits), losses),
        }
    }

    /// Writes an embeddings request.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express. Anthropic's API has no embeddings.
    pub fn write_embeddings_call(
        self,
        embed: &EmbeddingsCall,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        match self {
            Self::Openai => Ok(openai::write_embeddings_call(embed, losses)),
            Self::Anthropic | Self::Responses => Err(ConversionError::new(
                "model",
                "uses an API without embeddings; choose an embedding model",
            )),
            Self::Gemini => gemini::write_embeddings_call(embed, losses),
        }
    }

    /// Whether these complete events, the last received of a stream, show that the response finished.
    pub fn has_stop_reason(self, events: &Bytes) -> bool {
        let mut meter = UpstreamStreamMeter::new(self, false);
        let mut ended = false;
        let inspect = |event: &[u8]| match self {
            // Most of Anthropic's events cannot be read without the preceding ones.
            Self::Anthropic => {
                ended |= is_anthropic_stop(event);
                EventAction::Drop
            }
            Self::Responses => {
                ended |= openai::responses::target::events::is_final_event(event);
                EventAction::Drop
            }
            // The node that metered the whole stream forwards the end marker only after a choice.
            Self::Openai if is_end_marker(event) || openai::typed::is_final_event(event) => {
                ended = true;
                EventAction::Drop
            }
            Self::Openai | Self::Gemini => meter.inspect(event),
        };
        SseSplitter::new(usize::MAX).push(events, inspect, drop).is_ok() && (ended || meter.is_complete())
    }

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

/// A stream event, reduced to the fields that show whether the response finished.
#[derive(Deserialize)]
struct Payload<'a> {
    #[serde(borrow, default)]
    r#type: Option<&'a str>,
    #[serde(borrow, default)]
    delta: Option<Delta<'a>>,
}

/// An Anthropic event's `delta`, reduced to its stop reason.
#[derive(Deserialize)]
struct Delta<'a> {
    #[serde(borrow, default)]
    stop_reason: Option<&'a str>,
}

fn is_end_marker(event: &[u8]) -> bool {
    matches!(read_event(event).data, SseData::One(payload) if payload.trim_ascii() == DONE)
}

fn is_anthropic_stop(event: &[u8]) -> bool {
    let SseData::One(payload) = read_event(event).data else { return false };
    let Ok(Payload { r#type, delta }) = serde_json::from_slice(payload) else { return false };
    let reason = delta.and_then(|delta| delta.stop_reason).is_some_and(|reason| !reason.is_empty());
    match r#type {
        Some("message_stop") => true,
        Some("message_delta") => reason,
        Some(_) | None => false,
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

#[cfg(test)]
mod tests;
