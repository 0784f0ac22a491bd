//! Incrementally converts an adapted API's stream to chat completion chunks. The end marker is written only if the API
//! reported the response as complete.

use bytes::Bytes;
use json::framing::array;
use json::framing::sse::{self, EventAction, read_event};
use wire::catalog::mapping::MappedFraming;

use super::{ApiAdapter, Base64Decoder, values};
use crate::api::output_buffer;
use crate::canon::{ChatEvent, EventBuilder, PartDelta, UsageTracker};
use crate::framing::characters::CharacterJoiner;
use crate::framing::eventstream::EventStreamMessage;
use crate::framing::{eventstream, lines};
use crate::openai::chat::{OpenaiResponseDefaults, OpenaiStreamWriter};
use crate::openai::{BadResponseError, StreamReadError};
use crate::{UnknownCounters, bedrock, cohere, mapped, ollama};

/// Converts one stream of an adapted API to chat completion chunks.
#[derive(Debug)]
pub struct StreamTranscoder {
    frames: FrameSplitter,
    joiner: CharacterJoiner,
    reader: AdapterReader,
    builder: EventBuilder,
    tally: UsageTracker,
    unknown_counters: UnknownCounters,
    writer: OpenaiStreamWriter,
    /// Set when the text is base64 audio, which is decoded instead of written as chunks.
    audio: Option<Base64Decoder>,
    fault: Option<StreamReadError>,
}

/// Splits an upstream's stream into payloads, in the framing that its API uses.
#[derive(Debug)]
enum FrameSplitter {
    Sse(sse::SseSplitter),
    Lines(lines::LineSplitter),
    Array(array::JsonArraySplitter),
    Aws(eventstream::AwsEventStreamSplitter),
}

/// The stream reader of each adapted API, with its state if it has any.
#[derive(Debug)]
enum AdapterReader {
    Bedrock,
    Mapped(mapped::MappedStreamReader),
    Cohere,
    Ollama(ollama::OllamaReader),
}

impl StreamTranscoder {
    /// Creates a transcoder for the response to a streaming call; `limit` is the maximum event size in bytes. Returns
    /// `None` if the response is non-streaming: the API has no streams, or its streams are not JSON and the response is
    /// `labelled_json`.
    pub fn new(
        adapter: &ApiAdapter,
        labelled_json: bool,
        stamp: &OpenaiResponseDefaults<'_>,
        limit: usize,
    ) -> Option<Self> {
        let (frames, reader) = match adapter {
            ApiAdapter::Bedrock => {
                (FrameSplitter::Aws(eventstream::AwsEventStreamSplitter::new(limit)), AdapterReader::Bedrock)
            }
            ApiAdapter::Cohere => (FrameSplitter::of(MappedFraming::Sse, limit), AdapterReader::Cohere),
            ApiAdapter::Ollama => (
                FrameSplitter::of(MappedFraming::Ndjson, limit),
                AdapterReader::Ollama(ollama::OllamaReader::new(stamp.id)),
            ),
            ApiAdapter::Mapped(mapping) => (
                FrameSplitter::of(mapping.stream.as_ref()?.framing, limit),
                AdapterReader::Mapped(mapped::MappedStreamReader::new(mapping)),
            ),
        };
        let non_streaming = labelled_json && matches!(frames, FrameSplitter::Sse(_) | FrameSplitter::Aws(_));
        (!non_streaming).then(|| Self {
            frames,
            joiner: CharacterJoiner::default(),
            reader,
            builder: EventBuilder::default(),
            tally: UsageTracker::default(),
            unknown_counters: UnknownCounters::default(),
            writer: OpenaiStreamWriter::new(stamp, true),
            audio: None,
            fault: None,
        })
    }

    /// Converts the whole stream of a server that streamed although it was not asked to.
    ///
    /// # Errors
    /// [`BadResponseError`] if `body` is not a complete stream.
    pub fn convert_whole(
        adapter: &ApiAdapter,
        body: &Bytes,
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        let mut transcoder =
            Self::new(adapter, false, stamp, body.len()).ok_or(BadResponseError::Malformed)?;
        let chunks = [transcoder.push(body), transcoder.close(true)].concat();
        if transcoder.is_complete() && !transcoder.builder.is_empty() {
            Ok(chunks.into())
        } else {
            Err(transcoder.fault.map_or(BadResponseError::Malformed, BadResponseError::from))
        }
    }

    /// Switches to speech output: raw audio bytes instead of chunks.
    pub fn into_audio(self) -> Self {
        Self { audio: Some(Base64Decoder::default()), ..self }
    }

    /// Whether the API reported a stop reason and no error occurred.
    pub const fn is_complete(&self) -> bool {
        self.builder.is_stopped() && self.fault.is_none()
    }

    /// Consumes the next bytes and returns the complete chunks that they yield, up to any [error](Self::fault).
    pub fn push(&mut self, read: &Bytes) -> Bytes {
        self.read(read);
        self.drain_output()
    }

    /// Returns the final chunks. `clean_end` means that the HTTP body ended normally and was not truncated.
    pub fn close(&mut self, clean_end: bool) -> Bytes {
        if clean_end {
            // The last event may lack its line terminators.
            if !matches!(self.frames, FrameSplitter::Aws(_)) {
                self.read(&Bytes::from_static(b"\n\n"));
            }
            let closed = !matches!(&self.frames, FrameSplitter::Array(array) if array.close().is_err());
            if let (AdapterReader::Mapped(reader), true, None) = (&self.reader, closed, &self.fault) {
                let first_new = self.builder.events.len();
                reader.on_body_end(&mut self.builder);
                self.fault = check_characters(&self.joiner, &mut self.builder, first_new).err();
            }
        }
        if self.fault.is_none() {
            self.builder.end();
        }
        self.drain_output()
    }

    /// Returns the usage of an incomplete stream: the latest report plus one token per byte written since.
    pub fn usage(&self) -> Option<base::Usage> {
        self.tally.usage(false).map(|usage| usage.to_billable())
    }

    /// The counters in the upstream's usage that no reader knows.
    pub const fn unknown_counters(&self) -> &UnknownCounters {
        &self.unknown_counters
    }

    /// Bytes of text after the latest report, each of which [`Self::usage`] counts as a token.
    pub const fn unreported_bytes(&self) -> u64 {
        self.tally.unreported(false)
    }

    /// Returns the error that stopped the stream.
    pub const fn fault(&self) -> Option<&StreamReadError> {
        self.fault.as_ref()
    }

    fn read(&mut self, read: &Bytes) {
        let Self { frames, joiner, reader, builder, fault, unknown_counters, .. } = self;
        if fault.is_some() || builder.is_ended() {
            return;
        }
        let framed = frames.push(read, |message| {
            if fault.is_none() && !builder.is_ended() {
                let first_new = builder.events.len();
                let is_json = matches!(message.payload.trim_ascii_start(), [b'{' | b'[' | b'"', ..]);
                let joined = if is_json { joiner.join(message.payload) } else { Ok(None) };
                let read = joined.map_err(|_broken| StreamReadError::Malformed).and_then(|joined| {
                    let payload = joined.as_deref().unwrap_or(message.payload);
                    reader.read(&EventStreamMessage { payload, ..message }, builder)
                });
                if builder.is_stopped() && !matches!(reader, AdapterReader::Mapped(_)) {
                    unknown_counters.read(message.payload);
                }
                let checked = check_characters(joiner, builder, first_new);
                *fault = read.and(checked).err();
            }
        });
        if !framed && !builder.is_ended() {
            fault.get_or_insert(StreamReadError::Malformed);
        }
    }

    fn drain_output(&mut self) -> Bytes {
        let mut out = output_buffer(&self.builder.events);
        for event in self.builder.events.drain(..) {
            self.tally.add(&event);
            let decoded = match (&mut self.audio, &event) {
                (Some(audio), ChatEvent::Delta { delta: PartDelta::Text(text), .. }) => {
                    audio.push(text, &mut out)
                }
                (Some(audio), ChatEvent::Stop { .. }) => audio.finish(&mut out),
                (Some(_audio), _silent) => continue,
                (None, _any) => {
                    self.writer.write(&event, &mut out);
                    continue;
                }
            };
            if let Err(fault) = decoded {
                self.fault = Some(fault);
                break;
            }
        }
        out.into()
    }
}

/// Fails a response that stopped in the middle of a character, and removes its stop reason and end from the events at
/// `first_new` and later. Earlier events stay: with other read boundaries, they would have been sent already.
fn check_characters(
    joiner: &CharacterJoiner,
    builder: &mut EventBuilder,
    first_new: usize,
) -> Result<(), StreamReadError> {
    if !(builder.is_stopped() && joiner.is_incomplete_at(&[])) {
        return Ok(());
    }
    let is_final = |event: &mut ChatEvent| matches!(event, ChatEvent::Stop { .. } | ChatEvent::End);
    builder.events.extract_if(first_new.., is_final).for_each(drop);
    Err(StreamReadError::Malformed)
}

impl FrameSplitter {
    fn of(framing: MappedFraming, limit: usize) -> Self {
        match framing {
            MappedFraming::Sse => Self::Sse(sse::SseSplitter::new(limit)),
            MappedFraming::Ndjson | MappedFraming::Messages => Self::Lines(lines::LineSplitter::new(limit)),
            MappedFraming::JsonArray => Self::Array(array::JsonArraySplitter::new(limit)),
        }
    }

    /// Passes each complete message to `take`. Returns false on a framing error.
    fn push(&mut self, read: &Bytes, mut take: impl FnMut(EventStreamMessage<'_>)) -> bool {
        let mut plain = |payload: &[u8], failed| take(EventStreamMessage { kind: b"", failed, payload });
        match self {
            Self::Sse(splitter) => {
                let each = |event: &[u8]| {
                    let event = read_event(event);
                    plain(event.data.lines().join(&b'\n').trim_ascii(), event.kind == Some(b"error"));
                    EventAction::Drop
                };
                splitter.push(read, each, drop).is_ok()
            }
            Self::Lines(splitter) => splitter.push(read, |line| plain(line, false)).is_ok(),
            Self::Array(splitter) => splitter.push(read, |element| plain(element, false)).is_ok(),
            Self::Aws(splitter) => splitter.push(read, take).is_ok(),
        }
    }
}

impl AdapterReader {
    fn read(
        &mut self,
        message: &EventStreamMessage<'_>,
        builder: &mut EventBuilder,
    ) -> Result<(), StreamReadError> {
        match self {
            _any if message.payload.is_empty() && !message.failed => Ok(()),
            Self::Bedrock => bedrock::read_event(message, builder),
            Self::Cohere => cohere::read_event(&values::parse(message.payload)?, builder),
            Self::Ollama(reader) => reader.read(&values::parse(message.payload)?, builder),
            Self::Mapped(reader) => reader.read(message, builder),
        }
    }
}
