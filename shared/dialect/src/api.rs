//! Client-facing APIs: dispatches to each API's readers and writers of the canonical call, response and stream.

use std::time::Duration;

use base::Code;
use bytes::Bytes;
use json::framing::sse::{EventAction, SseData, SseSplitter, read_event};

use crate::canon::{ChatCall, ChatEvent, ChatResponse, ConversionError, LossReport};
use crate::fit::ReplacedNames;
use crate::gemini::ResponseFraming;
use crate::openai::responses;
use crate::stops::{StopFilter, StopSequences};
use crate::{ResponseRepair, UpstreamApi, UpstreamStreamReader, anthropic, gemini, history, openai};

/// Room for a delta event in any API, so that the output rarely has to grow.
const TYPICAL_EVENT_BYTES: usize = 384;

/// An API that clients use.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ClientApi {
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

/// The format in which a client receives its response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientFormat {
    /// The client's API.
    pub api: ClientApi,
    /// Stream framing: SSE, except for Gemini clients that ask for a JSON array.
    pub framing: ResponseFraming,
    /// Whether the client asked for usage, in APIs where it is optional.
    pub include_usage: bool,
}

/// Call parameters that some APIs put in the URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UrlParams<'a> {
    /// The model name.
    pub model: &'a str,
    /// Whether a streaming response is requested.
    pub stream: bool,
}

/// Values to use in the client's response when the upstream omits them.
#[derive(Clone, Debug)]
pub struct ResponseDefaults {
    /// The response id.
    pub id: String,
    /// Creation time in Unix seconds.
    pub created: u64,
    /// The model name that the client requested.
    pub model: String,
    /// Request settings that the response repeats, in the Responses API.
    pub echo: responses::EchoedSettings,
}

impl ClientApi {
    /// Every client API.
    pub const ALL: [Self; 4] = base::variants();

    /// Returns the name used in records, metrics and documentation.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Creates an empty loss report that uses this API's field paths.
    pub const fn losses(self) -> LossReport {
        LossReport::new(match self {
            Self::Openai => openai::chat::field_path,
            Self::Anthropic => anthropic::field_path,
            Self::Gemini => gemini::field_path,
            Self::Responses => responses::field_path,
        })
    }

    /// Parses a chat call. `url_params` supplies the parameters that are not in the body.
    ///
    /// # Errors
    /// [`ConversionError`] names the offending field.
    pub fn read_call(
        self,
        url_params: UrlParams<'_>,
        body: &[u8],
        losses: &mut LossReport,
    ) -> Result<ChatCall, ConversionError> {
        let mut call = match self {
            Self::Openai => openai::chat::read_call(body, losses),
            Self::Anthropic => anthropic::read_call(body, losses),
            Self::Gemini => gemini::read_call(url_params.model, url_params.stream, body, losses),
            Self::Responses => responses::read_call(body, losses),
        }?;
        history::restore(&mut call, self, losses);
        Ok(call)
    }

    /// Parses a token count request. OpenAI's API has no such request, so the body is parsed as a chat call.
    ///
    /// # Errors
    /// [`ConversionError`] names the offending field.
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

    /// Writes a token count response.
    pub fn write_token_count(self, tokens: u64) -> Vec<u8> {
        match self {
            Self::Openai | Self::Anthropic => anthropic::write_token_count(tokens),
            Self::Responses => {
                format!(r#"{{"object":"response.input_tokens","input_tokens":{tokens}}}"#).into_bytes()
            }
            Self::Gemini => gemini::write_token_count(tokens),
        }
    }

    /// Writes a non-streaming response.
    pub fn write_response(self, answer: &ChatResponse, stamp: &ResponseDefaults) -> Vec<u8> {
        match self {
            Self::Openai => openai::chat::write_response(answer, &stamp.openai()),
            Self::Anthropic => anthropic::write_response(answer, &stamp.anthropic()),
            Self::Gemini => gemini::write_response(answer, &stamp.gemini()),
            Self::Responses => responses::write_response(answer, stamp),
        }
    }

    /// Builds an error body. `param` is the offending field; `retry` is the retry delay, for APIs that put it in the
    /// body.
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
    /// Builds the error event that ends a stream in which nothing has been written yet.
    pub fn error_event(self, code: Code, message: &str) -> Bytes {
        match self.api {
            ClientApi::Openai => openai::error_event(code, message),
            ClientApi::Anthropic => anthropic::error_event(code, message),
            ClientApi::Responses => responses::error_event(code, message),
            ClientApi::Gemini => {
                let mut out = Vec::new();
                let stamp = gemini::GeminiResponseDefaults { id: "", model: "" };
                gemini::GeminiStreamWriter::new(&stamp, self.framing).fail(code, message, &mut out);
                out.into()
            }
        }
    }

    /// Returns bytes to send between complete events so that an idle connection is not considered dead.
    pub const fn keep_alive(self) -> Bytes {
        Bytes::from_static(match self.api {
            // An SSE comment (WHATWG HTML §9.2.6), which parsers ignore.
            ClientApi::Openai | ClientApi::Responses => b": keep-alive\n\n",
            ClientApi::Anthropic => b"event: ping\ndata: {\"type\": \"ping\"}\n\n",
            // Google's clients treat any non-blank line as a response, and some split events at two line feeds.
            ClientApi::Gemini => b"\n\n",
        })
    }

    /// The media type of a stream.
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

/// Incrementally translates an upstream's stream to the client's API.
#[derive(Debug)]
pub struct StreamTranslator {
    splitter: SseSplitter,
    reader: UpstreamStreamReader,
    writer: ClientStreamWriter,
    tagger: Option<history::ResponseTagger>,
    stops: Option<StopFilter>,
    repair: Option<ResponseRepair>,
    names: ReplacedNames,
    /// Whether the events are already in the client's format, so that only names are restored.
    is_verbatim: bool,
    events: Vec<ChatEvent>,
    broken: bool,
}

/// Writes canonical events as a stream in the client's API.
#[derive(Debug)]
enum ClientStreamWriter {
    Openai(openai::chat::OpenaiStreamWriter),
    Anthropic(anthropic::AnthropicStreamWriter),
    Gemini(gemini::GeminiStreamWriter),
    Responses(Box<responses::ResponsesStreamWriter>),
}

impl StreamTranslator {
    /// Creates a translator for one stream from `target` to `form`. `max_event` is the maximum event size in bytes.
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
        let splitter = SseSplitter::new(max_event);
        let reader = UpstreamStreamReader::new(target);
        Self {
            splitter,
            reader,
            writer,
            tagger: None,
            stops: None,
            repair: None,
            names: ReplacedNames::default(),
            is_verbatim: false,
            events: Vec::new(),
            broken: false,
        }
    }

    /// Restores the tool names and ids that were replaced in the request. If `is_verbatim`, each push holds complete
    /// events in the client's format, and their other bytes are kept.
    pub fn restoring(self, names: ReplacedNames, is_verbatim: bool) -> Self {
        Self { names, is_verbatim, ..self }
    }

    /// Passes the events through `tagger`, if there is one.
    #[must_use]
    pub fn with_tagger(self, tagger: Option<history::ResponseTagger>) -> Self {
        Self { tagger, ..self }
    }

    /// Passes the events through `repair`.
    #[must_use]
    pub fn with_repair(self, repair: ResponseRepair) -> Self {
        Self { repair: Some(repair), ..self }
    }

    /// Ends the text of each choice at the first of `sequences`.
    #[must_use]
    pub fn with_stops(self, sequences: &StopSequences) -> Self {
        Self { stops: (!sequences.is_empty()).then(|| StopFilter::new(sequences.clone())), ..self }
    }

    /// Consumes the next upstream bytes and returns zero or more complete client events.
    ///
    /// # Errors
    /// [`TranslationError`] if the bytes are not a valid stream, or exceed what the client's API can repeat in its last
    /// event. Do not push more after an error.
    pub fn push(&mut self, bytes: &Bytes) -> Result<Bytes, TranslationError> {
        if self.is_verbatim {
            return Ok(self.names.restore_json(bytes));
        }
        if let (UpstreamStreamReader::Gemini(_), ClientStreamWriter::Gemini(writer)) =
            (&self.reader, &mut self.writer)
        {
            return reframe(&mut self.splitter, writer, &self.names.restore_json(bytes));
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

    /// Returns the remaining client events once the upstream's stream has ended.
    ///
    /// # Errors
    /// [`TranslationError`] if the stream is incomplete, or its generation has failed.
    pub fn finish(&mut self) -> Result<Bytes, TranslationError> {
        if self.is_verbatim {
            return Ok(Bytes::new());
        }
        if let (UpstreamStreamReader::Gemini(_), ClientStreamWriter::Gemini(writer)) =
            (&self.reader, &mut self.writer)
        {
            let mut out = Vec::new();
            writer.finish(&mut out);
            return Ok(out.into());
        }
        self.broken |= self.reader.close(&mut self.events).is_err();
        let output = self.drain_output()?;
        if self.repair.as_ref().is_some_and(ResponseRepair::has_failed) {
            return Err(TranslationError { partial_output: output });
        }
        Ok(output)
    }

    /// Returns the error events that end a failed stream.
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
        let mut out = output_buffer(&self.events);
        if let Some(repair) = &mut self.repair {
            self.events.retain_mut(|event| repair.keeps(event));
        }
        if let Some(stops) = &mut self.stops {
            stops.apply(&mut self.events);
        }
        let mut write = |event: &ChatEvent| match &mut self.writer {
            ClientStreamWriter::Openai(writer) => writer.write(event, &mut out),
            ClientStreamWriter::Anthropic(writer) => writer.write(event, &mut out),
            ClientStreamWriter::Gemini(writer) => writer.write(event, &mut out),
            ClientStreamWriter::Responses(writer) => {
                writer.write(event, &mut out);
                self.broken |= writer.is_full();
            }
        };
        for mut event in self.events.drain(..) {
            self.names.restore_event(&mut event);
            match &mut self.tagger {
                Some(tagger) => tagger.tag_event(event, &mut write),
                None => write(&event),
            }
        }
        if self.broken { Err(TranslationError { partial_output: out.into() }) } else { Ok(out.into()) }
    }
}

/// Returns an empty buffer for the written form of `events`.
pub(crate) fn output_buffer(events: &[ChatEvent]) -> Vec<u8> {
    Vec::with_capacity(if events.is_empty() { 0 } else { TYPICAL_EVENT_BYTES })
}

/// Copies Gemini's responses unchanged into the client's framing. Completeness is checked by the stream's meter.
fn reframe(
    splitter: &mut SseSplitter,
    writer: &mut gemini::GeminiStreamWriter,
    bytes: &Bytes,
) -> Result<Bytes, TranslationError> {
    let mut out = Vec::new();
    let mut is_valid = true;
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

/// An upstream's stream cannot be translated further.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the upstream's stream is malformed")]
pub struct TranslationError {
    /// Output translated before the error.
    pub partial_output: Bytes,
}
