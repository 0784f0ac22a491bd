//! Joins a value that a tool call interrupts, as in `ada@`, a call, and `example.com`.
//!
//! If the answer breaks off where a value may be incomplete, the following events wait until it goes on or ends. The
//! rest of a value then moves before the interruption, so the editor sees it whole. All other text keeps its place.

use std::collections::VecDeque;
use std::mem;

use dialect::ClientApi;
use json::Edits;
use json::index::{Value, field_of, items_of, number_of, text_of};

use crate::error::Result;
use crate::pdf::DocumentReader;
use crate::text::{DeltaEditor, TextEditor, TextKind, TextTraits, truncated};

/// At least this much of the answer before an interruption is searched for the start of a value.
const CONTEXT_BYTES: usize = 512;
/// Any word could begin an e-mail address, so after one only this many events wait, and a long call still streams.
const MAX_EVENTS_AFTER_WORD: usize = 128;
/// The limits on the events that wait after a word with a digit, `@` or `_`.
const MAX_EVENTS: usize = 4_096;
const MAX_EVENT_BYTES: usize = 1 << 20;
/// A value is not awaited across more interruptions, and no more joins are kept for repeats.
const MAX_BREAKS: usize = 16;

#[derive(Default)]
pub(super) struct ValueJoiner {
    /// The end of the answer so far.
    text: String,
    /// The offsets of the interruptions in `text`. Events wait while there is one.
    breaks: Vec<usize>,
    /// The length of `text` after the first waiting event, and when it was last searched.
    len_after_first: usize,
    searched: usize,
    waiting: Vec<Vec<u8>>,
    waiting_bytes: usize,
    /// Events that are read again. The first has been searched if `passes_next`.
    released: VecDeque<Vec<u8>>,
    passes_next: bool,
    /// The bytes of the coming deltas that have been moved.
    skipped: usize,
    is_over: bool,
    /// The deltas of several choices interleave, so they are not joined.
    has_choices: bool,
    /// The ends of texts with what they gained, and the starts of texts with the bytes that they lost.
    gains: Vec<(String, String)>,
    losses: Vec<(String, usize)>,
    buffer: String,
}

/// Moves the same text in the events that repeat an answer whole.
pub(super) struct JoinedRepeats<'a, E> {
    pub(super) editor: &'a mut E,
    pub(super) joiner: &'a ValueJoiner,
}

impl ValueJoiner {
    /// Reads an event. Returns whether it is kept until [`Self::next_released`] yields it.
    pub(super) fn delays(&mut self, api: ClientApi, root: Value<'_>, event: [&[u8]; 3]) -> Result<bool> {
        if mem::take(&mut self.passes_next) {
            return Ok(false);
        }
        match api {
            ClientApi::Openai | ClientApi::Gemini => self.read_choices(root)?,
            ClientApi::Anthropic | ClientApi::Responses => self.read_typed(root)?,
        }
        if self.breaks.is_empty() {
            return Ok(false);
        }
        if self.waiting.is_empty() {
            self.len_after_first = self.text.len();
        }
        self.waiting_bytes += root.raw().len();
        self.waiting.push(event.concat());
        Ok(true)
    }

    /// As [`Self::delays`], for the mark that ends a stream.
    pub(super) fn delays_end(&mut self, event: &[u8]) -> bool {
        self.end();
        self.waiting.extend(self.breaks.first().map(|_at| event.to_vec()));
        !self.breaks.is_empty()
    }

    pub(super) const fn end(&mut self) {
        self.is_over = true;
    }

    /// The next event that need not wait any longer. `moved` is set to the rest of the value that it interrupts.
    pub(super) fn next_released(&mut self, editor: &impl DeltaEditor, moved: &mut String) -> Option<Vec<u8>> {
        moved.clear();
        if let Some(&at) = self.breaks.first() {
            let is_complete = (self.is_over && self.released.is_empty()) || self.is_full(at);
            let has_grown = mem::replace(&mut self.searched, self.text.len()) < self.text.len();
            if self.has_choices {
                self.release(at, at, moved);
            } else if (has_grown || is_complete)
                && let Some(end) = editor.end_of_value_at(&self.text, at, is_complete)
            {
                self.release(at, end, moved);
            }
        }
        self.released.pop_front()
    }

    fn is_full(&self, at: usize) -> bool {
        let last_word = self.text.get(..at).and_then(|before| before.split_whitespace().next_back());
        let is_plain =
            !last_word.unwrap_or_default().contains(|c: char| c.is_ascii_digit() || matches!(c, '@' | '_'));
        self.waiting.len() >= if is_plain { MAX_EVENTS_AFTER_WORD } else { MAX_EVENTS }
            || self.waiting_bytes >= MAX_EVENT_BYTES
            || self.breaks.len() >= MAX_BREAKS
    }

    fn release(&mut self, at: usize, end: usize, moved: &mut String) {
        let part = |start, end| self.text.get(start..end).unwrap_or_default().to_owned();
        *moved = part(at, end);
        if end > at && self.gains.len() < MAX_BREAKS {
            self.gains.push((part(0, at), moved.clone()));
            let texts =
                self.breaks.iter().copied().zip(self.breaks.iter().copied().skip(1).chain([self.text.len()]));
            let shortened = texts.filter(|(start, _stop)| *start < end);
            self.losses.extend(shortened.map(|(start, stop)| (part(start, stop), stop.min(end) - start)));
        }
        self.text = part(end, self.len_after_first);
        self.skipped = end.saturating_sub(self.len_after_first);
        self.breaks.clear();
        (self.searched, self.waiting_bytes, self.passes_next) = (0, 0, true);
        self.waiting.drain(..).rev().for_each(|event| self.released.push_front(event));
    }

    fn read_choices(&mut self, root: Value<'_>) -> Result<()> {
        let [choices, candidates, error] = root.fields(["choices", "candidates", "error"])?;
        self.is_over |= error.is_some();
        for choice in items_of(choices.or(candidates)) {
            let [index, delta, content, reasons @ ..] =
                choice.fields(["index", "delta", "content", "finish_reason", "finishReason"])?;
            self.has_choices |= number_of(index) > 0;
            if let Some(delta) = delta {
                let [text, calls] = delta.fields(["content", "tool_calls"])?;
                self.add_text(text);
                for call in items_of(calls) {
                    if call.field("id")?.is_some_and(Value::has_text) {
                        self.add_break();
                    }
                }
            }
            for part in items_of(field_of(content, "parts")?) {
                match part.fields(["text", "thought"])? {
                    [text @ Some(_), thought] if !thought.is_some_and(Value::is_true) => self.add_text(text),
                    _other => self.add_break(),
                }
            }
            self.is_over |= reasons.into_iter().flatten().any(Value::has_text);
        }
        Ok(())
    }

    fn read_typed(&mut self, root: Value<'_>) -> Result<()> {
        let [name, delta, block] = root.fields(["type", "delta", "content_block"])?;
        match &*text_of(name) {
            "content_block_start" | "content_block_delta" => {
                self.add_text(field_of(delta.or(block), "text")?);
            }
            "response.output_text.delta" => self.add_text(delta),
            "content_block_stop" | "response.output_text.done" => self.add_break(),
            "message_delta"
            | "message_stop"
            | "error"
            | "response.completed"
            | "response.incomplete"
            | "response.failed" => self.end(),
            _other => {}
        }
        Ok(())
    }

    fn add_text(&mut self, value: Option<Value<'_>>) {
        let Some(value) = value.filter(|value| value.has_text()) else { return };
        let piece = value.decode(&mut self.buffer);
        let moved = piece.len().min(self.skipped);
        self.skipped -= moved;
        self.text.push_str(piece.get(moved..).unwrap_or(piece));
        if self.breaks.is_empty() && self.text.len() > 2 * CONTEXT_BYTES {
            self.text.drain(..truncated(&self.text, self.text.len() - CONTEXT_BYTES).len());
        }
    }

    fn add_break(&mut self) {
        if self.text.len() > self.breaks.last().copied().unwrap_or_default() {
            self.breaks.push(self.text.len());
        }
    }
}

impl<E: TextEditor> TextEditor for JoinedRepeats<'_, E> {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        let ValueJoiner { gains, losses, .. } = self.joiner;
        if gains.is_empty() || !traits.is_repeat || traits.kind != TextKind::Assistant {
            return self.editor.edit(text, traits);
        }
        let gain = gains.iter().find(|(end, _gained)| text.ends_with(end));
        // A text that is known whole has lost nothing, though it may begin like one that has.
        let loss = losses
            .iter()
            .find(|(start, _lost)| text.starts_with(start) && gain.is_none_or(|(end, _gained)| end != text));
        let kept = loss.and_then(|(_start, lost)| text.get(*lost..)).unwrap_or(text);
        let joined = [kept, gain.map_or("", |(_end, gained)| gained)].concat();
        Ok(self.editor.edit(&joined, traits)?.or(Some(joined)))
    }

    fn edit_in_place(&mut self, value: Value<'_>, traits: TextTraits, edits: &mut Edits) -> Result<bool> {
        self.editor.edit_in_place(value, traits, edits)
    }

    fn documents(&self) -> Option<&DocumentReader> {
        self.editor.documents()
    }

    fn unread(&mut self, image_url: &dyn Fn() -> Option<String>) -> Result<()> {
        self.editor.unread(image_url)
    }

    fn edits_echoes(&self) -> bool {
        self.editor.edits_echoes()
    }

    fn drops_tokens(&self) -> bool {
        self.editor.drops_tokens()
    }
}
