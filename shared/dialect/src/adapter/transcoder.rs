//! An adapted API's stream as chunks of a chat completion, as it comes. The end mark is written only where the API said that
//! the answer is whole.

use bytes::Bytes;
use wire::catalog::mapping::Framing;

use super::sound::Decoder;
use super::{Adapter, json, responses};
use crate::canon::{Delta, Event, Sequence, Tally};
use crate::framing::eventstream::Message;
use crate::framing::sse::{Judged, read_event};
use crate::framing::{array, eventstream, lines, sse};
use crate::openai::StreamFault;
use crate::openai::chat::{Stamp, Writer};
use crate::{bedrock, cohere, mapped, ollama};

/// Transcodes one stream.
#[derive(Debug)]
pub struct Transcoder {
    frames: Frames,
    reader: Reader,
    said: Sequence,
    tally: Tally,
    writer: Writer,
    /// Where the text is a recording, and no chunks are written.
    sound: Option<Decoder>,
    fault: Option<StreamFault>,
}

#[derive(Debug)]
enum Frames {
    Sse(sse::Splitter),
    Lines(lines::Splitter),
    Array(array::Splitter),
    Aws(eventstream::Splitter),
}

#[derive(Debug)]
enum Reader {
    Responses(responses::Reader),
    Bedrock,
    Mapped(mapped::Reader),
    Cohere,
    Ollama(ollama::Reader),
}

impl Transcoder {
    /// Of the answer to a call for a stream; `limit` bounds an event in bytes. `None` when it is a whole answer: the API has
    /// no streams, or they are no JSON and the answer is `labelled_json`.
    #[must_use]
    pub fn new(adapter: &Adapter, labelled_json: bool, stamp: &Stamp<'_>, limit: usize) -> Option<Self> {
        let (frames, reader) = match adapter {
            Adapter::Responses => {
                (Frames::of(Framing::Sse, limit), Reader::Responses(responses::Reader::default()))
            }
            Adapter::Bedrock => (Frames::Aws(eventstream::Splitter::new(limit)), Reader::Bedrock),
            Adapter::Cohere => (Frames::of(Framing::Sse, limit), Reader::Cohere),
            Adapter::Ollama => {
                (Frames::of(Framing::Ndjson, limit), Reader::Ollama(ollama::Reader::new(stamp.id)))
            }
            Adapter::Mapped(mapping) => (
                Frames::of(mapping.stream.as_ref()?.framing, limit),
                Reader::Mapped(mapped::Reader::new(mapping)),
            ),
        };
        let whole = labelled_json && matches!(frames, Frames::Sse(_) | Frames::Aws(_));
        (!whole).then(|| Self {
            frames,
            reader,
            said: Sequence::default(),
            tally: Tally::default(),
            writer: Writer::new(stamp, true),
            sound: None,
            fault: None,
        })
    }

    /// The same for speech: it gives the recording's bytes, not chunks.
    #[must_use]
    pub fn of_sound(self) -> Self {
        Self { sound: Some(Decoder::default()), ..self }
    }

    /// Whether the API said why the answer ended.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.said.is_stopped() && self.fault.is_none()
    }

    /// The whole chunks that the next bytes come to, up to a [fault](Self::fault).
    pub fn push(&mut self, read: &Bytes) -> Bytes {
        self.read(read);
        self.written()
    }

    /// The last chunks. `in_order`: the body ended as HTTP has it end, and did not break off.
    pub fn close(&mut self, in_order: bool) -> Bytes {
        if in_order {
            // The last event may lack its line ends.
            if !matches!(self.frames, Frames::Aws(_)) {
                self.read(&Bytes::from_static(b"\n\n"));
            }
            let closed = !matches!(&self.frames, Frames::Array(array) if array.close().is_err());
            if let (Reader::Mapped(reader), true, None) = (&self.reader, closed, &self.fault) {
                reader.body_ended(&mut self.said);
            }
        }
        if self.fault.is_none() {
            self.said.end();
        }
        self.written()
    }

    /// Of a stream that has not ended well: the latest report, and a token for each byte written since.
    #[must_use]
    pub fn usage(&self) -> Option<base::Usage> {
        self.tally.usage(false)
    }

    /// Bytes of text after the latest report, each of which [`Self::usage`] counts as a token.
    #[must_use]
    pub const fn unreported_bytes(&self) -> u64 {
        self.tally.unreported(false)
    }

    /// Why nothing more is read.
    #[must_use]
    pub const fn fault(&self) -> Option<&StreamFault> {
        self.fault.as_ref()
    }

    fn read(&mut self, read: &Bytes) {
        let Self { frames, reader, said, fault, .. } = self;
        if fault.is_some() || said.is_ended() {
            return;
        }
        let framed = frames.push(read, |message| {
            if fault.is_none() && !said.is_ended() {
                *fault = reader.read(&message, said).err();
            }
        });
        if !framed && !said.is_ended() {
            fault.get_or_insert(StreamFault::Malformed);
        }
    }

    fn written(&mut self) -> Bytes {
        let mut out = Vec::new();
        for event in self.said.events.drain(..) {
            self.tally.add(&event);
            let decoded = match (&mut self.sound, &event) {
                (Some(sound), Event::Piece { delta: Delta::Text(text), .. }) => sound.push(text, &mut out),
                (Some(sound), Event::Stop { .. }) => sound.finish(&mut out),
                (Some(_sound), _silent) => continue,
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

impl Frames {
    fn of(framing: Framing, limit: usize) -> Self {
        match framing {
            Framing::Sse => Self::Sse(sse::Splitter::new(limit)),
            Framing::Ndjson | Framing::Messages => Self::Lines(lines::Splitter::new(limit)),
            Framing::JsonArray => Self::Array(array::Splitter::new(limit)),
        }
    }

    /// Whether the framing holds.
    fn push(&mut self, read: &Bytes, mut take: impl FnMut(Message<'_>)) -> bool {
        let mut plain = |payload: &[u8], failed| take(Message { kind: b"", failed, payload });
        match self {
            Self::Sse(splitter) => {
                let each = |event: &[u8]| {
                    let event = read_event(event);
                    plain(event.data.lines().join(&b'\n').trim_ascii(), event.kind == Some(b"error"));
                    Judged::Drop
                };
                splitter.push(read, each, drop).is_ok()
            }
            Self::Lines(splitter) => splitter.push(read, |line| plain(line, false)).is_ok(),
            Self::Array(splitter) => splitter.push(read, |element| plain(element, false)).is_ok(),
            Self::Aws(splitter) => splitter.push(read, take).is_ok(),
        }
    }
}

impl Reader {
    fn read(&mut self, message: &Message<'_>, said: &mut Sequence) -> Result<(), StreamFault> {
        match self {
            _any if message.payload.is_empty() && !message.failed => Ok(()),
            Self::Responses(reader) => reader.read(&json::parse(message.payload)?, said),
            Self::Bedrock => bedrock::read_event(message, said),
            Self::Cohere => cohere::read_event(&json::parse(message.payload)?, said),
            Self::Ollama(reader) => reader.read(&json::parse(message.payload)?, said),
            Self::Mapped(reader) => reader.read(message, said),
        }
    }
}
