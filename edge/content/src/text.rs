//! Texts, and the interface between the code that finds them and the code that reads or changes them.

use std::fmt;

use dialect::canon::signature;
use json::Edits;
use json::index::Value;

use crate::error::Result;
use crate::escapes::looks_like_json;
use crate::pdf::DocumentReader;
use crate::unique_keys::{with_unique_keys_after_change, with_unique_keys_if_json};

/// Replaces a blocked text in a conversation's history.
pub const BLOCKED_NOTICE: &str = "[This content was withheld by a guardrail.]";

/// The top-level field of a request that holds a text, and the position in its list. Displayed as `messages[2]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Empty in a response, and for an unknown field, whose name may be sensitive.
    pub field: &'static str,
    /// `None` unless the field is a list.
    pub index: Option<usize>,
}

/// A decoded text of a request or response. `Debug` shows only its kind and length.
#[derive(Clone, PartialEq, Eq)]
pub struct Text {
    /// The text's role in the conversation.
    pub kind: TextKind,
    /// The text.
    pub text: String,
}

/// The role of a text in a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum TextKind {
    /// System and developer instructions.
    System,
    /// A user's message or document, or the input of an operation other than chat.
    User,
    /// The model's output, with its refusals and citations.
    Assistant,
    /// The model's reasoning.
    Reasoning,
    /// The arguments of a tool call.
    ToolArguments,
    /// The result of a tool call.
    ToolResult,
    /// Prose in a tool definition, a schema or another setting. It is not logged.
    ToolDefinition,
    /// An error message, or the value of an unknown request field.
    Other,
}

/// The properties that a text has from its place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TextTraits {
    pub(crate) kind: TextKind,
    /// Whether the text is meant to be JSON. If it is valid, an edit must keep it so.
    pub(crate) is_json: bool,
    /// Whether the text is one text to the model, but may be JSON and have its escape sequences. With `is_json`, this
    /// applies to its strings.
    pub(crate) has_escapes: bool,
    /// Whether the body or stream normally has the same text in another place too.
    pub(crate) is_repeat: bool,
    /// Whether the text is a tool's result or precedes the newest part of a conversation. An agent resends such texts.
    pub(crate) is_history: bool,
}

/// Reads or changes whole texts.
pub(crate) trait TextEditor {
    /// Returns the replacement of `text`, or `None` to keep it.
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>>;

    /// Edits a string as it is written, and returns whether it changed. With `None`, [`Self::edit`] gets its text.
    /// [`TextTraits::of_string`] has not been applied to `traits`.
    fn edit_string(
        &mut self,
        _string: Value<'_>,
        _traits: TextTraits,
        _edits: &mut Edits,
    ) -> Result<Option<bool>> {
        Ok(None)
    }

    /// Edits an object or array in place, and returns whether it did. If not, [`Self::edit`] gets its text, and a
    /// replacement of that overrides any `edits` inside it.
    fn edit_in_place(&mut self, _value: Value<'_>, _traits: TextTraits, _edits: &mut Edits) -> Result<bool> {
        Ok(false)
    }

    /// The reader of PDFs, whose texts then go to [`Self::edit`]. `None` if files other than texts are passed over.
    fn documents(&self) -> Option<&DocumentReader> {
        None
    }

    /// Announces the place of the texts that follow.
    fn enter(&mut self, _place: Place) {}

    /// Shows an object before its texts: a message, a part or a call.
    fn visit(&mut self, _object: Value<'_>) {}

    /// Reports a part that is not text. `image_url` gives its URL if it is an image.
    fn unread(&mut self, _image_url: &dyn Fn() -> Option<String>) -> Result<()> {
        Ok(())
    }

    /// Whether the fields that a response repeats from its request are visited.
    fn edits_echoes(&self) -> bool {
        false
    }

    /// Whether log probabilities and token ids are removed, because they would reveal the original text.
    fn drops_tokens(&self) -> bool {
        false
    }
}

/// Also reads or changes texts that arrive in pieces.
pub(crate) trait DeltaEditor: TextEditor {
    /// The state of one text.
    type Open;

    /// Begins a text. If it continues one that was interrupted, `flushed` is what [`Self::close`] wrote for that.
    fn open(&mut self, traits: TextTraits, flushed: String) -> Self::Open;

    /// Takes the next piece, and appends what is sent in its place to `out`.
    fn push(&mut self, text: &mut Self::Open, piece: &str, out: &mut String) -> Result<()>;

    /// Appends what was held back to `out`, and returns whether any part of the text was changed.
    fn close(&mut self, text: Self::Open, out: &mut String) -> Result<bool>;

    /// Whether a value that another part interrupts is joined first, as [`Self::end_of_value_at`] decides.
    fn joins_values(&self) -> bool {
        false
    }

    /// The end of the value that spans the offset `at`, or else `at`. `None` if more text could change that.
    fn end_of_value_at(&self, _text: &str, at: usize, _is_complete: bool) -> Option<usize> {
        Some(at)
    }

    /// Shows an event before its texts.
    fn visit_event(&mut self, _event: Value<'_>) {}

    /// Whether a text can have a tail that only [`Self::close`] releases.
    fn holds_tails(&self) -> bool {
        true
    }
}

impl TextKind {
    /// The name in logs.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl TextTraits {
    pub(crate) const fn plain(kind: TextKind) -> Self {
        Self { kind, is_json: false, has_escapes: false, is_repeat: false, is_history: false }
    }

    /// Adds the traits that depend on a string's decoded `text`.
    pub(crate) fn of_string(self, text: &str) -> Self {
        let has_escapes = match self.kind {
            // A tool's result is often JSON in a string.
            TextKind::ToolResult => looks_like_json(text),
            TextKind::User | TextKind::System => !self.is_json && starts_as_json(text) == Some(true),
            _other => false,
        };
        Self { has_escapes, ..self }
    }

    /// Completes a masked text: if it is JSON, no two keys of an object may have become equal.
    pub(crate) fn finish_masked(self, original: &str, masked: String) -> String {
        match self {
            Self { is_json: true, .. } => with_unique_keys_after_change(original, &masked),
            Self { has_escapes: true, .. } => with_unique_keys_if_json(masked),
            _plain => masked,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.field)?;
        self.index.map_or(Ok(()), |index| write!(f, "[{index}]"))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Text").field("kind", &self.kind).field("bytes", &self.text.len()).finish()
    }
}

/// What remains of a signature whose reasoning has changed: the name of its issuer. The provider would refuse the whole
/// request for the mismatch, whereas unsigned reasoning is left out of it. `None` if the signature does not cover the
/// text: those of OpenAI and Gemini hold encrypted reasoning, of which the text is only a summary.
pub(crate) fn voided_signature(tagged: &str) -> Option<&str> {
    let (family, value) = signature::untag(tagged);
    let signs_text = !value.is_empty() && !matches!(family, Some(signature::OPENAI | signature::GEMINI));
    tagged.strip_suffix(value).filter(|_issuer| signs_text)
}

/// Whether a text begins as a JSON object or array does. `None` if it is blank so far.
pub(crate) fn starts_as_json(text: &str) -> Option<bool> {
    text.trim_start().chars().next().map(|first| matches!(first, '{' | '['))
}

/// The bytes of the characters with which both texts begin.
pub(crate) fn common_prefix_len(left: &str, right: &str) -> usize {
    left.chars().zip(right.chars()).take_while(|(left, right)| left == right).map(|(c, _)| c.len_utf8()).sum()
}

/// The longest start of `text` that has at most `max_bytes`.
pub(crate) fn truncated(text: &str, max_bytes: usize) -> &str {
    (0..=max_bytes.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}
