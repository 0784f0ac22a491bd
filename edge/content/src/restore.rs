//! Puts the values of a request's placeholders back into its response.
//!
//! Reasoning keeps its placeholders: it returns to the model as it is, under a signature that must still match.

use std::sync::Arc;
use std::{fmt, mem};

use base::Code;
use bytes::Bytes;
use dialect::ClientFormat;
use guardrails::{Placeholders, ValueFilter};
use json::index::Value;
use json::{Edits, IndexedJson};

use crate::error::{ContentError, Result};
use crate::limits::MAX_RESTORED_BYTES;
use crate::listing::edit_listed;
use crate::stream::{EventRewriter, FrameReader};
use crate::text::{DeltaEditor, TextEditor, TextKind, TextTraits, starts_as_json};
use crate::walk::{BodyKind, edit_body, edit_indexed};

/// Restores values in a stream, however its events split their placeholders. It holds back only the start of one.
pub struct StreamRestorer {
    reader: FrameReader,
    rewriter: EventRewriter<Restorer>,
    restorer: Restorer,
}

struct Restorer {
    placeholders: Arc<Placeholders>,
    restored_bytes: usize,
}

/// A text that is being restored.
struct RestoredText {
    is_reasoning: bool,
    /// Whether values need JSON's escapes. `None` for an answer that is blank so far.
    is_json: Option<bool>,
    held: String,
}

struct KnownValues<'a> {
    placeholders: &'a Placeholders,
    /// `None` if any text may have a value.
    filter: Option<ValueFilter<'a>>,
}

/// Returns a body with the values of its placeholders, or `None` if it has none.
///
/// # Errors
/// [`ContentError`] if the body cannot be read, or the values exceed [`MAX_RESTORED_BYTES`].
pub fn restore_body(kind: BodyKind, body: &[u8], placeholders: &Arc<Placeholders>) -> Result<Option<Bytes>> {
    edit_body(kind, body, &mut Restorer { placeholders: Arc::clone(placeholders), restored_bytes: 0 })
}

/// Applies [`Placeholders::mask_known`] to the answers, calls and tool results of a request, in which restored values
/// return. Other texts stay as they are, so that a new value does not change the start of a cached prompt.
///
/// # Errors
/// [`ContentError::Uninspectable`].
pub fn mask_known_values(kind: BodyKind, json: &IndexedJson, placeholders: &Placeholders) -> Result<Edits> {
    edit_indexed(kind, json, &mut KnownValues { placeholders, filter: placeholders.known_filter() })
}

impl StreamRestorer {
    /// Begins a stream.
    pub fn new(format: ClientFormat, placeholders: Arc<Placeholders>) -> Self {
        let restorer = Restorer { placeholders, restored_bytes: 0 };
        Self { reader: FrameReader::new(format), rewriter: EventRewriter::new(format), restorer }
    }

    /// Takes the next bytes, or `None` at the end, and appends the client's events to `out`.
    ///
    /// # Errors
    /// [`ContentError`] if the stream cannot be restored. `out` then ends with an error event.
    pub fn push(&mut self, bytes: Option<&Bytes>, out: &mut Vec<u8>) -> Result<()> {
        let Self { reader, rewriter, restorer } = self;
        let result = match bytes {
            Some(bytes) => reader.push(bytes, |frame| rewriter.rewrite(frame, restorer, out)),
            None => reader.finish(|frame| rewriter.rewrite(frame, restorer, out)),
        };
        result.inspect_err(|error| {
            rewriter.fail(
                Code::GuardrailBlocked,
                &format!("Masked values cannot be restored, because {error}."),
                out,
            );
        })
    }
}

impl fmt::Debug for StreamRestorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamRestorer").finish_non_exhaustive()
    }
}

impl TextEditor for Restorer {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        if traits.kind == TextKind::Reasoning || self.placeholders.find(text, 0).is_none() {
            return Ok(None);
        }
        let mut open = self.open(traits, String::new());
        let mut restored = String::new();
        self.push(&mut open, text, &mut restored)?;
        Ok(Some(restored + &open.held))
    }

    fn edits_echoes(&self) -> bool {
        true
    }
}

impl DeltaEditor for Restorer {
    type Open = RestoredText;

    fn open(&mut self, traits: TextTraits, _flushed: String) -> RestoredText {
        let is_json = (traits.is_json || traits.kind != TextKind::Assistant).then_some(traits.is_json);
        RestoredText { is_reasoning: traits.kind == TextKind::Reasoning, is_json, held: String::new() }
    }

    fn push(&mut self, text: &mut RestoredText, piece: &str, out: &mut String) -> Result<()> {
        if text.is_reasoning {
            out.push_str(piece);
            return Ok(());
        }
        text.is_json = text.is_json.or_else(|| starts_as_json(piece));
        text.held.push_str(piece);
        let mut copied = 0;
        while let Some((place, value)) = self.placeholders.find(&text.held, copied) {
            self.restored_bytes += value.len();
            if self.restored_bytes > MAX_RESTORED_BYTES {
                return Err(ContentError::TooLarge { limit: MAX_RESTORED_BYTES });
            }
            let quoted = (text.is_json == Some(true)).then(|| json::quoted(value));
            let escaped = quoted.as_ref().and_then(|quoted| quoted.get(1..quoted.len() - 1));
            let before = text.held.get(mem::replace(&mut copied, place.end)..place.start);
            out.extend([before.unwrap_or_default(), escaped.unwrap_or(value)]);
        }
        text.held.drain(..copied);
        out.push_str(text.held.drain(..self.placeholders.incomplete_start(&text.held)).as_str());
        Ok(())
    }

    /// Only a change of reasoning matters to the caller.
    fn close(&mut self, text: RestoredText, out: &mut String) -> Result<bool> {
        out.push_str(&text.held);
        Ok(false)
    }

    fn joins_values(&self) -> bool {
        true
    }

    fn end_of_value_at(&self, text: &str, at: usize, is_complete: bool) -> Option<usize> {
        let start = self.placeholders.incomplete_start(text.get(..at).unwrap_or_default());
        match self.placeholders.find(text, start) {
            Some((place, _value)) if place.start < at => Some(place.end.max(at)),
            _none => (is_complete || self.placeholders.incomplete_start(text) >= at).then_some(at),
        }
    }
}

impl KnownValues<'_> {
    fn may_change(&self, written: &str, traits: TextTraits) -> bool {
        matches!(traits.kind, TextKind::Assistant | TextKind::ToolArguments | TextKind::ToolResult)
            && self.filter.as_ref().is_none_or(|filter| filter.may_match(written))
    }
}

impl TextEditor for KnownValues<'_> {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        let edit = || edit_listed(text, traits, &mut |text| self.placeholders.mask_known(text));
        Ok(self.may_change(text, traits).then(edit).flatten())
    }

    fn edit_string(
        &mut self,
        string: Value<'_>,
        traits: TextTraits,
        _edits: &mut Edits,
    ) -> Result<Option<bool>> {
        Ok((!self.may_change(string.raw(), traits)).then_some(false))
    }
}
