//! Holds a stream's events until an external guard has seen their texts.
//!
//! Each event is read twice: on arrival to record its texts, and on release to write the approved texts in their place.

mod texts;

use std::{fmt, mem};

use base::Code;
use bytes::Bytes;
use dialect::ClientFormat;

use crate::error::{ContentError, Result};
use crate::listing::{Listing, Replacements};
use crate::stream::{EventRewriter, Frame, FrameReader};
use crate::text::{Text, common_prefix_len};
use texts::{ApprovedTexts, RecordedTexts};

/// The overlap grows by at most this many characters to begin at a word.
const MAX_WORD_CHARS: usize = 64;

/// When a [`StreamGate`] has its texts checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateMode {
    /// Once, at the end of the stream.
    Whole,
    /// Repeatedly. Tool arguments are still checked whole, and delay the events after them.
    Window {
        /// The new characters after which a check is due.
        chars: usize,
        /// The characters at the end of a text that are held back and checked again with the next window. The guard sees
        /// a value of up to this length whole before any of it is sent.
        overlap_chars: usize,
    },
}

/// Buffers a stream. Whenever it [is due](Self::is_due), the caller has its [texts](Self::texts) checked, and then
/// [releases](Self::release) or [fails](Self::fail) it before pushing more.
pub struct StreamGate {
    mode: GateMode,
    reader: FrameReader,
    buffer: EventBuffer,
    approved: ApprovedTexts,
    output: EventRewriter<ApprovedTexts>,
    /// The least overlap of the next release.
    holdback_chars: usize,
    is_finished: bool,
    status: Result<()>,
}

/// The events that wait for a check, and their texts.
struct EventBuffer {
    recorder: EventRewriter<RecordedTexts>,
    texts: RecordedTexts,
    events: Vec<Vec<u8>>,
    event_bytes: usize,
    max_bytes: usize,
    discarded_output: Vec<u8>,
}

impl StreamGate {
    /// Creates a gate. `max_bytes` limits the buffered events together with the stream's text so far.
    pub fn new(format: ClientFormat, mode: GateMode, max_bytes: usize) -> Self {
        let buffer = EventBuffer {
            recorder: EventRewriter::new(format),
            texts: RecordedTexts::new(mode),
            events: Vec::new(),
            event_bytes: 0,
            max_bytes,
            discarded_output: Vec::new(),
        };
        Self {
            mode,
            reader: FrameReader::new(format),
            buffer,
            approved: ApprovedTexts::new(mode),
            output: EventRewriter::new(format),
            holdback_chars: 0,
            is_finished: false,
            status: Ok(()),
        }
    }

    /// Buffers the next bytes, which may end anywhere. Only keep-alives are appended to `out`.
    ///
    /// # Errors
    /// [`ContentError`] if the stream is malformed or too large. Later calls fail too.
    pub fn push(&mut self, bytes: &Bytes, out: &mut Vec<u8>) -> Result<()> {
        self.status?;
        self.status = self.reader.push(bytes, |frame| self.buffer.add(frame, out));
        self.status
    }

    /// Ends the input, which makes the last check due.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub fn finish(&mut self) -> Result<()> {
        self.status?;
        self.is_finished = true;
        self.status = self.reader.finish(|frame| self.buffer.add(frame, &mut Vec::new()));
        self.status
    }

    /// Whether a window is full or the input has ended.
    pub fn is_due(&self) -> bool {
        match self.mode {
            GateMode::Whole => self.is_finished,
            GateMode::Window { chars, .. } => self.is_finished || self.buffer.texts.fills_window(chars),
        }
    }

    /// The texts that have not been released, in the form of [`list_texts`](crate::list_texts).
    pub fn texts(&self) -> Vec<Text> {
        self.listing().texts
    }

    /// [`Self::texts`] with the calls and media that have not been released.
    pub fn listing(&self) -> Listing {
        self.buffer.texts.list()
    }

    /// Raises the overlap of the next release to `chars`, at a guard's request.
    pub fn hold_back(&mut self, chars: usize) {
        self.holdback_chars = self.holdback_chars.max(chars);
    }

    /// Appends the buffered events to `out`. `changed` replaces [`Self::texts`] one for one. Log probabilities are kept
    /// only in a whole stream without changes.
    ///
    /// # Errors
    /// [`ContentError`] if `changed` has the wrong length. `out` must still be sent.
    pub fn release(&mut self, changed: Option<&[String]>, out: &mut Vec<u8>) -> Result<()> {
        self.status?;
        self.status = self.write_approved(changed, out);
        self.status
    }

    /// Appends the events that end the stream with an error. The buffered events are never sent.
    pub fn fail(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        self.output.fail(code, message, out);
    }

    fn write_approved(&mut self, changed: Option<&[String]>, out: &mut Vec<u8>) -> Result<()> {
        let listed = if changed.is_some() { self.texts() } else { Vec::new() };
        let replacements = Replacements::new(&listed, changed.unwrap_or_default())?;
        let overlap_chars = match self.mode {
            GateMode::Whole => 0,
            GateMode::Window { overlap_chars, .. } => overlap_chars.max(mem::take(&mut self.holdback_chars)),
        };
        self.approved.drops_tokens = self.mode != GateMode::Whole || !replacements.is_empty();
        self.buffer.texts.approve(&replacements, overlap_chars, &mut self.approved);
        out.reserve(mem::take(&mut self.buffer.event_bytes));
        for event in self.buffer.events.drain(..) {
            self.output.rewrite(Frame::Event(&event), &mut self.approved, out)?;
        }
        if self.is_finished { self.output.rewrite(Frame::End, &mut self.approved, out) } else { Ok(()) }
    }
}

impl fmt::Debug for StreamGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamGate").field("mode", &self.mode).finish_non_exhaustive()
    }
}

impl EventBuffer {
    fn add(&mut self, frame: Frame<'_>, out: &mut Vec<u8>) -> Result<()> {
        self.discarded_output.clear();
        self.recorder.rewrite(frame, &mut self.texts, &mut self.discarded_output)?;
        match frame {
            Frame::KeepAlive(bytes) => out.extend_from_slice(bytes),
            Frame::Event(event) => {
                self.event_bytes += event.len() + size_of::<Vec<u8>>();
                self.events.push(event.to_vec());
            }
            Frame::End => {}
        }
        if self.event_bytes + self.texts.retained_bytes + self.texts.calls.bytes > self.max_bytes {
            return Err(ContentError::TooLarge { limit: self.max_bytes });
        }
        Ok(())
    }
}

/// Returns the start of `checked` that can be sent, and the bytes of `original` that it stands for.
///
/// A change within the overlap may be of an incomplete value. Since a guard does not say where its changes are, all of
/// them then wait for the next window, with an overlap before the first as context.
fn releasable<'a>(original: &str, checked: &'a str, overlap_chars: usize) -> (&'a str, usize) {
    let (consumed, overlap) = split_overlap(original, overlap_chars);
    if let Some(released) = checked.strip_suffix(overlap) {
        return (released, consumed.len());
    }
    let unchanged = checked.get(..common_prefix_len(original, checked)).unwrap_or_default();
    let (released, _context) = split_overlap(unchanged, overlap_chars);
    (released, released.len())
}

fn split_overlap(text: &str, overlap_chars: usize) -> (&str, &str) {
    let Some(skipped) = overlap_chars.checked_sub(1) else { return (text, "") };
    let mut earlier = text.char_indices().rev().skip(skipped);
    let exact = earlier.next().map_or(0, |(offset, _char)| offset);
    let word = earlier.take(MAX_WORD_CHARS).find_map(|(offset, c)| {
        if c.is_whitespace() { Some(offset + c.len_utf8()) } else { (offset == 0).then_some(0) }
    });
    text.split_at_checked(word.unwrap_or(exact)).unwrap_or(("", text))
}
