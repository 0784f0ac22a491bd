//! The texts of a gated stream before and after their check. Both passes over the events open the same texts in the same
//! order, so a text is identified by its number.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use json::index::Value;

use super::{GateMode, releasable};
use crate::error::Result;
use crate::listing::{Listing, Replacements, StreamedCalls};
use crate::pdf::DocumentReader;
use crate::text::{DeltaEditor, TextEditor, TextTraits, truncated};

/// The texts that wait for a check.
#[derive(Default)]
pub(super) struct RecordedTexts {
    /// The size of all texts so far. They are kept because later events may repeat them.
    pub(super) retained_bytes: usize,
    streamed: BTreeMap<usize, StreamedText>,
    opened: usize,
    /// The texts that came whole since the last check.
    whole: Vec<(String, TextTraits)>,
    /// Every complete text so far, and whether it is JSON.
    complete: BTreeSet<(String, bool)>,
    new_chars: usize,
    pub(super) calls: StreamedCalls,
    /// The images and unread parts since the last check.
    media: Listing,
    /// The most characters of one text that the last check left unreleased.
    held_chars: usize,
    open_json_texts: usize,
    has_windows: bool,
}

struct StreamedText {
    traits: TextTraits,
    original: String,
    /// The bytes of `original` that have been approved.
    consumed: usize,
    /// The deltas since the last check.
    deltas: usize,
    is_complete: bool,
}

/// The texts that may be sent.
#[derive(Default)]
pub(super) struct ApprovedTexts {
    pub(super) drops_tokens: bool,
    streamed: BTreeMap<usize, ApprovedText>,
    opened: usize,
    /// The replacements of those of [`RecordedTexts::complete`] that changed.
    changed: BTreeMap<(String, bool), String>,
    documents: DocumentReader,
    has_windows: bool,
}

#[derive(Default)]
struct ApprovedText {
    text: String,
    sent: usize,
    /// The buffered deltas over which the rest is spread.
    deltas: usize,
    is_changed: bool,
}

impl RecordedTexts {
    pub(super) fn new(mode: GateMode) -> Self {
        Self { has_windows: mode != GateMode::Whole, ..Self::default() }
    }

    /// A window grows with the text that is checked again, so that the total stays linear.
    pub(super) fn fills_window(&self, chars: usize) -> bool {
        self.open_json_texts == 0 && self.new_chars >= chars.max(self.held_chars / 4).max(1)
    }

    pub(super) fn list(&self) -> Listing {
        let mut list = Listing::default();
        (list.calls, list.images, list.unread) =
            (self.calls.unchecked(), self.media.images.clone(), self.media.unread.clone());
        self.streamed.values().for_each(|text| list.add(text.pending(), text.traits));
        self.whole.iter().for_each(|(text, traits)| list.add(text, *traits));
        list
    }

    /// Moves the checked texts to `approved`, except for the overlap of those that go on.
    pub(super) fn approve(
        &mut self,
        replacements: &Replacements<'_>,
        overlap_chars: usize,
        approved: &mut ApprovedTexts,
    ) {
        for (text, traits) in self.whole.drain(..) {
            if let Some(changed) = replacements.apply(&text, traits) {
                approved.changed.insert((text, traits.is_json), changed);
            }
        }
        self.streamed.retain(|number, text| {
            let target = approved.streamed.entry(*number).or_default();
            let changed = replacements.apply(text.pending(), text.traits);
            let checked = changed.as_deref().unwrap_or_else(|| text.pending());
            let (released, consumed) =
                releasable(text.pending(), checked, if text.is_complete { 0 } else { overlap_chars });
            target.text.push_str(released);
            target.deltas = mem::take(&mut text.deltas);
            text.consumed += consumed;
            if text.is_complete && target.text != text.original {
                target.is_changed = true;
                approved
                    .changed
                    .insert((mem::take(&mut text.original), text.traits.is_json), target.text.clone());
            }
            !text.is_complete
        });
        self.new_chars = 0;
        self.calls.mark_checked();
        self.media = Listing::default();
        self.held_chars =
            self.streamed.values().map(|text| text.pending().chars().count()).max().unwrap_or_default();
    }
}

impl StreamedText {
    fn pending(&self) -> &str {
        self.original.get(self.consumed..).unwrap_or_default()
    }
}

impl TextEditor for RecordedTexts {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        if self.complete.insert((text.to_owned(), traits.is_json)) {
            self.retained_bytes += text.len() + size_of::<String>();
            self.new_chars += text.chars().count();
            self.whole.push((text.to_owned(), traits));
        }
        Ok(None)
    }

    fn documents(&self) -> Option<&DocumentReader> {
        self.media.documents()
    }

    fn unread(&mut self, image_url: &dyn Fn() -> Option<String>) -> Result<()> {
        self.media.unread(image_url)
    }
}

impl DeltaEditor for RecordedTexts {
    type Open = usize;

    fn open(&mut self, traits: TextTraits, _flushed: String) -> usize {
        self.opened += 1;
        self.open_json_texts += usize::from(traits.is_json);
        self.retained_bytes += size_of::<StreamedText>();
        let text =
            StreamedText { traits, original: String::new(), consumed: 0, deltas: 0, is_complete: false };
        self.streamed.insert(self.opened, text);
        self.opened
    }

    fn push(&mut self, number: &mut usize, piece: &str, _out: &mut String) -> Result<()> {
        if let Some(text) = self.streamed.get_mut(number) {
            text.original.push_str(piece);
            text.deltas += 1;
            self.retained_bytes += piece.len();
            self.new_chars += if text.traits.is_repeat { 0 } else { piece.chars().count() };
        }
        Ok(())
    }

    fn close(&mut self, number: usize, _out: &mut String) -> Result<bool> {
        if let Some(text) = self.streamed.get_mut(&number) {
            text.is_complete = true;
            self.open_json_texts -= usize::from(text.traits.is_json);
            self.complete.insert((text.original.clone(), text.traits.is_json));
        }
        Ok(false)
    }

    fn visit_event(&mut self, event: Value<'_>) {
        self.calls.read(event);
    }

    fn holds_tails(&self) -> bool {
        self.has_windows
    }
}

impl ApprovedTexts {
    pub(super) fn new(mode: GateMode) -> Self {
        Self { has_windows: mode != GateMode::Whole, ..Self::default() }
    }
}

impl TextEditor for ApprovedTexts {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        Ok(self.changed.get(&(text.to_owned(), traits.is_json)).cloned())
    }

    fn documents(&self) -> Option<&DocumentReader> {
        (!self.changed.is_empty()).then_some(&self.documents)
    }

    fn drops_tokens(&self) -> bool {
        self.drops_tokens
    }
}

impl DeltaEditor for ApprovedTexts {
    type Open = usize;

    fn open(&mut self, _traits: TextTraits, _flushed: String) -> usize {
        self.opened += 1;
        self.opened
    }

    /// A delta keeps its length, except that the last one takes the rest.
    fn push(&mut self, number: &mut usize, piece: &str, out: &mut String) -> Result<()> {
        if let Some(text) = self.streamed.get_mut(number) {
            text.deltas = text.deltas.saturating_sub(1);
            text.send(if text.deltas == 0 { usize::MAX } else { piece.len() }, out);
        }
        Ok(())
    }

    fn close(&mut self, number: usize, out: &mut String) -> Result<bool> {
        let mut text = self.streamed.remove(&number).unwrap_or_default();
        text.send(usize::MAX, out);
        Ok(text.is_changed)
    }

    fn holds_tails(&self) -> bool {
        self.has_windows
    }
}

impl ApprovedText {
    fn send(&mut self, max_bytes: usize, out: &mut String) {
        let next = truncated(self.text.get(self.sent..).unwrap_or_default(), max_bytes);
        out.push_str(next);
        self.sent += next.len();
    }
}
