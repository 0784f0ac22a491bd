//! Rewrites the events of a client's stream.
//!
//! The module of each API says which strings of an event are deltas of which text, and where a text ends. All other
//! strings are inspected as whole texts.

mod anthropic;
mod chat;
mod gemini;
mod joiner;
mod open_texts;
mod reader;
mod responses;
mod template;
mod writer;

use base::Code;
use dialect::gemini::ResponseFraming;
use dialect::{ClientApi, ClientFormat};
use json::Edits;
use json::framing::sse::{SseData, read_event};
use json::index::{JsonIndex, Value, field_of, items_of};

use crate::error::{ContentError, Result};
use crate::prompt::hide_in_response;
use crate::text::DeltaEditor;
use crate::walk::{Walker, require_object};
use joiner::{JoinedRepeats, ValueJoiner};
use open_texts::{EventEdit, OpenTexts};
pub(crate) use reader::{Frame, FrameReader};
use writer::EventWriter;

/// Passes the texts of one stream to an editor, and writes the events with its changes.
pub(crate) struct EventRewriter<E: DeltaEditor> {
    pub(crate) hidden_prompt: Option<String>,
    format: ClientFormat,
    texts: OpenTexts<E::Open>,
    writer: EventWriter,
    joiner: ValueJoiner,
    index: JsonIndex,
    edits: Edits,
    has_ended: bool,
}

impl<E: DeltaEditor> EventRewriter<E> {
    pub(crate) fn new(format: ClientFormat) -> Self {
        Self {
            hidden_prompt: None,
            format,
            texts: OpenTexts::new(),
            writer: EventWriter::new(format),
            joiner: ValueJoiner::default(),
            index: JsonIndex::default(),
            edits: Edits::default(),
            has_ended: false,
        }
    }

    /// Appends the events that stand for `frame` to `out`. After an error, they hold the text that precedes its cause.
    pub(crate) fn rewrite(&mut self, frame: Frame<'_>, editor: &mut E, out: &mut Vec<u8>) -> Result<()> {
        if matches!(frame, Frame::End) {
            self.joiner.end();
        } else {
            self.write(frame, editor, out)?;
        }
        while let Some(event) = self.joiner.next_released(editor, &mut self.texts.moved) {
            self.write(Frame::Event(&event), editor, out)?;
        }
        if matches!(frame, Frame::End) { self.write(frame, editor, out) } else { Ok(()) }
    }

    fn write(&mut self, frame: Frame<'_>, editor: &mut E, out: &mut Vec<u8>) -> Result<()> {
        if self.has_ended {
            return Ok(());
        }
        self.texts.begin_event();
        self.edits.clear();
        let result = match frame {
            Frame::KeepAlive(bytes) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
            Frame::Event(element) if self.format.framing == ResponseFraming::Array => {
                self.payload([&[], element, &[]], editor, out)
            }
            Frame::Event(event) => self.sse_event(event, editor, out),
            Frame::End => self.flush(editor, out).map(|()| {
                self.writer.end(out);
                self.has_ended = true;
            }),
        };
        if result.is_err() {
            self.writer.add_events(self.texts.abandon_event(), out);
        }
        result
    }

    pub(crate) fn fail(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        self.has_ended = true;
        self.writer.fail(code, message, out);
    }

    fn sse_event(&mut self, event: &[u8], editor: &mut E, out: &mut Vec<u8>) -> Result<()> {
        let fields = read_event(event);
        match fields.data {
            SseData::One(data) if data.trim_ascii() == b"[DONE]" => {
                if self.joiner.delays_end(event) {
                    return Ok(());
                }
                self.flush(editor, out)?;
            }
            SseData::One(data) if !data.trim_ascii().is_empty() => {
                let start = data.as_ptr().addr() - event.as_ptr().addr();
                let before = event.get(..start);
                let after = event.get(start + data.len()..);
                return self.payload(
                    [before.unwrap_or_default(), data, after.unwrap_or_default()],
                    editor,
                    out,
                );
            }
            SseData::Many(lines) => {
                let name = fields.kind.map(|name| [b"event: ", name, b"\n"].concat()).unwrap_or_default();
                return self.payload(
                    [&[&name, &b"data: "[..]].concat(), &lines.join(&b' '), b"\n\n"],
                    editor,
                    out,
                );
            }
            SseData::Absent if !reader::has_only_sse_fields(event) => {
                return Err(ContentError::Uninspectable("the stream does not consist of server-sent events"));
            }
            SseData::One(_) | SseData::Absent => {}
        }
        out.extend_from_slice(event);
        Ok(())
    }

    /// Rewrites the JSON of an event, and keeps the bytes around it.
    fn payload(
        &mut self,
        [before, json, after]: [&[u8]; 3],
        editor: &mut E,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let root = require_object(self.index.parse(json)?)?;
        if editor.joins_values() && self.joiner.delays(self.format.api, root, [before, json, after])? {
            return Ok(());
        }
        editor.visit_event(root);
        let mut event = EventEdit { texts: &mut self.texts, editor, is_repeat: false };
        match self.format.api {
            ClientApi::Openai => chat::read(root, &mut event)?,
            ClientApi::Anthropic => anthropic::read(root, &mut event)?,
            ClientApi::Gemini => gemini::read(root, &mut event)?,
            ClientApi::Responses => responses::read(root, &mut event)?,
        }
        let is_repeat = event.is_repeat;
        let (handled, buffer) = self.texts.write_deltas(&mut self.edits);
        let editor = &mut JoinedRepeats { editor, joiner: &self.joiner };
        Walker { editor, edits: &mut self.edits, handled, buffer, changes: 0 }.response(root, is_repeat)?;
        self.writer.add_events(self.texts.take_tails(), out);
        if self.format.api == ClientApi::Responses {
            let [number, response] = root.fields(["sequence_number", "response"])?;
            self.writer.renumber(number, &mut self.edits);
            // A failed response repeats its unfinished texts, including what was held back.
            if self.texts.has_discarded
                && let Some(output) = field_of(response, "output")?
            {
                self.edits.replace(output.span(), "[]");
            }
            if let Some((response, prompt)) = response.zip(self.hidden_prompt.as_ref()) {
                hide_in_response(response, prompt, &mut self.edits);
            }
        }
        out.reserve(before.len() + json.len() + after.len() + writer::SPARE_BYTES);
        self.writer.separate(out);
        out.extend_from_slice(before);
        self.edits.write(json, out);
        out.extend_from_slice(after);
        Ok(())
    }

    fn flush(&mut self, editor: &mut E, out: &mut Vec<u8>) -> Result<()> {
        EventEdit { texts: &mut self.texts, editor, is_repeat: false }.close(|_key| true)?;
        self.writer.add_events(self.texts.take_tails(), out);
        Ok(())
    }
}

/// Reports a `delta` as unread if it has text outside its known members. Each piece of such text is inspected alone, so a
/// value that spans two is not seen.
fn report_unknown_delta(
    delta: Option<Value<'_>>,
    is_known: impl Fn(&str) -> bool,
    event: &mut EventEdit<'_, impl DeltaEditor>,
) -> Result<()> {
    let is_unknown = |delta: Value<'_>| {
        delta.has_text() || delta.members().any(|(key, value)| !is_known(&key) && holds_text(value))
    };
    if delta.is_some_and(is_unknown) { event.editor.unread(&|| None) } else { Ok(()) }
}

fn holds_text(value: Value<'_>) -> bool {
    value.has_text()
        || items_of(Some(value)).any(holds_text)
        || value.members().any(|(_key, inner)| holds_text(inner))
}
