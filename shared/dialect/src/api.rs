//! The APIs that callers speak: which doors lead to and from the canonical call, answer and stream of each.

use std::time::Duration;

use base::Code;
use bytes::Bytes;

use crate::canon::{ChatCall, ChatEvent, ChatResponse, ConversionError, LossReport};
use crate::framing::sse::{EventAction, SseData, SseSplitter, read_event};
use crate::gemini::ResponseFraming;
use crate::openai::responses;
use crate::{UpstreamApi, UpstreamStreamReader, anthropic, gemini, openai};

/// An API that callers speak.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientApi {
    /// OpenAI's.
    #[default]
    Openai,
    /// Anthropic's.
    Anthropic,
    /// Google's.
    Gemini,
    /// OpenAI's Responses API.
    Responses,
}

/// In which form a caller is told of its call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientFormat {
    /// The API.
    pub api: ClientApi,
    /// How a stream is strung together; events but for callers of Gemini's API that want an array.
    pub framing: ResponseFraming,
    /// Whether usage was asked for, where that is asked for.
    pub include_usage: bool,
}

/// What a call's URL says of it, in APIs where it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UrlParams<'a> {
    /// The model.
    pub model: &'a str,
    /// Whether the answer shall be a stream.
    pub stream: bool,
}

/// What a caller is told where the target did not say it.
#[derive(Clone, Debug)]
pub struct ResponseDefaults {
    /// Names the answer.
    pub id: String,
    /// When it was made, in seconds since 1970.
    pub created: u64,
    /// The model, as the caller named it.
    pub model: String,
    /// What the answer repeats of the call, in the Responses API.
    pub echo: responses::EchoedSettings,
}

impl ClientApi {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Openai, Self::Anthropic, Self::Gemini, Self::Responses];

    /// Its name in records, metrics and documents.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Openai => "openai",
            Self::Anthropic => "anthropic",
            Self::Gemini => "gemini",
            Self::Responses => "responses",
        }
    }

    /// Nothing was lost yet of a call in this API.
    #[must_use]
    pub const fn losses(self) -> LossReport {
        LossReport::new(match self {
            Self::Openai => openai::chat::field_path,
            Self::Anthropic => anthropic::field_path,
            Self::Gemini => gemini::field_path,
            Self::Responses => responses::field_path,
        })
    }

    /// Reads a conversation; `place`: what its URL says of it, where that is not in the body.
    ///
    /// # Errors
    /// [`ConversionError`] names the field at fault.
    pub fn read_call(
        self,
        url_params: UrlParams<'_>,
        body: &[u8],
        losses: &mut LossReport,
    ) -> Result<ChatCall, ConversionError> {
        match self {
            Self::Openai => openai::chat::read_call(body, losses),
            Self::Anthropic => anthropic::read_call(body, losses),
            Self::Gemini => gemini::read_call(url_params.model, url_params.stream, body, losses),
            Self::Responses => responses::read_call(body, losses),
        }
    }

    /// Reads a conversation whose tokens are to be counted. OpenAI's API counts none: it is read as a call.
    ///
    /// # Errors
    /// [`ConversionError`] names the field at fault.
    pub fn read_count(
        self,
        model: &str,
        body: &[u8],
        losses: &mut LossReport,
    ) -> Result<ChatCall, ConversionError> {
        match self {
            Self::Openai => openai::chat::read_call(body, losses),
            Self::Anthropic => anthropic::read_count(body, losses),
            Self::Gemini => gemini::read_count(model, body, losses),
            Self::Responses => responses::read_call(body, losses),
        }
    }

    /// Writes how many tokens a conversation has.
    #[must_use]
    pub fn write_token_count(self, tokens: u64) -> Vec<u8> {
        match self {
            Self::Openai | Self::Anthropic | Self::Responses => anthropic::write_token_count(tokens),
            Self::Gemini => gemini::write_token_count(tokens),
        }
    }

    /// Writes an answer.
    #[must_use]
    pub fn write_response(self, answer: &ChatResponse, stamp: &ResponseDefaults) -> Vec<u8> {
        match self {
            Self::Openai => openai::chat::write_response(answer, &stamp.openai()),
            Self::Anthropic => anthropic::write_response(answer, &stamp.anthropic()),
            Self::Gemini => gemini::write_response(answer, &stamp.gemini()),
            Self::Responses => responses::write_response(answer, stamp),
        }
    }

    /// An error as a body. `param`: the field at fault; `retry`: when the same call may pass, where bodies tell it.
    #[must_use]
    pub fn error_body(
        self,
        code: Code,
        message: &str,
        param: Option<&str>,
        retry: Option<Duration>,
    ) -> Bytes {
        match self {
            Self::Openai | Self::Responses => openai::error_body(code, message, param),
            Self::Anthropic => anthropic::error_body(code, message, param),
            Self::Gemini => gemini::error_body(code, message, param, retry),
        }
    }
}

impl ClientFormat {
    /// An error as the last event of a stream of which nothing was written yet.
    #[must_use]
    pub fn error_event(self, code: Code, message: &str) -> Bytes {
        match self.api {
            ClientApi::Openai => openai::error_event(code, message),
            ClientApi::Anthropic => anthropic::error_event(code, message),
            ClientApi::Responses => responses::error_event(code, message),
            ClientApi::Gemini => {
                let (mut out, stamp) = (Vec::new(), gemini::GeminiResponseDefaults { id: "", model: "" });
                gemini::GeminiStreamWriter::new(&stamp, self.framing).fail(code, message, &mut out);
                out.into()
            }
        }
    }

    /// Says nothing in a stream, between whole events, so that its connection is not taken for dead.
    #[must_use]
    pub const fn keep_alive(self) -> Bytes {
        Bytes::from_static(match self.api {
            // Comments of an event stream (WHATWG HTML §9.2.6): parsers pass over them.
            ClientApi::Openai | ClientApi::Anthropic | ClientApi::Responses => b": keep-alive\n\n",
            // Google's own clients take any line that is not blank for a response.
            ClientApi::Gemini => b"\n",
        })
    }

    /// The media type of a stream.
    #[must_use]
    pub const fn media_type(self) -> &'static str {
        match self.framing {
            ResponseFraming::Sse => "text/event-stream",
            ResponseFraming::Array => "application/json",
        }
    }
}

impl ResponseDefaults {
    fn openai(&self) -> openai::chat::OpenaiResponseDefaults<'_> {
        openai::chat::OpenaiResponseDefaults { id: &self.id, created: self.created, model: &self.model }
    }

    fn anthropic(&self) -> anthropic::AnthropicResponseDefaults<'_> {
        anthropic::AnthropicResponseDefaults { id: &self.id, model: &self.model }
    }

    fn gemini(&self) -> gemini::GeminiResponseDefaults<'_> {
        gemini::GeminiResponseDefaults { id: &self.id, model: &self.model }
    }
}

/// A target's stream as the stream of its caller's API, as it comes.
#[derive(Debug)]
pub struct StreamTranslator {
    splitter: SseSplitter,
    reader: UpstreamStreamReader,
    writer: ClientStreamWriter,
    events: Vec<ChatEvent>,
    broken: bool,
}

#[derive(Debug)]
enum ClientStreamWriter {
    Openai(openai::chat::OpenaiStreamWriter),
    Anthropic(anthropic::AnthropicStreamWriter),
    Gemini(gemini::GeminiStreamWriter),
    Responses(Box<responses::ResponsesStreamWriter>),
}

impl StreamTranslator {
    /// Of one stream of `target`, told in `form`; `max_event`: the longest event in bytes.
    #[must_use]
    pub fn new(target: UpstreamApi, form: ClientFormat, stamp: &ResponseDefaults, max_event: usize) -> Self {
        let writer = match form.api {
            ClientApi::Openai => ClientStreamWriter::Openai(openai::chat::OpenaiStreamWriter::new(
                &stamp.openai(),
                form.include_usage,
            )),
            ClientApi::Anthropic => {
                ClientStreamWriter::Anthropic(anthropic::AnthropicStreamWriter::new(&stamp.anthropic()))
            }
            ClientApi::Gemini => {
                ClientStreamWriter::Gemini(gemini::GeminiStreamWriter::new(&stamp.gemini(), form.framing))
            }
            ClientApi::Responses => {
                ClientStreamWriter::Responses(Box::new(responses::ResponsesStreamWriter::new(stamp)))
            }
        };
        let (splitter, reader) = (SseSplitter::new(max_event), UpstreamStreamReader::new(target));
        Self { splitter, reader, writer, events: Vec::new(), broken: false }
    }

    /// What the next bytes of the target's stream are to the caller: whole events, or nothing yet.
    ///
    /// # Errors
    /// [`TranslationError`] when they are no stream of this kind, or more than the caller's API can repeat at its end. Nothing more is to be read then.
    pub fn push(&mut self, bytes: &Bytes) -> Result<Bytes, TranslationError> {
        if let (UpstreamStreamReader::Gemini(_), ClientStreamWriter::Gemini(writer)) =
            (&self.reader, &mut self.writer)
        {
            return reframe(&mut self.splitter, writer, bytes);
        }
        let Self { splitter, reader, events, broken, .. } = self;
        let read = |event: &[u8]| {
            let event = read_event(event);
            let read = match event.data {
                SseData::Absent => Ok(()),
                SseData::One(data) => reader.read(event.kind, data, events),
                SseData::Many(lines) => reader.read(event.kind, &lines.join(&b'\n'), events),
            };
            *broken |= read.is_err();
            EventAction::Drop
        };
        let split = splitter.push(bytes, read, drop);
        self.broken |= split.is_err();
        self.drain_output()
    }

    /// The target's stream is whole: what is left to tell.
    ///
    /// # Errors
    /// [`TranslationError`] when it is not.
    pub fn finish(&mut self) -> Result<Bytes, TranslationError> {
        if let (UpstreamStreamReader::Gemini(_), ClientStreamWriter::Gemini(writer)) =
            (&self.reader, &mut self.writer)
        {
            let mut out = Vec::new();
            writer.finish(&mut out);
            return Ok(out.into());
        }
        self.broken |= self.reader.close(&mut self.events).is_err();
        self.drain_output()
    }

    /// The error that ends a stream in failure.
    #[must_use]
    pub fn fail(&mut self, code: Code, message: &str) -> Bytes {
        let mut out = Vec::new();
        match &mut self.writer {
            ClientStreamWriter::Openai(writer) => writer.fail(code, message, &mut out),
            ClientStreamWriter::Anthropic(writer) => writer.fail(code, message, &mut out),
            ClientStreamWriter::Gemini(writer) => writer.fail(code, message, &mut out),
            ClientStreamWriter::Responses(writer) => writer.fail(code, message, &mut out),
        }
        out.into()
    }

    fn drain_output(&mut self) -> Result<Bytes, TranslationError> {
        let mut out = Vec::new();
        for event in self.events.drain(..) {
            match &mut self.writer {
                ClientStreamWriter::Openai(writer) => writer.write(&event, &mut out),
                ClientStreamWriter::Anthropic(writer) => writer.write(&event, &mut out),
                ClientStreamWriter::Gemini(writer) => writer.write(&event, &mut out),
                ClientStreamWriter::Responses(writer) => {
                    writer.write(&event, &mut out);
                    self.broken |= writer.is_full();
                }
            }
        }
        if self.broken { Err(TranslationError { partial_output: out.into() }) } else { Ok(out.into()) }
    }
}

/// Gemini's responses as they came, in their caller's framing. Whoever metered the stream knows whether it is whole.
fn reframe(
    splitter: &mut SseSplitter,
    writer: &mut gemini::GeminiStreamWriter,
    bytes: &Bytes,
) -> Result<Bytes, TranslationError> {
    let (mut out, mut is_valid) = (Vec::new(), true);
    let frame = |event: &[u8]| {
        let payload = read_event(event).data.lines().join(&b' ');
        is_valid &= str::from_utf8(&payload).is_ok();
        if is_valid && !payload.is_empty() {
            writer.frame(&payload, &mut out);
        }
        EventAction::Drop
    };
    if splitter.push(bytes, frame, drop).is_ok() && is_valid {
        Ok(out.into())
    } else {
        Err(TranslationError { partial_output: out.into() })
    }
}

/// A target's stream that cannot be told on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the target's stream is none of its kind")]
pub struct TranslationError {
    /// What could be.
    pub partial_output: Bytes,
}
