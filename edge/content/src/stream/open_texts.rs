//! Tracks the texts of a stream that have begun and not ended, and the deltas of the current event.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;

use json::Edits;
use json::index::Value;

use super::template::{DeltaTemplate, Tail};
use crate::error::{ContentError, Result};
use crate::limits::MAX_OPEN_TEXTS;
use crate::text::{DeltaEditor, TextKind, TextTraits, voided_signature};

/// Identifies a text of a stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TextKey {
    /// The index of the choice, block or output item.
    pub(super) group: u64,
    pub(super) field: Field,
    /// Distinguishes the group's texts of one field, such as its tool calls.
    pub(super) index: u64,
}

/// The kind of field whose deltas form a text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    /// One of several numbered parts of reasoning.
    ReasoningPart,
    Reasoning,
    Text,
    Refusal,
    Transcript,
    /// A tool's input in JSON.
    Arguments,
    /// A tool's input as plain text.
    ToolInput,
}

pub(super) struct OpenTexts<T> {
    /// The highest group that has had a text.
    pub(super) last_group: Option<u64>,
    /// Whether the current event starts a block, so that its deltas cannot be sent without it.
    pub(super) starts_block: bool,
    /// Whether the stream failed in the middle of a text.
    pub(super) has_discarded: bool,
    /// The rest of a value that the current event interrupts, which is added to the answer before that ends.
    pub(super) moved: String,
    /// The bytes of the coming deltas of the answer that have been moved.
    skipped: usize,
    /// The event's signatures of changed reasoning, and their replacements.
    voided: Vec<(Range<usize>, String)>,
    open: Vec<OpenText<T>>,
    /// The flushed tails of texts that may continue.
    interrupted: BTreeMap<TextKey, String>,
    /// The groups with changed reasoning that has not been signed.
    changed_reasoning: BTreeSet<u64>,
    deltas: Vec<Delta>,
    /// The new texts of `deltas`.
    released: String,
    tails: Vec<Tail>,
    /// The offsets of the strings that are not inspected as whole texts.
    handled: Vec<usize>,
    buffer: String,
}

struct OpenText<T> {
    key: TextKey,
    state: T,
    template: DeltaTemplate,
}

struct Delta {
    key: TextKey,
    span: Range<usize>,
    released: Range<usize>,
    is_changed: bool,
    /// The text's template, if the text has ended.
    template: Option<DeltaTemplate>,
}

/// The operations with which an API's module describes one event.
pub(super) struct EventEdit<'a, E: DeltaEditor> {
    pub(super) texts: &'a mut OpenTexts<E::Open>,
    pub(super) editor: &'a mut E,
    /// Whether the texts that follow repeat others.
    pub(super) is_repeat: bool,
}

impl Field {
    pub(super) const fn of(self, group: u64, index: u64) -> TextKey {
        TextKey { group, field: self, index }
    }

    pub(super) const fn kind(self) -> TextKind {
        match self {
            Self::ReasoningPart | Self::Reasoning => TextKind::Reasoning,
            Self::Text | Self::Refusal | Self::Transcript => TextKind::Assistant,
            Self::Arguments | Self::ToolInput => TextKind::ToolArguments,
        }
    }
}

impl<T> OpenTexts<T> {
    pub(super) const fn new() -> Self {
        Self {
            last_group: None,
            starts_block: false,
            has_discarded: false,
            moved: String::new(),
            skipped: 0,
            voided: Vec::new(),
            open: Vec::new(),
            interrupted: BTreeMap::new(),
            changed_reasoning: BTreeSet::new(),
            deltas: Vec::new(),
            released: String::new(),
            tails: Vec::new(),
            handled: Vec::new(),
            buffer: String::new(),
        }
    }

    pub(super) fn begin_event(&mut self) {
        self.starts_block = false;
        self.deltas.clear();
        self.released.clear();
        self.handled.clear();
    }

    /// The keys of the open texts, oldest first.
    pub(super) fn keys(&self) -> impl DoubleEndedIterator<Item = TextKey> {
        self.open.iter().map(|text| text.key)
    }

    /// Exempts a string that is not text from inspection.
    pub(super) fn skip(&mut self, value: Option<Value<'_>>) {
        self.handled.extend(value.map(|value| value.span().start));
    }

    /// Drops what is held back when the stream fails, since it may be most of a value.
    pub(super) fn discard(&mut self) {
        self.has_discarded |= !self.open.is_empty();
        self.open.clear();
    }

    /// Adds the edits of the event's deltas. Returns the sorted offsets of the handled strings, and a spare buffer.
    pub(super) fn write_deltas(&mut self, edits: &mut Edits) -> (&[usize], &mut String) {
        for delta in self.deltas.iter().filter(|delta| delta.is_changed) {
            edits.replace_with_string(
                delta.span.clone(),
                self.released.get(delta.released.clone()).unwrap_or_default(),
            );
        }
        self.voided.drain(..).for_each(|(span, voided)| edits.replace_with_string(span, &voided));
        self.handled.sort_unstable();
        (&self.handled, &mut self.buffer)
    }

    /// The ends of the texts that the event closed without having a delta for them.
    pub(super) fn take_tails(&mut self) -> Vec<Tail> {
        mem::take(&mut self.tails)
    }

    /// The text that was released from an event that is not sent. Tool calls are left out: the event may have their names.
    pub(super) fn abandon_event(&mut self) -> Vec<Tail> {
        let mut tails = self.take_tails();
        for Delta { key, released, template, .. } in self.deltas.drain(..) {
            let of_open = || self.open.iter().find(|text| text.key == key).map(|text| text.template.clone());
            if !self.starts_block
                && key.field.kind() != TextKind::ToolArguments
                && let Some(text) = self.released.get(released).filter(|text| !text.is_empty())
                && let Some(template) = template.or_else(of_open)
            {
                tails.push(Tail { template, text: text.to_owned() });
            }
        }
        tails
    }

    /// Appends `tail` to the text's last delta in this event, or else gives it an event.
    fn place_tail(&mut self, key: TextKey, template: DeltaTemplate, tail: &str) {
        let mut last = None;
        for delta in self.deltas.iter_mut().filter(|delta| delta.key == key && delta.template.is_none()) {
            delta.template = Some(template.clone());
            last = Some(delta);
        }
        match last {
            _any if tail.is_empty() => {}
            Some(delta) => {
                let start = self.released.len();
                self.released.extend_from_within(delta.released.clone());
                self.released.push_str(tail);
                delta.released = start..self.released.len();
                delta.is_changed = true;
            }
            None => self.tails.push(Tail { template, text: tail.to_owned() }),
        }
    }
}

impl<E: DeltaEditor> EventEdit<'_, E> {
    /// Treats `value` as the next piece of a text, unless it is empty or not a string.
    pub(super) fn delta(
        &mut self,
        key: TextKey,
        value: Option<Value<'_>>,
        template: impl FnOnce() -> Result<DeltaTemplate>,
    ) -> Result<()> {
        let Some(value) = value.filter(|value| value.has_text()) else { return Ok(()) };
        if self.texts.deltas.len() >= MAX_OPEN_TEXTS {
            return Err(ContentError::Uninspectable("an event has more than 1,024 deltas"));
        }
        if self.texts.keys().all(|open| open != key) {
            self.open(key, template()?)?;
        }
        let OpenTexts { open, deltas, released, handled, buffer, skipped, .. } = &mut *self.texts;
        let Some(text) = open.iter_mut().find(|text| text.key == key) else { return Ok(()) };
        let piece = value.decode(buffer);
        let start = released.len();
        let moved = if key.field == Field::Text { piece.len().min(*skipped) } else { 0 };
        *skipped -= moved;
        let result = self.editor.push(&mut text.state, piece.get(moved..).unwrap_or(piece), released);
        let is_changed = released.get(start..) != Some(piece);
        deltas.push(Delta {
            key,
            span: value.span(),
            released: start..released.len(),
            is_changed,
            template: None,
        });
        handled.push(value.span().start);
        result
    }

    /// Ends the selected texts.
    pub(super) fn close(&mut self, selects: impl Fn(TextKey) -> bool) -> Result<()> {
        self.flush(selects, false)
    }

    /// Ends the selected texts because another begins, in an API that has no event for that. If one continues after all,
    /// a value that spans the interruption and was not joined is still found, though its start has been sent.
    pub(super) fn interrupt(&mut self, selects: impl Fn(TextKey) -> bool) -> Result<()> {
        self.flush(selects, true)
    }

    /// Ends a group's reasoning at its signature, and voids that if it covers changed text.
    pub(super) fn sign(&mut self, group: u64, signature: Option<Value<'_>>) -> Result<()> {
        let Some(signature) = signature.filter(|signature| signature.has_text()) else { return Ok(()) };
        self.close(|key| key.group == group && key.field.kind() == TextKind::Reasoning)?;
        if self.texts.changed_reasoning.remove(&group)
            && let Some(voided) = voided_signature(&signature.text())
        {
            self.texts.voided.push((signature.span(), voided.to_owned()));
        }
        Ok(())
    }

    fn open(&mut self, key: TextKey, template: DeltaTemplate) -> Result<()> {
        let texts = &mut *self.texts;
        if texts.open.len() + texts.interrupted.len() + texts.changed_reasoning.len() >= MAX_OPEN_TEXTS {
            return Err(ContentError::Uninspectable("the stream has more than 1,024 unfinished texts"));
        }
        let traits = TextTraits {
            is_json: key.field == Field::Arguments,
            is_repeat: self.is_repeat,
            ..TextTraits::plain(key.field.kind())
        };
        let state = self.editor.open(traits, texts.interrupted.remove(&key).unwrap_or_default());
        texts.open.push(OpenText { key, state, template });
        texts.last_group = texts.last_group.max(Some(key.group));
        Ok(())
    }

    fn flush(&mut self, selects: impl Fn(TextKey) -> bool, may_continue: bool) -> Result<()> {
        while let Some(position) = self.texts.open.iter().position(|text| selects(text.key)) {
            let OpenText { key, mut state, template } = self.texts.open.remove(position);
            let mut tail = String::new();
            let is_joined = key.field == Field::Text && !self.texts.moved.is_empty();
            if is_joined {
                self.texts.skipped = self.texts.moved.len();
                self.editor.push(&mut state, &mem::take(&mut self.texts.moved), &mut tail)?;
            }
            let is_changed = self.editor.close(state, &mut tail);
            self.texts.place_tail(key, template, &tail);
            if is_changed? && key.field.kind() == TextKind::Reasoning {
                self.texts.changed_reasoning.insert(key.group);
            }
            if may_continue && !is_joined && !tail.is_empty() {
                self.texts.interrupted.insert(key, tail);
            }
        }
        Ok(())
    }
}
